//! Limits client pings: a client that pings too often gets GOAWAY and is disconnected.
//!
//! Invariants: only frame headers are inspected, and frames are never changed; GOAWAY is sent
//! between two server frames, after the acknowledgement of the last ping; the client then has at
//! most [`LINGER`] to close. *Source*: grpc-go's enforcement policy, which etcd sets with
//! `--grpc-keepalive-min-time`. Must not know: gRPC, the contents of a stream.

use std::collections::HashSet;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};

use super::frames::{DATA, Frame, Frames, HEADERS, PING, PREFACE_BYTES, RST_STREAM};

/// The minimum interval between pings on a connection without open streams. *Source*: grpc-go.
const WITHOUT_STREAM: Duration = Duration::from_secs(2 * 60 * 60);
/// The number of too-early pings that are tolerated. *Source*: grpc-go.
const STRIKES_MAX: u32 = 2;
/// How long a client may take to close after GOAWAY. *Source*: grpc-go.
const LINGER: Duration = Duration::from_secs(1);
const GOAWAY: u8 = 7;
const ENHANCE_YOUR_CALM: u32 = 11;
/// The GOAWAY debug data that makes clients double their ping interval. *Source*: gRPC's keepalive
/// guide.
const REASON: &[u8; 14] = b"too_many_pings";

/// An HTTP/2 connection whose pings are counted.
#[derive(Debug)]
pub(super) struct GuardedConnection<I> {
    connection: I,
    /// The ping limiter, or `None` if pings are unlimited.
    guard: Option<Box<PingGuard>>,
}

#[derive(Debug)]
struct PingGuard {
    read: Frames,
    written: Frames,
    pings: Pings,
    goaway: GoAwayStage,
}

/// The progress of closing a connection with GOAWAY.
#[derive(Debug)]
enum GoAwayStage {
    /// The connection is not being closed.
    None,
    /// The GOAWAY frame is being sent, and this many of its bytes have been written.
    Sending(usize),
    /// The GOAWAY frame has been sent, and the client has until this timer fires to close the
    /// connection.
    Sent(Pin<Box<Sleep>>),
}

impl<I> GuardedConnection<I> {
    /// Wraps a connection and counts pings that arrive less than `min_time` apart. `None` disables
    /// the limit.
    pub(super) fn new(connection: I, min_time: Option<Duration>) -> Self {
        let guard = min_time.map(|min_time| {
            Box::new(PingGuard {
                read: Frames::after(PREFACE_BYTES),
                written: Frames::after(0),
                pings: Pings::new(min_time),
                goaway: GoAwayStage::None,
            })
        });
        GuardedConnection { connection, guard }
    }
}

/// The ping enforcement state of one connection.
#[derive(Debug)]
struct Pings {
    min_time: Duration,
    last: Option<Instant>,
    strikes: u32,
    /// Whether the server has sent headers or data since the last ping, in which case the next ping
    /// is always allowed.
    sent_since_ping: bool,
    streams: HashSet<u32>,
    last_stream: u32,
}

impl Pings {
    fn new(min_time: Duration) -> Self {
        let streams = HashSet::new();
        Pings { min_time, last: None, strikes: 0, sent_since_ping: false, streams, last_stream: 0 }
    }

    /// Records a frame from the client. Returns whether it is a ping that exceeds the limit.
    fn received(&mut self, frame: Frame) -> bool {
        match frame.kind {
            // A HEADERS frame on an existing stream carries trailers and does not open a new
            // stream.
            HEADERS if frame.stream > self.last_stream => {
                self.last_stream = frame.stream;
                self.streams.insert(frame.stream);
            }
            RST_STREAM => drop(self.streams.remove(&frame.stream)),
            PING if !frame.is_ack() => return self.exceeds_limit(Instant::now()),
            _ => {}
        }
        false
    }

    /// Records a frame sent by the server.
    fn sent(&mut self, frame: Frame) {
        let ends = match frame.kind {
            HEADERS | DATA => {
                self.sent_since_ping = true;
                frame.ends_stream()
            }
            kind => kind == RST_STREAM,
        };
        if ends {
            self.streams.remove(&frame.stream);
        }
    }

