//! The admission plugins MutatingAdmissionWebhook and ValidatingAdmissionWebhook, which let
//! external services mutate or reject writes.
//!
//! `webhook` parses one webhook of a configuration, `review` builds the AdmissionReview request and
//! parses the response, `call` makes the network call, and `mutating` and `validating` act on the
//! result.
//!
//! Invariants: webhook configurations and admission policies are sent only to webhooks from static
//! manifests, so that a broken configuration can always be removed. An unresponsive webhook delays
//! only the requests that call it, not other concurrent requests.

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
use schema::Value;

pub(super) use self::call::WebhookCaller;
use api_base::metrics::MetricFamily;
use api_base::status::Status;
use registry::admission::{AdmissionAttributes, ClusterView, Phase, Plugin};
use resources::admissionregistration::GROUP;

pub(super) use self::webhook::Webhook;
use super::request::AdmissionRequest;
use super::request::configured::Configurations;
use super::static_manifests::StaticSource;

/// The MutatingAdmissionWebhook admission plugin.
#[derive(Debug)]
pub(super) struct MutatingAdmissionWebhook {
    known: KnownWebhooks,
    calls: Arc<WebhookCaller>,
}

/// The ValidatingAdmissionWebhook admission plugin.
#[derive(Debug)]
pub(super) struct ValidatingAdmissionWebhook {
    known: KnownWebhooks,
    calls: Arc<WebhookCaller>,
}

impl MutatingAdmissionWebhook {
    pub(super) fn new(calls: &Arc<WebhookCaller>, manifests: StaticSource<Arc<Webhook>>) -> Self {
        let known = KnownWebhooks::new("mutatingwebhookconfigurations", manifests);
        Self { known, calls: Arc::clone(calls) }
    }
}

impl ValidatingAdmissionWebhook {
    pub(super) fn new(calls: &Arc<WebhookCaller>, manifests: StaticSource<Arc<Webhook>>) -> Self {
        let known = KnownWebhooks::new("validatingwebhookconfigurations", manifests);
        Self { known, calls: Arc::clone(calls) }
    }
}

/// The webhooks from all mutating, or from all validating, webhook configurations.
#[derive(Debug)]
struct KnownWebhooks {
    stored: Configurations<Vec<Arc<Webhook>>>,
    manifests: StaticSource<Arc<Webhook>>,
}

impl KnownWebhooks {
    fn new(plural: &'static str, manifests: StaticSource<Arc<Webhook>>) -> Self {
        Self { stored: Configurations::new(plural, Webhook::from_configuration), manifests }
    }

    /// Returns whether any webhook may have to see the request.
    fn may_match(&self, request: &AdmissionAttributes<'_>, cluster: ClusterView<'_>) -> bool {
        !request.context.is_admitted
            && (self.manifests.is_some()
                || request.target.resource.group() != GROUP && self.stored.may_exist(cluster))
    }

    /// Returns the webhooks in the order in which they are called.
    async fn list(
        &self,
        request: &AdmissionAttributes<'_>,
        cluster: ClusterView<'_>,
    ) -> Result<Vec<Arc<Webhook>>, Status> {
        let mut webhooks =
            self.manifests.as_ref().map(|it| it.current().to_vec()).unwrap_or_default();
        if request.target.resource.group() != GROUP {
            let configurations = self.stored.all(cluster).await?;
            webhooks.extend(configurations.iter().flat_map(|webhooks| webhooks.iter().cloned()));
        }
        Ok(webhooks)
    }
}

#[async_trait]
#[outline::bodies]
impl Plugin for MutatingAdmissionWebhook {
    fn handles(
        &self,
        cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        phase: Phase,
    ) -> bool {
        phase == Phase::Mutating && self.known.may_match(request, cluster)
    }

    async fn mutate(
        &self,
        cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        object: &mut Value,
    ) -> Result<(), Status> {
        self.calls.mutate(&self.known, cluster, request, object).await
    }

    /// Returns the shared metrics only if the validating plugin, which normally reports them, is
    /// disabled.
    fn metrics(&self) -> Vec<MetricFamily> {
        let is_alone = Arc::strong_count(&self.calls) == 1;
        if is_alone { self.calls.metrics.collect() } else { Vec::new() }
    }
}

#[async_trait]
#[outline::bodies]
impl Plugin for ValidatingAdmissionWebhook {
    fn handles(
        &self,
        cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        phase: Phase,
    ) -> bool {
        phase == Phase::Validating && self.known.may_match(request, cluster)
    }

    async fn validate(
        &self,
        cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        object: &Value,
    ) -> Result<(), Status> {
        let request = AdmissionRequest::new(cluster, request, object, Phase::Validating);
        self.calls.validate(&self.known, &request).await
    }

    fn metrics(&self) -> Vec<MetricFamily> {
        self.calls.metrics.collect()
    }
}
