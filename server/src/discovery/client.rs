//! A client for the discovery service, with endpoint failover, TLS and authentication. Must not
//! know: the meaning of the discovery keys.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{
    AuthenticateRequest, PutRequest, RangeRequest, WatchCreateRequest, WatchRequest,
};
use proto::key_range::prefix_end;
use proto::mvccpb::KeyValue;
use proto::status::EtcdError;
use rustls::pki_types::{InvalidDnsNameError, ServerName};
use services::etcdserverpb::auth_client::AuthClient;
use services::etcdserverpb::kv_client::KvClient;
use services::etcdserverpb::watch_client::WatchClient;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;
use tonic::metadata::MetadataValue;
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Request, Status};

use crate::config::DiscoverySettings;
use crate::log_text::root_cause;
use crate::tls::{TlsError, client_config};

/// A failed discovery request that may succeed on retry.
#[derive(Debug, thiserror::Error)]
pub(super) enum DiscoveryFailure {
    #[error("there is no endpoint")]
    NoEndpoint,
    #[error("{endpoint}: {error}")]
    Dial { endpoint: String, error: DialError },
    #[error("the token is not valid text")]
    InvalidToken,
    #[error("{}", .0.message())]
    Status(#[from] Status),
    /// The service canceled the watch, with this reason.
    #[error("{0}")]
    WatchCanceled(String),
    #[error("the watch ended")]
    WatchEnded,
}

/// The reason why no connection to an endpoint was established.
#[derive(Debug, thiserror::Error)]
pub(super) enum DialError {
    #[error("URL scheme must be http, https, unix, or unixs")]
    UnknownScheme,
    #[error(transparent)]
    InvalidName(#[from] InvalidDnsNameError),
    #[error("{}", root_cause(.0))]
    Connect(tonic::transport::Error),
    #[error("context deadline exceeded")]
    TimedOut,
}

/// The minimum interval between pings. *Source*: grpc-go.
const PING_INTERVAL_MIN: Duration = Duration::from_secs(10);

/// A client of the discovery service.
pub(super) struct DiscoveryClient {
    settings: DiscoverySettings,
    tls: Arc<rustls::ClientConfig>,
    /// The channel to the endpoint that last responded, and the auth token that it issued.
    open: Option<(Channel, Option<String>)>,
}

/// A connected byte stream: TCP or Unix socket, with or without TLS.
trait DiscoverySocket: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> DiscoverySocket for T {}

/// The TCP address or Unix socket path of a discovery endpoint.
#[derive(Debug, Clone)]
enum EndpointAddress {
    Tcp(String),
    Unix(PathBuf),
}

impl DiscoveryClient {
    /// Creates a client without connecting. *Errors*: a TLS file cannot be used.
    pub(super) fn new(settings: DiscoverySettings) -> Result<Self, TlsError> {
        let certificate =
            settings.certificate.as_ref().map(|(cert, key)| (cert.as_path(), key.as_path()));
        let trusted = settings.trusted_ca.as_deref();
        let skip_verify = settings.insecure_skip_verify;
        let tls = client_config(trusted, certificate, skip_verify)?;
        Ok(DiscoveryClient { settings, tls: Arc::new(tls), open: None })
    }

    /// Returns the key-value pairs for a key or a prefix, and the store's revision.
    pub(super) async fn get(
        &mut self,
        key: &str,
        is_prefix: bool,
    ) -> Result<(Vec<KeyValue>, i64), DiscoveryFailure> {
        let range_end = if is_prefix { prefix_end(key.as_bytes()) } else { Vec::new() };
        let message = RangeRequest {
            key: key.as_bytes().to_vec().into(),
            range_end: range_end.into(),
            ..RangeRequest::default()
        };
        let (channel, request) = self.request(message).await?;
        let response = KvClient::new(channel).range(request).await;
        let response = self.check_response(response)?;
        Ok((response.kvs, response.header.unwrap_or_default().revision))
    }

    pub(super) async fn put(&mut self, key: &str, value: &str) -> Result<(), DiscoveryFailure> {
        let message = PutRequest {
            key: key.as_bytes().to_vec().into(),
            value: value.as_bytes().to_vec().into(),
            ..PutRequest::default()
        };
        let (channel, request) = self.request(message).await?;
        let response = KvClient::new(channel).put(request).await;
        self.check_response(response).map(drop)
    }

    /// Waits until a key with `prefix` changes at or after revision `from`.
    pub(super) async fn next_change(
        &mut self,
        prefix: &str,
        from: i64,
    ) -> Result<(), DiscoveryFailure> {
        let create = WatchCreateRequest {
            key: prefix.as_bytes().to_vec().into(),
            range_end: prefix_end(prefix.as_bytes()).into(),
            start_revision: from,
            ..WatchCreateRequest::default()
        };
        let first = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        // Keep the sender alive, because etcd ends the watch when the request stream ends.
        let (sender, requests) = tokio::sync::mpsc::channel(1);
        // The send cannot fail, because the channel is new and has capacity.
        drop(sender.try_send(first));
        let requests = tokio_stream::wrappers::ReceiverStream::new(requests);
        let (channel, mut request) = self.request(requests).await?;
        // Remove the request timeout, because the watch may wait indefinitely.
        request.metadata_mut().remove("grpc-timeout");
        let responses = WatchClient::new(channel).watch(request).await;
        let mut responses = self.check_response(responses)?;
        loop {
            let next = responses.message().await;
            match self.check_response(next.map(tonic::Response::new))? {
                Some(response) if response.canceled => {
                    return Err(DiscoveryFailure::WatchCanceled(response.cancel_reason));
                }
                Some(response) if !response.events.is_empty() => return Ok(()),
                Some(_) => {}
                None => return Err(DiscoveryFailure::WatchEnded),
            }
        }
    }

