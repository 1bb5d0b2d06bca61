//! Proxies HTTP requests to the server behind a Service, and returns each response with the body
//! unread.
//!
//! Invariant: a connection carries one request at a time, so the connection can be upgraded and a
//! slow response does not delay other requests. The caller enforces the limits on time and size.

use std::sync::Arc;

use credentials::TrustedCertificates;
use credentials::reload::Reloading;
use http::{Request, Response};
use hyper::body::Incoming;
use parking_lot::Mutex;
use rustls::sign::CertifiedKey;

use super::caller::{HttpsClient, https_client};
use super::{CallBody, CallError, EgressNetwork, FindEndpoint, ServicePort, host_and_port, trust};

/// The proxy client for one Service.
#[derive(Debug)]
pub struct Relay {
    service: ServicePort,
    cas: Result<Option<TrustedCertificates>, CallError>,
    identity: Option<Arc<Reloading<CertifiedKey>>>,
    pool: Mutex<Option<RelayPool>>,
}

/// A connection pool, and the client certificate that its connections were opened with.
#[derive(Debug)]
struct RelayPool {
    identity: Option<Arc<CertifiedKey>>,
    client: HttpsClient,
}

impl Relay {
    /// Creates the client. Without a `ca_bundle`, any server certificate is accepted. An invalid
    /// bundle makes every request fail.
    pub fn new(
        service: ServicePort,
        ca_bundle: Option<&[u8]>,
        identity: Option<Arc<Reloading<CertifiedKey>>>,
    ) -> Self {
        let cas = ca_bundle.map(trust::read_bundle).transpose();
        Self { service, cas, identity, pool: Mutex::default() }
    }

    /// Returns the pooled client. A new client certificate gets a new pool, because a busy
    /// connection would otherwise outlive the old certificate.
    fn client(&self) -> Result<HttpsClient, CallError> {
        let identity = self.identity.as_ref().map(|files| files.current());
        let address = |identity: &Option<Arc<CertifiedKey>>| identity.as_ref().map(Arc::as_ptr);
        let mut pool = self.pool.lock();
        if let Some(pool) = pool.as_ref().filter(|it| address(&it.identity) == address(&identity)) {
            return Ok(pool.client.clone());
        }
        let name = format!("{}.{}.svc", self.service.name, self.service.namespace);
        let tls = trust::config(self.cas.clone()?, identity.clone());
        let client = https_client(tls, &name, EgressNetwork::Cluster)?;
        Ok(pool.insert(RelayPool { identity, client }).client.clone())
    }

    /// Returns the Service that requests are relayed to.
    pub fn service(&self) -> &ServicePort {
        &self.service
    }

    /// Returns the `host:port` of an endpoint. *Errors*: the service has no ready endpoint.
    pub async fn address(&self, services: &dyn FindEndpoint) -> Result<String, CallError> {
        let (host, port) = services.endpoint(&self.service).await?;
        Ok(host_and_port(&host, port))
    }

    /// Sends a request to `address`. *Errors*: no response headers were received.
    pub async fn send(
        &self,
        address: &str,
        mut request: Request<CallBody>,
    ) -> Result<Response<Incoming>, CallError> {
        let client = self.client()?;
        let path = request.uri().path_and_query().map_or("/", |it| it.as_str());
        let uri = http::Uri::try_from(format!("https://{address}{path}"));
        *request.uri_mut() = uri.map_err(|error| CallError::Setup(error.to_string()))?;
        let response = client.request(request).await;
        response.map_err(|error| CallError::from_connection_error(&error, address))
    }
}
