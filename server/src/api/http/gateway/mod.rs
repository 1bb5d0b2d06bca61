//! etcd's JSON gateway: the RPCs under `/v3/`, for clients that speak only HTTP/1.1 and JSON.
//!
//! Invariants: every call goes through the regular gRPC services, so their limits, metrics,
//! authentication and errors apply; the identity in a TLS client certificate is never used, only
//! the `Authorization` header; the memory buffered for a request is bounded. Must not know: what
//! any RPC does.

mod frames;
mod fuzz;
mod number;
mod paths;
mod read;
mod read_error;
mod responses;
mod scan;
mod schema;
mod websocket;
mod write;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode, Uri, Version, header,
};
use axum::response::Response;
use bytes::Bytes;
use futures::StreamExt as _;
use prost_reflect::DescriptorPool;
use tonic::Status;

use crate::api::connection_info::origin_of;
use crate::api::grpc::response::DispatchFuture;
use crate::api::grpc::router::GrpcRouter;
use crate::api::plain_error::plain_error;
use crate::limits::GATEWAY_VALUE_PER_REQUEST_BYTE;
use crate::metrics::call_record::CallOrigin;
use frames::{Messages, Requests, encode_frame};
pub use fuzz::fuzz_gateway;
pub(super) use paths::only_reads;
pub use paths::{GATEWAY_PATHS, GatewayPath};
use scan::{ScanError, Scanner};
use schema::{MessageIndex, Schema};

/// The JSON gateway of a member. Cloning copies only a pointer.
#[derive(Clone)]
pub(crate) struct Gateway(Arc<GatewayState>);

/// The gRPC services that a gateway calls.
pub(crate) enum GatewayTarget {
    Member(GrpcRouter),
    /// A function that sends a call to a member in another process.
    Remote(Box<dyn Fn(Request<tonic::body::Body>) -> DispatchFuture + Send + Sync>),
}

struct GatewayState {
    grpc: GatewayTarget,
    schema: Arc<Schema>,
    routes: HashMap<&'static str, Route>,
    value_bytes_max: usize,
}

/// The gRPC method that a gateway path maps to.
struct Route {
    uri: Uri,
    input: MessageIndex,
    output: MessageIndex,
    client_streams: bool,
    server_streams: bool,
}

impl Gateway {
    /// Creates a gateway to the gRPC services. `request_bytes_max` is their size limit for one
    /// message.
    pub(crate) fn new(grpc: GatewayTarget, request_bytes_max: usize) -> Self {
        let pool = DescriptorPool::decode(
            &[services::DESCRIPTORS, services::ADMIN_DESCRIPTORS].concat()[..],
        )
        .expect("the descriptors come from the same build");
        let mut schema = Schema::default();
        let routes = GATEWAY_PATHS.iter().chain(paths::ADMIN_PATHS).map(|path| {
            let route = Route::new(&pool, &mut schema, path);
            (path.path, route.expect("every gateway path has a descriptor, as a test checks"))
        });
        let routes = routes.collect();
        Gateway(Arc::new(GatewayState {
            grpc,
            schema: Arc::new(schema),
            routes,
            value_bytes_max: GATEWAY_VALUE_PER_REQUEST_BYTE * request_bytes_max,
        }))
    }

    /// Handles one request.
    ///
    /// *Cancellation*: dropping the future or the response body cancels the underlying gRPC call.
    pub(crate) async fn handle(&self, request: Request<Body>) -> Response {
        if matches!(&self.0.grpc, GatewayTarget::Member(it) if it.has_user_certificate(&request)) {
            return plain_error(StatusCode::BAD_REQUEST, NO_USER_BY_CERTIFICATE);
        }
        let (mut parts, body) = request.into_parts();
        if websocket::is_upgrade_request(&parts.headers) {
            return websocket::upgrade(self.clone(), &mut parts).await;
        }
        self.handle_parts(&parts, body, TrailingBytes::Drained).await
    }

    async fn handle_parts(&self, parts: &Parts, body: Body, rest: TrailingBytes) -> Response {
        // Compat: the gateway's former prefix `/v3beta/` still works.
        let path = parts.uri.path();
        let path = path.strip_prefix("/v3beta/").map(|rest| format!("/v3/{rest}"));
        let path = path.as_deref().unwrap_or(parts.uri.path());
        let Some(route) = self.0.routes.get(path) else {
            return responses::error_response(&Status::not_found("Not Found"));
        };
        if parts.method != Method::POST {
            return responses::error_response(&Status::unimplemented("Method Not Allowed"));
        }
        let client = origin_of(&parts.extensions);
        let call = GatewayCall { gateway: &self.0, route, headers: &parts.headers, client };
        let deadline = match call.deadline() {
            Ok(deadline) => deadline,
            Err(status) => return responses::error_response(&status),
        };
        let pending_response = call.execute(body, rest);
        let Some(deadline) = deadline else { return pending_response.await };
        match tokio::time::timeout(deadline, pending_response).await {
            Ok(response) => response,
            Err(_) => {
                responses::error_response(&Status::deadline_exceeded("context deadline exceeded"))
            }
        }
    }
}

