//! Serves one HTTP/2 connection with h2. hyper and tonic do not expose the settings that this
//! needs (ADR 21).
//!
//! Invariants: while the client reads, no number of small messages or cancelled calls ends a
//! connection; flow control and `pacing` bound its memory instead. After GOAWAY, the calls in
//! flight finish.
//! Must not know: what a request does.

mod authority;
mod pacing;
mod request_body;
mod response;

use std::future::{pending, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use h2::server::{Builder, Connection};
use h2::{Ping, PingPong};
use services::gathered::GatheredWrites;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{sleep_until, timeout};
use tonic::body::Body;

use self::authority::AuthorityAdapter;
use self::pacing::{PacedConnection, ReadPace};
use super::drain::RunningCalls;
use crate::api::grpc::response::DispatchFuture;
use crate::config::ServerConfig;
use crate::limits::{
    HEADER_BYTES_MAX, HTTP2_CONNECTION_WINDOW, HTTP2_FRAME_BYTES_MAX, HTTP2_STREAM_WINDOW,
};

/// The timeout for a client to acknowledge a ping if `--grpc-keepalive-timeout` is 0. *Source*:
/// grpc-go.
const PING_TIMEOUT_DEFAULT: Duration = Duration::from_secs(20);

/// The number of streams whose late frames a connection ignores after it has reset them.
const RESET_STREAMS_MAX: usize = 256;

/// Serves the connection until it closes. Sends GOAWAY when `drain` resolves; the caller
/// limits the time that the client may take from then on.
pub(super) async fn serve<I: AsyncRead + AsyncWrite + Unpin>(
    socket: I,
    handler: impl Fn(http::Request<Body>) -> (DispatchFuture, RunningCalls),
    config: &ServerConfig,
    drain: impl Future<Output = ()>,
) -> Result<(), h2::Error> {
    let pace = Arc::new(ReadPace::new());
    let socket = GatheredWrites::responses(AuthorityAdapter::new(socket));
    let mut socket = PacedConnection::new(socket, Arc::clone(&pace));
    let mut serving = pin!(async {
        let mut connection = builder(config).handshake(&mut socket).await?;
        let mut lost = pin!(wait_until_lost(connection.ping_pong(), config, &pace));
        tokio::select! {
            closed = accept_requests(&mut connection, &handler, &pace) => return closed,
            () = &mut lost => return Ok(()),
            () = drain => {}
        }
        connection.graceful_shutdown();
        tokio::select! {
            closed = accept_requests(&mut connection, &handler, &pace) => closed?,
            () = lost => return Ok(()),
        }
        // Wait for the client to close first, because input on a closed socket makes TCP drop the
        // unsent responses.
        drop(connection);
        drop(tokio::io::copy(&mut socket, &mut tokio::io::sink()).await);
        Ok(())
    });
    poll_fn(|context| {
        pace.begin_turn();
        serving.as_mut().poll(context)
    })
    .await
}

fn builder(config: &ServerConfig) -> Builder {
    let mut builder = Builder::new();
    builder
        .initial_window_size(HTTP2_STREAM_WINDOW)
        .initial_connection_window_size(HTTP2_CONNECTION_WINDOW)
        .max_frame_size(HTTP2_FRAME_BYTES_MAX)
        .max_header_list_size(HEADER_BYTES_MAX)
        .max_concurrent_streams(config.max_concurrent_streams)
        // By default, h2 remembers twice as many reset streams as may be open, which is unlimited.
        .max_concurrent_reset_streams(RESET_STREAMS_MAX)
        // h2 bounds three of its queues by ending the connection. Here `request_body` empties the
        // queue of small frames, and `pacing` bounds those of cancelled and of rejected calls.
        .data_frame_budget(usize::MAX)
        .max_pending_accept_reset_streams(usize::MAX)
        .max_local_error_reset_streams(None);
    builder
}

/// Starts a task for each request, until the connection closes. *Cancellation*: loses no request.
async fn accept_requests<I: AsyncRead + AsyncWrite + Unpin>(
    connection: &mut Connection<I, Bytes>,
    handler: &impl Fn(http::Request<Body>) -> (DispatchFuture, RunningCalls),
    pace: &ReadPace,
) -> Result<(), h2::Error> {
    while let Some(accepted) = connection.accept().await {
        let (request, sender) = accepted?;
        let (head, frames) = request.into_parts();
        let (body, mut collector) = request_body::split(frames);
        let (response, running) = handler(http::Request::from_parts(head, body));
        if matches!(response, DispatchFuture::Grpc { .. }) {
            pace.exempt_call();
        }
        tokio::spawn(async move {
            match collector.collect_during(pin!(response::send(response, running, sender))).await {
                // h2 0.4.21 counts a stream for ever if it is dropped before its request has ended,
                // and is then cancelled while its data waits for flow control.
                Ok(Some(body)) if collector.is_open() => {
                    collector.collect_during(pin!(body.wait_until_sent())).await;
                }
                Ok(_) => {}
                Err(error) => tracing::trace!(%error, "a response was not sent completely"),
            }
        });
    }
    Ok(())
}

/// Pings an idle client, and returns if the client does not respond.
async fn wait_until_lost(pings: Option<PingPong>, config: &ServerConfig, pace: &ReadPace) {
    let (Some(mut pings), Some(interval)) = (pings, config.keepalive_interval) else {
        return pending().await;
    };
    let ping_timeout = config.keepalive_timeout.unwrap_or(PING_TIMEOUT_DEFAULT);
    loop {
        let mut last_read = pace.last_read();
        sleep_until(last_read + interval).await;
        if pace.last_read() != last_read {
            continue;
        }
        let mut acknowledged = pin!(pings.ping(Ping::opaque()));
        loop {
            match timeout(ping_timeout, &mut acknowledged).await {
                Ok(Ok(_)) => break,
                // The connection is closing, and reports the cause itself.
                Ok(Err(_)) => return pending().await,
                Err(_) if pace.last_read() == last_read => return,
                // Compat: grpc-go takes any frame as a sign of life.
                Err(_) => last_read = pace.last_read(),
            }
        }
    }
}
