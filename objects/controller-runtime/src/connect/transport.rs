//! Manages the connections to an API server and detects dead connections.
//!
//! Invariants: a request receives its whole response within [`CALL_MAX`] or fails. The kernel
//! probes the peer of a silent connection and gives up on a dead peer within [`PEER_SILENT_MAX`],
//! both for a watch without events and for an idle connection.
//!
//! Must not know: the content of a request, except whether it is a watch.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use credentials::reload::{ExpirySource, FileReader, Reloading};
use futures::future::BoxFuture;
use http::{Request, Response, Uri};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Either, Limited};
use hyper::body::Bytes;
use hyper_rustls::{FixedServerNameResolver, HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client as HttpClient;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use kube::client::{Body, ConfigExt as _};
use kube::{Client, Config};
use rustls::ClientConfig;
use rustls::pki_types::{CertificateDer, ServerName};
use tower::retry::RetryLayer;
use tower::{BoxError, ServiceBuilder, service_fn};

use super::ConnectError;
use super::field_owners::FieldOwnersFilter;
use super::metrics::record_request;
use super::proxy::{Connector, build_connector};
use super::retry::RetryAfter;
use super::tls::TlsSource;

/// The timeout for a request, including reading its response. kube-apiserver times out a request
/// after one minute.
const CALL_MAX: Duration = Duration::from_secs(50);
/// How long the peer may leave data or keepalive probes unacknowledged before the connection is
/// closed.
const PEER_SILENT_MAX: Duration = Duration::from_secs(45);
/// The idle time before the first TCP keepalive probe, and the interval between later probes.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(15);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// The time after which an unused pooled connection is closed. It is shorter than [`CALL_MAX`], so
/// that after a request times out on a dead connection, the next request cannot pick an equally old
/// connection.
const IDLE_MAX: Duration = Duration::from_secs(30);

const _: () = assert!(IDLE_MAX.as_secs() < CALL_MAX.as_secs());

/// A request extension that limits the size of the response. A larger response is an error.
#[derive(Debug, Clone, Copy)]
pub struct ResponseBytesMax(pub usize);

/// A function that sends a request to the API server. Dropping its future or the body of its
/// response cancels the request.
pub type RequestSender = Box<dyn Fn(Request<Bytes>) -> PendingResponse + Send + Sync>;

/// A function that connects to an API server in this process, with a client's certificate chain.
pub type InProcessServer = Arc<dyn Fn(&[CertificateDer<'static>]) -> RequestSender + Send + Sync>;

type PendingResponse = BoxFuture<'static, io::Result<Response<StreamedBody>>>;
type StreamedBody = UnsyncBoxBody<Bytes, io::Error>;

/// The way by which requests reach the server.
enum ServerRoute {
    Network(HttpClient<HttpsConnector<Connector>, Body>),
    InProcess(RequestSender),
}

impl ServerRoute {
    /// Builds a route with the certificates that are currently in the files.
    fn build(
        config: &Config,
        source: &TlsSource,
        reader: &mut FileReader,
    ) -> Result<Self, ConnectError> {
        let tls = source.read(config, reader)?;
        let Some(connect) = &source.in_process else {
            return build_pool(config, tls).map(Self::Network);
        };
        // Reading the files has checked that the key belongs to the certificate.
        let identity = tls.client_auth_cert_resolver.resolve(&[], &[]);
        let chain = identity.as_ref().map(|it| it.cert.as_slice());
        Ok(Self::InProcess(connect(chain.unwrap_or_default())))
    }

    async fn send(&self, request: Request<Body>) -> Result<Response<StreamedBody>, BoxError> {
        match self {
            Self::Network(pool) => {
                let response = pool.request(request).await.map_err(SendError)?;
                Ok(response.map(|body| body.map_err(io::Error::other).boxed_unsync()))
            }
            Self::InProcess(send) => {
                let (head, body) = request.into_parts();
                let body = body.collect_bytes().await?;
                Ok(send(Request::from_parts(head, body)).await?)
            }
        }
    }
}

fn build_pool(
    config: &Config,
    tls: ClientConfig,
) -> Result<HttpClient<HttpsConnector<Connector>, Body>, ConnectError> {
    let mut tcp = HttpConnector::new();
    tcp.set_nodelay(true);
    tcp.enforce_http(false);
    tcp.set_connect_timeout(config.connect_timeout);
    tcp.set_keepalive(Some(KEEPALIVE_IDLE));
    tcp.set_keepalive_interval(Some(KEEPALIVE_INTERVAL));
    #[cfg(target_os = "linux")]
    tcp.set_tcp_user_timeout(Some(PEER_SILENT_MAX));
    let mut https = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http();
    if let Some(name) = config.tls_server_name.clone() {
        let name = ServerName::try_from(name);
        let name = name.map_err(|error| ConnectError::Field("tls-server-name", error.into()))?;
        https = https.with_server_name_resolver(FixedServerNameResolver::new(name));
    }
    Ok(HttpClient::builder(TokioExecutor::new())
        .pool_timer(TokioTimer::new())
        .pool_idle_timeout(IDLE_MAX)
        .build(
            https.enable_http1().wrap_connector(build_connector(tcp, config.proxy_url.as_ref())?),
        ))
}

/// Builds a client from a configuration, and returns it with the expiries of its certificates. No
/// connection is opened yet.
pub(super) fn client(
    config: &Config,
    source: TlsSource,
) -> Result<(Client, ExpirySource), ConnectError> {
    // Build a new route when the certificates change, because a busy connection would otherwise
    // outlive the old certificates.
    let settings = config.clone();
    let routes = Reloading::new(move |reader| ServerRoute::build(&settings, &source, reader))?;
    let expiries = routes.expiry_source();
    let retries = config.default_retry.then(|| RetryLayer::new(RetryAfter::default()));

    let service = ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .option_layer(retries)
        .option_layer(config.auth_layer().map_err(Box::new)?)
        .layer(config.extra_headers_layer().map_err(Box::new)?)
        .service(service_fn(move |request| send_request(routes.current(), request)));
    Ok((Client::new(service, config.default_namespace.clone()), expiries))
}

/// A response whose body is streamed for a watch and fully buffered otherwise.
type TransportResponse = Response<Either<StreamedBody, Body>>;

/// Sends a request and returns the response. The body is streamed for a watch and fully buffered
/// otherwise.
async fn send_request(
    route: Arc<ServerRoute>,
    request: Request<Body>,
) -> Result<TransportResponse, BoxError> {
    let is_watch = is_watch(request.uri());
    let bytes_max = request.extensions().get::<ResponseBytesMax>().map_or(usize::MAX, |it| it.0);
    let (method, uri, began) = (request.method().clone(), request.uri().clone(), Instant::now());
    let exchange = async {
        let response = route.send(request).await?;
        if is_watch && response.status().is_success() {
            let (head, body) = response.into_parts();
            let mut filter = FieldOwnersFilter::default();
            let body = body
                .map_frame(move |it| it.map_data(|data| Bytes::from(filter.filter_chunk(&data))));
            return Ok(Response::from_parts(head, Either::Left(body.boxed_unsync())));
        }
        let (head, body) = response.into_parts();
        let body = Limited::new(body, bytes_max).collect().await?.to_bytes();
        Ok(Response::from_parts(head, Either::Right(Body::from(body))))
    };
    let timeout_error = |_| {
        let text = format!("the API server did not respond within {} s", CALL_MAX.as_secs());
        BoxError::from(io::Error::new(io::ErrorKind::TimedOut, text))
    };
    let outcome = tokio::time::timeout(CALL_MAX, exchange).await.map_err(timeout_error).flatten();
    let code = outcome.as_ref().ok().map(Response::status);
    record_request(&method, &uri, code, (!is_watch).then(|| began.elapsed()));
    outcome
}

/// A failed request. Its message includes the root cause, such as an untrusted certificate.
#[derive(Debug, thiserror::Error)]
#[error("{}: {}", .0, describe_root_cause(.0))]
struct SendError(#[source] hyper_util::client::legacy::Error);

fn describe_root_cause(error: &dyn std::error::Error) -> String {
    match error.source() {
        Some(cause) => describe_root_cause(cause),
        None => error.to_string(),
    }
}

pub(crate) fn is_watch(uri: &Uri) -> bool {
    uri.query().is_some_and(|query| query.split('&').any(|part| part == "watch=true"))
}
