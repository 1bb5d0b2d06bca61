//! Limits how fast a connection is read, so that a burst waits in the socket instead of in memory.
//!
//! h2 reads for as long as there is input, before it hands over any request. This wrapper
//! interrupts it, so that the requests' own tasks run in between.
//!
//! Invariants: reading stops after [`TURN_BYTES`] until the connection's task is polled again.
//! While output is blocked, it stops whenever the client is [`BACKLOG_BYTES_MAX`] ahead of what it
//! has read.
//! Must not know: the payload of a frame.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

use crate::api::listeners::frames::{Frames, HEADERS, PREFACE_BYTES};

/// The weight of a frame that can start a call. *Units*: bytes.
const HEADERS_WEIGHT: usize = 128;
/// The weight of any other frame. It exceeds the size of RST_STREAM, so a client that reads slowly
/// cannot cause rejections faster than it takes them. *Units*: bytes.
const FRAME_WEIGHT: usize = 16;
/// The maximum amount read each time the connection's task is polled, including the weights of its
/// frames. *Units*: bytes.
const TURN_BYTES: usize = 128 << 10;
/// The backlog at which reading stops. Linux wakes a blocked writer only after it has sent a third
/// of its buffer, so this must hold many seconds of lease renewals on a slow link. *Units*: bytes.
const BACKLOG_BYTES_MAX: usize = 512 << 10;

/// The state that a [`PacedConnection`] shares with the task that polls it.
#[derive(Debug)]
pub(super) struct ReadPace(Mutex<PaceState>);

#[derive(Debug)]
struct PaceState {
    turn_bytes: usize,
    last_read: Instant,
    /// Whether the latest write or flush had to wait.
    is_blocked: bool,
    /// The weight of the frames read since output became blocked, minus the bytes sent since then.
    /// It is `None` once h2 has sent all that it had queued.
    backlog_bytes: Option<usize>,
}

impl PaceState {
    fn is_suspended(&self) -> bool {
        self.backlog_bytes.is_some_and(|bytes| bytes >= BACKLOG_BYTES_MAX)
    }
}

impl ReadPace {
    pub(super) fn new() -> Self {
        let last_read = Instant::now();
        let state = PaceState { turn_bytes: 0, last_read, is_blocked: false, backlog_bytes: None };
        ReadPace(Mutex::new(state))
    }

    /// Allows reading again. The task calls this each time it is polled.
    pub(super) fn begin_turn(&self) {
        let mut state = self.0.lock();
        state.turn_bytes = 0;
        // h2 ends each turn by writing until its queue is empty or a write has to wait.
        if !state.is_blocked {
            state.backlog_bytes = None;
        }
    }

    /// Returns when the client last sent anything.
    pub(super) fn last_read(&self) -> Instant {
        self.0.lock().last_read
    }

    /// Records the number of bytes that a write or a flush has sent.
    fn record_output(&self, context: &Context<'_>, sent: Poll<usize>) {
        let mut state = self.0.lock();
        state.is_blocked = sent.is_pending();
        if let Poll::Ready(bytes) = sent {
            if state.is_suspended() {
                context.waker().wake_by_ref();
            }
            state.backlog_bytes = state.backlog_bytes.map(|backlog| backlog.saturating_sub(bytes));
        } else {
            state.backlog_bytes.get_or_insert(0);
        }
    }
}

/// A connection whose reads are paced. One task must both read and write it.
#[derive(Debug)]
pub(super) struct PacedConnection<I> {
    connection: I,
    pace: Arc<ReadPace>,
    frames: Frames,
}

impl<I> PacedConnection<I> {
    /// Wraps a client connection, starting at its preface.
    pub(super) fn new(connection: I, pace: Arc<ReadPace>) -> Self {
        PacedConnection { connection, pace, frames: Frames::after(PREFACE_BYTES) }
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for PacedConnection<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        let mut state = this.pace.0.lock();
        if state.is_suspended() {
            // The next write that succeeds wakes the task.
            return Poll::Pending;
        }
        if state.turn_bytes >= TURN_BYTES {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut this.connection).poll_read(context, buffer))?;
        if state.turn_bytes == 0 {
            state.last_read = Instant::now();
        }
        let mut input = &buffer.filled()[before..];
        state.turn_bytes += input.len();
        while let Some(frame) = this.frames.next(&mut input) {
            let weight = if frame.kind == HEADERS { HEADERS_WEIGHT } else { FRAME_WEIGHT };
            state.turn_bytes += weight;
            state.backlog_bytes = state.backlog_bytes.map(|backlog| backlog + weight);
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
        let written = Pin::new(&mut self.connection).poll_write_vectored(context, parts)?;
        self.pace.record_output(context, written);
        written.map(Ok)
    }

    fn is_write_vectored(&self) -> bool {
        self.connection.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.connection).poll_flush(context)?;
        self.pace.record_output(context, flushed.map(|()| 0));
        flushed.map(Ok)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_shutdown(context)
    }
}

#[cfg(test)]
#[path = "pacing_tests.rs"]
mod tests;
