//! An admission webhook, parsed from its configuration.

use std::sync::Arc;
use std::time::Duration;

use api_base::calls::{CallError, Destination};
use api_base::tables::read::{items, text, texts};
use cel_rules::admission::{AdmissionCompiler, Expression};
use resources::admissionregistration::webhook_client::destination;
use schema::Value;
use tokio::sync::Semaphore;

use crate::request::filter::RequestFilter;
use crate::request::view::compile_conditions;
use crate::static_manifests::StaticManifests;

/// The maximum number of concurrent calls to one webhook. Further requests are rejected, because
/// they would occupy the seats of requests that do not involve this webhook.
const CALLS_MAX: usize = 100;
/// The default timeout of a webhook call. Compat: the same as in kube-apiserver.
const TIMEOUT_SECONDS: u64 = 10;

/// An AdmissionReview API version that a webhook accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReviewVersion {
    V1,
    V1beta1,
}

impl ReviewVersion {
    pub(super) const ALL: [Self; 2] = [Self::V1, Self::V1beta1];

    /// Returns the first supported version in the list.
    fn first_supported(versions: &[&str]) -> Option<Self> {
        versions.iter().find_map(|version| match *version {
            "v1" => Some(Self::V1),
            "v1beta1" => Some(Self::V1beta1),
            _ => None,
        })
    }

    pub(super) fn api_version(self) -> &'static str {
        match self {
            Self::V1 => "admission.k8s.io/v1",
            Self::V1beta1 => "admission.k8s.io/v1beta1",
        }
    }
}

/// One admission webhook of a webhook configuration.
#[derive(Debug)]
pub(crate) struct Webhook {
    /// An identifier that is unique among all webhooks.
    pub(super) id: String,
    pub(super) configuration: String,
    pub(super) name: String,
    pub(super) destination: Result<Destination, CallError>,
    pub(super) filter: RequestFilter,
    /// Whether a request is allowed if the webhook call fails (`failurePolicy: Ignore`).
    pub(super) fails_open: bool,
    pub(super) timeout: Duration,
    pub(super) review: Option<ReviewVersion>,
    /// Whether the webhook may be called for dry-run requests.
    pub(super) supports_dry_run: bool,
    /// Whether the webhook is called again if later plugins change the object (`reinvocationPolicy:
    /// IfNeeded`).
    pub(super) allows_reinvocation: bool,
    pub(super) conditions: Vec<Expression>,
    /// The semaphore that limits the number of concurrent calls to this webhook.
    pub(super) permits: Arc<Semaphore>,
}

impl Webhook {
    pub(crate) fn from_manifests(manifests: &StaticManifests) -> Vec<Arc<Self>> {
        manifests.configurations.values().flat_map(Self::from_configuration).collect()
    }

    /// Parses all webhooks of a configuration, in order.
    pub(super) fn from_configuration(configuration: &Value) -> Vec<Arc<Self>> {
        let name = text(configuration, "metadata.name");
        let webhooks = items(configuration, "webhooks").iter().enumerate();
        webhooks.map(|(index, webhook)| Arc::new(Self::read(name, index, webhook))).collect()
    }

    fn read(configuration: &str, index: usize, webhook: &Value) -> Self {
        let name = text(webhook, "name").to_owned();
        let seconds = webhook["timeoutSeconds"].as_u64().unwrap_or(TIMEOUT_SECONDS);
        Self {
            id: format!("{configuration}/{name}/{index}"),
            configuration: configuration.to_owned(),
            destination: destination(&webhook["clientConfig"]),
            filter: RequestFilter::from_webhook(webhook),
            fails_open: text(webhook, "failurePolicy") == "Ignore",
            timeout: Duration::from_secs(seconds),
            review: ReviewVersion::first_supported(&texts(webhook, "admissionReviewVersions")),
            supports_dry_run: ["None", "NoneOnDryRun"].contains(&text(webhook, "sideEffects")),
            allows_reinvocation: text(webhook, "reinvocationPolicy") == "IfNeeded",
            conditions: compile_conditions(webhook, &mut AdmissionCompiler::new(false)),
            permits: Arc::new(Semaphore::new(CALLS_MAX)),
            name,
        }
    }
}
