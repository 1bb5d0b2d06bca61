//! Distinguishes HTTP/2 from HTTP/1 by the first bytes of a connection.
//!
//! Invariant: the bytes read to detect the protocol are replayed to its server.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};

/// Every HTTP/2 connection begins with this line, and no HTTP/1 request does.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    Http1,
    Http2,
}

/// Reads from the connection until its first bytes show whether it uses HTTP/1 or HTTP/2.
pub(super) async fn detect<I: AsyncRead + Unpin>(
    mut connection: I,
) -> io::Result<(PeekedConnection<I>, Protocol)> {
    let mut read = BytesMut::with_capacity(1024);
    let protocol = loop {
        if connection.read_buf(&mut read).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let compared = read.len().min(PREFACE.len());
        if read[..compared] != PREFACE[..compared] {
            break Protocol::Http1;
        }
        if compared == PREFACE.len() {
            break Protocol::Http2;
        }
    };
    Ok((PeekedConnection { read: read.freeze(), connection, has_read: Arc::default() }, protocol))
}

/// A connection whose first bytes were already read.
#[derive(Debug)]
pub(super) struct PeekedConnection<I> {
    read: Bytes,
    connection: I,
    has_read: Arc<AtomicBool>,
}

impl<I> PeekedConnection<I> {
    /// Returns a flag that every read sets.
    pub(super) fn read_flag(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.has_read)
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for PeekedConnection<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.read.is_empty() {
            ready!(Pin::new(&mut self.connection).poll_read(context, buffer))?;
        } else {
            let bytes = self.read.len().min(buffer.remaining());
            buffer.put_slice(&self.read[..bytes]);
            self.read.advance(bytes);
        }
        self.has_read.store(true, Ordering::Relaxed);
        Poll::Ready(Ok(()))
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for PeekedConnection<I> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.connection).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.connection).poll_write_vectored(context, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        self.connection.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_shutdown(context)
    }
}
