//! Connects to an endpoint: TCP, TLS or a unix socket, the gRPC channel, and credentials.
//!
//! Invariants: TLS is used for `https://` endpoints, for endpoints without a scheme when any TLS
//! option is given, and never for `http://`. A token is sent with every request of a [`Wire`] that
//! has one.
//!
//! Must not know: any particular subcommand.

mod credentials;
mod endpoints;
mod http_get;
mod probe;
mod sending;
mod stream;
pub(crate) mod tls;

use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use services::gathered::GatheredWrites;
use tonic::transport::{Channel, Endpoint, Uri};

use crate::error::root_cause;

pub(crate) use credentials::{Credentials, Login, is_stale_token};
pub use http_get::is_healthy;
pub(crate) use http_get::{get, get_if_present};
pub(crate) use sending::{Wire, is_broken};
pub(crate) use stream::{Address, certificates, open};

use crate::ToolError;

/// The shortest interval between keepalive pings. Compat: this is the minimum in grpc-go, and
/// therefore in etcdctl. Members disconnect clients that ping too often.
const PING_INTERVAL_MIN: Duration = Duration::from_secs(10);

/// The options for opening connections, as set by etcdctl's global flags.
#[derive(Debug, Clone)]
pub(crate) struct DialOptions {
    /// The timeout for one connection attempt, including the TLS handshake.
    pub(crate) dial_timeout: Duration,
    /// The timeout for receiving the response headers, or `None` to wait indefinitely.
    pub(crate) request_timeout: Option<Duration>,
    /// The interval between keepalive pings during a call (at least 10 s), and the timeout for each
    /// ping.
    pub(crate) keepalive: Option<(Duration, Duration)>,
    /// The configuration for TLS connections.
    pub(crate) tls: Option<Arc<rustls::ClientConfig>>,
    /// Whether an endpoint without a scheme uses TLS.
    pub(crate) tls_by_default: bool,
    /// Whether a channel opens a new connection after its first one has ended.
    pub(crate) reconnects: bool,
}

impl Default for DialOptions {
    fn default() -> Self {
        Self {
            dial_timeout: Duration::from_secs(2),
            request_timeout: None,
            keepalive: None,
            tls: None,
            tls_by_default: false,
            reconnects: true,
        }
    }
}

impl DialOptions {
    /// Parses an endpoint into its address and transport.
    ///
    /// *Errors*: `Usage` if the text is not a valid endpoint.
    pub(crate) fn address(&self, endpoint: &str) -> Result<Address, ToolError> {
        Address::parse(endpoint, self.tls_by_default)
    }

    /// Opens a gRPC channel to one endpoint.
    ///
    /// *Errors*: `Connection` if the endpoint cannot be reached in time.
    pub(crate) async fn channel(&self, endpoint: &str) -> Result<Channel, ToolError> {
        let address = self.address(endpoint)?;
        let failed = |reason: String| ToolError::Connection { endpoint: endpoint.into(), reason };
        let tls = if address.tls() { Some(self.tls_config()?) } else { None };
        let mut builder = Endpoint::from_shared(format!("http://{}", address.authority()))
            .map_err(|error| ToolError::Usage(format!("bad endpoint {endpoint}: {error}")))?
            .connect_timeout(self.dial_timeout)
            .tcp_nodelay(true)
            .initial_stream_window_size(1 << 20)
            // h2 closes a connection if its small unread frames use more than half of the
            // connection window, so that window is large. The stream windows bound the memory, as
            // in grpc-go.
            .initial_connection_window_size(1 << 30)
            // Late responses to cancelled calls must not end the connection.
            .http2_max_local_error_reset_streams(None)
            // Large frames let a large response arrive in fewer pieces.
            .max_frame_size(64 << 10);
        if let Some(timeout) = self.request_timeout {
            builder = builder.timeout(timeout);
        }
        if let Some((time, timeout)) = self.keepalive {
            let time = time.max(PING_INTERVAL_MIN);
            builder = builder.http2_keep_alive_interval(time).keep_alive_timeout(timeout);
        }
        // The channel also uses this connector whenever it reconnects.
        let (reconnects, mut is_first) = (self.reconnects, true);
        let connector = tower::service_fn(move |_: Uri| {
            let (address, tls) = (address.clone(), tls.clone());
            let may_connect = std::mem::take(&mut is_first) || reconnects;
            async move {
                if !may_connect {
                    return Err(follow::ConnectionClosed.into());
                }
                let stream = open(&address, tls).await?;
                Ok::<_, tower::BoxError>(TokioIo::new(GatheredWrites::requests(stream)))
            }
        });
        tokio::time::timeout(self.dial_timeout, builder.connect_with_connector(connector))
            .await
            .map_err(|_| failed("no connection within the dial timeout".to_owned()))?
            .map_err(|error| failed(root_cause(&error)))
    }

    /// Returns the TLS configuration. Without TLS options, it trusts the system's CAs.
    pub(crate) fn tls_config(&self) -> Result<Arc<rustls::ClientConfig>, ToolError> {
        match &self.tls {
            Some(tls) => Ok(Arc::clone(tls)),
            None => tls::Files::default().config(),
        }
    }
}
