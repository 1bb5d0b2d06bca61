//! Accepts and serves client connections until the member stops.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use tokio::task::JoinSet;
use tokio_stream::StreamExt as _;
use tonic::body::Body;
use tonic::transport::server::Connected as _;
use tower::Service as _;

use super::accept::{self, IncomingConnections};
use super::connection::Connection;
use super::drain::RunningCalls;
use super::listen::Listener;
use super::pings::GuardedConnection;
use super::protocol::{self, Protocol};
use super::threads::ClientRuntimes;
use super::{http1, http2};
use crate::api::dispatch::{Dispatch, PortServices};
use crate::api::grpc::response::DispatchFuture;
use crate::member::Member;

/// Serves gRPC and HTTP to clients, or only gRPC if HTTP has its own listeners. Returns when the
/// member has stopped and all open calls have ended.
///
/// *Errors*: only fatal server errors; errors of single connections are not returned.
///
/// Connections are distributed round-robin over `runtimes`.
pub async fn serve_clients(
    member: Arc<Member>,
    listeners: Vec<Listener>,
    runtimes: ClientRuntimes,
) -> Result<(), io::Error> {
    serve_until_stopped(&member, accept_clients(Arc::clone(&member), listeners, &runtimes)).await
}

/// Serves only HTTP to clients. Returns under the same conditions as [`serve_clients`].
pub async fn serve_client_http(
    member: Arc<Member>,
    listeners: Vec<Listener>,
) -> Result<(), io::Error> {
    serve_until_stopped(&member, accept_http(Arc::clone(&member), listeners)).await
}

/// Serves metrics and health only; returns when the member has stopped.
pub async fn serve_metrics(member: Arc<Member>, listeners: Vec<Listener>) -> Result<(), io::Error> {
    serve_until_stopped(&member, accept_metrics(Arc::clone(&member), listeners)).await
}

async fn serve_until_stopped(
    member: &Member,
    serving: impl Future<Output = io::Result<()>>,
) -> io::Result<()> {
    let cut = async {
        wait_for_stop(member).await;
        member.traffic().drained().await;
    };
    tokio::select! {
        served = serving => served,
        () = cut => Ok(()),
    }
}

async fn accept_clients(
    member: Arc<Member>,
    listeners: Vec<Listener>,
    runtimes: &ClientRuntimes,
) -> io::Result<()> {
    let grpc_only = !member.config().listen_client_http_urls.is_empty();
    log_listeners(&listeners, if grpc_only { "grpc" } else { "grpc+http" });
    let serves = if grpc_only { PortServices::Grpc } else { PortServices::Both };
    let dispatch = Dispatch::new(&member, serves);
    let mut serving = JoinSet::new();
    let streams = accept::clients(listeners, runtimes);
    for (runtime, accepted) in runtimes.serving.iter().zip(streams) {
        let served = serve_connections(Arc::clone(&member), dispatch.clone(), accepted);
        serving.spawn_on(served, runtime);
    }
    while let Some(served) = serving.join_next().await {
        served.map_err(io::Error::other)?;
    }
    Ok(())
}

async fn accept_http(member: Arc<Member>, listeners: Vec<Listener>) -> io::Result<()> {
    log_listeners(&listeners, "http");
    serve_on_current_runtime(Dispatch::new(&member, PortServices::Http), member, listeners).await
}

async fn accept_metrics(member: Arc<Member>, listeners: Vec<Listener>) -> io::Result<()> {
    for listener in &listeners {
        tracing::info!(address = listener.url, "serving metrics");
    }
    serve_on_current_runtime(Dispatch::for_metrics(&member), member, listeners).await
}

/// Serves the listeners on the current runtime.
async fn serve_on_current_runtime(
    dispatch: Dispatch,
    member: Arc<Member>,
    listeners: Vec<Listener>,
) -> io::Result<()> {
    let accepted = accept::clients(listeners, &ClientRuntimes::current()).pop();
    let accepted = accepted.ok_or_else(|| io::Error::other("no runtime serves clients"))?;
    serve_connections(member, dispatch, accepted).await;
    Ok(())
}

/// Serves the connections of one runtime. Returns when the member has stopped and all connections
/// have closed.
///
/// *Cancellation*: closes the connections immediately.
async fn serve_connections(
    member: Arc<Member>,
    dispatch: Dispatch,
    mut accepted: IncomingConnections,
) {
    let mut connections = JoinSet::new();
    let mut stopped = pin!(wait_for_stop(&member));
    loop {
        tokio::select! {
            () = &mut stopped => break,
            Some(_) = connections.join_next() => {}
            next = accepted.next() => {
                let Some(Ok(connection)) = next else { break };
                let (member, dispatch) = (Arc::clone(&member), dispatch.clone());
                connections.spawn(serve_until_drained(member, dispatch, connection));
            }
        }
    }
    // Dropping the stream of incoming connections closes the listeners.
    drop(accepted);
    while connections.join_next().await.is_some() {}
}

async fn serve_until_drained(member: Arc<Member>, dispatch: Dispatch, connection: Connection) {
    let _registered = member.traffic().register();
    let info = connection.connect_info();
    let (calls, long_responses) = (RunningCalls::default(), info.large_responses.clone());
    let output = connection.output_backlog();
    let idle = async {
        wait_for_stop(&member).await;
        calls.wait_until_idle(&long_responses, &output).await;
    };
    let handler = |mut request: http::Request<Body>| {
        request.extensions_mut().insert(info.clone());
        (dispatch.clone().call(request), calls.clone())
    };
    let ping_interval = dispatch.limits_pings(&info).then_some(member.config().keepalive_min_time);
    tokio::select! {
        biased;
        served = serve_connection(&member, connection, ping_interval, handler) => {
            if let Err(error) = served {
                tracing::debug!(%error, "a connection closed with an error");
            }
        }
        () = idle => {}
    }
}

async fn serve_connection(
    member: &Member,
    connection: Connection,
    ping_interval_min: Option<Duration>,
    handler: impl Fn(http::Request<Body>) -> (DispatchFuture, RunningCalls),
) -> io::Result<()> {
    let certificate_ending = connection.certificate_ending();
    let (connection, protocol) = protocol::detect(connection).await?;
    let drain = async {
        tokio::select! {
            () = wait_for_stop(member) => {}
            () = certificate_ending => {}
        }
    };
    // The futures are boxed, so that a connection pays only for its own protocol.
    match protocol {
        Protocol::Http1 => {
            let handler = |request: http::Request<Body>| {
                let (response, running) = handler(request);
                response.inspect(|_| drop(running))
            };
            Box::pin(http1::serve(connection, handler, drain)).await.map_err(io::Error::other)
        }
        Protocol::Http2 => {
            let connection = GuardedConnection::new(connection, ping_interval_min);
            let serving = http2::serve(connection, handler, member.config(), drain);
            Box::pin(serving).await.map_err(io::Error::other)
        }
    }
}

async fn wait_for_stop(member: &Member) {
    drop(member.stopped().wait_for(|stopped| *stopped).await);
}

/// Logs that the listeners are serving clients. Compat: these are etcd's log lines, one per
/// listener and per mode (plain or TLS).
fn log_listeners(listeners: &[Listener], traffic: &str) {
    for listener in listeners {
        let address = listener.display_address();
        if listener.plain {
            tracing::info!(
                traffic,
                address,
                "serving client traffic insecurely; this is strongly discouraged!"
            );
        }
        if listener.tls.is_some() {
            tracing::info!(traffic, address, "serving client traffic securely");
        }
    }
}
