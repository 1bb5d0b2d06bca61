//! The client for one extension server, and the health checks and document fetches that this server
//! sends to it.
//!
//! Invariant: each of these requests has a timeout, and each response has a size limit.

use std::time::Duration;

use api_base::access::front_proxy::set_user_headers;
use api_base::access::user::{MASTERS, User};
use api_base::calls::{CallBody, CallError, FindEndpoint, Relay};
use bytes::Bytes;
use futures::FutureExt as _;
use http::header::{ACCEPT, IF_NONE_MATCH};
use http::{HeaderValue, Request, Response};
use http_body_util::{BodyExt as _, Limited};
use tokio::sync::Semaphore;

/// The timeout of a health check or document fetch. Compat: kube-apiserver's discovery timeout.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
const DOCUMENT_BYTES_MAX: usize = 32 * 1024 * 1024;
/// The number of concurrent health checks. Each goes to a random endpoint, so one broken replica
/// does not make the server unavailable.
const CHECKS: usize = 5;
/// The maximum number of requests that may wait for their response to start. Further requests are
/// rejected with 429.
const WAITING_MAX: usize = 400;

pub(super) const JSON: &str = "application/json";

/// The client for one extension server and the group version that it serves.
#[derive(Debug)]
pub(crate) struct ExtensionServer {
    pub(crate) group: String,
    pub(crate) version: String,
    pub(crate) relay: Relay,
    /// A semaphore with one permit for each request that waits for the server.
    pub(crate) waiting: Semaphore,
}

/// An extension server fails its availability check. Compat: the messages are kube-apiserver's.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub(crate) enum CheckError {
    #[error(transparent)]
    NoAddress(CallError),
    #[error("failing or missing response from {url}: bad status from {url}: {code}")]
    Status { url: String, code: u16 },
    #[error("failing or missing response from {url}: Get \"{url}\": {error}")]
    Call { url: String, error: CallError },
}

impl ExtensionServer {
    pub(crate) fn new(group: &str, version: &str, relay: Relay) -> Self {
        let waiting = Semaphore::new(WAITING_MAX);
        Self { group: group.to_owned(), version: version.to_owned(), relay, waiting }
    }

    /// Returns the path `/apis/GROUP/VERSION`.
    pub(crate) fn root(&self) -> String {
        format!("/apis/{}/{}", self.group, self.version)
    }

    /// Checks availability by requesting the root of the group version. *Errors*: a description of
    /// the failure, worded as in Kubernetes.
    pub(crate) async fn check(&self, services: &dyn FindEndpoint) -> Result<(), CheckError> {
        let checks: Vec<_> = (0..CHECKS).map(|_| self.check_once(services).boxed()).collect();
        // Let all checks run to completion, so that their connections can be reused.
        let results = futures::future::join_all(checks).await;
        // One success is enough. Sorting the errors keeps the reported error stable.
        let order =
            |result: &Result<(), CheckError>| result.as_ref().err().map(ToString::to_string);
        results.into_iter().min_by_key(order).unwrap_or(Ok(()))
    }

    async fn check_once(&self, services: &dyn FindEndpoint) -> Result<(), CheckError> {
        let address = self.relay.address(services).await.map_err(CheckError::NoAddress)?;
        let url = format!("https://{address}{}", self.root());
        match self.get_at(&address, &self.root(), JSON, None).await {
            Ok(response) if response.status().is_success() => Ok(()),
            Ok(response) => Err(CheckError::Status { url, code: response.status().as_u16() }),
            Err(error) => Err(CheckError::Call { url, error }),
        }
    }

    /// Fetches a document. Returns `None` if no complete response arrives.
    pub(super) async fn get(
        &self,
        services: &dyn FindEndpoint,
        path: &str,
        accept: &str,
        etag: Option<&HeaderValue>,
    ) -> Option<Response<Bytes>> {
        let address = self.relay.address(services).await.ok()?;
        let response = self.get_at(&address, path, accept, etag).await;
        response.inspect_err(|error| tracing::debug!(%error, address, path, "fetch failed")).ok()
    }

    async fn get_at(
        &self,
        address: &str,
        path: &str,
        accept: &str,
        etag: Option<&HeaderValue>,
    ) -> Result<Response<Bytes>, CallError> {
        let invalid = |error: http::Error| CallError::Setup(error.to_string());
        let request = Request::get(path).header(ACCEPT, accept).body(CallBody::default());
        let mut request = request.map_err(invalid)?;
        request.headers_mut().extend(etag.map(|etag| (IF_NONE_MATCH, etag.clone())));
        let user = User::named("system:kube-aggregator", MASTERS);
        set_user_headers(&user, request.headers_mut()).map_err(invalid)?;
        let call = async {
            let (head, body) = self.relay.send(address, request).await?.into_parts();
            let body = Limited::new(body, DOCUMENT_BYTES_MAX).collect().await;
            let body = body.map_err(|error| CallError::Broken(error.to_string()))?;
            Ok(Response::from_parts(head, body.to_bytes()))
        };
        tokio::time::timeout(FETCH_TIMEOUT, call).await.map_err(|_| CallError::Timeout)?
    }
}
