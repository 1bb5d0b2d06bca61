//! Accepts the connections of the API port, serves those of the management service, and passes the
//! others to the API server.
//!
//! Invariant: before it has authenticated, a connection costs a bounded time and a small buffer,
//! and counts against the port's limit on connections.

mod routes;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use apiserver::rest::{Connections, accept_connections};
use credentials::pem;
use credentials::reload::FileReader;
use futures::StreamExt as _;
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::server::NoServerSessionStorage;
use rustls::sign::SingleCertAndKey;
use server::tls::TlsSide;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use super::context::{ServerContext, StartStage};
use super::keys::CaName;
use super::management::{
    CALL_TIMEOUT, CallError, CallRequest, CallResponse, JOIN_BYTE, MESSAGE_BYTES_MAX, MUTUAL_BYTE,
    PROBE_BYTE, read_message, write_message,
};

/// The timeout for a client's first byte, and again for its handshake and request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const JOIN_REQUEST_BYTES_MAX: u32 = 16 << 10;
const API_QUEUE_MAX: usize = 128;

struct ApiPort {
    context: Arc<ServerContext>,
    peer_tls: Arc<TlsSide>,
    api: mpsc::Sender<(TcpStream, OwnedSemaphorePermit)>,
}

/// Serves the port until the runtime ends, and returns the connections for the API server. These
/// are closed until the API server is ready, so that its clients try another server.
pub(crate) fn start(
    context: Arc<ServerContext>,
    listener: TcpListener,
    peer_tls: Arc<TlsSide>,
    connections_max: usize,
) -> Connections {
    let (api, mut queue) = mpsc::channel(API_QUEUE_MAX);
    let port = Arc::new(ApiPort { context, peer_tls, api });
    let mut incoming = accept_connections(listener, connections_max);
    tokio::spawn(async move {
        while let Some((socket, permit)) = incoming.next().await {
            let port = Arc::clone(&port);
            tokio::spawn(async move {
                if let Err(error) = port.route(socket, permit).await {
                    tracing::debug!(%error, "a connection to the API port failed");
                }
            });
        }
    });
    futures::stream::poll_fn(move |context| queue.poll_recv(context)).boxed()
}

impl ApiPort {
    async fn route(&self, mut socket: TcpStream, permit: OwnedSemaphorePermit) -> Result<()> {
        let mut first = [0];
        timeout(REQUEST_TIMEOUT, socket.peek(&mut first)).await??;
        match first {
            // The future is boxed, so that the other connections do not pay for its size.
            [MUTUAL_BYTE | JOIN_BYTE] => {
                timeout(CALL_TIMEOUT, Box::pin(self.serve(socket))).await?
            }
            [PROBE_BYTE] => {
                socket.read_u8().await?;
                Ok(socket.write_all(self.context.local.state.server.id.as_bytes()).await?)
            }
            _ if !self.context.has_reached(StartStage::Ready) => Ok(()),
            _ => Ok(self.api.send((socket, permit)).await?),
        }
    }

    async fn serve(&self, mut socket: TcpStream) -> Result<()> {
        socket.set_nodelay(true)?;
        let remote = socket.peer_addr()?.ip().to_canonical();
        let is_mutual = socket.read_u8().await? == MUTUAL_BYTE;
        let (mut tls, bytes_max) = match is_mutual {
            true => (ServerConfig::clone(&self.peer_tls.accepting()), MESSAGE_BYTES_MAX),
            false => (self.load_join_tls()?, JOIN_REQUEST_BYTES_MAX),
        };
        // A resumed session would skip the check of the client's certificate.
        tls.session_storage = Arc::new(NoServerSessionStorage {});
        let receiving = timeout(REQUEST_TIMEOUT, async {
            let mut stream = TlsAcceptor::from(Arc::new(tls)).accept(socket).await?;
            let request: CallRequest = read_message(&mut stream, bytes_max).await?;
            anyhow::Ok((stream, request))
        });
        let (mut stream, CallRequest { call, body }) = receiving.await??;
        let result = match stream.get_ref().1.peer_certificates() {
            Some(_) => routes::serve_server(&self.context, &call, body, remote).await,
            None => routes::serve_joiner(&self.context, &call, body, remote).await,
        };
        let response = result
            .map(CallResponse::Ok)
            .unwrap_or_else(|error| CallResponse::Error(CallError::from_handler(&error)));
        write_message(&mut stream, &response).await?;
        Ok(stream.shutdown().await?)
    }

    /// Returns a configuration whose chain includes the CAs, because a token has only a digest.
    fn load_join_tls(&self) -> Result<ServerConfig> {
        let (pki, mut reader) = (self.context.local.folder.pki(), FileReader::default());
        let mut pair = reader.read_pair(&pki.peer())?;
        pair.cert.extend(pem::certificates(&reader.read(&pki.ca(CaName::Peer))?)?);
        Ok(ServerConfig::builder_with_provider(Arc::new(default_provider()))
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(pair))))
    }
}
