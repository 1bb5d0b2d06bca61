//! Limits how fast a connection is read, so that a burst waits in the socket instead of in memory.
//!
//! h2 reads for as long as there is input, before it hands over any request. This wrapper
//! interrupts it, so that the requests' own tasks run in between.
//!
//! Invariants: reading stops after [`TURN_BYTES`] until the connection's task is polled again.
//! Blocked output stops it only while the client is [`BACKLOG_BYTES_MAX`] ahead of what it has
//! read, or while [`OVERFLOW_BYTES_MAX`] is reached. Output keeps its order.
//! Must not know: the payload of a frame.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf as _, BytesMut};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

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
/// How long the backlog may stop reading before the connection ends. grpc-go does not read while it
/// cannot write, so both sides could otherwise wait for ever.
const SUSPENSION_MAX: Duration = Duration::from_secs(30);
/// The amount of blocked output that is taken from h2 to let it read on. It reads nothing until it
/// can buffer the acknowledgement of a PING or SETTINGS frame. *Units*: bytes.
const OVERFLOW_BYTES_MAX: usize = 256 << 10;

/// The state that a [`PacedConnection`] shares with the task that polls it.
#[derive(Debug)]
pub(super) struct ReadPace(Mutex<PaceState>);

#[derive(Debug)]
struct PaceState {
    turn_bytes: usize,
    last_read: Instant,
    /// Whether h2 still expects input in this turn. It then writes only in order to read on.
    is_reading: bool,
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

    fn reduce_backlog(&mut self, bytes: usize) {
        self.backlog_bytes = self.backlog_bytes.map(|backlog| backlog.saturating_sub(bytes));
    }
}

impl ReadPace {
    pub(super) fn new() -> Self {
        ReadPace(Mutex::new(PaceState {
            turn_bytes: 0,
            last_read: Instant::now(),
            is_reading: true,
            is_blocked: false,
            backlog_bytes: None,
        }))
    }

    /// Allows reading again. The task calls this each time it is polled.
    pub(super) fn begin_turn(&self) {
        let mut state = self.0.lock();
        (state.turn_bytes, state.is_reading) = (0, true);
        // h2 ends each turn by writing until its queue is empty or a write has to wait.
        if !state.is_blocked {
            state.backlog_bytes = None;
        }
    }

    /// Takes the headers of a valid call out of the backlog, because a client could hold as much
    /// memory by leaving the call open. Its messages and its cancellation still count.
    ///
    /// Order: the caller must poll the connection afterwards.
    pub(super) fn exempt_call(&self) {
        self.0.lock().reduce_backlog(HEADERS_WEIGHT);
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
            state.reduce_backlog(bytes);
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
    /// Output that h2 regards as written.
    overflow: BytesMut,
    /// The timer that ends the connection while the backlog stops reading.
    suspension: Option<Pin<Box<Sleep>>>,
}

impl<I> PacedConnection<I> {
    /// Wraps a client connection, starting at its preface.
    pub(super) fn new(connection: I, pace: Arc<ReadPace>) -> Self {
        let frames = Frames::after(PREFACE_BYTES);
        PacedConnection { connection, pace, frames, overflow: BytesMut::new(), suspension: None }
    }
}

impl<I: AsyncWrite + Unpin> PacedConnection<I> {
    fn poll_write_overflow(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.overflow.is_empty() {
            let written = Pin::new(&mut self.connection).poll_write(context, &self.overflow)?;
            self.pace.record_output(context, written);
            match ready!(written) {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                bytes if bytes < self.overflow.len() => self.overflow.advance(bytes),
                _ => self.overflow = BytesMut::new(),
            }
        }
        Poll::Ready(Ok(()))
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
        state.is_reading = false;
        if state.is_suspended() {
            // The next write that succeeds wakes the task.
            let timer = this.suspension.get_or_insert_with(|| Box::pin(sleep(SUSPENSION_MAX)));
            return timer.as_mut().poll(context).map(|()| Err(io::ErrorKind::TimedOut.into()));
        }
        this.suspension = None;
        if state.turn_bytes >= TURN_BYTES {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut this.connection).poll_read(context, buffer))?;
        state.is_reading = true;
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
        if self.poll_write_overflow(context)?.is_ready() {
            let written = Pin::new(&mut self.connection).poll_write_vectored(context, parts)?;
            self.pace.record_output(context, written);
            if written.is_ready() {
                return written.map(Ok);
            }
        }
        let before = self.overflow.len();
        if !self.pace.0.lock().is_reading || before >= OVERFLOW_BYTES_MAX {
            return Poll::Pending;
        }
        parts.iter().for_each(|part| self.overflow.extend_from_slice(part));
        Poll::Ready(Ok(self.overflow.len() - before))
    }

    fn is_write_vectored(&self) -> bool {
        self.connection.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.poll_write_overflow(context)?.is_ready() {
            let flushed = Pin::new(&mut self.connection).poll_flush(context)?;
            self.pace.record_output(context, flushed.map(|()| 0));
            if flushed.is_ready() {
                return Poll::Ready(Ok(()));
            }
        }
        // h2 flushes again after it has read all that it can.
        if self.pace.0.lock().is_reading { Poll::Ready(Ok(())) } else { Poll::Pending }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_write_overflow(context))?;
        Pin::new(&mut self.connection).poll_shutdown(context)
    }
}

#[cfg(test)]
#[path = "pacing_tests.rs"]
mod tests;