    fn exceeds_limit(&mut self, now: Instant) -> bool {
        let last = self.last.replace(now);
        if std::mem::take(&mut self.sent_since_ping) {
            self.strikes = 0;
            return false;
        }
        let wanted = if self.streams.is_empty() { WITHOUT_STREAM } else { self.min_time };
        if last.is_some_and(|last| now.duration_since(last) < wanted) {
            self.strikes += 1;
        }
        self.strikes > STRIKES_MAX
    }

    /// Returns the GOAWAY frame for a client that pings too often.
    fn goaway_frame(&self) -> [u8; 31] {
        let mut frame = [0; 31];
        frame[2] = 8 + REASON.len() as u8;
        frame[3] = GOAWAY;
        frame[9..13].copy_from_slice(&self.last_stream.to_be_bytes());
        frame[13..17].copy_from_slice(&ENHANCE_YOUR_CALM.to_be_bytes());
        frame[17..].copy_from_slice(REASON);
        frame
    }
}

impl PingGuard {
    fn received(&mut self, mut bytes: &[u8]) {
        while let Some(frame) = self.read.next(&mut bytes) {
            if self.pings.received(frame) && matches!(self.goaway, GoAwayStage::None) {
                tracing::debug!("got too many pings from the client, closing the connection");
                self.goaway = GoAwayStage::Sending(0);
            }
        }
    }

    fn sent(&mut self, mut bytes: &[u8]) {
        while let Some(frame) = self.written.next(&mut bytes) {
            self.pings.sent(frame);
        }
    }

