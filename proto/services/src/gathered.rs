//! Coalesces the short messages of one HTTP/2 connection into a single system call.
//!
//! The HTTP/2 libraries flush after each piece of a message, even if the next piece, and often the
//! next message, is ready too. Such a piece is buffered until the connection's task is polled
//! again. The task is woken immediately, but runs after the tasks that are already ready.
//!
//! Invariants: bytes are sent in the order in which they were written; buffered bytes are written
//! no later than that next poll, and are at most 16 KiB.
//!
//! Must not know: frames.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;

/// The maximum size of the write buffer. Larger pieces are worth their own system call. *Units*:
/// bytes.
const BUFFERED_BYTES_MAX: usize = 16 << 10;
/// The maximum buffer capacity that an idle connection keeps. *Units*: bytes.
const IDLE_BYTES_MAX: usize = 4 << 10;

/// A connection wrapper that coalesces small HTTP/2 writes into fewer system calls.
#[derive(Debug)]
pub struct GatheredWrites<I> {
    connection: I,
    buffered: BytesMut,
    /// Whether each message starts with a separate write, as a request's headers do.
    begins_apart: bool,
    /// Whether the current message has more to come, at least its end.
    more_follows: bool,
}

impl<I: AsyncWrite + Unpin> GatheredWrites<I> {
    /// Wraps a server's connection to coalesce the responses written to it.
    pub fn responses(connection: I) -> Self {
        Self { connection, buffered: BytesMut::new(), begins_apart: false, more_follows: false }
    }

    /// Wraps a client's connection to coalesce the requests written to it.
    pub fn requests(connection: I) -> Self {
        Self { begins_apart: true, ..Self::responses(connection) }
    }

    fn poll_write_buffered(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.buffered.is_empty() {
            let written = Pin::new(&mut self.connection).poll_write(context, &self.buffered);
            match ready!(written)? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                bytes => self.buffered.advance(bytes),
            }
        }
        if self.buffered.capacity() > IDLE_BYTES_MAX {
            self.buffered = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for GatheredWrites<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_read(context, buffer)
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for GatheredWrites<I> {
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
        let bytes = parts.iter().map(|part| part.len()).sum::<usize>();
        // *Source*: h2 writes whole frames from its own buffer, and passes longer data as an
        // additional slice.
        let is_data = parts.iter().filter(|part| !part.is_empty()).count() > 1;
        let begins = self.begins_apart && self.buffered.is_empty();
        let waits = is_data || begins || !self.buffered.is_empty();
        if waits && self.buffered.len() + bytes <= BUFFERED_BYTES_MAX {
            parts.iter().for_each(|part| self.buffered.extend_from_slice(part));
            self.more_follows = is_data || begins;
            return Poll::Ready(Ok(bytes));
        }
        ready!(self.poll_write_buffered(context))?;
        Pin::new(&mut self.connection).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.connection.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if std::mem::take(&mut self.more_follows) {
            context.waker().wake_by_ref();
            return Poll::Ready(Ok(()));
        }
        ready!(self.poll_write_buffered(context))?;
        Pin::new(&mut self.connection).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_write_buffered(context))?;
        Pin::new(&mut self.connection).poll_shutdown(context)
    }
}

impl<I: Connected> Connected for GatheredWrites<I> {
    type ConnectInfo = I::ConnectInfo;

    fn connect_info(&self) -> Self::ConnectInfo {
        self.connection.connect_info()
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::io::AsyncWriteExt as _;

    use super::*;

    /// A mock writer that records each write call and accepts a limited number of bytes per call.
    #[derive(Default)]
    struct RecordingWriter(Vec<Vec<u8>>);

    /// The maximum number of bytes that the mock accepts per write, more than the tests ever
    /// buffer.
    const TAKEN_BYTES_MAX: usize = 20 << 10;

    impl AsyncWrite for RecordingWriter {
        fn poll_write(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            let taken = bytes.len().min(TAKEN_BYTES_MAX);
            self.0.push(bytes[..taken].to_vec());
            Poll::Ready(Ok(taken))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    async fn data(connection: &mut GatheredWrites<RecordingWriter>, head: &[u8], data: &[u8]) {
        let parts = [io::IoSlice::new(head), io::IoSlice::new(data)];
        let mut written = 0;
        while written < head.len() + data.len() {
            let next =
                poll_fn(|context| Pin::new(&mut *connection).poll_write_vectored(context, &parts));
            written += next.await.expect("it writes");
            if written < head.len() + data.len() {
                // Write the rest of a long piece, as h2 would.
                connection.write_all(&data[written - head.len()..]).await.expect("it writes");
                break;
            }
        }
        connection.flush().await.expect("it flushes");
    }

    #[tokio::test]
    async fn consecutive_responses_and_trailers_are_sent_in_one_write() {
        let mut connection = GatheredWrites::responses(RecordingWriter::default());
        data(&mut connection, b"a", b"1").await;
        connection.write_all(b"end").await.expect("it writes");
        data(&mut connection, b"b", b"2").await;
        connection.write_all(b"end").await.expect("it writes");
        assert!(connection.connection.0.is_empty());
        connection.flush().await.expect("it flushes");
        assert_eq!(connection.connection.0, [b"a1endb2end"]);
        // A single frame is written immediately.
        connection.write_all(b"ping").await.expect("it writes");
        assert_eq!(connection.connection.0.len(), 2);
    }

    #[tokio::test]
    async fn request_headers_and_body_are_sent_in_one_write() {
        let mut connection = GatheredWrites::requests(RecordingWriter::default());
        connection.write_all(b"headers").await.expect("it writes");
        connection.flush().await.expect("it flushes");
        data(&mut connection, b"a", b"1").await;
        connection.write_all(b"end").await.expect("it writes");
        assert!(connection.connection.0.is_empty());
        connection.flush().await.expect("it flushes");
        assert_eq!(connection.connection.0, [b"headersa1end"]);
    }

    #[tokio::test]
    async fn buffered_data_is_sent_on_the_next_flush_or_shutdown() {
        let mut connection = GatheredWrites::responses(RecordingWriter::default());
        data(&mut connection, b"a", b"1").await;
        assert!(connection.connection.0.is_empty());
        connection.flush().await.expect("it flushes");
        assert_eq!(connection.connection.0, [b"a1"]);
        data(&mut connection, b"b", b"2").await;
        connection.shutdown().await.expect("it ends");
        assert_eq!(connection.connection.0[1], b"b2");
    }

    #[tokio::test]
    async fn byte_order_is_preserved_when_a_large_write_follows_a_small_one() {
        let mut connection = GatheredWrites::responses(RecordingWriter::default());
        let long = vec![b'x'; 3 * BUFFERED_BYTES_MAX];
        data(&mut connection, b"a", b"1").await;
        data(&mut connection, b"b", &long).await;
        connection.write_all(b"end").await.expect("it writes");
        connection.flush().await.expect("it flushes");
        assert_eq!(connection.connection.0.concat(), [b"a1b", &long[..], b"end"].concat());
    }
}
