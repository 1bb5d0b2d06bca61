//! Sends outgoing HTTPS requests over pooled connections.
//!
//! Invariant: destinations that differ in server name, CA bundle, network or client certificate
//! never share a connection.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use credentials::reload::Reloading;
use http::header::{AUTHORIZATION, CONTENT_TYPE, HOST};
use http::{HeaderValue, Request};
use http_body_util::{BodyExt as _, Limited};
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use parking_lot::Mutex;
use rustls::ClientConfig;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::sign::CertifiedKey;

use super::connector::CallConnector;
use super::{
    CallBody, CallError, CredentialsByHost, Destination, EgressNetwork, FindEndpoint,
    host_and_port, trust,
};

/// The maximum number of servers for which connections are pooled. Compat: the same limit as in
/// kube-apiserver.
const SERVERS_MAX: usize = 200;
/// The maximum number of idle connections to one endpoint, and the time after which an idle
/// connection is closed.
pub(super) const IDLE_MAX: usize = 25;
const IDLE_TIMEOUT: Duration = Duration::from_secs(90);
/// The timeout for connecting, including the TLS handshake.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum size of a connection's read buffer and of its write buffer.
const BUFFER_BYTES_MAX: usize = 128 * 1024;

pub(super) type HttpsClient = Client<CallConnector, CallBody>;
/// The CA bundle, the server name, the network and the client's certificates.
type PoolKey = (Bytes, String, EgressNetwork, Vec<CertificateDer<'static>>);

/// The timeout of a call and the maximum size of its response.
#[derive(Debug, Clone, Copy)]
pub struct CallLimits {
    /// The maximum duration of the call.
    pub timeout: Duration,
    /// The maximum size of the response body.
    pub response_bytes_max: usize,
}

/// The response to a call.
#[derive(Debug, Clone)]
pub struct CallResponse {
    /// The HTTP status code.
    pub code: u16,
    /// The `Content-Type` of the response. Empty if the header is missing.
    pub media: String,
    /// The complete response body.
    pub body: Bytes,
}

/// An HTTPS client that keeps a connection pool for each server.
#[derive(Default)]
pub struct Caller {
    clients: Mutex<HashMap<PoolKey, HttpsClient>>,
    credentials: Option<Arc<Reloading<CredentialsByHost>>>,
}

impl std::fmt::Debug for Caller {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Caller").field("servers", &self.clients.lock().len()).finish()
    }
}

impl Caller {
    /// Creates a client that presents to each server its entry of `credentials`.
    pub fn new(credentials: Option<Arc<Reloading<CredentialsByHost>>>) -> Self {
        Self { credentials, ..Self::default() }
    }

    /// Posts JSON and reads the response.
    ///
    /// *Errors*: the server is unreachable, or no complete response arrives within the limits. An
    /// HTTP error status is returned as a normal response.
    pub async fn post(
        &self,
        to: &Destination,
        services: &dyn FindEndpoint,
        query: &str,
        json: Bytes,
        limits: CallLimits,
    ) -> Result<CallResponse, CallError> {
        let call = async {
            let (host, port) = to.endpoint(services).await?;
            let address = host_and_port(&host, port);
            let target = format!("https://{address}{}?{query}", to.path());
            let mut request = Request::post(target)
                .header(HOST, to.authority())
                .header(CONTENT_TYPE, "application/json")
                .header("Accept", "application/json, */*")
                .body(CallBody::Whole(json))
                .map_err(|error| CallError::Setup(error.to_string()))?;
            let all = self.credentials.as_ref().map(|it| it.current());
            let own = all.and_then(|it| it.find(&to.name_and_port()).cloned()).unwrap_or_default();
            if let Some(authorization) = own.authorization {
                request.headers_mut().insert(AUTHORIZATION, authorization);
            }
            exchange(&self.client(to, own.identity)?, request, &address, limits).await
        };
        tokio::time::timeout(limits.timeout, call).await.map_err(|_| CallError::Timeout)?
    }

