//! Implements `grpc.health.v1.Health/List`, which reports the status of the whole server. The gRPC
//! health crate does not have this RPC yet.
//!
//! Must not know: the member's state. Over gRPC, etcd also reports healthy whenever it responds.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Response, header};
use http_body::Frame;
use tonic::Status;
use tonic::body::Body;

/// A frame with the message `{statuses: {"": {status: SERVING}}}`.
const SERVING: &[u8] = &[0, 0, 0, 0, 8, 0x0a, 6, 0x0a, 0, 0x12, 2, 0x08, 1];
/// A frame with the message `{statuses: {"": {status: NOT_SERVING}}}`.
const NOT_SERVING: &[u8] = &[0, 0, 0, 0, 8, 0x0a, 6, 0x0a, 0, 0x12, 2, 0x08, 2];

/// Returns the response to a `Health/List` call.
pub(super) fn list(serves: bool) -> Response<Body> {
    let message = if serves { SERVING } else { NOT_SERVING };
    let mut response = Response::new(Body::new(HealthListBody::Message(message)));
    let kind = HeaderValue::from_static("application/grpc");
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    response
}

/// The body of a `Health/List` response. The variant is the frame to send next.
enum HealthListBody {
    Message(&'static [u8]),
    Trailers,
    Nothing,
}

impl http_body::Body for HealthListBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let (frame, next) = match &*self {
            HealthListBody::Message(bytes) => {
                (Frame::data(Bytes::from_static(bytes)), HealthListBody::Trailers)
            }
            HealthListBody::Trailers => {
                let mut trailers = HeaderMap::new();
                trailers.insert("grpc-status", HeaderValue::from_static("0"));
                (Frame::trailers(trailers), HealthListBody::Nothing)
            }
            HealthListBody::Nothing => return Poll::Ready(None),
        };
        *self = next;
        Poll::Ready(Some(Ok(frame)))
    }
}
