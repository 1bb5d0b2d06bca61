//! An accepted connection. It enforces a deadline for the first request, and yields its thread
//! during large writes.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, Sleep};
use tokio_rustls::server::TlsStream;
use tonic::transport::server::Connected;

use super::buffered_socket::BufferedSocket;
use super::drain::OutputBacklog;
use crate::api::connection_info::ConnectionInfo;
use crate::tls::{CertificateRecheck, PeerCertificate, TlsSide};

impl ConnectionInfo {
    fn from_socket(socket: &BufferedSocket) -> Self {
        let (remote, local) = (socket.stream().remote(), socket.stream().local());
        let large_responses = socket.large_responses();
        ConnectionInfo { remote, local, large_responses, ..ConnectionInfo::default() }
    }
}

/// A connection of a client or peer, with or without TLS.
#[derive(Debug)]
pub struct Connection {
    wire: ConnectionIo,
    info: ConnectionInfo,
    /// The deadline for the start of the first request. `None` once enough bytes have arrived.
    waiting: Option<PrefaceWait>,
    /// The amount sent since this connection last yielded to other tasks. *Units*: bytes.
    sent_in_turn: usize,
    output: OutputBacklog,
    recheck: Option<CertificateRecheck>,
    /// The connection's slot in the listener's connection limit, released when the connection is
    /// dropped.
    _slot: OwnedSemaphorePermit,
}

#[derive(Debug)]
enum ConnectionIo {
    Clear(BufferedSocket),
    Secure(Box<TlsStream<BufferedSocket>>),
}

/// The number of bytes that a connection sends before it yields. Otherwise, a fast client would
/// occupy the thread for the whole length of its response.
const TURN_BYTES: usize = 64 << 10;

/// The number of bytes that must arrive before the first-request deadline. This is the length of
/// the HTTP/2 preface, and any realistic HTTP/1 request is at least as long.
const FIRST_BYTES: usize = 24;

#[derive(Debug)]
struct PrefaceWait {
    missing_bytes: usize,
    deadline: Pin<Box<Sleep>>,
}

impl Connection {
    /// Wraps a plaintext connection. The client must start a request before the deadline.
    pub(super) fn plaintext(
        socket: BufferedSocket,
        deadline: Instant,
        slot: OwnedSemaphorePermit,
    ) -> Self {
        let info = ConnectionInfo::from_socket(&socket);
        Self::new(ConnectionIo::Clear(socket), info, deadline, slot)
    }

    /// Wraps a TLS connection after its handshake. The client must start a request before the
    /// deadline.
    pub(super) fn secure(
        stream: TlsStream<BufferedSocket>,
        side: &Arc<TlsSide>,
        certificate: Option<Arc<PeerCertificate>>,
        deadline: Instant,
        slot: OwnedSemaphorePermit,
    ) -> Self {
        let info = ConnectionInfo::from_socket(stream.get_ref().0);
        let info = ConnectionInfo { secure: true, certificate, ..info };
        let recheck = CertificateRecheck::new(side, stream.get_ref().1.peer_certificates());
        Self { recheck, ..Self::new(ConnectionIo::Secure(Box::new(stream)), info, deadline, slot) }
    }

    fn new(
        wire: ConnectionIo,
        info: ConnectionInfo,
        deadline: Instant,
        slot: OwnedSemaphorePermit,
    ) -> Self {
        let deadline = Box::pin(tokio::time::sleep_until(deadline));
        let waiting = Some(PrefaceWait { missing_bytes: FIRST_BYTES, deadline });
        Connection {
            wire,
            info,
            waiting,
            sent_in_turn: 0,
            output: OutputBacklog::new(),
            recheck: None,
            _slot: slot,
        }
    }

    /// Returns a future that resolves shortly before the client's certificate ends the connection.
    pub(super) fn certificate_ending(&self) -> impl Future<Output = ()> + use<> {
        let ending = self.recheck.as_ref().map(CertificateRecheck::ending);
        async move {
            match ending {
                Some(ending) => ending.await,
                None => std::future::pending().await,
            }
        }
    }

    /// Fails once the client's certificate has ended the connection. Output checks this too,
    /// because HTTP/1 stops reading during a response if the client has sent its next request.
    fn check_certificate(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        match self.recheck.as_mut().is_some_and(|recheck| recheck.has_ended(context)) {
            true => Err(io::Error::other("the client certificate is no longer valid")),
            false => Ok(()),
        }
    }

    /// Returns the estimate of the output that the client has not received yet.
    pub(super) fn output_backlog(&self) -> OutputBacklog {
        self.output.clone()
    }

    /// Returns whether the connection has sent enough to yield to other tasks. If so, its task is
    /// rescheduled immediately.
    fn should_yield(&mut self, context: &Context<'_>) -> bool {
        if self.sent_in_turn < TURN_BYTES {
            return false;
        }
        self.sent_in_turn = 0;
        context.waker().wake_by_ref();
        true
    }

    fn record_sent(&mut self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if let Poll::Ready(Ok(bytes)) = &written {
            self.sent_in_turn += bytes;
            self.output.add(*bytes);
            // A response proves that the client has sent a request.
            self.waiting = None;
        }
        written
    }

    fn record_received(&mut self, bytes: usize) {
        if let Some(waiting) = &mut self.waiting {
            waiting.missing_bytes = waiting.missing_bytes.saturating_sub(bytes);
            if waiting.missing_bytes == 0 {
                self.waiting = None;
            }
        }
    }

    fn is_late(&mut self, context: &mut Context<'_>) -> bool {
        self.waiting.as_mut().is_some_and(|w| w.deadline.as_mut().poll(context).is_ready())
    }
}

impl Connected for Connection {
    type ConnectInfo = ConnectionInfo;

    fn connect_info(&self) -> Self::ConnectInfo {
        self.info.clone()
    }
}

/// Forwards a call to the plaintext or TLS stream.
macro_rules! either {
    ($self:ident, $stream:ident => $call:expr) => {
        match &mut $self.wire {
            ConnectionIo::Clear($stream) => $call,
            ConnectionIo::Secure($stream) => $call,
        }
    };
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check_certificate(context)?;
        let before = buffer.filled().len();
        let read = either!(self, stream => Pin::new(stream).poll_read(context, buffer));
        if read.is_pending() && self.is_late(context) {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        ready!(read)?;
        self.record_received(buffer.filled().len() - before);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.should_yield(context) {
            return Poll::Pending;
        }
        self.check_certificate(context)?;
        let written = either!(self, stream => Pin::new(stream).poll_write(context, bytes));
        self.record_sent(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.should_yield(context) {
            return Poll::Pending;
        }
        self.check_certificate(context)?;
        let written = either!(self, stream => Pin::new(stream).poll_write_vectored(context, bytes));
        self.record_sent(written)
    }

    fn is_write_vectored(&self) -> bool {
        match &self.wire {
            ConnectionIo::Clear(stream) => stream.is_write_vectored(),
            ConnectionIo::Secure(stream) => stream.is_write_vectored(),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check_certificate(context)?;
        either!(self, stream => Pin::new(stream).poll_flush(context))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(self, stream => Pin::new(stream).poll_shutdown(context))
    }
}
