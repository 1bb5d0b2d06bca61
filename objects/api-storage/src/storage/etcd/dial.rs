//! A connection to a store: TCP, TLS on TCP, or a unix socket.
//!
//! Invariant: each connection uses the current TLS files, so new certificates need no restart.
//!
//! Must not know: what is sent.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api_base::calls::trust;
use credentials::TrustedCertificates;
use credentials::reload::{FileError, PairFiles, Reloading};
use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use rustls::sign::CertifiedKey;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;
use tower::ServiceExt as _;

/// How long connecting, and then the handshake, may take before the next endpoint is tried.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The TLS settings for connections to a store. By default the system's CAs are trusted.
#[derive(Debug, Clone, Default)]
pub struct EtcdTls {
    /// The client configuration, which is reloaded from the files. `None` if no file is configured.
    pub config: Option<Arc<Reloading<ClientConfig>>>,
}

impl EtcdTls {
    /// Reads the CAs that verify the store's certificate, and the client certificate.
    ///
    /// *Errors*: a file is missing or invalid. An empty file never falls back to the system's CAs.
    pub fn from_files(ca: Option<PathBuf>, client: Option<PairFiles>) -> Result<Self, FileError> {
        if ca.is_none() && client.is_none() {
            return Ok(Self::default());
        }
        let config = Reloading::new(move |reader| {
            let cas = ca.is_some().then(|| reader.read_cas(ca.as_slice())).transpose()?;
            let identity = client.as_ref().map(|files| reader.read_pair(files)).transpose()?;
            Ok::<_, FileError>(client_config(cas, identity))
        })?;
        Ok(EtcdTls { config: Some(config) })
    }

    /// Returns whether any TLS file is configured.
    pub(super) fn has_files(&self) -> bool {
        self.config.is_some()
    }

    fn current(&self) -> Arc<ClientConfig> {
        self.config.as_ref().map_or_else(|| client_config(None, None).into(), |it| it.current())
    }
}

fn client_config(cas: Option<TrustedCertificates>, identity: Option<CertifiedKey>) -> ClientConfig {
    let cas = cas.unwrap_or_else(TrustedCertificates::from_system);
    let mut config = Arc::unwrap_or_clone(trust::config(Some(cas), identity.map(Arc::new)));
    config.alpn_protocols = vec![b"h2".to_vec()];
    config.resumption = rustls::client::Resumption::disabled();
    config
}

/// One type for all connections, so that the HTTP/2 client is compiled once.
pub(super) trait StoreStream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> StoreStream for S {}

/// How connections to one endpoint are made.
#[derive(Debug, Clone)]
pub(super) enum StoreDialer {
    Tcp,
    Tls(ServerName<'static>, EtcdTls),
    Unix(PathBuf),
}

/// The URL of an endpoint cannot be dialled.
#[derive(Debug, thiserror::Error)]
pub(super) enum InvalidEndpoint {
    #[error("the scheme must be http, https or unix")]
    Scheme,
    #[error("it has no {0}")]
    Missing(&'static str),
    #[error(transparent)]
    Uri(#[from] http::uri::InvalidUri),
    #[error(transparent)]
    Host(#[from] rustls::pki_types::InvalidDnsNameError),
}

impl StoreDialer {
    /// Parses an endpoint into its dialer and the URI for calls. The URI's scheme is always `http`,
    /// because tonic would add its own TLS to `https`.
    ///
    /// *Errors*: the reason why the text is not a valid endpoint.
    pub(super) fn parse(text: &str, tls: &EtcdTls) -> Result<(Self, Uri), InvalidEndpoint> {
        // Compat: without a scheme, etcd's client uses TLS if it has files for it.
        let implied = if tls.has_files() { "https" } else { "http" };
        let (scheme, rest) = text.split_once("://").unwrap_or((implied, text));
        match scheme {
            "unix" if rest.is_empty() => return Err(InvalidEndpoint::Missing("path")),
            "unix" => return Ok((Self::Unix(rest.into()), Uri::from_static("http://localhost"))),
            "http" | "https" => {}
            _ => return Err(InvalidEndpoint::Scheme),
        }
        let uri = format!("http://{rest}").parse::<Uri>()?;
        let host =
            uri.host().filter(|host| !host.is_empty()).ok_or(InvalidEndpoint::Missing("host"))?;
        if scheme == "http" {
            return Ok((Self::Tcp, uri));
        }
        uri.port_u16().ok_or(InvalidEndpoint::Missing("port"))?;
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())?;
        Ok((Self::Tls(name, tls.clone()), uri))
    }

    pub(super) async fn dial(self, uri: Uri) -> io::Result<Box<dyn StoreStream>> {
        let stream: Box<dyn StoreStream> = match self {
            Self::Tcp => Box::new(tcp(uri).await?),
            Self::Unix(path) => Box::new(UnixStream::connect(path).await?),
            Self::Tls(name, files) => {
                let tcp = tcp(uri).await?;
                let config = tokio::task::spawn_blocking(move || files.current()).await?;
                let connector = TlsConnector::from(config);
                let handshake = connector.connect(name, tcp);
                Box::new(tokio::time::timeout(CONNECT_TIMEOUT, handshake).await??)
            }
        };
        Ok(stream)
    }
}

async fn tcp(uri: Uri) -> io::Result<TcpStream> {
    let mut connector = HttpConnector::new();
    connector.set_nodelay(true);
    // Idle connections get no pings. After a reboot of the store, each would fail one write.
    connector.set_keepalive(Some(Duration::from_secs(15)));
    connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
    Ok(connector.oneshot(uri).await.map_err(io::Error::other)?.into_inner())
}
