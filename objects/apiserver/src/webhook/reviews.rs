//! Sends reviews to a webhook, and caches their results.
//!
//! Invariant: a failed call is never cached.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use schema::Value;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::cache::ExpiringCache;
use super::client::{WebhookClient, WebhookError};
use crate::configuration::{self, InvalidSetting};

/// The pause before the first retry of a review. Compat: kube-apiserver's value.
const BACKOFF: Duration = Duration::from_millis(500);

/// The API version in which a webhook receives reviews.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ReviewVersion {
    /// The version `v1`.
    V1,
    /// The version `v1beta1`. Compat: it is the default of kube-apiserver's flags.
    #[default]
    V1beta1,
}

impl std::str::FromStr for ReviewVersion {
    type Err = InvalidSetting;

    fn from_str(text: &str) -> Result<Self, InvalidSetting> {
        serde_json::from_value(text.into()).map_err(|error| InvalidSetting::new("version", error))
    }
}

/// A client for one kind of review, whose status has the type `T`.
#[derive(Debug)]
pub(crate) struct ReviewClient<T> {
    client: WebhookClient,
    api_version: String,
    kind: &'static str,
    backoff: Duration,
    cache: ExpiringCache<Arc<T>>,
    /// The number of calls that have failed since the last successful call.
    failures: AtomicU64,
}

impl<T: DeserializeOwned + Default> ReviewClient<T> {
    pub(crate) fn new(
        client: WebhookClient,
        group: &str,
        version: ReviewVersion,
        kind: &'static str,
    ) -> Self {
        let api_version = match version {
            ReviewVersion::V1 => format!("{group}/v1"),
            ReviewVersion::V1beta1 => format!("{group}/v1beta1"),
        };
        Self::with_backoff(client, api_version, kind, BACKOFF)
    }

    pub(super) fn with_backoff(
        client: WebhookClient,
        api_version: String,
        kind: &'static str,
        backoff: Duration,
    ) -> Self {
        let cache = ExpiringCache::new();
        Self { client, api_version, kind, backoff, cache, failures: AtomicU64::new(0) }
    }

    /// Returns the status of the review with this `spec`. `ttl` returns how long a status may be
    /// cached.
    pub(crate) async fn review(
        &self,
        spec: Value,
        ttl: impl FnOnce(&T) -> Duration,
    ) -> Result<Arc<T>, WebhookError> {
        let (kind, api_version) = (self.kind, &self.api_version);
        let request = json!({
            "kind": kind, "apiVersion": api_version, "metadata": {}, "spec": spec, "status": {},
        });
        let request = Bytes::from(request.to_string());
        if let Some(status) = self.cache.get(&request) {
            return Ok(status);
        }
        let response =
            self.client.post(request.clone(), self.backoff, WebhookError::is_transient).await;
        let parsed = response.and_then(|body| Ok((Arc::new(self.parse(&body)?), body.len())));
        let (status, bytes) = parsed.inspect_err(|error| {
            // A webhook that is down must not flood the log.
            let failures = self.failures.fetch_add(1, Ordering::Relaxed) + 1;
            if failures.is_power_of_two() {
                tracing::warn!(kind, failures, %error, "a review webhook failed");
            }
        })?;
        self.failures.store(0, Ordering::Relaxed);
        self.cache.insert(&request, Arc::clone(&status), bytes, ttl(&status));
        Ok(status)
    }

    fn parse(&self, body: &[u8]) -> Result<T, WebhookError> {
        let invalid = |error: serde_json::Error| WebhookError::Response(error.to_string());
        let mut review: serde_json::Map<String, Value> =
            serde_json::from_slice(body).map_err(invalid)?;
        for (field, wanted) in [("kind", self.kind), ("apiVersion", &self.api_version)] {
            if review.get(field).is_some_and(|it| !it.is_null() && it != "" && it != wanted) {
                return Err(WebhookError::Response(format!("{field} must be {wanted}")));
            }
        }
        match review.remove("status") {
            None | Some(Value::Null) => Ok(T::default()),
            Some(status @ Value::Object(_)) => configuration::from_value(status).map_err(invalid),
            Some(_) => Err(WebhookError::Response("status must be an object".to_owned())),
        }
    }
}
