//! HTTP responses, whose body is a single chunk, a list of chunks or a stream.
//!
//! Invariant: cached objects are sent as the cached bytes; they are copied into one buffer only for
//! human-readable output (`pretty`, YAML).

use std::collections::VecDeque;
use std::io::{self, Write as _};
use std::pin::Pin;
use std::task::{Context, Poll};

use api_base::status::Status;
use api_storage::cache::ListJson;
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::future::BoxFuture;
use futures::{Stream, StreamExt as _, stream};
use http::header::{CONTENT_ENCODING, CONTENT_TYPE, VARY};
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode};
use http_body::{Body as HttpBody, Frame, SizeHint};
use schema::Value;

use super::negotiate::{Encoding, ResponseForm};
use super::{protobuf, yaml};

/// The size in bytes above which a response is compressed. Compat: the same as in kube-apiserver.
const COMPRESS_FROM_BYTES: u64 = 128 * 1024;
/// The amount of a response that is compressed before the client has to read it.
const COMPRESSED_PART_BYTES: usize = 256 * 1024;

type Chunks = Pin<Box<dyn Stream<Item = io::Result<Bytes>> + Send>>;

/// A list of known length that is serialized while it is sent.
pub(super) trait ListChunks: Iterator<Item = Bytes> + Send {
    fn bytes_left(&self) -> usize;
    /// Returns the remaining chunks without consuming them.
    fn to_vec(&self) -> Vec<Bytes>;
}

impl ListChunks for ListJson {
    fn bytes_left(&self) -> usize {
        ListJson::bytes_left(self)
    }

    fn to_vec(&self) -> Vec<Bytes> {
        self.clone().collect()
    }
}

enum Content {
    Pieces(VecDeque<Bytes>),
    List(Box<dyn ListChunks>),
    Stream(Chunks),
}

/// The body of an HTTP response.
pub(crate) struct Body(Content);

impl Body {
    pub(crate) fn empty() -> Self {
        Body(Content::Pieces(VecDeque::new()))
    }

    pub(crate) fn pieces(pieces: impl IntoIterator<Item = Bytes>) -> Self {
        Body(Content::Pieces(pieces.into_iter().filter(|piece| !piece.is_empty()).collect()))
    }

    pub(super) fn list(chunks: impl ListChunks + 'static) -> Self {
        Body(Content::List(Box::new(chunks)))
    }

    /// Returns all chunks of the body, or `None` if the body is a stream.
    pub(crate) fn pieces_so_far(&self) -> Option<Vec<Bytes>> {
        match &self.0 {
            Content::Pieces(pieces) => Some(pieces.iter().cloned().collect()),
            Content::List(list) => Some(list.to_vec()),
            Content::Stream(_) => None,
        }
    }

    /// Keeps `kept` alive until a streamed body is dropped. For any other body it is dropped
    /// immediately.
    pub(crate) fn keep_alive(self, kept: impl Send + 'static) -> Self {
        match self.0 {
            Content::Stream(chunks) => Body::fallible(chunks.map(move |bytes| {
                let _kept = &kept;
                bytes
            })),
            pieces => Body(pieces),
        }
    }

    pub(crate) fn stream(chunks: impl Stream<Item = Bytes> + Send + 'static) -> Self {
        Body::fallible(chunks.map(Ok))
    }

    /// Creates a streamed body in which an error aborts the response, so that the client does not
    /// mistake it for complete.
    pub(crate) fn fallible(chunks: impl Stream<Item = io::Result<Bytes>> + Send + 'static) -> Self {
        Body(Content::Stream(Box::pin(chunks)))
    }
}

impl From<Bytes> for Body {
    fn from(bytes: Bytes) -> Self {
        Body::pieces([bytes])
    }
}

impl HttpBody for Body {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let next = match &mut self.0 {
            Content::Pieces(pieces) => pieces.pop_front().map(Ok),
            Content::List(list) => list.next().map(Ok),
            Content::Stream(chunks) => match chunks.as_mut().poll_next(context) {
                Poll::Ready(next) => next,
                Poll::Pending => return Poll::Pending,
            },
        };
        Poll::Ready(next.map(|bytes| bytes.map(Frame::data)))
    }

    fn is_end_stream(&self) -> bool {
        self.size_hint().exact() == Some(0)
    }

    fn size_hint(&self) -> SizeHint {
        match &self.0 {
            Content::Pieces(pieces) => {
                SizeHint::with_exact(pieces.iter().map(|piece| piece.len() as u64).sum())
            }
            Content::List(list) => SizeHint::with_exact(list.bytes_left() as u64),
            Content::Stream(_) => SizeHint::default(),
        }
    }
}

