//! Accepts connections, performs the TLS handshake, serves HTTP/1.1 or HTTP/2, and closes them.
//!
//! Invariants: a connection never blocks another connection or the accept loop. When the server
//! stops, in-flight requests are completed unless they take too long.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use accept::AcceptLoop;
use api_base::access::client_certificate::ClientCertificates;
use api_base::calls::{CallBody, TCP_KEEPALIVE};
use futures::stream::{self, BoxStream, StreamExt as _};
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::connection_limits::{CountedSocket, OpenRequests};
use super::in_process::InProcessService;
use super::limits::{
    CONNECTION_WINDOW_BYTES, HANDSHAKE_TIMEOUT, HEAD_BYTES_MAX, IDLE_TIMEOUT, STREAM_WINDOW_BYTES,
    STREAMS_PER_CONNECTION_MAX,
};
use super::recheck::ConnectionRecheck;
use super::request_info::Peer;
use super::state::ApiState;

/// The interval between keepalive pings to an idle HTTP/2 peer, and the timeout for its reply.
const KEEP_ALIVE: Duration = Duration::from_secs(30);
/// The maximum number of cancelled requests that may wait to be accepted; more close the
/// connection. tokio lets a task read fewer than this over TLS in one turn, and each turn accepts
/// them all.
const RESETS_MAX: usize = 32_768;
/// The maximum number of streams that h2 may reject during a connection's lifetime, for example
/// because of late frames. The limit bounds the memory used for a client that does not read the
/// rejections.
const STREAM_ERRORS_MAX: usize = 100_000;
/// The maximum number of header lines in an HTTP/1 request. An authenticating proxy sends one line
/// for each of a user's groups.
const HEADER_LINES_MAX: usize = 4096;

/// The number of new connections that may proceed before the waiting tasks have run. Without this
/// limit, every request would wait behind thousands of nodes that reconnect at once.
const CONNECTIONS_AT_ONCE: usize = 8;

/// The turns of new connections: for the TLS handshake, and for the first requests.
type ConnectionTurns = Arc<[Semaphore; 2]>;

/// A function that returns the current TLS configuration for a new connection.
type CurrentTls = Arc<dyn Fn() -> Arc<rustls::ServerConfig> + Send + Sync>;

/// New connections, each with the permit that counts it against the limit of its listener.
pub type Connections = BoxStream<'static, (TcpStream, OwnedSemaphorePermit)>;

/// Accepts the connections of a listener, and keeps at most `connections_max` of them open.
pub fn accept_connections(listener: TcpListener, connections_max: usize) -> Connections {
    let state = (listener, AcceptLoop::new(connections_max));
    let connections = stream::unfold(state, |(listener, mut accepting)| async move {
        let ((socket, _), permit) = accepting.next(|| listener.accept()).await;
        Some(((socket, permit), (listener, accepting)))
    });
    connections.boxed()
}

/// Serves connections until shutdown, and returns once they have closed.
pub(crate) async fn serve(
    mut incoming: Connections,
    tls: CurrentTls,
    in_process: InProcessService,
    state: Arc<ApiState>,
) {
    let (shutdown, mut connections) = (state.shutdown.clone(), JoinSet::new());
    let turns = Arc::new([CONNECTIONS_AT_ONCE; 2].map(Semaphore::new));
    loop {
        tokio::select! {
            () = shutdown.cancelled() => break,
            Some(_) = connections.join_next(), if !connections.is_empty() => {}
            Some((socket, permit)) = incoming.next() => {
                let stream = CountedSocket { socket, recheck: None, _permit: permit };
                let (tls, turns) = (Arc::clone(&tls), Arc::clone(&turns));
                connections.spawn(connection(stream, tls, turns, Arc::clone(&state)));
            }
        }
    }
    drop(incoming);
    let ended = async { while connections.join_next().await.is_some() {} };
    // Connections that are still open after the timeout are closed by dropping their tasks.
    let timeout = state.request_timeout;
    let (_, ()) = tokio::join!(tokio::time::timeout(timeout, ended), in_process.drain(timeout));
    drop(connections);
    state.writes.finished().await;
    if let Some(log) = &state.audit {
        log.flush().await;
    }
}