    /// Sends GOAWAY after all pending output.
    fn poll_goaway<I: AsyncWrite + Unpin>(
        &mut self,
        connection: &mut I,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        let GoAwayStage::Sending(sent_bytes) = &mut self.goaway else { return Poll::Ready(Ok(())) };
        if !self.written.is_at_boundary() {
            return Poll::Ready(Ok(()));
        }
        let frame = self.pings.goaway_frame();
        while *sent_bytes < frame.len() {
            match ready!(Pin::new(&mut *connection).poll_write(context, &frame[*sent_bytes..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                bytes => *sent_bytes += bytes,
            }
        }
        ready!(Pin::new(&mut *connection).poll_flush(context))?;
        ready!(Pin::new(&mut *connection).poll_shutdown(context))?;
        self.goaway = GoAwayStage::Sent(Box::pin(tokio::time::sleep(LINGER)));
        // Wake the task, because reading was suspended while GOAWAY was being sent.
        context.waker().wake_by_ref();
        Poll::Ready(Ok(()))
    }
}

/// Discards input until the stream ends or times out: closing earlier could lose the GOAWAY before
/// the client reads it.
fn poll_linger<I: AsyncRead + Unpin>(
    connection: &mut I,
    linger: &mut Pin<Box<Sleep>>,
    context: &mut Context<'_>,
) -> Poll<io::Result<()>> {
    let mut unwanted = [0; 1024];
    while linger.as_mut().poll(context).is_pending() {
        let mut buffer = ReadBuf::new(&mut unwanted);
        ready!(Pin::new(&mut *connection).poll_read(context, &mut buffer))?;
        if buffer.filled().is_empty() {
            break;
        }
    }
    Poll::Ready(Ok(()))
}

impl<I: AsyncRead + Unpin> AsyncRead for GuardedConnection<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        let Some(guard) = &mut this.guard else {
            return Pin::new(&mut this.connection).poll_read(context, buffer);
        };
        match &mut guard.goaway {
            GoAwayStage::None => {
                let before = buffer.filled().len();
                ready!(Pin::new(&mut this.connection).poll_read(context, buffer))?;
                guard.received(&buffer.filled()[before..]);
                Poll::Ready(Ok(()))
            }
            // Suspend reading while the offending ping is acknowledged. Flushing that
            // acknowledgement sends GOAWAY and resumes reading.
            GoAwayStage::Sending(_) => Poll::Pending,
            GoAwayStage::Sent(linger) => poll_linger(&mut this.connection, linger, context),
        }
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for GuardedConnection<I> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = &mut *self;
        if let Some(PingGuard { goaway: GoAwayStage::Sent(_), .. }) = this.guard.as_deref() {
            return Poll::Ready(Ok(bytes.len()));
        }
        let written = ready!(Pin::new(&mut this.connection).poll_write(context, bytes))?;
        if let Some(guard) = &mut this.guard {
            guard.sent(&bytes[..written]);
        }
        Poll::Ready(Ok(written))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = &mut *self;
        if let Some(PingGuard { goaway: GoAwayStage::Sent(_), .. }) = this.guard.as_deref() {
            return Poll::Ready(Ok(slices.iter().map(|slice| slice.len()).sum()));
        }
        let written = Pin::new(&mut this.connection).poll_write_vectored(context, slices);
        let written = ready!(written)?;
        if let Some(guard) = &mut this.guard {
            let mut rest = written;
            for slice in slices {
                let bytes = rest.min(slice.len());
                guard.sent(&slice[..bytes]);
                rest -= bytes;
            }
        }
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        self.connection.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if let Some(guard) = &mut this.guard {
            match guard.goaway {
                GoAwayStage::None => {}
                GoAwayStage::Sending(_) => {
                    ready!(guard.poll_goaway(&mut this.connection, context))?;
                }
                GoAwayStage::Sent(_) => return Poll::Ready(Ok(())),
            }
        }
        Pin::new(&mut this.connection).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PING_FRAME: Frame = Frame { kind: PING, flags: 0, stream: 0 };

    fn pings(min_time_s: u64) -> (Pings, Instant) {
        (Pings::new(Duration::from_secs(min_time_s)), Instant::now())
    }

    #[test]
    fn two_early_pings_are_tolerated_and_the_third_exceeds_the_limit() {
        let (mut pings, now) = pings(5);
        let exceeded = [0, 1, 2, 3].map(|s| pings.exceeds_limit(now + Duration::from_secs(s)));
        assert_eq!(exceeded, [false, false, false, true]);
    }

    #[test]
    fn min_ping_interval_is_configured_with_streams_and_two_hours_without() {
        let (mut pings, now) = pings(5);
        pings.received(Frame { kind: HEADERS, flags: 0, stream: 1 });
        for at in 0..9 {
            assert!(!pings.exceeds_limit(now + Duration::from_secs(5 * at)), "{at}");
        }
        pings.received(Frame { kind: RST_STREAM, flags: 0, stream: 1 });
        let exceeded = [60, 90, 120].map(|s| pings.exceeds_limit(now + Duration::from_secs(s)));
        assert_eq!(exceeded, [false, false, true]);
    }

    #[test]
    fn sending_data_resets_the_ping_strikes() {
        let (mut pings, now) = pings(5);
        for _ in 0..20 {
            assert!(!pings.exceeds_limit(now) && !pings.exceeds_limit(now));
            pings.sent(Frame { kind: DATA, flags: 1, stream: 1 });
        }
        pings.sent(Frame { kind: PING, flags: 1, stream: 0 });
        assert_eq!([(); 4].map(|()| pings.exceeds_limit(now)), [false, false, false, true]);
    }

    #[test]
    fn ping_acks_do_not_count_as_client_pings() {
        let (mut pings, _) = pings(5);
        let ack = Frame { flags: 1, ..PING_FRAME };
        assert!((0..20).all(|_| !pings.received(ack)));
    }

    #[tokio::test]
    async fn goaway_is_sent_at_a_frame_boundary_after_the_ping_ack() {
        use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};
        let (near, mut far) = duplex(4096);
        let mut guarded = GuardedConnection::new(near, Some(Duration::from_secs(5)));
        let ping = [0, 0, 8, PING, 0, 0, 0, 0, 0, 1, 2, 3, 4, 5, 6, 7, 8];
        far.write_all(&[0; PREFACE_BYTES]).await.expect("the write fits");
        for _ in 0..4 {
            far.write_all(&ping).await.expect("the write fits");
        }
        let mut read = vec![0; PREFACE_BYTES + 4 * ping.len()];
        guarded.read_exact(&mut read).await.expect("handed on");
        let mut ack = ping;
        ack[4] = 1;
        // Flush half a frame at a time. GOAWAY must wait for the end of the frame.
        for half in [&ack[..5], &ack[5..]] {
            guarded.write_all(half).await.expect("the write fits");
            guarded.flush().await.expect("flushed");
        }
        let mut bytes_read = Vec::new();
        far.read_to_end(&mut bytes_read).await.expect("the stream ends");
        let goaway = b"\0\0\x16\x07\0\0\0\0\0\0\0\0\0\0\0\0\x0btoo_many_pings";
        assert_eq!(bytes_read, [&ack[..], &goaway[..]].concat());
        guarded.write_all(b"late").await.expect("swallowed");
        drop(far);
        assert_eq!(guarded.read(&mut [0; 8]).await.expect("an end"), 0);
    }
}