/// An HTTP response of the API server.
pub(crate) type HttpResponse = Response<Body>;

/// Builds a response without a body.
pub(crate) fn bare(code: StatusCode) -> HttpResponse {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = code;
    response
}

/// Builds a 101 response whose empty body stream runs the work on the upgraded connection. Code
/// that ends a stream, or waits for its end, therefore also applies to this connection.
pub(crate) fn switch_protocols(headers: HeaderMap, work: BoxFuture<'static, ()>) -> HttpResponse {
    let mut response = Response::new(Body::stream(stream::once(work).map(|()| Bytes::new())));
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    *response.headers_mut() = headers;
    response
}

/// Spawns the work of a [`switching`] response, because the HTTP layer does not poll the body of
/// a 101.
pub(crate) fn start_upgraded(response: &mut HttpResponse) {
    if response.status() == StatusCode::SWITCHING_PROTOCOLS
        && let Content::Stream(work) = std::mem::replace(response.body_mut(), Body::empty()).0
    {
        tokio::spawn(work.count());
    }
}

/// Transforms the body of a response if the body is a stream.
pub(crate) fn map_stream(
    response: HttpResponse,
    change: impl FnOnce(Chunks) -> Chunks,
) -> HttpResponse {
    response.map(|body| match body.0 {
        Content::Stream(chunks) => Body(Content::Stream(change(chunks))),
        whole => Body(whole),
    })
}

