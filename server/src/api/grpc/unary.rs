//! Serves the usual form of the KV service's calls without tonic's streams (ADR 21).
//!
//! tonic treats a unary call as two streams, each with its own buffer. A request that arrives as
//! one whole, uncompressed message needs neither.
//!
//! Invariant: this module rejects no request. It passes every other request to the generated
//! service with its body intact. Must not know: what a call does.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::{BufMut as _, Bytes};
use futures::{StreamExt as _, stream};
use http::{HeaderMap, HeaderValue, Request, Response, header};
use http_body::Frame;
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use prost::Message;
use services::etcdserverpb::kv_server::{Kv as _, KvServer};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::BoxFuture;
use tower::Service as _;

use super::grpc_go::{GRPC_ENCODING, GRPC_STATUS};
use crate::api::services::KvService;
use crate::methods::Method;
use crate::metrics::messages::PREFIX_BYTES;

type Handler<In, Out> = for<'a> fn(&'a KvService, tonic::Request<In>) -> HandlerFuture<'a, Out>;
type HandlerFuture<'a, Out> = futures::future::BoxFuture<'a, Result<tonic::Response<Out>, Status>>;

/// The KV service, and the generated service around the same handlers.
pub(super) struct KvCalls {
    pub(super) handlers: KvService,
    pub(super) generated: KvServer<KvService>,
    /// The generated service's limit on a request message. *Units*: bytes.
    pub(super) request_bytes_max: usize,
}

impl KvCalls {
    /// Starts a call of any method of the KV service.
    pub(super) fn call(
        self: &Arc<Self>,
        method: &Method,
        request: Request<Body>,
    ) -> BoxFuture<Response<Body>, Infallible> {
        let is_plain = !request.headers().contains_key(GRPC_ENCODING);
        match method.name {
            "Range" if is_plain => self.serve(request, |kv, request| kv.range(request)),
            "Put" if is_plain => self.serve(request, |kv, request| kv.put(request)),
            "Txn" if is_plain => self.serve(request, |kv, request| kv.txn(request)),
            _ => self.generated.clone().call(request),
        }
    }

    fn serve<In: Message + Default + 'static, Out: Message + 'static>(
        self: &Arc<Self>,
        mut request: Request<Body>,
        handler: Handler<In, Out>,
    ) -> BoxFuture<Response<Body>, Infallible> {
        let calls = Arc::clone(self);
        Box::pin(async move {
            let Some(message) = take_message(request.body_mut(), calls.request_bytes_max).await
            else {
                let response = calls.generated.clone().call(request);
                return response.await;
            };
            let request = tonic::Request::from_http(request.map(|_| message));
            let result = handler(&calls.handlers, request).await;
            Ok(result.and_then(encode_response).unwrap_or_else(Status::into_http))
        })
    }
}

/// Returns the message of a body that consists of one frame with one valid message. Otherwise,
/// leaves a body that yields all frames again.
async fn take_message<In: Message + Default>(body: &mut Body, bytes_max: usize) -> Option<In> {
    let Some(first) = body.frame().await else {
        *body = Body::empty();
        return None;
    };
    let first = match first.map(Frame::into_data) {
        Ok(Ok(data)) => data,
        Ok(Err(trailers)) => return put_back([Ok(trailers)], body),
        Err(error) => return put_back([Err(error)], body),
    };
    let Some(message) = decode_whole(&first, bytes_max) else {
        return put_back([Ok(Frame::data(first))], body);
    };
    match body.frame().await {
        None => Some(message),
        Some(second) => put_back([Ok(Frame::data(first)), second], body),
    }
}

#[cold]
fn put_back<In, const N: usize>(
    frames: [Result<Frame<Bytes>, Status>; N],
    body: &mut Body,
) -> Option<In> {
    let rest = BodyStream::new(std::mem::take(body));
    *body = Body::new(StreamBody::new(stream::iter(frames).chain(rest)));
    None
}

fn decode_whole<In: Message + Default>(data: &Bytes, bytes_max: usize) -> Option<In> {
    let ([0, length @ ..], message) = data.split_first_chunk::<PREFIX_BYTES>()? else {
        return None;
    };
    if u32::from_be_bytes(*length) as usize != message.len() || message.len() > bytes_max {
        return None;
    }
    In::decode(data.slice(PREFIX_BYTES..)).ok()
}

fn encode_response<Out: Message>(response: tonic::Response<Out>) -> Result<Response<Body>, Status> {
    let (metadata, message, extensions) = response.into_parts();
    let bytes = message.encoded_len();
    let length = u32::try_from(bytes).map_err(|_| {
        Status::resource_exhausted(format!("grpc: message too large ({bytes} bytes)"))
    })?;
    let mut data = Vec::with_capacity(PREFIX_BYTES + bytes);
    data.put_u8(0);
    data.put_u32(length);
    message.encode(&mut data).map_err(|error| Status::internal(error.to_string()))?;
    let mut response = build_response(metadata.into_headers(), data.into());
    *response.extensions_mut() = extensions;
    Ok(response)
}

/// Returns a successful response with one message, which `data` holds with its prefix.
pub(super) fn build_response(mut headers: HeaderMap, data: Bytes) -> Response<Body> {
    headers.insert(header::CONTENT_TYPE, const { HeaderValue::from_static("application/grpc") });
    let mut response = Response::new(Body::new(UnaryBody::Message(data)));
    *response.version_mut() = http::Version::HTTP_2;
    *response.headers_mut() = headers;
    response
}

/// The body of a successful response. The variant is the frame to send next.
enum UnaryBody {
    Message(Bytes),
    Trailers,
    Nothing,
}

impl http_body::Body for UnaryBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let (frame, next) = match std::mem::replace(&mut *self, Self::Nothing) {
            Self::Message(data) => (Frame::data(data), Self::Trailers),
            Self::Trailers => {
                let mut trailers = HeaderMap::with_capacity(1);
                trailers.insert(GRPC_STATUS, const { HeaderValue::from_static("0") });
                (Frame::trailers(trailers), Self::Nothing)
            }
            Self::Nothing => return Poll::Ready(None),
        };
        *self = next;
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Self::Nothing)
    }
}
