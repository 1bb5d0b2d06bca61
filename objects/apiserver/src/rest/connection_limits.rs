//! Limits the number of connections, and how long a connection may stay idle.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, watch};

use super::recheck::ConnectionRecheck;

/// Counts the open requests of one connection.
#[derive(Debug, Clone, Default)]
pub(super) struct OpenRequests(watch::Sender<()>);

impl OpenRequests {
    /// Counts a request until the returned value is dropped.
    pub(super) fn open(&self) -> watch::Receiver<()> {
        self.0.send_replace(());
        self.0.subscribe()
    }

    /// Waits until the connection has had no open request for `timeout`.
    pub(super) async fn idle_for(&self, timeout: Duration) {
        loop {
            self.0.closed().await;
            let mut opened = self.0.subscribe();
            // A request may have been opened between `closed` and `subscribe`.
            if self.0.receiver_count() == 1
                && tokio::time::timeout(timeout, opened.changed()).await.is_err()
            {
                return;
            }
        }
    }
}

/// A socket that counts against the limit until it is closed, also after a protocol upgrade.
pub(super) struct CountedSocket {
    pub(super) socket: TcpStream,
    pub(super) recheck: Option<Arc<ConnectionRecheck>>,
    pub(super) _permit: OwnedSemaphorePermit,
}

impl CountedSocket {
    fn ensure_open(&self, context: &Context<'_>) -> io::Result<()> {
        self.recheck.as_ref().map_or(Ok(()), |recheck| recheck.ensure_open(context))
    }
}

impl AsyncRead for CountedSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.ensure_open(context)?;
        Pin::new(&mut self.socket).poll_read(context, buffer)
    }
}

impl AsyncWrite for CountedSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.ensure_open(context)?;
        Pin::new(&mut self.socket).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.ensure_open(context)?;
        Pin::new(&mut self.socket).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.ensure_open(context)?;
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}
