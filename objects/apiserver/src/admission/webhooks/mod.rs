//! The admission plugins MutatingAdmissionWebhook and ValidatingAdmissionWebhook, which let
//! external services mutate or reject writes.
//!
//! `webhook` parses one webhook of a configuration, `review` builds the AdmissionReview request and
//! parses the response, `call` makes the network call, and `mutating` and `validating` act on the
//! result.
//!
//! Invariants: webhook configurations and admission policies are never sent to a webhook, so that a
//! broken configuration can always be removed. An unresponsive webhook delays only the requests
//! that call it, not other concurrent requests.

mod call;
mod metrics;
mod mutating;
mod review;
#[cfg(test)]
mod tests;
mod validating;
mod webhook;

use std::sync::Arc;

use async_trait::async_trait;

use self::call::WebhookCaller;
pub(super) use self::call::error_message;
use self::webhook::Webhook;
pub(super) use self::webhook::destination;
use super::admission_request::configured::Configurations;
use super::admission_request::{AdmissionRequest, GROUP};
use crate::metrics::MetricFamily;
use crate::registry::Registry;
use crate::registry::plugin::{Admission, Mutation, Plugin};
use crate::status::Status;

/// The MutatingAdmissionWebhook admission plugin.
#[derive(Debug)]
pub(super) struct MutatingWebhooks {
    known: KnownWebhooks,
    calls: Arc<WebhookCaller>,
}

/// The ValidatingAdmissionWebhook admission plugin.
#[derive(Debug)]
pub(super) struct ValidatingWebhooks {
    known: KnownWebhooks,
    calls: Arc<WebhookCaller>,
}

/// Creates both webhook plugins, which share connections and metrics.
pub(super) fn plugins() -> (MutatingWebhooks, ValidatingWebhooks) {
    let known = |plural| KnownWebhooks(Configurations::new(plural, Webhook::from_configuration));
    let calls = Arc::<WebhookCaller>::default();
    (
        MutatingWebhooks { known: known("mutatingwebhookconfigurations"), calls: calls.clone() },
        ValidatingWebhooks { known: known("validatingwebhookconfigurations"), calls },
    )
}

/// The webhooks from all mutating, or from all validating, webhook configurations.
#[derive(Debug)]
struct KnownWebhooks(Configurations<Vec<Arc<Webhook>>>);

impl KnownWebhooks {
    /// Returns the webhooks in the order in which they are called.
    async fn all(&self, registry: &Registry) -> Result<Vec<Arc<Webhook>>, Status> {
        let configurations = self.0.all(registry).await?;
        Ok(configurations.iter().flat_map(|webhooks| webhooks.iter().cloned()).collect())
    }
}

#[async_trait]
impl Plugin for MutatingWebhooks {
    fn has_rules(&self, registry: &Registry) -> bool {
        self.known.0.may_exist(registry)
    }

    async fn mutate(&self, registry: &Registry, mutation: &mut Mutation<'_>) -> Result<(), Status> {
        if mutation.target.resource.group() == GROUP {
            return Ok(());
        }
        self.calls.mutate(&self.known, registry, mutation).await
    }

    async fn review(
        &self,
        registry: &Registry,
        admission: Admission<'_>,
        dry_run: bool,
    ) -> Result<(), Status> {
        if admission.new.is_some() || admission.target.resource.group() == GROUP {
            return Ok(());
        }
        let request = AdmissionRequest::for_review(registry, admission, dry_run);
        self.calls.review_deletion(&self.known, &request).await
    }

    /// Returns the shared metrics only if the validating plugin, which normally reports them, is
    /// disabled.
    fn metrics(&self) -> Vec<MetricFamily> {
        let is_alone = Arc::strong_count(&self.calls) == 1;
        if is_alone { self.calls.metrics.collect() } else { Vec::new() }
    }
}

#[async_trait]
impl Plugin for ValidatingWebhooks {
    fn has_rules(&self, registry: &Registry) -> bool {
        self.known.0.may_exist(registry)
    }

    async fn review(
        &self,
        registry: &Registry,
        admission: Admission<'_>,
        dry_run: bool,
    ) -> Result<(), Status> {
        if admission.target.resource.group() == GROUP {
            return Ok(());
        }
        let request = AdmissionRequest::for_review(registry, admission, dry_run);
        self.calls.validate(&self.known, &request).await
    }

    fn metrics(&self) -> Vec<MetricFamily> {
        self.calls.metrics.collect()
    }
}