    /// Returns the pooled client for a destination, creating it if necessary.
    fn client(
        &self,
        to: &Destination,
        identity: Option<Arc<CertifiedKey>>,
    ) -> Result<HttpsClient, CallError> {
        let chain = identity.as_ref().map(|it| it.cert.clone()).unwrap_or_default();
        let key = (to.ca_bundle().clone(), to.server_name(), to.network(), chain);
        let pooled = self.clients.lock().get(&key).cloned();
        if let Some(client) = pooled {
            return Ok(client);
        }
        let tls = trust::config(Some(trust::read_bundle(&key.0)?), identity);
        let client = https_client(tls, &key.1, key.2)?;
        let mut clients = self.clients.lock();
        if clients.len() >= SERVERS_MAX {
            // Calls in progress keep their clients, and later calls reconnect.
            clients.clear();
        }
        Ok(clients.entry(key).or_insert(client).clone())
    }
}

/// A client for URLs that the operator configures, with one TLS configuration.
#[derive(Debug)]
pub struct UrlClient(HttpsClient);

impl UrlClient {
    /// Creates a client that trusts the CAs in a PEM bundle. An empty bundle stands for the
    /// system's CAs, and `None` accepts any server. `server_name` replaces the host of the URL when
    /// a certificate is verified.
    ///
    /// *Errors*: the bundle or the name is invalid.
    pub fn new(
        ca_bundle: Option<&[u8]>,
        identity: Option<Arc<CertifiedKey>>,
        server_name: Option<&str>,
        network: EgressNetwork,
    ) -> Result<Self, CallError> {
        let tls = trust::config(ca_bundle.map(trust::read_bundle).transpose()?, identity);
        Ok(Self(match server_name {
            Some(name) => https_client(tls, name, network)?,
            None => pool(
                CallConnector { tls, server: None, network, timeout: CONNECT_TIMEOUT },
                IDLE_MAX,
            ),
        }))
    }

    /// Sends a request to an `http` or `https` URL, and reads the response.
    ///
    /// *Errors*: the same as for [`Caller::post`].
    pub async fn send(
        &self,
        head: http::request::Builder,
        body: CallBody,
        limits: CallLimits,
    ) -> Result<CallResponse, CallError> {
        let request = head.body(body).map_err(|error| CallError::Setup(error.to_string()))?;
        let address = request.uri().authority().map(ToString::to_string).unwrap_or_default();
        let call = exchange(&self.0, request, &address, limits);
        tokio::time::timeout(limits.timeout, call).await.map_err(|_| CallError::Timeout)?
    }
}

/// Sends a request, and reads the response up to the size limit.
async fn exchange(
    client: &HttpsClient,
    request: Request<CallBody>,
    address: &str,
    limits: CallLimits,
) -> Result<CallResponse, CallError> {
    let result = client.request(request).await;
    let response = result.map_err(|error| CallError::from_connection_error(&error, address))?;
    let media = response.headers().get(CONTENT_TYPE).map(HeaderValue::to_str);
    let media = media.and_then(Result::ok).unwrap_or_default().to_owned();
    let code = response.status().as_u16();
    let read = Limited::new(response.into_body(), limits.response_bytes_max).collect().await;
    let body = read.map_err(|error| {
        if error.is::<http_body_util::LengthLimitError>() {
            CallError::TooLarge(limits.response_bytes_max)
        } else {
            CallError::Broken(error.to_string())
        }
    })?;
    Ok(CallResponse { code, media, body: body.to_bytes() })
}

/// Creates a connection pool for a server whose certificate must be valid for `name`.
pub(super) fn https_client(
    tls: Arc<ClientConfig>,
    name: &str,
    network: EgressNetwork,
) -> Result<HttpsClient, CallError> {
    let server = ServerName::try_from(name.to_owned())
        .map_err(|error| CallError::Setup(format!("{name}: {error}")))?;
    Ok(pool(
        CallConnector { tls, server: Some(server), network, timeout: CONNECT_TIMEOUT },
        IDLE_MAX,
    ))
}

