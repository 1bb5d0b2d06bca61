//! Serves one HTTP/1 connection with hyper.
//!
//! Invariants: a connection may be idle for any time, but a request header that has begun must be
//! completed in time; a draining connection closes after its current request.
//! Must not know: what a request does.

use std::convert::Infallible;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::body::Body;

use super::protocol::PeekedConnection;
use super::unread_body;
use crate::limits::{HEADER_BYTES_MAX, HTTP1_HEADER_LINES_MAX, HTTP1_HEADER_TIMEOUT};

/// Serves the connection until it closes or is upgraded. Stops reading when `drain` resolves.
pub(super) async fn serve<I, F, B>(
    connection: PeekedConnection<I>,
    handler: impl Fn(http::Request<Body>) -> F,
    drain: impl Future<Output = ()>,
) -> Result<(), hyper::Error>
where
    I: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    F: Future<Output = Result<http::Response<B>, Infallible>>,
    B: http_body::Body<Error: std::error::Error + Send + Sync> + 'static,
{
    let service = service_fn(|request| unread_body::handle(request, &handler));
    let serving = Builder::new()
        .timer(HeaderTimer(connection.read_flag()))
        .header_read_timeout(HTTP1_HEADER_TIMEOUT)
        .max_headers(HTTP1_HEADER_LINES_MAX)
        .max_buf_size(HEADER_BYTES_MAX as usize)
        .serve_connection(TokioIo::new(connection), service)
        .with_upgrades();
    let mut serving = pin!(serving);
    tokio::select! {
        biased;
        closed = serving.as_mut() => return closed,
        () = drain => {}
    }
    serving.as_mut().graceful_shutdown();
    serving.await
}

/// A timer that starts the header timeout at a request's first byte, as Go's server does. hyper
/// would start it as soon as it waits for a request. Every read sets the flag.
struct HeaderTimer(Arc<AtomicBool>);

impl hyper::rt::Timer for HeaderTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn hyper::rt::Sleep>> {
        self.0.store(false, Ordering::Relaxed);
        Box::pin(HeaderTimeout { has_read: Arc::clone(&self.0), duration, sleep: None })
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn hyper::rt::Sleep>> {
        self.sleep(deadline.saturating_duration_since(self.now()))
    }
}

struct HeaderTimeout {
    has_read: Arc<AtomicBool>,
    duration: Duration,
    sleep: Option<Pin<Box<tokio::time::Sleep>>>,
}

impl Future for HeaderTimeout {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if !self.has_read.load(Ordering::Relaxed) {
            // hyper polls this after each read that leaves the header incomplete.
            return Poll::Pending;
        }
        let duration = self.duration;
        let sleep = self.sleep.get_or_insert_with(|| Box::pin(tokio::time::sleep(duration)));
        sleep.as_mut().poll(context)
    }
}

impl hyper::rt::Sleep for HeaderTimeout {}

#[cfg(test)]
mod tests {
    use std::future::{pending, poll_fn, ready};

    use http_body::Body as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
    use tokio::time::{Instant, timeout};

    use super::*;
    use crate::api::listeners::protocol;

    /// Connects to a server whose handler ignores its request.
    fn connect() -> DuplexStream {
        let (client, socket) = duplex(4096);
        tokio::spawn(async {
            let (connection, _) = protocol::detect(socket).await.expect("a request");
            let handler = |_| ready(Ok(http::Response::new(String::new())));
            drop(serve(connection, handler, pending()).await);
        });
        client
    }

    /// Sends a request whose body follows 10 ms after its header, and returns the response.
    async fn send_late_body(client: &mut DuplexStream, header: &str, body: &str) -> String {
        let head = format!("GET / HTTP/1.1\r\nHost: a\r\n{header}\r\n\r\n");
        client.write_all(head.as_bytes()).await.expect("open");
        timeout(Duration::from_millis(10), pending::<()>()).await.expect_err("it only waits");
        client.write_all(body.as_bytes()).await.expect("open");
        let mut response = Vec::with_capacity(4096);
        client.read_buf(&mut response).await.expect("open");
        String::from_utf8(response).expect("text")
    }

    #[tokio::test(start_paused = true)]
    async fn connection_stays_open_after_a_late_body_that_the_handler_ignores() {
        let mut client = connect();
        for (header, body) in [
            ("Content-Length: 2", "{}"),
            ("Transfer-Encoding: chunked", "2\r\n{}\r\n0\r\n\r\n"),
            ("Transfer-Encoding: chunked", "2\r\n{}\r\n0\r\nLast: 1\r\n\r\n"),
            ("Content-Length: 0", ""),
        ] {
            let response = send_late_body(&mut client, header, body).await;
            assert!(response.starts_with("HTTP/1.1 200") && !response.contains("close"));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn response_announces_the_close_if_the_body_is_missing_or_too_large() {
        for length in ["2", "300000", "2\r\nExpect: 100-continue"] {
            let header = format!("Content-Length: {length}");
            let response = send_late_body(&mut connect(), &header, "").await;
            assert!(response.contains("connection: close"), "{length}: {response}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn http_1_0_client_is_told_either_close_or_keep_alive() {
        for (body, expected) in [("", "connection: close"), ("{}", "connection: keep-alive")] {
            let mut client = connect();
            let head = "GET / HTTP/1.0\r\nConnection: keep-alive\r\nContent-Length: 2\r\n\r\n";
            client.write_all(format!("{head}{body}").as_bytes()).await.expect("open");
            assert_eq!(read_connection_headers(&mut client).await, [expected]);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn stream_announces_the_close_only_if_it_begins_before_the_end_of_its_body() {
        for (length, expected) in [(4, &["connection: close"][..]), (2, &[])] {
            let (mut client, socket) = duplex(4096);
            tokio::spawn(async {
                let (connection, _) = protocol::detect(socket).await.expect("a request");
                // The response begins after the first part of the body, and keeps the rest.
                let handler = |request: http::Request<Body>| async {
                    let mut body = request.into_body();
                    poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await;
                    Ok(http::Response::new(body))
                };
                drop(serve(connection, handler, pending()).await);
            });
            let request = format!("POST / HTTP/1.1\r\nContent-Length: {length}\r\n\r\n{{}}");
            client.write_all(request.as_bytes()).await.expect("open");
            assert_eq!(read_connection_headers(&mut client).await, expected);
        }
    }

    async fn read_connection_headers(client: &mut DuplexStream) -> Vec<String> {
        let mut response = Vec::with_capacity(4096);
        client.read_buf(&mut response).await.expect("open");
        let response = String::from_utf8(response).expect("text");
        assert!(response.contains(" 200 OK"), "{response}");
        response.lines().filter(|it| it.starts_with("connection:")).map(str::to_owned).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn idle_http1_connection_stays_open_but_an_unfinished_header_times_out() {
        let mut client = connect();
        let mut response = [0; 4096];
        for _ in 0..3 {
            client.write_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").await.expect("open");
            let bytes = client.read(&mut response).await.expect("open");
            assert!(response[..bytes].starts_with(b"HTTP/1.1 200"));
            let closed = timeout(10 * HTTP1_HEADER_TIMEOUT, client.read(&mut response)).await;
            assert!(closed.is_err(), "the idle connection was closed");
        }
        client.write_all(b"GET / HTTP/1.1\r\n").await.expect("open");
        let began = Instant::now();
        client.read_to_end(&mut Vec::new()).await.expect("closed");
        assert!((HTTP1_HEADER_TIMEOUT / 2..HTTP1_HEADER_TIMEOUT * 2).contains(&began.elapsed()));
    }
}
