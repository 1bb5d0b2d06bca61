//! Posts JSON to a webhook, and retries calls that fail.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use api_base::calls::{CallBody, CallError, CallLimits};
use bytes::Bytes;
use credentials::reload::Reloading;
use http::Request;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use tokio::sync::Semaphore;

use super::kubeconfig::WebhookConnection;
use crate::configuration::ConfigurationError;

/// The maximum number of attempts for one call. Compat: as in kube-apiserver, each pause between
/// attempts is 1.5 times as long as the previous pause.
const ATTEMPTS_MAX: u32 = 5;
/// The maximum number of requests in progress to one webhook. Clients that are not authenticated
/// can cause such requests.
const REQUESTS_MAX: usize = 256;
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// The reason why a call to a webhook failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WebhookError {
    #[error("failed to call the webhook: {0}")]
    Call(#[from] CallError),
    #[error("the webhook responded with the status code {0}")]
    Code(u16),
    #[error("the webhook's response is invalid: {0}")]
    Response(String),
}

impl WebhookError {
    /// Returns whether a retry is likely to help. Compat: a refused connection, a timeout and the
    /// code 503 fail at once, so that requests do not pile up while the webhook is down.
    pub(super) fn is_transient(&self) -> bool {
        match self {
            Self::Call(error) => error.is_reset(),
            Self::Code(code) => *code == 429 || (*code >= 500 && *code != 503),
            Self::Response(_) => false,
        }
    }
}

/// A client for one webhook. It reloads its kubeconfig, and the files that the kubeconfig names.
#[derive(Debug)]
pub(crate) struct WebhookClient {
    connection: Arc<Reloading<WebhookConnection>>,
    /// The timeout of one attempt.
    timeout: Duration,
    requests: Semaphore,
}

impl WebhookClient {
    /// The timeout of a webhook that flags configure, and the longest timeout in a file.
    pub(crate) const TIMEOUT_MAX: Duration = Duration::from_secs(30);

    pub(crate) fn open(kubeconfig: &Path, timeout: Duration) -> Result<Self, ConfigurationError> {
        let path = kubeconfig.to_owned();
        let connection = Reloading::new(move |reader| WebhookConnection::read(reader, &path))?;
        Ok(Self { connection, timeout, requests: Semaphore::new(REQUESTS_MAX) })
    }

    /// Posts JSON, and returns the body of a successful response. `backoff` is the pause before the
    /// first retry.
    pub(crate) async fn post(
        &self,
        json: Bytes,
        mut backoff: Duration,
        should_retry: fn(&WebhookError) -> bool,
    ) -> Result<Bytes, WebhookError> {
        for _ in 1..ATTEMPTS_MAX {
            match self.post_once(json.clone()).await {
                Err(error) if should_retry(&error) => tokio::time::sleep(backoff).await,
                outcome => return outcome,
            }
            backoff = backoff.saturating_add(backoff / 2);
        }
        self.post_once(json).await
    }

    async fn post_once(&self, json: Bytes) -> Result<Bytes, WebhookError> {
        let connection = self.connection.current();
        let timeout = values::duration::print_unsigned(self.timeout);
        let mut url = connection.url.clone();
        url.query_pairs_mut().append_pair("timeout", &timeout);
        let mut request = Request::post(url.as_str())
            .header(CONTENT_TYPE, "application/json")
            .header(ACCEPT, "application/json, */*");
        if let Some(authorization) = &connection.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        let limits = CallLimits { timeout: self.timeout, response_bytes_max: RESPONSE_BYTES_MAX };
        let call = async {
            let _permit = self.requests.acquire().await;
            connection.client.send(request, CallBody::Whole(json), limits).await
        };
        let response = tokio::time::timeout(self.timeout, call).await;
        let response = response.map_err(|_| CallError::Timeout)??;
        match response.code {
            200..=206 => Ok(response.body),
            code => Err(WebhookError::Code(code)),
        }
    }
}
