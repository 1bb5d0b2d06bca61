//! Builds the gateway's HTTP responses: status codes, bodies and stream lines.
//!
//! Compat: the format is that of grpc-gateway. Must not know: which RPC was called.

use axum::body::Body;
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::response::Response;
use tonic::{Code, Status};

use super::write;

const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// Returns the HTTP status code for a gRPC code.
pub(super) fn http_code(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        // Not a standard code; nginx introduced it for clients that disconnected.
        Code::Cancelled => StatusCode::from_u16(499).expect("499 is a valid status code"),
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => {
            StatusCode::BAD_REQUEST
        }
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

/// Formats a status as `{"code":…,"message":…}`. An empty message is omitted.
fn error_object(status: &Status) -> String {
    let mut object = format!("{{\"code\":{}", status.code() as i32);
    if !status.message().is_empty() {
        object.push_str(",\"message\":");
        write::text(status.message(), &mut object);
    }
    object.push('}');
    object
}

/// Builds the response to a failed request.
pub(super) fn error_response(status: &Status) -> Response {
    let mut response = json(error_object(status));
    *response.status_mut() = http_code(status.code());
    if status.code() == Code::Unauthenticated
        && let Ok(message) = HeaderValue::from_bytes(status.message().as_bytes())
    {
        response.headers_mut().insert(header::WWW_AUTHENTICATE, message);
    }
    response
}

/// Builds the response for a stream that failed before its first message.
pub(super) fn stream_error_response(status: &Status) -> Response {
    let mut response = json(error_line(status));
    *response.status_mut() = http_code(status.code());
    response
}

/// Formats the last line of a failed stream.
pub(super) fn error_line(status: &Status) -> String {
    format!("{{\"error\":{}}}\n", error_object(status))
}

/// Builds a successful JSON response.
pub(super) fn success(body: impl Into<Body>) -> Response {
    let mut response = json(body);
    add_grpc_metadata(&mut response);
    response
}

/// Builds the response for a stream that ended successfully without a message. The body is empty,
/// so it has no content type.
pub(super) fn empty_stream() -> Response {
    Response::new(Body::empty())
}

fn json(body: impl Into<Body>) -> Response {
    let mut response = Response::new(body.into());
    response.headers_mut().insert(header::CONTENT_TYPE, JSON);
    response
}

/// Adds the `grpc-metadata-content-type` header. Compat: grpc-gateway exposes this header of the
/// underlying gRPC call.
fn add_grpc_metadata(response: &mut Response) {
    const NAME: HeaderName = HeaderName::from_static("grpc-metadata-content-type");
    response.headers_mut().insert(NAME, HeaderValue::from_static("application/grpc"));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_codes_and_bodies_match_grpc_gateway() {
        let rows = [
            (Status::not_found("etcdserver: requested lease not found"), 404),
            (Status::failed_precondition("x"), 400),
            (Status::out_of_range("x"), 400),
            (Status::resource_exhausted("x"), 429),
            (Status::unimplemented("x"), 501),
            (Status::unavailable("x"), 503),
            (Status::permission_denied("x"), 403),
            (Status::unauthenticated("x"), 401),
            (Status::cancelled("x"), 499),
            (Status::deadline_exceeded("x"), 504),
            (Status::data_loss("x"), 500),
        ];
        for (status, code) in rows {
            assert_eq!(error_response(&status).status().as_u16(), code);
        }
        let status = Status::invalid_argument("a \"b\"");
        assert_eq!(error_line(&status), "{\"error\":{\"code\":3,\"message\":\"a \\\"b\\\"\"}}\n");
        assert_eq!(error_object(&Status::unknown("")), "{\"code\":2}");
    }
}
