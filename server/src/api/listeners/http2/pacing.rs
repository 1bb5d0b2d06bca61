//! Limits how fast a connection is read, so that a burst waits in the socket instead of in memory.
//!
//! h2 reads for as long as there is input, before it hands over any request. This wrapper
//! interrupts it, so that the requests' own tasks run in between.
//!
//! Invariants: reading stops after [`TURN_BYTES`] until the connection's task is polled again, and
//! after [`BLOCKED_BYTES`] until the client reads some output.
//! Must not know: frames.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

/// The maximum amount read each time the connection's task is polled, which is a few thousand of
/// the smallest requests. *Units*: bytes.
const TURN_BYTES: usize = 128 << 10;
/// The maximum amount read while output is blocked, because every incoming frame may queue a
/// response. *Units*: bytes.
const BLOCKED_BYTES: usize = 1 << 20;

/// The state that a [`PacedConnection`] shares with the task that polls it.
#[derive(Debug)]
pub(super) struct ReadPace {
    turn_bytes: AtomicUsize,
    last_read: Mutex<Instant>,
}

impl ReadPace {
    pub(super) fn new() -> Self {
        ReadPace { turn_bytes: AtomicUsize::new(0), last_read: Mutex::new(Instant::now()) }
    }

    /// Allows reading again. The task calls this each time it is polled.
    pub(super) fn begin_turn(&self) {
        self.turn_bytes.store(0, Ordering::Relaxed);
    }

    /// Returns when the client last sent anything.
    pub(super) fn last_read(&self) -> Instant {
        *self.last_read.lock()
    }
}

/// A connection whose reads are paced. One task must both read and write it.
#[derive(Debug)]
pub(super) struct PacedConnection<I> {
    connection: I,
    pace: Arc<ReadPace>,
    /// The number of bytes read since output became blocked, or `None` while it is not blocked.
    blocked_bytes: Option<usize>,
}

impl<I> PacedConnection<I> {
    pub(super) fn new(connection: I, pace: Arc<ReadPace>) -> Self {
        PacedConnection { connection, pace, blocked_bytes: None }
    }

    fn is_suspended(&self) -> bool {
        self.blocked_bytes.is_some_and(|bytes| bytes >= BLOCKED_BYTES)
    }

    fn record_output<T>(&mut self, context: &Context<'_>, result: Poll<T>) -> Poll<T> {
        if result.is_pending() {
            self.blocked_bytes.get_or_insert(0);
            return result;
        }
        if self.is_suspended() {
            context.waker().wake_by_ref();
        }
        self.blocked_bytes = None;
        result
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for PacedConnection<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.is_suspended() {
            // The pending write wakes the task.
            return Poll::Pending;
        }
        if self.pace.turn_bytes.load(Ordering::Relaxed) >= TURN_BYTES {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.connection).poll_read(context, buffer))?;
        let bytes = buffer.filled().len() - before;
        if self.pace.turn_bytes.fetch_add(bytes, Ordering::Relaxed) == 0 {
            *self.pace.last_read.lock() = Instant::now();
        }
        if let Some(blocked_bytes) = &mut self.blocked_bytes {
            *blocked_bytes += bytes;
        }
        Poll::Ready(Ok(()))
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for PacedConnection<I> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.connection).poll_write_vectored(context, parts);
        self.record_output(context, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.connection.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.connection).poll_flush(context);
        self.record_output(context, flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex, join, repeat};

    use super::*;

    /// Reads until the connection would wait; returns the number of bytes.
    fn read_all(connection: &mut (impl AsyncRead + Unpin)) -> usize {
        let mut buffer = vec![0; 32 << 10];
        let read = || connection.read(&mut buffer).now_or_never();
        std::iter::from_fn(read).map(|bytes| bytes.expect("read")).sum()
    }

    #[test]
    fn reads_are_limited_per_poll_and_while_output_is_blocked() {
        let (output, mut client) = duplex(1);
        let pace = Arc::new(ReadPace::new());
        let mut connection = PacedConnection::new(join(repeat(0), output), Arc::clone(&pace));
        let read_in_turns = |connection: &mut PacedConnection<_>| {
            let turn = |_| {
                pace.begin_turn();
                read_all(connection)
            };
            (0..20).map(turn).sum::<usize>()
        };
        assert_eq!(read_in_turns(&mut connection), 20 * TURN_BYTES);

        assert!(connection.write_all(b"ab").now_or_never().is_none());
        assert_eq!(read_in_turns(&mut connection), BLOCKED_BYTES);

        assert_eq!(read_all(&mut client), 1);
        assert!(connection.write_all(b"b").now_or_never().is_some());
        assert_eq!(read_in_turns(&mut connection), 20 * TURN_BYTES);
    }
}