async fn connection(
    stream: CountedSocket,
    tls: CurrentTls,
    turns: ConnectionTurns,
    state: Arc<ApiState>,
) {
    let handshake = async {
        stream.socket.set_nodelay(true)?;
        socket2::SockRef::from(&stream.socket).set_tcp_keepalive(&TCP_KEEPALIVE)?;
        // A turn never waits for the client, so a silent client delays no other.
        stream.socket.readable().await?;
        take_turn(&turns[0]).await;
        TlsAcceptor::from(tls()).accept(stream).await
    };
    let stream = tokio::select! {
        () = state.shutdown.cancelled() => return,
        stream = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake) => match stream {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => return tracing::debug!(%error, "a handshake failed"),
            Err(_) => return,
        },
    };
    take_turn(&turns[1]).await;
    if let Err(error) = serve_http(stream, state).await {
        tracing::debug!(%error, "a connection closed with an error");
    }
}

/// Waits behind the tasks in the runtime's shared queue, which include the writes that the store
/// has confirmed. A wake-up from another thread joins that queue, whereas `yield_now` would
/// overtake it.
async fn take_turn(turns: &Semaphore) {
    let _turn = turns.acquire().await;
    drop(tokio::task::spawn_blocking(|| ()).await);
}

async fn serve_http(
    mut stream: TlsStream<CountedSocket>,
    state: Arc<ApiState>,
) -> Result<(), hyper::Error> {
    let (CountedSocket { socket, recheck, .. }, session) = stream.get_mut();
    let chain = session.peer_certificates().unwrap_or_default();
    *recheck = state.trust.clone().map(|trust| ConnectionRecheck::start(trust, chain));
    let recheck = recheck.clone();
    let peer = socket.peer_addr().ok().map(|address| Peer(address.ip().to_canonical()));
    let presented = Arc::new(ClientCertificates::new(session.peer_certificates()));
    let is_http2 = session.alpn_protocol() == Some(b"h2");
    let (shutdown, requests) = (state.shutdown.child_token(), OpenRequests::default());
    let goaway = shutdown.clone();
    let counter = requests.clone();
    let service = service_fn(move |mut request: hyper::Request<Incoming>| {
        let (state, presented) = (Arc::clone(&state), Arc::clone(&presented));
        if is_http2 && rand::random::<f64>() < state.goaway_chance {
            goaway.cancel();
        }
        if let Some(peer) = peer {
            request.extensions_mut().insert(peer);
        }
        let recheck = recheck.as_ref().map(ConnectionRecheck::begin_request);
        if let Some(recheck) = &recheck {
            request.extensions_mut().insert(recheck.clone());
        }
        let open = (counter.open(), recheck);
        // hyper omits the body of a response to HEAD only in HTTP/1.
        let omits_body = is_http2 && request.method() == http::Method::HEAD;
        async move {
            let mut response = state.serve_request(request.map(CallBody::Client), presented).await;
            if omits_body {
                *response.body_mut() = super::response::Body::empty();
            }
            Ok::<_, Infallible>(response.map(|body| body.keep_alive(open)))
        }
    });
    let stream = TokioIo::new(stream);
    if is_http2 {
        let connection = http2_builder().serve_connection(stream, service);
        let mut connection = std::pin::pin!(connection);
        tokio::select! {
            ended = connection.as_mut() => return ended,
            () = shutdown.cancelled() => {}
            () = requests.idle_for(IDLE_TIMEOUT) => {}
        }
        connection.as_mut().graceful_shutdown();
        // A client that ignores the GOAWAY frame, or never sent its preface, is cut off.
        tokio::select! {
            ended = connection => ended,
            () = requests.idle_for(IDLE_TIMEOUT) => Ok(()),
        }
    } else {
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            // The header read timeout also applies while a connection is idle.
            .header_read_timeout(IDLE_TIMEOUT)
            .max_headers(HEADER_LINES_MAX)
            .max_buf_size(HEAD_BYTES_MAX as usize)
            .serve_connection(stream, service)
            .with_upgrades();
        let mut connection = std::pin::pin!(connection);
        tokio::select! {
            ended = connection.as_mut() => return ended,
            () = shutdown.cancelled() => connection.as_mut().graceful_shutdown(),
        }
        connection.await
    }
}

fn http2_builder() -> http2::Builder<TokioExecutor> {
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .max_concurrent_streams(STREAMS_PER_CONNECTION_MAX)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_header_list_size(HEAD_BYTES_MAX)
        .max_pending_accept_reset_streams(RESETS_MAX)
        .max_local_error_reset_streams(STREAM_ERRORS_MAX)
        .keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE);
    builder
}
