//! gRPC framing: extracts messages from a service's response, and encodes JSON requests into a
//! request body.
//!
//! Invariants: at most one message of a response is buffered at a time; a request is read from the
//! client only when the service polls for it. Must not know: paths, HTTP codes.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use futures::future::poll_fn;
use http_body::{Body as _, Frame};
use tonic::{Code, Status};

use super::read;
use super::scan::Scanner;
use super::schema::{MessageIndex, Schema};
use crate::api::grpc::response::MeteredBody;

/// The size of a gRPC frame header: a compression flag and the message length.
const HEAD_BYTES: usize = 5;

/// Wraps a message in a gRPC frame.
pub(super) fn encode_frame(message: &[u8]) -> Bytes {
    let mut frame = BytesMut::with_capacity(HEAD_BYTES + message.len());
    frame.put_u8(0);
    // Messages are bounded far below 4 GiB by the limit on requests.
    frame.put_u32(message.len() as u32);
    frame.put_slice(message);
    frame.freeze()
}

/// A reader for the messages of a gRPC response.
pub(super) struct Messages {
    body: Pin<Box<MeteredBody>>,
    buffer: BytesMut,
    /// The status from the response headers, which is present if no body follows.
    header_status: Option<Status>,
}

impl Messages {
    /// Creates a reader for the messages of a response.
    pub(super) fn from_response(response: http::Response<MeteredBody>) -> Self {
        let (head, body) = response.into_parts();
        let header_status = Status::from_header_map(&head.headers);
        Messages { body: Box::pin(body), buffer: BytesMut::new(), header_status }
    }

    /// Returns the next message, or `None` if the response ended successfully.
    ///
    /// *Errors*: the error status with which the response ended.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        if let Some(header_status) = self.header_status.take() {
            return end_of_stream(header_status);
        }
        loop {
            if let Some(message) = self.whole_message() {
                return Ok(Some(message));
            }
            match poll_fn(|context| self.body.as_mut().poll_frame(context)).await {
                Some(Ok(frame)) => {
                    if let Some(trailers) = frame.trailers_ref() {
                        let end = Status::from_header_map(trailers);
                        return end_of_stream(end.unwrap_or_else(|| Status::unknown("no status")));
                    }
                    if let Ok(data) = frame.into_data() {
                        self.buffer.extend_from_slice(&data);
                    }
                }
                Some(Err(error)) => return Err(error),
                None => return Ok(None),
            }
        }
    }

    fn whole_message(&mut self) -> Option<Bytes> {
        let mut head = self.buffer.get(1..HEAD_BYTES)?;
        let length = head.get_u32() as usize;
        if self.buffer.len() < HEAD_BYTES + length {
            return None;
        }
        self.buffer.advance(HEAD_BYTES);
        Some(self.buffer.split_to(length).freeze())
    }
}

fn end_of_stream(status: Status) -> Result<Option<Bytes>, Status> {
    if status.code() == Code::Ok { Ok(None) } else { Err(status) }
}

/// The body of a streaming gRPC call, built from a client's JSON values. Each value becomes one
/// request.
///
/// Compat: invalid JSON or an invalid request silently closes the client's half of the stream.
pub(super) struct Requests {
    pub(super) body: axum::body::Body,
    pub(super) scanner: Scanner,
    pub(super) schema: Arc<Schema>,
    pub(super) message: MessageIndex,
    /// Bytes that were received but not yet scanned.
    pub(super) rest: Bytes,
    pub(super) ended: bool,
}

impl Requests {
    fn request(&mut self, value: &[u8]) -> Option<Bytes> {
        match read::message(&self.schema, self.message, value) {
            Ok(message) => Some(encode_frame(&message)),
            Err(error) => {
                tracing::debug!(%error, "rejected a request in a JSON stream");
                self.ended = true;
                None
            }
        }
    }
}

impl http_body::Body for Requests {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = &mut *self;
        while !this.ended {
            let value = match this.scanner.push(&mut this.rest) {
                Ok(Some(value)) => Some(value),
                Ok(None) => match ready!(Pin::new(&mut this.body).poll_frame(context)) {
                    Some(Ok(frame)) => {
                        this.rest = frame.into_data().unwrap_or_default();
                        continue;
                    }
                    Some(Err(_)) | None => {
                        this.ended = true;
                        this.scanner.finish().unwrap_or_default()
                    }
                },
                Err(error) => {
                    tracing::debug!(%error, "rejected an invalid JSON stream");
                    this.ended = true;
                    None
                }
            };
            if let Some(request) = value.and_then(|value| this.request(&value)) {
                return Poll::Ready(Some(Ok(Frame::data(request))));
            }
        }
        Poll::Ready(None)
    }
}