/// Compat: the error for a client that expects its certificate's name to authenticate it here.
const NO_USER_BY_CERTIFICATE: &str = "CommonName of client sending a request against gateway will \
                                      be ignored and not used as expected";

/// How to treat the bytes that follow the single JSON value of a request body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TrailingBytes {
    /// The remaining bytes are read and discarded, so that the connection can be reused.
    Drained,
    /// The remaining bytes are not read, because the body may never end.
    Left,
}

impl Route {
    fn new(pool: &DescriptorPool, schema: &mut Schema, path: &GatewayPath) -> Option<Self> {
        let (input, output) = schema.add_method(pool, path.service, path.method)?;
        let service = pool.get_service_by_name(path.service)?;
        let method = service.methods().find(|method| method.name() == path.method)?;
        Some(Route {
            uri: format!("/{}/{}", path.service, path.method).parse().ok()?,
            input,
            output,
            client_streams: method.is_client_streaming(),
            server_streams: method.is_server_streaming(),
        })
    }
}

/// A gateway call in progress.
struct GatewayCall<'a> {
    gateway: &'a GatewayState,
    route: &'a Route,
    headers: &'a HeaderMap,
    client: CallOrigin,
}

impl GatewayCall<'_> {
    async fn execute(&self, body: Body, rest: TrailingBytes) -> Response {
        let body = if self.route.client_streams {
            tonic::body::Body::new(self.requests(body))
        } else {
            match self.read_single_request(body, rest).await {
                Ok(message) => tonic::body::Body::new(Body::from(encode_frame(&message))),
                Err(status) => return responses::error_response(&status),
            }
        };
        let Ok(response) = match &self.gateway.grpc {
            GatewayTarget::Member(router) => router.route(self.request(body), None).await,
            GatewayTarget::Remote(send) => send(self.request(body)).await,
        };
        let messages = Messages::from_response(response);
        if self.route.server_streams {
            self.stream(messages).await
        } else {
            self.unary_response(messages).await
        }
    }

    /// Converts the client's JSON values into a request stream, which is read as the service polls
    /// it.
    fn requests(&self, body: Body) -> Requests {
        Requests {
            body,
            scanner: Scanner::new(self.gateway.value_bytes_max),
            schema: Arc::clone(&self.gateway.schema),
            message: self.route.input,
            rest: Bytes::new(),
            ended: false,
        }
    }

    /// Parses the single JSON value of a body into a protobuf message. A body without a value gives
    /// an empty message.
    async fn read_single_request(
        &self,
        body: Body,
        rest: TrailingBytes,
    ) -> Result<Vec<u8>, Status> {
        let mut body = body.into_data_stream();
        let mut scanner = Scanner::new(self.gateway.value_bytes_max);
        let mut value = None;
        while value.is_none() {
            let Some(Ok(mut bytes)) = body.next().await else {
                value = scanner.finish().map_err(|error| scan_error_status(&error))?;
                break;
            };
            value = scanner.push(&mut bytes).map_err(|error| scan_error_status(&error))?;
        }
        let message = match value {
            Some(value) => read::message(&self.gateway.schema, self.route.input, &value),
            None => Ok(Vec::new()),
        };
        if rest == TrailingBytes::Drained {
            while let Some(Ok(_)) = body.next().await {}
        }
        message.map_err(|error| Status::invalid_argument(error.to_string()))
    }

    fn request(&self, body: tonic::body::Body) -> Request<tonic::body::Body> {
        let mut request = Request::new(body);
        *request.method_mut() = Method::POST;
        *request.uri_mut() = self.route.uri.clone();
        *request.version_mut() = Version::HTTP_2;
        request.extensions_mut().insert(self.client.clone());
        let headers = request.headers_mut();
        forward_metadata(self.headers, headers);
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        headers.insert(header::TE, HeaderValue::from_static("trailers"));
        request
    }

    async fn unary_response(&self, mut messages: Messages) -> Response {
        let message = match messages.next().await {
            Ok(message) => message.unwrap_or_default(),
            Err(status) => return responses::error_response(&status),
        };
        if let Err(status) = messages.next().await {
            return responses::error_response(&status);
        }
        let mut text = String::with_capacity(2 * message.len());
        match write::message(&self.gateway.schema, self.route.output, &message, &mut text) {
            Ok(()) => responses::success(text),
            Err(write::InvalidProtobuf) => responses::error_response(&invalid_response_status()),
        }
    }

    async fn stream(&self, mut messages: Messages) -> Response {
        let first = match messages.next().await {
            Ok(Some(first)) => first,
            Ok(None) => return responses::empty_stream(),
            Err(status) => return responses::stream_error_response(&status),
        };
        let schema = Arc::clone(&self.gateway.schema);
        let output = self.route.output;
        let line = move |message: &[u8]| result_line(&schema, output, message);
        let lines = ResponseLines { first: Some(first), messages: Some(messages), line };
        responses::success(Body::from_stream(futures::stream::unfold(lines, ResponseLines::next)))
    }

    /// Returns the timeout from the client's `grpc-timeout` header, or `None` if there is no limit.
    fn deadline(&self) -> Result<Option<Duration>, Status> {
        let Some(value) = self.headers.get("grpc-timeout") else { return Ok(None) };
        let text = value.to_str().unwrap_or_default();
        let invalid = || Status::invalid_argument(format!("invalid grpc-timeout: {text}"));
        let (number, unit) =
            text.split_at_checked(text.len().wrapping_sub(1)).ok_or_else(invalid)?;
        let number: u64 = number.parse().map_err(|_| invalid())?;
        let nanos: u64 = match unit {
            "H" => 3_600_000_000_000,
            "M" => 60_000_000_000,
            "S" => 1_000_000_000,
            "m" => 1_000_000,
            "u" => 1_000,
            "n" => 1,
            _ => return Err(invalid()),
        };
        // Compat: a timeout of zero means no timeout.
        Ok(Some(Duration::from_nanos(number.saturating_mul(nanos))).filter(|d| !d.is_zero()))
    }
}