/// Builds a response with the given content type.
pub(crate) fn typed(
    code: StatusCode,
    content_type: &'static str,
    body: impl Into<Body>,
) -> HttpResponse {
    let mut response = Response::new(body.into());
    *response.status_mut() = code;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// Builds a plain-text response, as used for paths that do not exist.
pub(crate) fn text(code: StatusCode, text: impl Into<String>) -> HttpResponse {
    let body = Bytes::from(text.into());
    let mut response = typed(code, "text/plain; charset=utf-8", body);
    let name = HeaderName::from_static("x-content-type-options");
    response.headers_mut().insert(name, HeaderValue::from_static("nosniff"));
    response
}

/// Marks a response that must not get the standard headers.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WithoutStandardHeaders;

/// Builds the response to a malformed request. Compat: Go's HTTP server sends it before any handler
/// runs.
pub(crate) fn malformed_request(text: &'static str) -> HttpResponse {
    let body = Bytes::from_static(text.as_bytes());
    let mut response = typed(StatusCode::BAD_REQUEST, "text/plain; charset=utf-8", body);
    response.extensions_mut().insert(WithoutStandardHeaders);
    response
}

/// Builds the plain-text 404 response for a path that does not exist.
pub(crate) fn no_such_page() -> HttpResponse {
    text(StatusCode::NOT_FOUND, "404 page not found\n")
}

/// Builds the 429 response for a request that exceeds the concurrency limits.
pub(crate) fn too_many_requests() -> HttpResponse {
    let message = "Too many requests, please try again later.\n";
    let mut response = text(StatusCode::TOO_MANY_REQUESTS, message);
    response.headers_mut().insert(http::header::RETRY_AFTER, HeaderValue::from_static("1"));
    response
}

/// Builds a response that encodes a document in the negotiated format.
pub(crate) fn document(code: StatusCode, form: ResponseForm, value: &Value) -> HttpResponse {
    let text = match form.encoding {
        Encoding::Protobuf => return in_protobuf(code, form, value, value.to_string().into()),
        Encoding::Yaml => yaml::print(value),
        Encoding::Json if form.pretty => format!("{value:#}"),
        Encoding::Json => value.to_string(),
    };
    typed(code, form.content_type(), Bytes::from(text))
}

/// Builds a response from serialized JSON, converting it to the negotiated format if needed.
pub(crate) fn json(code: StatusCode, form: ResponseForm, json: Bytes) -> HttpResponse {
    if form.encoding == Encoding::Json && !form.pretty {
        return typed(code, form.content_type(), json);
    }
    match serde_json::from_slice::<Value>(&json) {
        Ok(value) if form.encoding == Encoding::Protobuf => in_protobuf(code, form, &value, json),
        Ok(value) => document(code, form, &value),
        // The stored value is not valid JSON, so return it unchanged for the client to see.
        Err(_) => typed(code, form.content_type(), json),
    }
}

/// Builds a response from a list of cached objects.
pub(crate) fn list(form: ResponseForm, list: ListJson) -> HttpResponse {
    if form.encoding == Encoding::Json && !form.pretty {
        return typed(StatusCode::OK, form.content_type(), Body::list(list));
    }
    json(StatusCode::OK, form, list.into_bytes())
}

/// Builds an error response from a `Status`.
pub(crate) fn from_status(status: &Status, form: ResponseForm) -> HttpResponse {
    let code = StatusCode::from_u16(status.code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let mut response = json(code, form, Bytes::from(status.to_json()));
    if let Some(seconds) = status.retry_after_seconds() {
        response.headers_mut().insert(http::header::RETRY_AFTER, seconds.into());
    }
    response
}

/// Builds the error response for a request that failed authorization.
pub(crate) fn from_authorization_error(status: &Status, form: ResponseForm) -> HttpResponse {
    let mut response = from_status(status, form);
    if status.code == 403 {
        let name = HeaderName::from_static("x-content-type-options");
        response.headers_mut().insert(name, HeaderValue::from_static("nosniff"));
    }
    response
}

/// The JSON form of a protobuf response, kept for the audit log.
#[derive(Debug, Clone)]
pub(crate) struct AuditedJson(pub(crate) Bytes);

/// Builds a protobuf response. Compat: a document without a protobuf encoding, such as the list of
/// paths, is sent as JSON.
fn in_protobuf(code: StatusCode, form: ResponseForm, value: &Value, json: Bytes) -> HttpResponse {
    let Ok(bytes) = protobuf::document(value) else {
        return typed(code, ResponseForm::PLAIN.content_type(), json);
    };
    let mut response = typed(code, form.content_type(), bytes);
    response.extensions_mut().insert(AuditedJson(json));
    response
}

/// Appends a header whose value may be arbitrary text from a client or an object.
pub(crate) fn header(response: &mut HttpResponse, name: HeaderName, value: &str) {
    // Omit a value that is not valid in a header, rather than fail the response.
    if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
        response.headers_mut().append(name, value);
    }
}

/// Compresses a large response if the client accepts gzip.
pub(crate) fn compress(response: HttpResponse, accept_encoding: &str) -> HttpResponse {
    let accepts_gzip = accept_encoding.split(',').any(|one| one.trim().starts_with("gzip"));
    let large = response.body().size_hint().lower() > COMPRESS_FROM_BYTES;
    let (mut head, body) = response.into_parts();
    let pieces: Box<dyn Iterator<Item = Bytes> + Send> = match body.0 {
        Content::Pieces(pieces) if accepts_gzip && large => Box::new(pieces.into_iter()),
        Content::List(list) if accepts_gzip && large => list,
        other => return Response::from_parts(head, Body(other)),
    };
    head.headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    head.headers.append(VARY, HeaderValue::from_static("Accept-Encoding"));
    Response::from_parts(head, gzip(pieces))
}

/// Compresses a body as fast as the client reads it, off the threads that serve requests.
fn gzip(pieces: impl Iterator<Item = Bytes> + Send + 'static) -> Body {
    let encoder = GzEncoder::new(Vec::new(), Compression::fast());
    Body::fallible(stream::try_unfold(Some((pieces, encoder)), |rest| async {
        let Some((mut pieces, mut encoder)) = rest else { return Ok(None) };
        let compress_part = move || {
            while encoder.get_ref().len() < COMPRESSED_PART_BYTES {
                match pieces.next() {
                    Some(piece) => encoder.write_all(&piece)?,
                    None => return Ok(Some((encoder.finish()?.into(), None))),
                }
            }
            Ok(Some((std::mem::take(encoder.get_mut()).into(), Some((pieces, encoder)))))
        };
        tokio::task::spawn_blocking(compress_part).await?
    }))
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;

    use super::*;

    #[tokio::test]
    async fn large_response_is_compressed_in_bounded_parts() {
        let lines = Vec::from_iter((0..300_000_u64).map(|number| format!("{}\n", number.pow(3))));
        let body = Body::pieces(lines.chunks(100).map(|lines| lines.concat().into()));
        let (mut body, mut compressed) =
            (compress(Response::new(body), "gzip").into_body(), Vec::new());
        while let Some(frame) = body.frame().await {
            let part = frame.unwrap().into_data().unwrap();
            assert!(part.len() < 2 * COMPRESSED_PART_BYTES);
            compressed.extend(part);
        }
        let text = io::read_to_string(flate2::read::GzDecoder::new(&compressed[..])).unwrap();
        assert!(text == lines.concat());
    }
}
