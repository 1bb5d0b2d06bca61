//! The plain-text error response that HTTP pages and gRPC's transport errors share.

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};

/// Builds an error response as Go's HTTP servers do: one line of plain text.
pub(crate) fn plain_error(code: StatusCode, text: &str) -> Response {
    let headers = [
        (header::CONTENT_TYPE, "text/plain; charset=utf-8"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    (code, headers, format!("{text}\n")).into_response()
}