fn invalid_response_status() -> Status {
    Status::internal("the response is not a valid message")
}

fn result_line(schema: &Schema, output: MessageIndex, message: &[u8]) -> Result<String, Status> {
    let mut text = String::with_capacity(2 * message.len() + 16);
    text.push_str("{\"result\":");
    write::message(schema, output, message, &mut text).map_err(|_| invalid_response_status())?;
    text.push_str("}\n");
    Ok(text)
}

/// The lines of a streaming response. Only one message is buffered at a time.
struct ResponseLines<F> {
    first: Option<Bytes>,
    /// The remaining messages, or `None` after the stream has ended.
    messages: Option<Messages>,
    line: F,
}

impl<F: Fn(&[u8]) -> Result<String, Status>> ResponseLines<F> {
    async fn next(mut self) -> Option<(Result<String, std::convert::Infallible>, Self)> {
        let message = match self.first.take() {
            Some(first) => Ok(Some(first)),
            None => self.messages.as_mut()?.next().await,
        };
        let line = match message {
            Ok(Some(message)) => (self.line)(&message),
            Ok(None) => return None,
            Err(status) => Err(status),
        };
        let line = line.unwrap_or_else(|status| {
            self.messages = None;
            responses::error_line(&status)
        });
        Some((Ok(line), self))
    }
}

/// Returns the status for a request value that is not valid JSON or is too large.
fn scan_error_status(error: &ScanError) -> Status {
    match error {
        ScanError::TooLarge => Status::resource_exhausted(error.to_string()),
        _ => Status::invalid_argument(error.to_string()),
    }
}

/// Copies the HTTP headers that become gRPC metadata: `Authorization` and headers with the prefix
/// `grpc-metadata-`.
fn forward_metadata(from: &HeaderMap, to: &mut HeaderMap) {
    const PREFIX: &str = "grpc-metadata-";
    for (name, value) in from {
        let name = match name.as_str().strip_prefix(PREFIX) {
            Some(name) => HeaderName::try_from(name).ok(),
            None => Some(name).filter(|name| **name == header::AUTHORIZATION).cloned(),
        };
        let printable = value.as_bytes().iter().all(|byte| (b' '..=b'~').contains(byte));
        if let Some(name) = name.filter(|name| printable && !is_reserved_header(name)) {
            to.append(name, value.clone());
        }
    }
}

/// Returns whether a header belongs to the gRPC transport and so must not be copied from the
/// client.
fn is_reserved_header(name: &HeaderName) -> bool {
    name.as_str().starts_with("grpc-")
        || [header::CONTENT_TYPE, header::TE, header::CONNECTION, header::HOST].contains(name)
}
