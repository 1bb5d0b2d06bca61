//! Opens a connection directly, or through the proxy of the destination's network.
//!
//! Invariant: if a network has a proxy, no connection to that network bypasses it. The proxies
//! belong to the process, so that a new kind of call cannot omit them.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use credentials::reload::Reloading;
use http::header::HOST;
use http::{Request, StatusCode};
use hyper::client::conn::http1;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;
use tokio_util::either::Either;

use super::{CallBody, CallError, TCP_KEEPALIVE, host_and_port};

static PROXIES: OnceLock<EgressProxies> = OnceLock::new();

/// The network in which a server is reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum EgressNetwork {
    /// The network of nodes, pods and Services.
    Cluster,
    /// The network of webhooks that have a URL.
    ControlPlane,
    /// The machine's own network, which never has a proxy.
    Direct,
}

/// A proxy that accepts HTTP `CONNECT` requests.
#[derive(Debug)]
pub enum EgressProxy {
    /// A proxy on a Unix socket.
    Unix(PathBuf),
    /// A proxy with a host, a port, and optionally TLS with the name in its certificate.
    Tcp(String, u16, Option<(Arc<Reloading<ClientConfig>>, String)>),
}

/// The proxy of each network that has one.
#[derive(Debug, Default)]
pub struct EgressProxies {
    /// The proxy of [`EgressNetwork::Cluster`].
    pub cluster: Option<EgressProxy>,
    /// The proxy of [`EgressNetwork::ControlPlane`].
    pub control_plane: Option<EgressProxy>,
    /// Whether every connection fails, because the objects name the servers of another cluster.
    pub is_isolated: bool,
}

/// A direct connection, or a tunnel through a proxy.
pub(super) type EgressStream = Either<TcpStream, TokioIo<Upgraded>>;

impl EgressProxies {
    /// Sets the proxies of this process. Call this at most once, before the first connection.
    pub fn install(self) {
        assert!(PROXIES.set(self).is_ok(), "the proxies are already in use");
    }
}

impl EgressNetwork {
    pub(super) async fn connect(self, host: &str, port: u16) -> io::Result<EgressStream> {
        let proxies = PROXIES.get_or_init(EgressProxies::default);
        if proxies.is_isolated {
            return Err(io::Error::other(CallError::Connection(
                "a fork calls no other server".into(),
            )));
        }
        let proxy = match self {
            Self::Cluster => &proxies.cluster,
            Self::ControlPlane => &proxies.control_plane,
            Self::Direct => &None,
        };
        let Some(proxy) = proxy else { return connect_tcp(host, port).await.map(Either::Left) };
        let address = host_and_port(host, port);
        let tunnel = proxy.open_tunnel(&address).await.map_err(|error| {
            let message = format!("proxy error while dialing {address}: {error}");
            io::Error::other(CallError::Connection(message))
        })?;
        Ok(Either::Right(TokioIo::new(tunnel)))
    }
}

impl EgressProxy {
    async fn open_tunnel(&self, address: &str) -> Result<Upgraded, tower::BoxError> {
        match self {
            Self::Unix(path) => request_tunnel(UnixStream::connect(path).await?, address).await,
            Self::Tcp(host, port, tls) => {
                let tcp = connect_tcp(host, *port).await?;
                let Some((tls, name)) = tls else { return request_tunnel(tcp, address).await };
                let name = ServerName::try_from(name.clone())?;
                let stream = TlsConnector::from(tls.current()).connect(name, tcp).await?;
                request_tunnel(stream, address).await
            }
        }
    }
}

async fn connect_tcp(host: &str, port: u16) -> io::Result<TcpStream> {
    let tcp = TcpStream::connect((host, port)).await?;
    tcp.set_nodelay(true)?;
    SockRef::from(&tcp).set_tcp_keepalive(&TCP_KEEPALIVE)?;
    Ok(tcp)
}

async fn request_tunnel(
    proxy: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    address: &str,
) -> Result<Upgraded, tower::BoxError> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(proxy)).await?;
    let request = Request::connect(address).header(HOST, address).body(CallBody::default())?;
    let tunnel = async {
        let response = sender.send_request(request).await?;
        match response.status() {
            StatusCode::OK => Ok(hyper::upgrade::on(response).await?),
            status => Err(tower::BoxError::from(status.to_string())),
        }
    };
    let exchange = async { Ok(connection.with_upgrades().await?) };
    Ok(tokio::try_join!(tunnel, exchange)?.0)
}
