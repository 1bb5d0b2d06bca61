//! The ImagePolicyWebhook admission plugin: lets a backend accept or reject the images of a pod.
//!
//! Invariant: without a verdict, a pod is admitted only if `defaultAllow` is set.
//! Must not know: how the backend is called.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api_base::status::Status;
use api_base::tables::read::{items, text};
use async_trait::async_trait;
use registry::admission::{AdmissionAttributes, ClusterView, Phase, Plugin};
use schema::Value;
use serde::Deserialize;
use serde::de::Error as _;
use serde_json::json;

/// The backend receives only the annotations whose keys contain this text.
const ANNOTATION_MARK: &str = ".image-policy.k8s.io/";

/// The ImagePolicyWebhook admission plugin.
#[derive(Debug)]
pub(super) struct ImagePolicyWebhook {
    pub(super) backend: Option<Arc<dyn ImageReviewer>>,
    pub(super) fails_open: bool,
}

/// The backend of ImagePolicyWebhook.
#[async_trait]
pub trait ImageReviewer: std::fmt::Debug + Send + Sync {
    /// Returns the status of the ImageReview with this `spec`.
    async fn review(&self, spec: Value) -> Result<Arc<ImageVerdict>, ImageReviewError>;
}

/// The reason why the backend has not returned a verdict.
pub type ImageReviewError = Box<dyn std::error::Error + Send + Sync>;

/// The status of an ImageReview.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ImageVerdict {
    /// Whether all images may run.
    pub allowed: bool,
    reason: String,
    audit_annotations: BTreeMap<String, String>,
}

/// The configuration of ImagePolicyWebhook.
#[derive(Debug, Clone)]
pub struct ImagePolicy {
    /// The kubeconfig of the backend.
    pub kubeconfig: PathBuf,
    /// How long an approval is cached.
    pub allow_ttl: Duration,
    /// How long a rejection is cached.
    pub deny_ttl: Duration,
    /// The pause before the first retry.
    pub backoff: Duration,
    pub(super) fails_open: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ImagePolicyFile {
    image_policy: ImagePolicyFields,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct ImagePolicyFields {
    kube_config_file: PathBuf,
    #[serde(rename = "allowTTL")]
    allow_ttl: Option<i64>,
    #[serde(rename = "denyTTL")]
    deny_ttl: Option<i64>,
    retry_backoff: Option<i64>,
    default_allow: Option<bool>,
}

impl ImagePolicy {
    /// Reads the plugin's configuration. Compat: 0 selects a default, and -1 stands for no time.
    pub(super) fn read(configuration: &Value) -> Result<Self, serde_json::Error> {
        let fields = ImagePolicyFile::deserialize(configuration)?.image_policy;
        let read = |name: &str, value: Option<i64>, default: u64, max: i64| match value {
            None | Some(0) => Ok(default),
            Some(-1) => Ok(0),
            Some(value) if (1..=max).contains(&value) => Ok(value.unsigned_abs()),
            _ => Err(serde_json::Error::custom(format!("{name} must be between -1 and {max}"))),
        };
        Ok(Self {
            kubeconfig: fields.kube_config_file,
            allow_ttl: Duration::from_secs(read("allowTTL", fields.allow_ttl, 300, 1800)?),
            deny_ttl: Duration::from_secs(read("denyTTL", fields.deny_ttl, 30, 1800)?),
            backoff: Duration::from_millis(read(
                "retryBackoff",
                fields.retry_backoff,
                500,
                300_000,
            )?),
            fails_open: fields.default_allow.unwrap_or_default(),
        })
    }
}

#[async_trait]
#[outline::bodies]
impl Plugin for ImagePolicyWebhook {
    fn handles(&self, _: ClusterView<'_>, request: &AdmissionAttributes<'_>, phase: Phase) -> bool {
        phase == Phase::Validating
            && (request.writes("", "pods") || request.updates("", "pods", "ephemeralcontainers"))
    }

    async fn validate(
        &self,
        _cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        pod: &Value,
    ) -> Result<(), Status> {
        let annotate = |key: &str, value: &str| {
            if let Some(annotations) = &request.context.annotations {
                annotations.add(format!("imagepolicywebhook{ANNOTATION_MARK}{key}"), value.into());
            }
        };
        let Some(backend) = &self.backend else {
            return Err(request.forbidden(pod, "ImagePolicyWebhook has no backend"));
        };
        let verdict = match backend.review(build_spec(request, pod)).await {
            Ok(verdict) => verdict,
            Err(_) if self.fails_open => {
                annotate("failed-open", "true");
                return Ok(());
            }
            Err(error) => return Err(request.forbidden(pod, error)),
        };
        verdict.audit_annotations.iter().for_each(|(key, value)| annotate(key, value));
        let message = match verdict.reason.as_str() {
            _ if verdict.allowed => return Ok(()),
            "" => "one or more images rejected by webhook backend".to_owned(),
            reason => format!("image policy webhook backend denied one or more images: {reason}"),
        };
        Err(request.forbidden(pod, message))
    }
}

fn build_spec(request: &AdmissionAttributes<'_>, pod: &Value) -> Value {
    let lists: &[&str] = match request.target.subresource {
        None => &["spec.containers", "spec.initContainers"],
        Some(_) => &["spec.ephemeralContainers"],
    };
    let containers = lists.iter().flat_map(|list| items(pod, list));
    let containers: Value = containers.map(|it| json!({"image": text(it, "image")})).collect();
    let mut spec = json!({"containers": containers, "namespace": request.target.namespace});
    for (key, value) in pod["metadata"]["annotations"].as_object().into_iter().flatten() {
        if key.contains(ANNOTATION_MARK) {
            spec["annotations"][key] = value.clone();
        }
    }
    spec
}
