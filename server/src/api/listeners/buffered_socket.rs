//! A client socket whose large responses are written by another thread.
//!
//! Normally the thread that serves a connection also writes to it, so a response wakes no other
//! thread. But the kernel takes much longer to send a large response than Engram takes to build it.
//! A thread that sent large responses would always be busy, and a small request would then wait for
//! a CPU behind other busy threads.
//!
//! Invariant: bytes are sent in the order in which they were written, whichever thread sends them.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::runtime::Handle;

use super::listen::SocketStream;
use super::outbox::Outbox;
use crate::api::connection_info::LongResponses;

/// The minimum size of a write that is handed to the writer thread. Smaller parts of a large
/// response are written inline. *Units*: bytes.
const PIECE_BYTES_MIN: usize = 8 << 10;

/// A client socket that hands the writes of large responses to another thread.
#[derive(Debug)]
pub(crate) struct BufferedSocket {
    stream: SocketStream,
    large_responses: LongResponses,
    /// The runtime on which large responses are written.
    writers: Handle,
    outbox: Option<Outbox>,
}

impl BufferedSocket {
    /// Wraps a socket. Its large responses are written on the `writers` runtime.
    pub(super) fn new(stream: SocketStream, writers: Handle) -> Self {
        BufferedSocket { stream, large_responses: LongResponses::default(), writers, outbox: None }
    }

    /// Returns the underlying socket.
    pub(super) fn stream(&self) -> &SocketStream {
        &self.stream
    }

    /// Returns this connection's counter of large responses in flight.
    pub(super) fn large_responses(&self) -> LongResponses {
        self.large_responses.clone()
    }

    /// Returns the outbox if these bytes must be written through it, or `None` to write them
    /// inline.
    fn outbox_for(&mut self, parts: &[io::IoSlice<'_>]) -> io::Result<Option<&Outbox>> {
        let is_in_use = self.outbox.as_ref().is_some_and(|outbox| !outbox.is_empty());
        if !is_in_use {
            let bytes = || parts.iter().map(|part| part.len()).sum::<usize>();
            if !self.large_responses.any() || bytes() < PIECE_BYTES_MIN {
                return Ok(None);
            }
            if self.outbox.is_none() {
                self.outbox = Some(Outbox::open(self.stream.duplicate()?, &self.writers));
            }
        }
        Ok(self.outbox.as_ref())
    }
}

impl AsyncRead for BufferedSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for BufferedSocket {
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
        if let Some(outbox) = self.outbox_for(parts)? {
            return outbox.poll_put(context, parts);
        }
        Pin::new(&mut self.stream).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Some(outbox) = &self.outbox {
            ready!(outbox.poll_empty(context))?;
        }
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    /// Returns a buffered socket and the TCP stream connected to it.
    async fn connected() -> (BufferedSocket, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("it is bound");
        let other = TcpStream::connect(address).await.expect("connect succeeds");
        let (stream, _) = listener.accept().await.expect("accept succeeds");
        (BufferedSocket::new(SocketStream::Tcp(stream), Handle::current()), other)
    }

    /// Returns the numbers from 1 to `count` as big-endian bytes, for test data that exceeds any
    /// socket buffer.
    fn numbers(count: u32) -> Vec<u8> {
        (1..=count).flat_map(u32::to_be_bytes).collect()
    }

    #[tokio::test]
    async fn bytes_arrive_in_order_whichever_thread_writes_them() {
        let (mut socket, mut other) = connected().await;
        let sent = numbers(4_000_000);
        let reading = tokio::spawn(async move {
            let mut read = Vec::new();
            other.read_to_end(&mut read).await.map(|_| read)
        });
        let (mut rest, mut at) = (sent.as_slice(), 0);
        let mut large_response = None;
        while !rest.is_empty() {
            // Mix large and small writes, both during and after a large response.
            let (bytes, behind) = rest.split_at(rest.len().min([9, 300_000, 70, 20_000][at % 4]));
            socket.write_all(bytes).await.expect("written");
            (rest, at) = (behind, at + 1);
            large_response = match large_response.take() {
                None if at % 16 == 0 => Some(socket.large_responses().begin()),
                kept => kept.filter(|_| at % 16 != 8),
            };
        }
        assert!(socket.outbox.is_some(), "another thread wrote some of it");
        socket.shutdown().await.expect("all is written");
        let read = reading.await.expect("no panic").expect("the socket is closed cleanly");
        assert!(read == sent, "{} bytes of {}", read.len(), sent.len());
    }

    #[tokio::test]
    async fn writing_a_large_response_fails_after_the_client_disconnects() {
        let (mut socket, other) = connected().await;
        let _long = socket.large_responses().begin();
        drop(other);
        let piece = numbers(16_000);
        let failed = async { while socket.write_all(&piece).await.is_ok() {} };
        let limit = std::time::Duration::from_secs(30);
        tokio::time::timeout(limit, failed).await.expect("the write fails in time");
    }
}