/// Creates a connection pool that keeps up to `idle_max` idle connections per address.
pub(super) fn pool(connector: CallConnector, idle_max: usize) -> HttpsClient {
    Client::builder(TokioExecutor::new())
        .pool_timer(TokioTimer::new())
        .pool_idle_timeout(IDLE_TIMEOUT)
        .pool_max_idle_per_host(idle_max)
        .http1_max_buf_size(BUFFER_BYTES_MAX)
        .build(connector)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use async_trait::async_trait;

    use super::super::ServicePort;
    use super::super::testing::{HttpsServer, Reply};
    use super::*;

    /// A resolver that returns the same endpoint for every service.
    struct FixedEndpoint(u16);

    #[async_trait]
    impl FindEndpoint for FixedEndpoint {
        async fn endpoint(&self, _: &ServicePort) -> Result<(String, u16), CallError> {
            Ok(("127.0.0.1".to_owned(), self.0))
        }
    }

    const LIMITS: CallLimits =
        CallLimits { timeout: Duration::from_secs(60), response_bytes_max: 1000 };

    async fn post(caller: &Caller, to: &Destination, port: u16) -> Result<CallResponse, CallError> {
        caller.post(to, &FixedEndpoint(port), "timeout=5s", Bytes::from_static(b"{}"), LIMITS).await
    }

    #[tokio::test]
    async fn service_call_connects_to_an_endpoint_using_the_service_host_name() {
        let server = HttpsServer::start("hook.a.svc", |head, _| Reply::Json(head.to_owned())).await;
        let service = ServicePort { namespace: "a".to_owned(), name: "hook".to_owned(), port: 443 };
        let to = Destination::service(service, "/x", server.ca.clone());
        let caller = Caller::default();
        for _ in 0..3 {
            let response = post(&caller, &to, server.port).await.expect("a response");
            let text = String::from_utf8_lossy(&response.body).into_owned();
            assert_eq!((response.code, text.as_str()), (200, "hook.a.svc:443 /x?timeout=5s"));
        }
        // The connection is reused.
        assert_eq!(server.connections.load(Ordering::SeqCst), 1);
    }

    #[tokio::test]
    async fn no_request_is_sent_to_a_server_with_an_untrusted_certificate() {
        let server = HttpsServer::start("localhost", |_, _| Reply::Json("{}".to_owned())).await;
        let other = HttpsServer::start("localhost", |_, _| Reply::Json("{}".to_owned())).await;
        let caller = Caller::default();
        let to = Destination::url(&server.url("/"), other.ca.clone()).expect("a URL");
        let error = post(&caller, &to, 0).await.expect_err("signed by another CA");
        let message = "tls: failed to verify certificate: x509: certificate signed by unknown \
                     authority";
        assert_eq!(error, CallError::Connection(message.to_owned()));
        assert_eq!(server.requests.load(Ordering::SeqCst), 0);
    }

    #[tokio::test]
    async fn responses_are_limited_in_size_and_time_and_redirects_are_not_followed() {
        let server = HttpsServer::start("localhost", |head, _| match head {
            head if head.contains("/endless") => Reply::Endless,
            head if head.contains("/hangs") => Reply::Hang,
            _ => Reply::Redirect,
        })
        .await;
        let caller = Caller::default();
        let to = |path: &str| Destination::url(&server.url(path), server.ca.clone()).expect("URL");
        assert_eq!(post(&caller, &to("/moved"), 0).await.expect("a response").code, 307);
        assert_eq!(server.requests.load(Ordering::SeqCst), 1);
        let error = post(&caller, &to("/endless"), 0).await.expect_err("too long");
        assert_eq!(error, CallError::TooLarge(1000));
        let short = CallLimits { timeout: Duration::from_millis(50), ..LIMITS };
        let hangs = caller.post(&to("/hangs"), &FixedEndpoint(0), "", Bytes::new(), short).await;
        assert_eq!(hangs.expect_err("no response"), CallError::Timeout);
    }

    #[tokio::test]
    async fn connection_refused_error_includes_the_address() {
        let gone = HttpsServer::start("localhost", |_, _| Reply::Hang).await;
        let (url, port, ca) = (gone.url("/"), gone.port, gone.ca.clone());
        gone.stop().await;
        let to = Destination::url(&url, ca).expect("a URL");
        let error = post(&Caller::default(), &to, 0).await.expect_err("the port is closed");
        let message = format!("dial tcp 127.0.0.1:{port}: connect: connection refused");
        assert_eq!(error, CallError::Connection(message));
    }
}
