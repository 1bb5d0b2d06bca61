//! Transport-level gRPC errors with grpc-go's messages and codes instead of tonic's, as etcd's
//! clients expect.
//!
//! etcd has two gRPC transports. grpc-go's own transport, used for cleartext HTTP/2 and for
//! gRPC-only ports, sends each rejection as a gRPC status with an HTTP code. Go's HTTP server,
//! which shares a TLS port with gRPC, sends rejections as plain HTTP error pages.
//!
//! Invariant: a valid call is inspected without copying. Must not know: the behavior of any RPC.

use std::time::Duration;

use http::header::{ALLOW, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode};
use tonic::body::Body;
use tonic::{Code, Status};

use crate::api::plain_error::plain_error;
use crate::methods::{CallType, METHODS};

pub(crate) const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
pub(crate) const GRPC_MESSAGE: HeaderName = HeaderName::from_static("grpc-message");
pub(crate) const GRPC_ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
const GRPC_TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");
const GRPC: &[u8] = b"application/grpc";

/// Selects which of etcd's two servers to imitate when rejecting a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ServerFlavor {
    /// Rejects with a gRPC status, like grpc-go's own transport.
    Status,
    /// Rejects with a plain HTTP error page, like Go's HTTP server.
    Page,
}

/// Returns whether the content type is `application/grpc`, with or without a subtype. Compat:
/// grpc-go accepts only lower case.
pub(crate) fn is_grpc_type(headers: &HeaderMap) -> bool {
    let rest = content_type(headers).strip_prefix(GRPC);
    rest.is_some_and(|rest| matches!(rest.first(), None | Some(b'+' | b';')))
}

/// Whether the content type contains gRPC's type anywhere. Compat: this is how etcd distinguishes
/// calls from pages on a shared TLS port.
pub(crate) fn has_grpc_type(headers: &HeaderMap) -> bool {
    content_type(headers).windows(GRPC.len()).any(|part| part == GRPC)
}

fn content_type(headers: &HeaderMap) -> &[u8] {
    headers.get(CONTENT_TYPE).map_or(b"", HeaderValue::as_bytes)
}

/// Returns whether a path has the form of a gRPC call, `/package.Service/Method`, even for an
/// unknown service. No HTTP page has a dot in its first path segment.
pub(crate) fn is_call_path(path: &str) -> bool {
    path.split('/').nth(1).is_some_and(|service| service.contains('.'))
}

/// A malformed `grpc-timeout` value. Compat: the messages are grpc-go's.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TimeoutError {
    #[error("malformed grpc-timeout: transport: timeout string is too short: {0:?}")]
    TooShort(String),
    #[error("malformed grpc-timeout: transport: timeout string is too long: {0:?}")]
    TooLong(String),
    #[error("malformed grpc-timeout: transport: timeout unit is not recognized: {0:?}")]
    UnknownUnit(String),
    #[error("malformed grpc-timeout: strconv.ParseUint: parsing {0:?}: invalid syntax")]
    NotANumber(String),
}

/// Returns the timeout of a call, or `None` if it has no timeout header. With several headers the
/// first is used, but all must be valid.
pub(crate) fn timeout(headers: &HeaderMap) -> Result<Option<Duration>, TimeoutError> {
    let mut first = None;
    for value in headers.get_all(GRPC_TIMEOUT) {
        let read = duration(value.as_bytes())?;
        first = first.or(Some(read));
    }
    Ok(first)
}

/// Parses a `grpc-timeout` value. *Source*: gRPC over HTTP/2, which allows at most eight digits and
/// a unit.
fn duration(value: &[u8]) -> Result<Duration, TimeoutError> {
    let printable = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let (digits, unit) = match value {
        [] | [_] => return Err(TimeoutError::TooShort(printable(value))),
        [digits @ .., unit] if digits.len() <= 8 => (digits, unit),
        _ => return Err(TimeoutError::TooLong(printable(value))),
    };
    let nanoseconds: u64 = match unit {
        b'H' => 3_600_000_000_000,
        b'M' => 60_000_000_000,
        b'S' => 1_000_000_000,
        b'm' => 1_000_000,
        b'u' => 1_000,
        b'n' => 1,
        _ => return Err(TimeoutError::UnknownUnit(printable(value))),
    };
    let mut count = 0;
    for digit in digits {
        if !digit.is_ascii_digit() {
            return Err(TimeoutError::NotANumber(printable(digits)));
        }
        count = count * 10 + u64::from(digit - b'0');
    }
    // The largest timeouts overflow 64 bits of nanoseconds. Saturating is harmless, because the
    // result is still centuries.
    Ok(Duration::from_nanos(count.saturating_mul(nanoseconds)))
}

/// The status for an expired deadline.
pub(crate) fn deadline_exceeded() -> Status {
    Status::deadline_exceeded(DEADLINE_EXCEEDED_MESSAGE)
}

