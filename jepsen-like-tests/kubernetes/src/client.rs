//! An HTTPS client for one API server. It reads whole responses, or watch streams line by line.
//!
//! Invariants: the persistent connection carries one request at a time; each watch has its own
//! connection; every response has a deadline.
//!
//! Must not know: Kubernetes; it only carries bytes. It trusts any certificate, because both
//! servers generate their own on this machine for this run.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use credentials::ServerTrust;
use http::{HeaderMap, Request, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use rustls::client::WantsClientCert;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ConfigBuilder};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// The timeout for a response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// A complete HTTP response.
#[derive(Debug, Clone)]
pub struct ApiHttpResponse {
    /// The status code.
    pub status: StatusCode,
    /// The headers.
    pub headers: HeaderMap,
    /// The body.
    pub body: Bytes,
}

/// The reason why a request got no response.
#[derive(Debug, thiserror::Error)]
pub enum SendError {
    /// The server has not seen the request.
    #[error("{0:#}")]
    NotSent(anyhow::Error),
    /// The connection broke, so the request may take effect.
    #[error("sending the request")]
    Broken(#[source] hyper::Error),
    /// The response is late, so the request may take effect.
    #[error("no response in {} s", .0.as_secs())]
    TimedOut(Duration),
}

/// An HTTPS client for one API server.
#[derive(Debug)]
pub struct Client {
    port: u16,
    token: String,
    tls: DebugTlsConnector,
    idle_connection: tokio::sync::Mutex<Option<SendRequest<Full<Bytes>>>>,
}

/// A wrapper that gives the TLS connector a `Debug` implementation.
#[derive(Clone)]
struct DebugTlsConnector(TlsConnector);

impl std::fmt::Debug for DebugTlsConnector {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("TLS")
    }
}

impl Client {
    /// Creates a client with a bearer token for the server on a loopback port.
    pub fn new(port: u16, token: &str) -> Result<Self> {
        Ok(Self::with_tls(port, token, trust_any_server()?.with_no_client_auth()))
    }

    /// Creates a client with a PEM client certificate and key for the server on a loopback port.
    pub fn with_certificate(port: u16, certificate: &[u8], key: &[u8]) -> Result<Self> {
        let chain = vec![CertificateDer::from_pem_slice(certificate)?];
        let key = PrivateKeyDer::from_pem_slice(key)?;
        Ok(Self::with_tls(port, "", trust_any_server()?.with_client_auth_cert(chain, key)?))
    }

    fn with_tls(port: u16, token: &str, tls: ClientConfig) -> Self {
        let tls = DebugTlsConnector(TlsConnector::from(Arc::new(tls)));
        Self { port, token: token.to_owned(), tls, idle_connection: tokio::sync::Mutex::new(None) }
    }

    /// Returns the server's port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns another client for the same server, with its own connection.
    #[must_use]
    pub fn another(&self) -> Self {
        let idle_connection = tokio::sync::Mutex::new(None);
        Self { port: self.port, token: self.token.clone(), tls: self.tls.clone(), idle_connection }
    }

    /// Sends a request and reads the whole response.
    ///
    /// *Errors*: the connection failed, or the response was truncated or timed out. If the
    /// connection breaks, the request is repeated once, so it may take effect twice.
    pub async fn send(
        &self,
        method: &str,
        target: &str,
        headers: &[(&str, &str)],
        body: Bytes,
    ) -> Result<ApiHttpResponse> {
        let send = || self.send_once(method, target, headers, body.clone(), RESPONSE_TIMEOUT);
        let result = match send().await {
            Err(SendError::Broken(_)) => send().await,
            result => result,
        };
        result.with_context(|| format!("{method} {target}"))
    }

    /// Sends a request at most once, and reads the whole response within `timeout`.
    pub async fn send_once(
        &self,
        method: &str,
        target: &str,
        headers: &[(&str, &str)],
        body: Bytes,
        timeout: Duration,
    ) -> Result<ApiHttpResponse, SendError> {
        let request = self.request(method, target, headers, body).map_err(SendError::NotSent)?;
        let mut idle_connection = self.idle_connection.lock().await;
        let mut sender = match idle_connection.take().filter(|sender| !sender.is_closed()) {
            Some(sender) => sender,
            None => tokio::time::timeout(timeout, self.connect())
                .await
                .context("connecting")
                .flatten()
                .map_err(SendError::NotSent)?,
        };
        let exchange = async {
            sender.ready().await?;
            let (head, body) = sender.send_request(request).await?.into_parts();
            let body = body.collect().await?.to_bytes();
            Ok(ApiHttpResponse { status: head.status, headers: head.headers, body })
        };
        let response = tokio::time::timeout(timeout, exchange).await;
        let response = response.map_err(|_| SendError::TimedOut(timeout))?;
        let response = response.map_err(SendError::Broken)?;
        *idle_connection = Some(sender);
        Ok(response)
    }

