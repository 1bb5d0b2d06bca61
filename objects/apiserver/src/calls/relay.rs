//! Passes whole HTTP requests on to the server behind a service, and returns the answer unread.
//!
//! Invariant: a connection carries one request at a time, so it can be upgraded, and a slow answer
//! delays no other. The caller limits time and size.

use std::sync::Arc;

use http::{Request, Response};
use hyper::body::Incoming;
use rustls::sign::CertifiedKey;

use super::caller::{HttpsClient, https_client};
use super::{CallBody, CallError, FindEndpoint, ServicePort, host_and_port, trust};

/// The connections to one server.
#[derive(Debug)]
pub(crate) struct Relay {
    service: ServicePort,
    client: Result<HttpsClient, CallError>,
}

impl Relay {
    /// Without a `ca_bundle`, any certificate is accepted. An invalid one fails every request.
    pub(crate) fn new(
        service: ServicePort,
        ca_bundle: Option<&[u8]>,
        identity: Option<Arc<CertifiedKey>>,
    ) -> Self {
        let name = format!("{}.{}.svc", service.name, service.namespace);
        let client = trust::config(ca_bundle, identity).and_then(|tls| https_client(tls, &name));
        Self { service, client }
    }

    pub(crate) fn service(&self) -> &ServicePort {
        &self.service
    }

    /// `host:port` of an endpoint. *Errors*: the service has none that is ready.
    pub(crate) async fn address(&self, services: &dyn FindEndpoint) -> Result<String, CallError> {
        let (host, port) = services.endpoint(&self.service).await?;
        Ok(host_and_port(&host, port))
    }

    /// Sends a request to an address. *Errors*: no answer began.
    pub(crate) async fn send(
        &self,
        address: &str,
        mut request: Request<CallBody>,
    ) -> Result<Response<Incoming>, CallError> {
        let client = self.client.as_ref().map_err(Clone::clone)?;
        let path = request.uri().path_and_query().map_or("/", |it| it.as_str());
        let uri = http::Uri::try_from(format!("https://{address}{path}"));
        *request.uri_mut() = uri.map_err(|error| CallError::Setup(error.to_string()))?;
        let answer = client.request(request).await;
        answer.map_err(|error| CallError::of_connection(&error, address))
    }
}