const DEADLINE_EXCEEDED_MESSAGE: &str = "context deadline exceeded";

/// Returns the trailers that end a stream whose deadline has expired.
pub(crate) fn deadline_exceeded_trailers() -> HeaderMap {
    let mut trailers = HeaderMap::with_capacity(2);
    trailers.insert(GRPC_STATUS, HeaderValue::from(Code::DeadlineExceeded as i32));
    trailers.insert(GRPC_MESSAGE, HeaderValue::from_static(DEADLINE_EXCEEDED_MESSAGE));
    trailers
}

/// Returns the response to a call with a malformed timeout.
#[cold]
pub(crate) fn malformed(flavor: ServerFlavor, text: &str) -> Response<Body> {
    rejection_response(flavor, StatusCode::BAD_REQUEST, Code::Internal, text)
}

/// Returns the response to a non-gRPC HTTP/2 request where gRPC is expected.
///
/// *Order*: grpc-go's own transport checks the timeout before the method.
#[cold]
pub(crate) fn reject_non_grpc<B>(flavor: ServerFlavor, request: &Request<B>) -> Response<Body> {
    let (headers, method) = (request.headers(), request.method());
    let unsupported = || {
        let printable = String::from_utf8_lossy(content_type(headers));
        let text = format!("invalid gRPC request content-type {printable:?}");
        rejection_response(flavor, StatusCode::UNSUPPORTED_MEDIA_TYPE, Code::InvalidArgument, &text)
    };
    let not_allowed = |text: &str| {
        rejection_response(flavor, StatusCode::METHOD_NOT_ALLOWED, Code::Internal, text)
    };
    let printable = method.as_str();
    match flavor {
        ServerFlavor::Page if method == Method::POST => unsupported(),
        ServerFlavor::Page => {
            let mut page = not_allowed(&format!("invalid gRPC request method {printable:?}"));
            page.headers_mut().insert(ALLOW, HeaderValue::from_static("POST"));
            page
        }
        ServerFlavor::Status if !is_grpc_type(headers) => unsupported(),
        ServerFlavor::Status => match timeout(headers) {
            Err(error) => malformed(flavor, &error.to_string()),
            Ok(_) => not_allowed(&format!(
                "Received a HEADERS frame with :method {printable:?} which should be POST"
            )),
        },
    }
}

fn rejection_response(
    flavor: ServerFlavor,
    http: StatusCode,
    code: Code,
    text: &str,
) -> Response<Body> {
    match flavor {
        ServerFlavor::Page => plain_error(http, text).map(Body::new),
        ServerFlavor::Status => {
            let mut response = Status::new(code, text).into_http();
            *response.status_mut() = http;
            response
        }
    }
}

/// Returns grpc-go's error for an unknown service or method.
pub(crate) fn unknown_method(path: &str) -> Status {
    let known = |service: &str| METHODS.iter().any(|method| method.service.name() == service);
    match path.strip_prefix('/').and_then(|path| path.rsplit_once('/')) {
        Some((service, method)) if known(service) => {
            Status::unimplemented(format!("unknown method {method} for service {service}"))
        }
        Some((service, _)) => Status::unimplemented(format!("unknown service {service}")),
        None => Status::unimplemented(format!("malformed method name: {path:?}")),
    }
}