    /// Passes each chunk of a successful response to `read`, without buffering the response.
    pub async fn download(&self, target: &str, mut read: impl FnMut(&[u8])) -> Result<()> {
        let mut idle_connection = self.idle_connection.lock().await;
        let mut sender = match idle_connection.take().filter(|sender| !sender.is_closed()) {
            Some(sender) => sender,
            None => self.connect().await?,
        };
        let request =
            self.request("GET", target, &[("Accept", "application/json")], Bytes::new())?;
        let whole = async {
            sender.ready().await?;
            let (head, mut body) = sender.send_request(request).await?.into_parts();
            while let Some(frame) = body.frame().await {
                read(&frame?.into_data().unwrap_or_default());
            }
            Ok::<_, hyper::Error>(head.status)
        };
        let status = tokio::time::timeout(RESPONSE_TIMEOUT, whole).await;
        let status = status.with_context(|| format!("no response to {target}"))??;
        if status != StatusCode::OK {
            bail!("GET {target}: {status}");
        }
        *idle_connection = Some(sender);
        Ok(())
    }

    /// Opens a stream and reads its lines in the background.
    pub async fn watch(&self, target: &str, headers: &[(&str, &str)]) -> Result<WatchStream> {
        let mut sender = self.connect().await?;
        let request = self.request("GET", target, headers, Bytes::new())?;
        let response = tokio::time::timeout(RESPONSE_TIMEOUT, sender.send_request(request))
            .await
            .with_context(|| format!("no response to {target}"))??;
        let (head, body) = response.into_parts();
        let lines = Arc::new(Mutex::new(StreamLines::default()));
        let media = head.headers.get("content-type").and_then(|media| media.to_str().ok());
        let is_binary = media.is_some_and(|media| media.contains("protobuf"));
        let reader = tokio::spawn(read_lines(sender, body, is_binary, Arc::clone(&lines)));
        Ok(WatchStream { status: head.status, headers: head.headers, lines, reader })
    }

    fn request(
        &self,
        method: &str,
        target: &str,
        headers: &[(&str, &str)],
        body: Bytes,
    ) -> Result<Request<Full<Bytes>>> {
        let mut request = Request::builder()
            .method(method)
            .uri(target)
            .header("Host", format!("127.0.0.1:{}", self.port));
        if !self.token.is_empty() {
            request = request.header("Authorization", format!("Bearer {}", self.token));
        }
        for (name, value) in headers {
            request = request.header(*name, value.as_bytes());
        }
        Ok(request.body(Full::new(body))?)
    }

    /// Opens a new connection.
    pub(crate) async fn connect(&self) -> Result<SendRequest<Full<Bytes>>> {
        let socket = TcpStream::connect(("127.0.0.1", self.port)).await?;
        socket.set_nodelay(true)?;
        let name = ServerName::try_from("127.0.0.1")?;
        let tls = self.tls.0.connect(name, socket).await.context("TLS")?;
        let (sender, connection) = handshake(TokioIo::new(tls)).await?;
        tokio::spawn(connection);
        Ok(sender)
    }
}

fn trust_any_server() -> Result<ConfigBuilder<ClientConfig, WantsClientCert>> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    Ok(ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(ServerTrust::anyone(provider))))
}

/// The lines that a stream has delivered so far.
#[derive(Debug, Default)]
struct StreamLines {
    lines: Vec<String>,
    ended: bool,
}

/// An open watch.
#[derive(Debug)]
pub struct WatchStream {
    /// The status code.
    pub status: StatusCode,
    /// The headers.
    pub headers: HeaderMap,
    lines: Arc<Mutex<StreamLines>>,
    reader: tokio::task::JoinHandle<()>,
}

impl WatchStream {
    /// Returns the lines delivered so far, and whether the server has ended the stream.
    #[must_use]
    pub fn seen(&self) -> (Vec<String>, bool) {
        let lines = self.lines.lock().expect("no reader panics with the lock held");
        (lines.lines.clone(), lines.ended)
    }

    /// Removes and returns the lines delivered so far, and whether the server has ended the stream.
    #[must_use]
    pub fn take(&self) -> (Vec<String>, bool) {
        let mut lines = self.lines.lock().expect("no reader panics with the lock held");
        (std::mem::take(&mut lines.lines), lines.ended)
    }

    /// Returns the number of lines delivered so far, and whether the server has ended the stream.
    #[must_use]
    pub fn count(&self) -> (usize, bool) {
        let lines = self.lines.lock().expect("no reader panics with the lock held");
        (lines.lines.len(), lines.ended)
    }
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        self.reader.abort();
    }
}

/// Reads a stream's body into lines. In a binary stream each frame has a length prefix, and is
/// stored as a base64 line.
async fn read_lines(
    sender: SendRequest<Full<Bytes>>,
    mut body: Incoming,
    is_binary: bool,
    lines: Arc<Mutex<StreamLines>>,
) {
    let mut rest = Vec::new();
    while let Some(Ok(frame)) = body.frame().await {
        let Ok(data) = frame.into_data() else { continue };
        rest.extend_from_slice(&data);
        let mut lines = lines.lock().expect("no reader panics with the lock held");
        while is_binary
            && let Some((length, after)) = rest.split_first_chunk()
            && let Some((frame, after)) =
                after.split_at_checked(u32::from_be_bytes(*length) as usize)
        {
            lines.lines.push(STANDARD.encode(frame));
            rest = after.to_vec();
        }
        while !is_binary && let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = rest.drain(..=end).collect();
            lines.lines.push(String::from_utf8_lossy(&line[..end]).into_owned());
        }
    }
    let mut lines = lines.lock().expect("no reader panics with the lock held");
    if is_binary && !rest.is_empty() {
        lines.lines.push(STANDARD.encode(rest));
    } else if !rest.is_empty() {
        lines.lines.push(String::from_utf8_lossy(&rest).into_owned());
    }
    lines.ended = true;
    drop(sender);
}