    /// Unwraps a response. After a failure, drops the connection so that the next request uses
    /// another endpoint.
    fn check_response<T>(
        &mut self,
        response: Result<tonic::Response<T>, Status>,
    ) -> Result<T, DiscoveryFailure> {
        if response.is_err() {
            self.open = None;
            self.settings.endpoints.rotate_left(1);
        }
        Ok(response?.into_inner())
    }

    /// Connects if necessary, and returns the channel and a request with the auth token and timeout
    /// set.
    async fn request<T>(&mut self, message: T) -> Result<(Channel, Request<T>), DiscoveryFailure> {
        if self.open.is_none() {
            self.open = Some(self.connect().await?);
        }
        let (channel, token) = self.open.clone().expect("it was opened above");
        let mut request = Request::new(message);
        request.set_timeout(self.settings.request_timeout);
        if let Some(token) = token {
            let token = MetadataValue::try_from(token);
            let token = token.map_err(|_| DiscoveryFailure::InvalidToken)?;
            request.metadata_mut().insert("token", token);
        }
        Ok((channel, request))
    }

    async fn connect(&self) -> Result<(Channel, Option<String>), DiscoveryFailure> {
        let mut last = DiscoveryFailure::NoEndpoint;
        for endpoint in &self.settings.endpoints {
            let dialling = tokio::time::timeout(self.settings.dial_timeout, self.dial(endpoint));
            match dialling.await.unwrap_or(Err(DialError::TimedOut)) {
                Ok(channel) => match self.login(channel.clone()).await {
                    Ok(token) => return Ok((channel, token)),
                    // This endpoint may be cut off from its quorum.
                    Err(failure) => last = failure,
                },
                Err(error) => last = DiscoveryFailure::Dial { endpoint: endpoint.clone(), error },
            }
        }
        Err(last)
    }

    async fn login(&self, channel: Channel) -> Result<Option<String>, DiscoveryFailure> {
        let Some((name, password)) = &self.settings.user else { return Ok(None) };
        let mut request =
            Request::new(AuthenticateRequest { name: name.clone(), password: password.0.clone() });
        request.set_timeout(self.settings.request_timeout);
        match AuthClient::new(channel).authenticate(request).await {
            Ok(response) => Ok(Some(response.into_inner().token)),
            // Compat: a client with credentials may use a store that has authentication disabled.
            Err(status)
                if EtcdError::from_message(status.message()) == Some(EtcdError::AuthNotEnabled) =>
            {
                Ok(None)
            }
            Err(status) => Err(status.into()),
        }
    }

    async fn dial(&self, endpoint: &str) -> Result<Channel, DialError> {
        let (place, server_name) = self.address(endpoint)?;
        let tls = Arc::clone(&self.tls);
        let connector = tower::service_fn(move |_: Uri| {
            let (place, server_name, tls) = (place.clone(), server_name.clone(), Arc::clone(&tls));
            async move { open(place, server_name, tls).await.map(TokioIo::new) }
        });
        // This URI only sets the request's authority. The connector chooses the actual address.
        Endpoint::from_static("http://discovery")
            .http2_keep_alive_interval(self.settings.keepalive_time.max(PING_INTERVAL_MIN))
            .keep_alive_timeout(self.settings.keepalive_timeout)
            .connect_with_connector(connector)
            .await
            .map_err(DialError::Connect)
    }

    /// Returns an endpoint's address and, with TLS, the name required in its certificate.
    fn address(
        &self,
        endpoint: &str,
    ) -> Result<(EndpointAddress, Option<ServerName<'static>>), DialError> {
        let settings = &self.settings;
        let by_default = settings.certificate.is_some()
            || settings.trusted_ca.is_some()
            || settings.insecure_skip_verify
            || !settings.insecure_transport;
        let (secure, rest) = match endpoint.split_once("://") {
            Some(("unix" | "unixs", path)) => {
                let place = EndpointAddress::Unix(PathBuf::from(path));
                let name = ServerName::try_from("localhost").expect("it is a name");
                return Ok((place, endpoint.starts_with("unixs").then_some(name)));
            }
            Some(("http", rest)) => (false, rest),
            Some(("https", rest)) => (true, rest),
            Some(_) => return Err(DialError::UnknownScheme),
            None => (by_default, endpoint),
        };
        let authority = rest.trim_end_matches('/').to_owned();
        let host = authority.rsplit_once(':').map_or(authority.as_str(), |(host, _)| host);
        let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
        let name = secure.then(|| ServerName::try_from(host)).transpose();
        Ok((EndpointAddress::Tcp(authority), name?))
    }
}

async fn open(
    place: EndpointAddress,
    server_name: Option<ServerName<'static>>,
    tls: Arc<rustls::ClientConfig>,
) -> io::Result<Box<dyn DiscoverySocket>> {
    let stream: Box<dyn DiscoverySocket> = match place {
        EndpointAddress::Tcp(authority) => Box::new(TcpStream::connect(authority).await?),
        EndpointAddress::Unix(path) => Box::new(UnixStream::connect(path).await?),
    };
    match server_name {
        None => Ok(stream),
        Some(name) => Ok(Box::new(TlsConnector::from(tls).connect(name, stream).await?)),
    }
}