/// Returns grpc-go's code and message for a request that tonic rejects before a service sees it.
/// For example, clients expect RESOURCE_EXHAUSTED for an oversized message, but tonic sends
/// OUT_OF_RANGE and its own message.
pub(crate) fn translate_tonic_error(
    headers: &HeaderMap,
    call_type: CallType,
) -> Option<(Code, HeaderValue)> {
    let text = headers.get(GRPC_MESSAGE)?.to_str().ok()?.replace("%20", " ");
    let numbers = |text: &str| -> Vec<u64> {
        let parts = text.split(|character: char| !character.is_ascii_digit());
        parts.filter_map(|part| part.parse().ok()).collect()
    };
    // Compat: for a truncated unary request, etcd returns the raw read error, which has the code
    // `Unknown`.
    let cut = match call_type {
        CallType::Unary => Code::Unknown,
        CallType::ServerStream | CallType::BidiStream => Code::Internal,
    };
    let (code, message) = if text.starts_with("Error, decoded message length too large") {
        let [found, limit] = numbers(&text)[..] else { return None };
        let message = format!("grpc: received message larger than max ({found} vs. {limit})");
        (Code::ResourceExhausted, message)
    } else if text.starts_with("Error decompressing: size limit") {
        let [limit] = numbers(&text)[..] else { return None };
        let message = format!("grpc: received message after decompression larger than max {limit}");
        (Code::ResourceExhausted, message)
    } else if text.starts_with("protocol error: received message with compressed-flag but no") {
        let message = "grpc: compressed flag set with identity or empty encoding".to_owned();
        (Code::Internal, message)
    } else if text.starts_with("protocol error: received message with invalid compression flag") {
        let flag = *numbers(&text).first()?;
        (Code::Internal, format!("grpc: received unexpected payload format {flag}"))
    } else if text == "Unexpected EOF decoding stream." {
        (cut, "unexpected EOF".to_owned())
    } else if text == "More than one request message." {
        let cause = "received multiple request messages for non-client-streaming RPC";
        (Code::Internal, format!("cardinality violation: {cause}"))
    } else if text == "Missing request message." {
        let message = match call_type {
            CallType::Unary => "EOF",
            CallType::ServerStream | CallType::BidiStream => {
                "cardinality violation: received no request message from non-client-streaming RPC"
            }
        };
        (cut, message.to_owned())
    } else {
        return None;
    };
    Some((code, HeaderValue::from_bytes(message.as_bytes()).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oversized_message_is_reported_as_in_grpc_go() {
        let cases = [
            (
                "Error, decoded message length too large: \
                 found 9000 bytes, the limit is: 2097152 bytes",
                "grpc: received message larger than max (9000 vs. 2097152)",
            ),
            (
                "Error decompressing: size limit, of 2097152 bytes, exceeded while decompressing \
                 message",
                "grpc: received message after decompression larger than max 2097152",
            ),
        ];
        for (tonics, expected) in cases {
            let headers = Status::out_of_range(tonics).into_http::<Body>().into_parts().0.headers;
            let (code, new_text) =
                translate_tonic_error(&headers, CallType::Unary).expect("it is known");
            assert_eq!((code, new_text.to_str().ok()), (Code::ResourceExhausted, Some(expected)));
        }
        let other = Status::out_of_range("etcdserver: mvcc: required revision has been compacted");
        let headers = other.into_http::<Body>().into_parts().0.headers;
        assert_eq!(translate_tonic_error(&headers, CallType::Unary), None);
    }

    #[test]
    fn unknown_method_errors_match_grpc_go() {
        let cases = [
            ("/etcdserverpb.KV/Bogus", "unknown method Bogus for service etcdserverpb.KV"),
            ("/a.B/C", "unknown service a.B"),
            ("/x", "malformed method name: \"/x\""),
        ];
        for (path, text) in cases {
            let rejection = unknown_method(path);
            assert_eq!((rejection.code(), rejection.message()), (Code::Unimplemented, text));
        }
    }

    #[test]
    fn timeouts_are_read_as_grpc_go_reads_them() {
        let hours = |hours: u64| Ok(Duration::from_secs(hours * 3600));
        let wrong = |text: &str| Err(format!("malformed grpc-timeout: {text}"));
        let cases = [
            ("1H", hours(1)),
            ("00000001H", hours(1)),
            ("2M", Ok(Duration::from_secs(120))),
            ("3S", Ok(Duration::from_secs(3))),
            ("4m", Ok(Duration::from_millis(4))),
            ("5u", Ok(Duration::from_micros(5))),
            ("0n", Ok(Duration::ZERO)),
            ("99999999H", Ok(Duration::from_nanos(u64::MAX))),
            ("", wrong("transport: timeout string is too short: \"\"")),
            ("S", wrong("transport: timeout string is too short: \"S\"")),
            ("123456789S", wrong("transport: timeout string is too long: \"123456789S\"")),
            ("1s", wrong("transport: timeout unit is not recognized: \"1s\"")),
            ("+1S", wrong("strconv.ParseUint: parsing \"+1\": invalid syntax")),
            ("1_0S", wrong("strconv.ParseUint: parsing \"1_0\": invalid syntax")),
        ];
        for (value, expected) in cases {
            let parsed = duration(value.as_bytes()).map_err(|error| error.to_string());
            assert_eq!(parsed, expected, "{value}");
        }
        let mut headers = HeaderMap::new();
        assert_eq!(timeout(&headers), Ok(None));
        headers.append(GRPC_TIMEOUT, HeaderValue::from_static("1H"));
        headers.append(GRPC_TIMEOUT, HeaderValue::from_static("2H"));
        assert_eq!(timeout(&headers), Ok(Some(Duration::from_secs(3600))));
        headers.append(GRPC_TIMEOUT, HeaderValue::from_static("x"));
        assert!(timeout(&headers).is_err());
    }

    #[test]
    fn grpc_paths_are_distinguished_from_http_page_paths() {
        for path in ["/etcdserverpb.KV/Range", "/no.Service/Call", "/a.b"] {
            assert!(is_call_path(path), "{path}");
        }
        for path in ["/health", "/v3/kv/range", "/readyz/data.x", "", "/"] {
            assert!(!is_call_path(path), "{path}");
        }
    }
}
