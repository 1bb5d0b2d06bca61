//! A webhook, as its configuration describes it.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use cel_rules::admission::{AdmissionCompiler, Expression};
use schema::Value;
use tokio::sync::Semaphore;

use crate::calls::{CallError, Destination, ServicePort};
use crate::resources::admission_request::filter::RequestFilter;
use crate::resources::admission_request::view::compile_conditions;
use crate::tables::read::{items, text, texts};

/// How many requests may wait for one webhook at a time. The others are refused: they would take
/// the seats of requests that have nothing to do with it.
const CALLS_MAX: usize = 100;
/// Compat: kube-apiserver's.
const TIMEOUT_SECONDS: u64 = 10;

/// The version of the question that a webhook understands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReviewVersion {
    V1,
    V1beta1,
}

impl ReviewVersion {
    pub(super) const ALL: [Self; 2] = [Self::V1, Self::V1beta1];

    /// The first known one of a list.
    fn first(versions: &[&str]) -> Option<Self> {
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

/// See the module's page.
#[derive(Debug)]
pub(super) struct Webhook {
    /// Unique among all webhooks.
    pub(super) id: String,
    pub(super) configuration: String,
    pub(super) name: String,
    pub(super) destination: Result<Destination, CallError>,
    pub(super) filter: RequestFilter,
    /// Whether a request passes if it cannot be asked.
    pub(super) is_optional: bool,
    pub(super) timeout: Duration,
    pub(super) review: Option<ReviewVersion>,
    /// Whether it may be asked about a dry run.
    pub(super) takes_dry_runs: bool,
    /// Whether it wants to see what others change after it.
    pub(super) wants_again: bool,
    pub(super) conditions: Vec<Expression>,
    /// One for each call that may be under way.
    pub(super) permits: Arc<Semaphore>,
}

impl Webhook {
    /// All of a configuration, in order.
    pub(super) fn all(configuration: &Value) -> Vec<Arc<Self>> {
        let name = text(configuration, "metadata.name");
        let webhooks = items(configuration, "webhooks").iter().enumerate();
        webhooks.map(|(at, webhook)| Arc::new(Self::read(name, at, webhook))).collect()
    }

    fn read(configuration: &str, at: usize, webhook: &Value) -> Self {
        let name = text(webhook, "name").to_owned();
        let seconds = webhook["timeoutSeconds"].as_u64().unwrap_or(TIMEOUT_SECONDS);
        Self {
            id: format!("{configuration}/{name}/{at}"),
            configuration: configuration.to_owned(),
            destination: destination(&webhook["clientConfig"]),
            filter: RequestFilter::of_webhook(webhook),
            is_optional: text(webhook, "failurePolicy") == "Ignore",
            timeout: Duration::from_secs(seconds),
            review: ReviewVersion::first(&texts(webhook, "admissionReviewVersions")),
            takes_dry_runs: ["None", "NoneOnDryRun"].contains(&text(webhook, "sideEffects")),
            wants_again: text(webhook, "reinvocationPolicy") == "IfNeeded",
            conditions: compile_conditions(webhook, &mut AdmissionCompiler::new(false)),
            permits: Arc::new(Semaphore::new(CALLS_MAX)),
            name,
        }
    }
}

pub(crate) fn destination(config: &Value) -> Result<Destination, CallError> {
    let bundle = STANDARD.decode(text(config, "caBundle"));
    let bundle = Bytes::from(bundle.map_err(|error| CallError::Setup(error.to_string()))?);
    let service = &config["service"];
    if service.is_null() {
        return Destination::url(text(config, "url"), bundle);
    }
    let port = service["port"].as_u64().map_or(Ok(443), u16::try_from);
    let port = port.map_err(|error| CallError::Setup(error.to_string()))?;
    let [namespace, name] = ["namespace", "name"].map(|field| text(service, field).to_owned());
    Ok(Destination::service(ServicePort { namespace, name, port }, text(service, "path"), bundle))
}
