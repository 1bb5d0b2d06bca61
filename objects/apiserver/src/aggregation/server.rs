//! The way to one extension server, and the questions that this server asks it by itself.
//!
//! Invariant: each question is bounded in time, and its answer in size.

use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use http::header::{ACCEPT, IF_NONE_MATCH};
use http::{HeaderValue, Request, Response};
use http_body_util::{BodyExt as _, Limited};
use tokio::sync::Semaphore;

use crate::access::front_proxy::name_user;
use crate::access::user::{MASTERS, User};
use crate::calls::{CallBody, CallError, FindEndpoint, Relay};

/// Compat: kube-apiserver's time for discovery.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(5);
const DOCUMENT_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Checks at a time, each of a random endpoint: one broken replica does not fail the server.
const CHECKS: usize = 5;
/// Requests that may wait for the beginning of their answer; more are refused with 429.
const WAITING_MAX: usize = 400;

pub(super) const JSON: &str = "application/json";

/// See the module's page.
#[derive(Debug)]
pub(crate) struct ExtensionServer {
    pub(crate) group: String,
    pub(crate) version: String,
    pub(crate) relay: Relay,
    /// One permit for each request that waits for the server.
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

    /// `/apis/GROUP/VERSION`
    pub(crate) fn root(&self) -> String {
        format!("/apis/{}/{}", self.group, self.version)
    }

    /// Asks for the root of the group version. *Errors*: what failed, in Kubernetes' words.
    pub(crate) async fn check(&self, services: &dyn FindEndpoint) -> Result<(), CheckError> {
        let checks: Vec<_> = (0..CHECKS).map(|_| self.check_once(services).boxed()).collect();
        // All of them run to their end, so that their connections can be used again.
        let results = futures::future::join_all(checks).await;
        // One success is enough. Of the errors, a fixed order keeps the reported one stable.
        let order =
            |result: &Result<(), CheckError>| result.as_ref().err().map(ToString::to_string);
        results.into_iter().min_by_key(order).unwrap_or(Ok(()))
    }

    async fn check_once(&self, services: &dyn FindEndpoint) -> Result<(), CheckError> {
        let address = self.relay.address(services).await.map_err(CheckError::NoAddress)?;
        let url = format!("https://{address}{}", self.root());
        match self.get_at(&address, &self.root(), JSON, None).await {
            Ok(answer) if answer.status().is_success() => Ok(()),
            Ok(answer) => Err(CheckError::Status { url, code: answer.status().as_u16() }),
            Err(error) => Err(CheckError::Call { url, error }),
        }
    }

    /// Fetches a document; none if no whole answer came.
    pub(super) async fn get(
        &self,
        services: &dyn FindEndpoint,
        path: &str,
        accept: &str,
        etag: Option<&HeaderValue>,
    ) -> Option<Response<Bytes>> {
        let address = self.relay.address(services).await.ok()?;
        let answer = self.get_at(&address, path, accept, etag).await;
        answer.inspect_err(|error| tracing::debug!(%error, address, path, "not fetched")).ok()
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
        name_user(&user, request.headers_mut()).map_err(invalid)?;
        let call = async {
            let (head, body) = self.relay.send(address, request).await?.into_parts();
            let body = Limited::new(body, DOCUMENT_BYTES_MAX).collect().await;
            let body = body.map_err(|error| CallError::Broken(error.to_string()))?;
            Ok(Response::from_parts(head, body.to_bytes()))
        };
        tokio::time::timeout(QUESTION_TIMEOUT, call).await.map_err(|_| CallError::Timeout)?
    }
}
