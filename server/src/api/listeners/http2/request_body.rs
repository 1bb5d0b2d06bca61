//! Collects the DATA frames of a request in one buffer, whether or not its handler is reading.
//!
//! h2 keeps about 256 bytes for each unread frame, and a lease renewal has 15. Copied into one
//! buffer, unread messages cost only their own size.
//!
//! Invariant: flow control is released only for bytes that the handler has taken or will never
//! take, so the windows bound the buffers of a connection.
//! Must not know: gRPC's messages.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::{Bytes, BytesMut};
use h2::{FlowControl, Reason, RecvStream};
use http_body::Frame;
use parking_lot::Mutex;
use tonic::Status;
use tonic::body::Body;

/// The maximum chunk size passed to the handler. A chunk's flow-control capacity is released before
/// the handler decodes it. *Units*: bytes.
const CHUNK_BYTES_MAX: usize = 64 << 10;

/// Returns the body for the handler, and the collector that fills it.
pub(super) fn split(mut frames: RecvStream) -> (Body, FrameCollector) {
    if frames.is_end_stream() {
        return (Body::empty(), FrameCollector(None));
    }
    let buffer = Arc::<Mutex<BodyBuffer>>::default();
    let body = RequestBody { buffer: Arc::clone(&buffer), window: frames.flow_control().clone() };
    (Body::new(body), FrameCollector(Some((frames, buffer))))
}

#[derive(Debug, Default)]
struct BodyBuffer {
    bytes: BytesMut,
    is_complete: bool,
    /// The error that ended the request early. The handler receives it after the buffered bytes.
    error: Option<Status>,
    reader: Option<Waker>,
    is_abandoned: bool,
}

/// Moves DATA frames from h2 into the request body's buffer. Holds `None` once the request has
/// ended.
#[derive(Debug)]
pub(super) struct FrameCollector(Option<(RecvStream, Arc<Mutex<BodyBuffer>>)>);

impl FrameCollector {
    /// Returns whether the client may send more of the request.
    pub(super) fn is_open(&self) -> bool {
        self.0.is_some()
    }

    /// Runs a future, and collects the request's frames meanwhile.
    pub(super) async fn collect_during<F: Future>(&mut self, mut future: Pin<&mut F>) -> F::Output {
        poll_fn(|context| {
            self.collect(context);
            future.as_mut().poll(context)
        })
        .await
    }

    /// Takes all frames that have arrived, and wakes the task when there are more.
    ///
    /// Order: a task that also reads the body must do so after this call; it is not woken for that.
    fn collect(&mut self, context: &mut Context<'_>) {
        let Some((frames, buffer)) = &mut self.0 else { return };
        let mut buffer = buffer.lock();
        let mut has_changed = false;
        while !buffer.is_complete
            && let Poll::Ready(frame) = frames.poll_data(context)
        {
            has_changed = true;
            match frame {
                Some(Ok(data)) if buffer.is_abandoned => release(frames.flow_control(), data.len()),
                Some(Ok(data)) => buffer.bytes.extend_from_slice(&data),
                Some(Err(error)) if error.reason() != Some(Reason::NO_ERROR) => {
                    buffer.error = Some(Status::from_error(Box::new(error)));
                    buffer.is_complete = true;
                }
                Some(Err(_)) | None => buffer.is_complete = true,
            }
        }
        let (reader, is_complete) = (buffer.reader.take_if(|_| has_changed), buffer.is_complete);
        drop(buffer);
        if let Some(reader) = reader.filter(|reader| !reader.will_wake(context.waker())) {
            reader.wake();
        }
        if is_complete {
            self.0 = None;
        }
    }
}

impl Drop for FrameCollector {
    /// Ends the body for a handler that reads it in another task.
    fn drop(&mut self) {
        let Some((_, buffer)) = &self.0 else { return };
        let mut buffer = buffer.lock();
        buffer.is_complete = true;
        buffer.error = Some(Status::cancelled("context canceled"));
        let reader = buffer.reader.take();
        drop(buffer);
        reader.into_iter().for_each(Waker::wake);
    }
}

struct RequestBody {
    buffer: Arc<Mutex<BodyBuffer>>,
    window: FlowControl,
}

impl http_body::Body for RequestBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let mut buffer = self.buffer.lock();
        let chunk = match buffer.bytes.len() {
            0 if buffer.is_complete => return Poll::Ready(buffer.error.take().map(Err)),
            0 => {
                buffer.reader = Some(context.waker().clone());
                return Poll::Pending;
            }
            // Take the buffer's allocation too, so that an idle stream holds no memory.
            1..=CHUNK_BYTES_MAX => std::mem::take(&mut buffer.bytes),
            _ => buffer.bytes.split_to(CHUNK_BYTES_MAX),
        };
        drop(buffer);
        release(&mut self.window, chunk.len());
        Poll::Ready(Some(Ok(Frame::data(chunk.freeze()))))
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        let mut buffer = self.buffer.lock();
        buffer.is_abandoned = true;
        let unread = std::mem::take(&mut buffer.bytes);
        drop(buffer);
        if !unread.is_empty() {
            release(&mut self.window, unread.len());
        }
    }
}

fn release(window: &mut FlowControl, bytes: usize) {
    // The release fails only if h2 has already released the bytes of a closed stream.
    drop(window.release_capacity(bytes));
}
