//! Sends the response of one HTTP/2 stream.
//!
//! Invariants: the handler and its body are dropped as soon as the client resets the stream; the
//! body is read at most [`UNSENT_BYTES_MAX`] and one chunk ahead of what h2 has written.
//! Must not know: what a response means.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Poll, ready};

use bytes::Bytes;
use h2::server::SendResponse;
use h2::{Reason, SendStream};
use http::{HeaderMap, HeaderValue, Response, header};
use http_body::Body as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::sleep_until;

use crate::api::grpc::grpc_go;
use crate::api::grpc::response::{DispatchFuture, MeteredBody};
use crate::api::listeners::drain::RunningCalls;
use crate::clock;

/// Headers of HTTP/1 that HTTP/2 forbids. *Source*: RFC 9113, section 8.2.2.
const CONNECTION_HEADERS: [&str; 5] =
    ["connection", "keep-alive", "proxy-connection", "transfer-encoding", "upgrade"];

/// The amount of a body that h2 may hold. Below it, a stream renews leases while its responses
/// wait. It also makes streams take turns, because h2 gives a stream the window for all that it
/// holds. *Source*: grpc-go's write quota. *Units*: bytes.
const UNSENT_BYTES_MAX: u32 = 64 << 10;
/// The size of the pieces that h2 gets. One can be queued while another is written. After a reset,
/// h2 keeps the piece that it is writing, and the rest of the quota must wake the task. *Units*:
/// bytes.
const PIECE_BYTES_MAX: usize = UNSENT_BYTES_MAX as usize / 2;

/// A stream that sends a response body.
pub(super) struct BodySender {
    stream: SendStream<Bytes>,
    /// Has a permit for each further byte that h2 may hold.
    quota: Arc<Semaphore>,
}

/// Data that returns its permits when h2 drops it: once it is written, or its stream has ended.
struct UnsentPiece {
    bytes: Bytes,
    _permits: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for UnsentPiece {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Runs the handler and passes its response to h2. Returns the sender of the body, if there is one.
/// *Errors*: the stream was reset or the connection ended.
pub(super) async fn send(
    handler: DispatchFuture,
    running: RunningCalls,
    mut sender: SendResponse<Bytes>,
) -> Result<Option<BodySender>, h2::Error> {
    let (mut head, body) = run_handler(handler, &mut sender).await?.into_parts();
    drop(running);
    if !grpc_go::is_grpc_type(&head.headers) {
        complete_page_headers(&mut head.headers, &body);
    }
    let is_empty = body.is_end_stream();
    let stream = sender.send_response(Response::from_parts(head, ()), is_empty)?;
    if is_empty {
        return Ok(None);
    }
    let quota = Arc::new(Semaphore::new(UNSENT_BYTES_MAX as usize));
    let mut sender = BodySender { stream, quota };
    sender.send(body).await?;
    Ok(Some(sender))
}

async fn run_handler(
    mut handler: DispatchFuture,
    sender: &mut SendResponse<Bytes>,
) -> Result<Response<MeteredBody>, h2::Error> {
    let mut timer = pin!(handler.deadline().map(sleep_until));
    poll_fn(|context| {
        if let Poll::Ready(reason) = sender.poll_reset(context) {
            return Poll::Ready(Err(reason?.into()));
        }
        // The handler fails by itself when it is polled after its deadline.
        loop {
            if let Poll::Ready(Ok(response)) = Pin::new(&mut handler).poll(context) {
                return Poll::Ready(Ok(response));
            }
            let Some(sleep) = timer.as_mut().as_pin_mut() else { return Poll::Pending };
            ready!(sleep.poll(context));
            timer.set(None);
        }
    })
    .await
}

/// Removes the connection headers that HTTP/2 forbids from an HTTP page, and adds the `Date` and
/// `Content-Length` that it would have over HTTP/1.
fn complete_page_headers(headers: &mut HeaderMap, body: &MeteredBody) {
    for name in CONNECTION_HEADERS {
        headers.remove(name);
    }
    if let Ok(date) = HeaderValue::try_from(httpdate::fmt_http_date(clock::date())) {
        headers.entry(header::DATE).or_insert(date);
    }
    if let Some(bytes) = body.size_hint().exact().filter(|bytes| *bytes > 0) {
        headers.entry(header::CONTENT_LENGTH).or_insert(bytes.into());
    }
}

impl BodySender {
    async fn send(&mut self, mut body: MeteredBody) -> Result<(), h2::Error> {
        loop {
            let next = poll_fn(|context| match self.stream.poll_reset(context) {
                Poll::Ready(reason) => Poll::Ready(Err(h2::Error::from(reason?))),
                Poll::Pending => Pin::new(&mut body).poll_frame(context).map(Ok),
            });
            let mut data = match next.await?.map(|frame| frame.map(http_body::Frame::into_data)) {
                None => return self.stream.send_data(Bytes::new(), true),
                Some(Ok(Ok(data))) => data,
                Some(Ok(Err(frame))) => {
                    return self.stream.send_trailers(frame.into_trailers().unwrap_or_default());
                }
                Some(Err(error)) => {
                    tracing::debug!(%error, "a response body failed");
                    self.stream.send_reset(Reason::INTERNAL_ERROR);
                    return Ok(());
                }
            };
            while !data.is_empty() {
                let bytes = data.split_to(data.len().min(PIECE_BYTES_MAX));
                let piece = UnsentPiece { _permits: self.acquire(bytes.len() as u32).await, bytes };
                let is_last = data.is_empty() && body.is_end_stream();
                self.stream.send_data(Bytes::from_owner(piece), is_last)?;
                if is_last {
                    return Ok(());
                }
            }
        }
    }

    /// Waits until h2 holds nothing of the body.
    pub(super) async fn wait_until_sent(self) {
        drop(self.acquire(UNSENT_BYTES_MAX).await);
    }

    async fn acquire(&self, bytes: u32) -> OwnedSemaphorePermit {
        Arc::clone(&self.quota).acquire_many_owned(bytes).await.expect("it is never closed")
    }
}
