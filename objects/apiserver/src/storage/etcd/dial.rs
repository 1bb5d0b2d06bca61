//! A connection to a store: TCP, TLS on TCP, or a unix socket.
//!
//! Invariant: the TLS files are read for each connection, so new certificates need no restart.
//!
//! Must not know: what is sent.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use rustls::ClientConfig;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::ServerName;
use rustls::sign::CertifiedKey;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;
use tower::ServiceExt as _;

use crate::calls::trust;

/// How long connecting, and then the handshake, may take before the next endpoint is tried.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The PEM files for TLS towards a store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EtcdTls {
    /// The CAs of the store's certificate; without it, those of the machine.
    pub ca: Option<PathBuf>,
    /// The client certificate and its key.
    pub client: Option<(PathBuf, PathBuf)>,
}

impl EtcdTls {
    /// Whether any file is named.
    pub(super) fn has_files(&self) -> bool {
        self.ca.is_some() || self.client.is_some()
    }

    /// Reads the files once.
    ///
    /// *Errors*: a file is missing or invalid; the text names it.
    pub fn check(&self) -> Result<(), String> {
        if self.has_files() { self.config().map(drop) } else { Ok(()) }
    }

    fn config(&self) -> Result<Arc<ClientConfig>, String> {
        let cas = self.ca.as_deref().map(read_certificates).transpose()?.unwrap_or_default();
        let identity = self.client.as_ref().map(|(chain, key)| identity(chain, key)).transpose()?;
        let config = trust::config(Some(&cas), identity).map_err(|error| error.to_string())?;
        let mut config = Arc::unwrap_or_clone(config);
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Arc::new(config))
    }
}

fn identity(chain_file: &Path, key_file: &Path) -> Result<Arc<CertifiedKey>, String> {
    let pem = read_certificates(chain_file)?;
    let chain = credentials::pem::certificates(&pem).unwrap_or_default();
    let key = credentials::pem::private_key(&read(key_file)?).map_err(|error| match error {
        credentials::pem::PemError::NoKey => {
            format!("{} holds no PEM private key", key_file.display())
        }
        error => format!("{}: {error}", key_file.display()),
    })?;
    CertifiedKey::from_der(chain, key, &aws_lc_rs::default_provider()).map(Arc::new).map_err(
        |error| {
            format!(
                "cannot use {} as the key of {}: {error}",
                key_file.display(),
                chain_file.display()
            )
        },
    )
}

/// An empty file is an error: it must not stand for the CAs of the machine.
fn read_certificates(path: &Path) -> Result<Vec<u8>, String> {
    let pem = read(path)?;
    match credentials::pem::certificates(&pem) {
        Ok(found) if found.is_empty() => {
            Err(format!("{} holds no PEM certificate", path.display()))
        }
        Ok(_) => Ok(pem),
        Err(error) => Err(format!("{}: {error}", path.display())),
    }
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    std::fs::read(path).map_err(|error| format!("cannot read {}: {error}", path.display()))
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

impl StoreDialer {
    /// The dialer of an endpoint, and the URI to call it with. That always says `http`: tonic would
    /// add TLS of its own to `https`.
    ///
    /// *Errors*: why the text is not an endpoint.
    pub(super) fn parse(text: &str, tls: &EtcdTls) -> Result<(Self, Uri), String> {
        // Compat: without a scheme, etcd's client uses TLS if it has files for it.
        let implied = if tls.has_files() { "https" } else { "http" };
        let (scheme, rest) = text.split_once("://").unwrap_or((implied, text));
        match scheme {
            "unix" if rest.is_empty() => return Err("it has no path".to_owned()),
            "unix" => return Ok((Self::Unix(rest.into()), Uri::from_static("http://localhost"))),
            "http" | "https" => {}
            _ => return Err("the scheme must be http, https or unix".to_owned()),
        }
        let uri = format!("http://{rest}").parse::<Uri>().map_err(|error| error.to_string())?;
        let host = uri.host().filter(|host| !host.is_empty()).ok_or("it has no host")?;
        if scheme == "http" {
            return Ok((Self::Tcp, uri));
        }
        uri.port_u16().ok_or("it has no port")?;
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())
            .map_err(|error| error.to_string())?;
        Ok((Self::Tls(name, tls.clone()), uri))
    }

    pub(super) async fn dial(self, uri: Uri) -> io::Result<Box<dyn StoreStream>> {
        let stream: Box<dyn StoreStream> = match self {
            Self::Tcp => Box::new(tcp(uri).await?),
            Self::Unix(path) => Box::new(UnixStream::connect(path).await?),
            Self::Tls(name, files) => {
                let tcp = tcp(uri).await?;
                let config = tokio::task::spawn_blocking(move || files.config()).await?;
                let connector = TlsConnector::from(config.map_err(io::Error::other)?);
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
    connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
    Ok(connector.oneshot(uri).await.map_err(io::Error::other)?.into_inner())
}
