//! A buffer that hands bytes to another thread, which writes them to the socket.
//!
//! Invariants: bytes are sent in order; at most [`OUTBOX_BYTES_MAX`] bytes are pending; a write
//! error is returned to the next caller; the writer task ends when its outbox is dropped. Must not
//! know: the contents of the bytes.

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::{Buf as _, BytesMut};
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt as _;
use tokio::runtime::Handle;
use tokio::sync::Notify;

use super::listen::MovingStream;

/// The maximum amount of data that is queued or being written. *Units*: bytes.
const OUTBOX_BYTES_MAX: usize = 256 << 10;

/// A bounded queue of outgoing bytes that a task on another runtime writes to the socket.
#[derive(Debug)]
pub(super) struct Outbox(Arc<SharedOutbox>);

#[derive(Debug, Default)]
struct SharedOutbox {
    state: Mutex<OutboxState>,
    /// Notifies the writer when bytes are added or the outbox is dropped.
    changed: Notify,
}

#[derive(Debug, Default)]
struct OutboxState {
    waiting: BytesMut,
    /// The number of bytes that are queued or being written.
    unwritten_bytes: usize,
    /// The task that is waiting for buffer space, or for the last byte to be written.
    waker: Option<Waker>,
    is_dropped: bool,
    /// The error that stopped the writer, if any.
    failure: Option<io::ErrorKind>,
}

impl Outbox {
    /// Creates an outbox and spawns its writer task on `runtime`.
    pub(super) fn open(stream: MovingStream, runtime: &Handle) -> Self {
        let shared = Arc::<SharedOutbox>::default();
        let writer = OutboxWriter(Arc::clone(&shared));
        drop(runtime.spawn(async move {
            let error = writer.run(stream).await.err();
            writer.fail(error.map_or(io::ErrorKind::BrokenPipe, |error| error.kind()));
        }));
        Outbox(shared)
    }

    /// Returns whether all queued bytes have been written.
    pub(super) fn is_empty(&self) -> bool {
        self.0.state.lock().unwritten_bytes == 0
    }

    /// Queues as many of the bytes as fit, and returns their number.
    pub(super) fn poll_put(
        &self,
        context: &Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut state = self.0.state.lock();
        if let Some(failure) = state.failure {
            return Poll::Ready(Err(failure.into()));
        }
        let capacity = OUTBOX_BYTES_MAX.saturating_sub(state.unwritten_bytes);
        if capacity == 0 {
            state.waker = Some(context.waker().clone());
            return Poll::Pending;
        }
        let mut put = 0;
        for part in parts {
            let part = &part[..part.len().min(capacity - put)];
            state.waiting.extend_from_slice(part);
            put += part.len();
        }
        state.unwritten_bytes += put;
        let (waiting, unwritten) = (state.waiting.len(), state.unwritten_bytes);
        assert!(
            waiting <= unwritten && unwritten <= OUTBOX_BYTES_MAX,
            "the outbox holds {waiting} bytes and counts {unwritten}"
        );
        drop(state);
        self.0.changed.notify_one();
        Poll::Ready(Ok(put))
    }

    /// Waits until everything is written.
    pub(super) fn poll_empty(&self, context: &Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.0.state.lock();
        match state.failure {
            Some(failure) => Poll::Ready(Err(failure.into())),
            None if state.unwritten_bytes == 0 => Poll::Ready(Ok(())),
            None => {
                state.waker = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }
}

impl Drop for Outbox {
    fn drop(&mut self) {
        self.0.state.lock().is_dropped = true;
        self.0.changed.notify_one();
    }
}

/// The consumer side of an outbox, which writes the queued bytes to the socket.
struct OutboxWriter(Arc<SharedOutbox>);

impl OutboxWriter {
    /// Writes queued bytes until the outbox is dropped. *Errors*: the connection failed.
    async fn run(&self, stream: MovingStream) -> io::Result<()> {
        let mut stream = stream.attach()?;
        loop {
            let mut bytes = {
                let mut state = self.0.state.lock();
                if state.is_dropped {
                    return Ok(());
                }
                state.waiting.split()
            };
            if bytes.is_empty() {
                self.0.changed.notified().await;
            }
            while !bytes.is_empty() {
                let written = tokio::select! {
                    written = stream.write(&bytes) => written?,
                    () = self.dropped() => return Ok(()),
                };
                bytes.advance(written);
                self.record_written(written);
            }
        }
    }

    /// Waits until the outbox is dropped.
    async fn dropped(&self) {
        while !self.0.state.lock().is_dropped {
            self.0.changed.notified().await;
        }
    }

    fn record_written(&self, bytes: usize) {
        let mut state = self.0.state.lock();
        state.unwritten_bytes -= bytes;
        let waker = state.waker.take();
        drop(state);
        waker.into_iter().for_each(Waker::wake);
    }

    fn fail(&self, kind: io::ErrorKind) {
        let mut state = self.0.state.lock();
        state.failure.get_or_insert(kind);
        let waker = state.waker.take();
        drop(state);
        waker.into_iter().for_each(Waker::wake);
    }
}

impl Drop for OutboxWriter {
    /// Marks the outbox as failed, including when the writer is dropped because its runtime shuts
    /// down.
    fn drop(&mut self) {
        self.fail(io::ErrorKind::BrokenPipe);
    }
}
