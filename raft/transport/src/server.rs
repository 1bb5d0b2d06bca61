//! The server side of the peer transport, which passes each call to the member's handler.
//!
//! Must not know: the meaning of a call.

use std::future::Future;
use std::io;
use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt as _};
use futures::stream::{self, BoxStream, Stream, StreamExt as _};
use peer_service::peer_server::{Peer, PeerServer};
use raft::PeerHandler;
use raft_proto::peer;
use services::gathered::GatheredWrites;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Server;
use tonic::transport::server::Connected;
use tonic::{Request, Response, Status, Streaming};

use crate::connect;
use crate::limits;
use crate::status::to_status;

/// Exposes a member's peer handler as a gRPC service.
pub struct PeerService {
    handler: Arc<dyn PeerHandler>,
}

impl PeerService {
    /// Creates the gRPC service with this crate's message size limits, ready to be added to a
    /// server.
    pub fn server(handler: Arc<dyn PeerHandler>) -> PeerServer<Self> {
        PeerServer::new(Self { handler })
            .max_decoding_message_size(limits::MESSAGE_BYTES_MAX)
            .max_encoding_message_size(limits::MESSAGE_BYTES_MAX)
    }
}

/// Serves peer calls on the connections from `incoming` until `stop` resolves, then drops all
/// connections.
///
/// Run it on the member's consensus runtime (`Consensus::runtime`), so that client requests cannot
/// delay a heartbeat.
///
/// *Errors*: the gRPC server failed.
pub async fn serve<C>(
    incoming: impl Stream<Item = io::Result<C>>,
    handler: Arc<dyn PeerHandler>,
    stop: impl Future<Output = ()> + Send,
) -> io::Result<()>
where
    C: AsyncRead + AsyncWrite + Connected + Unpin + Send + 'static,
{
    let server = Server::builder()
        .http2_keepalive_interval(Some(limits::PING_INTERVAL))
        // Use the longer ping timeout, because only the client knows which lane a connection
        // belongs to.
        .http2_keepalive_timeout(Some(limits::BULK_PING_TIMEOUT))
        .initial_stream_window_size(limits::STREAM_WINDOW_BYTES)
        .initial_connection_window_size(limits::CONNECTION_WINDOW_BYTES)
        .max_frame_size(limits::FRAME_BYTES_MAX)
        // By default, the connection is closed after 20 calls are cancelled before they are
        // accepted, which happens after this process stalls.
        .http2_max_pending_accept_reset_streams(Some(limits::PENDING_RESETS_MAX))
        // By default, 1,024 late frames of finished calls end the connection.
        .http2_max_local_error_reset_streams(None)
        .add_service(InterceptedService::new(PeerService::server(handler), reject_web_pages))
        .serve_with_incoming(incoming.map(|accepted| accepted.map(GatheredWrites::responses)));
    tokio::select! {
        biased;
        () = stop => Ok(()),
        served = server => served.map_err(io::Error::other),
    }
}

/// Rejects requests with an `Origin`, which browsers send with every POST and peers never do. A
/// browser can reach this port if it has TLS without client certificates.
fn reject_web_pages(request: Request<()>) -> Result<Request<()>, Status> {
    match request.metadata().contains_key("origin") {
        true => Err(Status::permission_denied("the peer port does not serve web pages")),
        false => Ok(request),
    }
}

/// Returns a stream of the connections accepted by plain TCP listeners.
pub fn tcp_incoming(listeners: Vec<TcpListener>) -> impl Stream<Item = io::Result<TcpStream>> {
    stream::select_all(listeners.into_iter().map(accept_stream))
}

fn accept_stream(listener: TcpListener) -> BoxStream<'static, io::Result<TcpStream>> {
    let accept = |listener: TcpListener| async move {
        loop {
            match listener.accept().await {
                Ok((stream, _)) => match connect::prepare(&stream) {
                    Ok(()) => return Some((Ok(stream), listener)),
                    // The peer has already disconnected.
                    Err(error) => tracing::debug!(%error, "failed to set up a peer connection"),
                },
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a peer's connection");
                    // The process has probably run out of file descriptors. Wait for some to be
                    // closed.
                    tokio::time::sleep(limits::CONNECT_TIMEOUT).await;
                }
            }
        }
    };
    stream::unfold(listener, accept).boxed()
}

/// Generates unary handlers with the signatures that `async_trait` would produce, because
/// `async_trait` cannot see methods that a macro expands to.
macro_rules! handle {
    ($($name:ident: $request:ident => $response:ident;)*) => {$(
        fn $name<'life, 'call>(
            &'life self,
            request: Request<peer::$request>,
        ) -> BoxFuture<'call, Result<Response<peer::$response>, Status>>
        where
            'life: 'call,
            Self: 'call,
        {
            async move {
                let response = self.handler.$name(request.into_inner()).await;
                response.map(Response::new).map_err(to_status)
            }
            .boxed()
        }
    )*};
}

#[tonic::async_trait]
impl Peer for PeerService {
    type AppendStream = BoxStream<'static, Result<peer::AppendResponse, Status>>;

    async fn append(
        &self,
        request: Request<Streaming<peer::AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        let responses =
            self.handler.append(until_error(request.into_inner())).await.map_err(to_status)?;
        Ok(Response::new(responses.map(|result| result.map_err(to_status)).boxed()))
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<peer::SnapshotChunk>>,
    ) -> Result<Response<peer::SnapshotResponse>, Status> {
        let result = self.handler.snapshot(until_error(request.into_inner())).await;
        result.map(Response::new).map_err(to_status)
    }

    handle! {
        heartbeat: AppendRequest => AppendResponse;
        vote: VoteRequest => VoteResponse;
        pre_vote: VoteRequest => VoteResponse;
        transfer_leader: TransferLeaderRequest => TransferLeaderResponse;
        propose: ProposeRequest => ProposeResponse;
        read_index: ReadIndexRequest => ReadIndexResponse;
        ask_leader: AskLeaderRequest => AskLeaderResponse;
        hello: HelloRequest => HelloResponse;
    }
}

/// Yields the messages of a stream until it ends or fails. The handler sees both cases as the end
/// of the stream.
fn until_error<T: Send + 'static>(messages: Streaming<T>) -> BoxStream<'static, T> {
    let good = messages.take_while(|message| {
        if let Err(status) = message {
            tracing::debug!(%status, "a peer stream failed");
        }
        std::future::ready(message.is_ok())
    });
    good.filter_map(|message| std::future::ready(message.ok())).boxed()
}
