//! The connection settings for an endpoint: its URL, its TLS configuration and a user's token.
//!
//! Invariants: a connection that was opened with a token sends it with every request. No message
//! contains a password.
//!
//! Must not know: which requests are sent over a connection.

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use anyhow::{Context as _, Result};
use futures::future::BoxFuture;
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Request, Status};
use tower::Service;

use crate::trust;

/// The timeout for establishing a connection.
const CONNECT_DEADLINE: Duration = Duration::from_secs(2);
/// The interval and the timeout of keepalive pings. *Source*: the shortest interval of Go's gRPC.
const KEEPALIVE: Duration = Duration::from_secs(10);
const HTTPS_PORT: u16 = 443;

/// A gRPC channel that adds the auth token, if there is one, to every request.
pub type ClientChannel = InterceptedService<Channel, ClientToken>;

/// An interceptor that adds a user's auth token to requests.
#[derive(Debug, Clone, Default)]
pub struct ClientToken(Option<MetadataValue<Ascii>>);

impl Interceptor for ClientToken {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(token) = &self.0 {
            request.metadata_mut().insert(proto::metadata::TOKEN, token.clone());
        }
        Ok(request)
    }
}

/// The settings for connecting to one endpoint.
#[derive(Debug, Clone)]
pub struct ClientAccess {
    url: String,
    tls: Option<Arc<ClientConfig>>,
    token: ClientToken,
    has_keepalive: bool,
}

impl ClientAccess {
    /// Returns the settings for an endpoint without TLS or authentication.
    #[must_use]
    pub fn plain(url: &str) -> Self {
        Self { url: url.to_owned(), tls: None, token: ClientToken::default(), has_keepalive: false }
    }

    /// Returns the settings for several endpoints without TLS or authentication.
    #[must_use]
    pub fn all_plain(urls: &[String]) -> Vec<Self> {
        urls.iter().map(|url| Self::plain(url)).collect()
    }

    /// Returns the settings for an endpoint with TLS.
    #[must_use]
    pub fn with_tls(url: &str, tls: Arc<ClientConfig>) -> Self {
        Self { tls: Some(tls), ..Self::plain(url) }
    }

    /// Makes connections send pings, so that a watch ends when its server has lost power.
    #[must_use]
    pub fn with_keepalive(self) -> Self {
        Self { has_keepalive: true, ..self }
    }

    /// Adds a user's auth token to the settings.
    ///
    /// *Errors*: the token contains bytes that are invalid in a header.
    pub fn as_user(mut self, token: &str) -> Result<Self> {
        let mut value: MetadataValue<Ascii> = token.parse()?;
        value.set_sensitive(true);
        self.token = ClientToken(Some(value));
        Ok(self)
    }

    /// Returns the endpoint's URL.
    #[must_use]
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Returns a channel that connects on its first request and reconnects whenever the connection
    /// breaks.
    pub fn connect_lazily(&self) -> Result<ClientChannel> {
        let endpoint = self.endpoint()?;
        Ok(self.with_token(match &self.tls {
            Some(tls) => endpoint.connect_with_connector_lazy(TlsConnector(Arc::clone(tls))),
            None => endpoint.connect_lazy(),
        }))
    }

    /// Connects to the endpoint and returns the open channel.
    pub async fn dial(&self) -> Result<ClientChannel> {
        self.connect(&self.endpoint()?).await
    }

    /// Opens a connection on which each stream accepts at most `stream_bytes` of unread data.
    pub async fn dial_narrow(&self, stream_bytes: u32) -> Result<ClientChannel> {
        self.connect(&self.endpoint()?.initial_stream_window_size(stream_bytes)).await
    }

    /// Connects with a timeout, so that a server that accepts the connection but does not speak
    /// HTTP/2 cannot block the caller.
    async fn connect(&self, endpoint: &Endpoint) -> Result<ClientChannel> {
        let connecting = async {
            match &self.tls {
                Some(tls) => endpoint.connect_with_connector(TlsConnector(Arc::clone(tls))).await,
                None => endpoint.connect().await,
            }
        };
        let channel = tokio::time::timeout(CONNECT_DEADLINE * 2, connecting).await;
        Ok(self.with_token(channel.context("the endpoint does not serve gRPC")??))
    }

    fn with_token(&self, channel: Channel) -> ClientChannel {
        InterceptedService::new(channel, self.token.clone())
    }

    fn endpoint(&self) -> Result<Endpoint> {
        // The connector does TLS, so tonic gets a plain URL.
        let url = match self.url.strip_prefix("https://") {
            Some(rest) => format!("http://{rest}"),
            None => self.url.clone(),
        };
        let mut endpoint = Endpoint::from_shared(url)?;
        if self.has_keepalive {
            // hyper regards a connection as idle once its channel is dropped, even during a watch.
            endpoint = endpoint.keep_alive_while_idle(true);
            endpoint = endpoint.http2_keep_alive_interval(KEEPALIVE).keep_alive_timeout(KEEPALIVE);
        }
        Ok(endpoint.connect_timeout(CONNECT_DEADLINE).tcp_nodelay(true))
    }
}

/// A connector that opens the TLS connections of a channel.
struct TlsConnector(Arc<ClientConfig>);

impl Service<Uri> for TlsConnector {
    type Response = TokioIo<TlsStream<TcpStream>>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, url: Uri) -> Self::Future {
        let tls = Arc::clone(&self.0);
        Box::pin(async move {
            let host = url.host().unwrap_or_default();
            let opening = trust::open(host, url.port_u16().unwrap_or(HTTPS_PORT), tls);
            let opened = tokio::time::timeout(CONNECT_DEADLINE, opening).await;
            Ok(TokioIo::new(opened.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??))
        })
    }
}
