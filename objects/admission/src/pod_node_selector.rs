//! The PodNodeSelector admission plugin: adds the node selector of a namespace to its new pods, and
//! limits the labels by which they may select nodes.

use std::collections::BTreeMap;

use api_base::status::{FieldErrors, FieldPath, Status};
use api_base::validation::edit::{ensure_object, set, text};
use async_trait::async_trait;
use registry::admission::{AdmissionAttributes, ClusterView, Phase, Plugin};
use schema::Value;
use values::formats;

use super::read_namespace_annotation;

const ANNOTATION: &str = "scheduler.alpha.kubernetes.io/node-selector";
/// The entry of the configuration that applies to namespaces without the annotation.
const CLUSTER_DEFAULT: &str = "clusterDefaultNodeSelector";

/// The PodNodeSelector admission plugin. It holds the cluster's default selector, and the allowed
/// labels by namespace.
#[derive(Debug, Clone, Default)]
pub(super) struct PodNodeSelector(BTreeMap<String, Option<String>>);

impl PodNodeSelector {
    /// Reads the plugin's configuration. Compat: it has no kind, and the case of its field is free.
    pub(super) fn read(configuration: &Value) -> Result<Self, serde_json::Error> {
        let mut fields = configuration.as_object().into_iter().flatten();
        let found = fields.find(|(name, _)| Self::is_field(name));
        let selectors: Option<_> =
            serde_json::from_value(found.map(|it| it.1.clone()).unwrap_or_default())?;
        Ok(Self(selectors.unwrap_or_default()))
    }

    pub(super) fn is_field(name: &str) -> bool {
        name.eq_ignore_ascii_case("podNodeSelectorPluginConfig")
    }

    fn configured(&self, name: &str) -> &str {
        self.0.get(name).and_then(Option::as_deref).unwrap_or_default()
    }

    /// Returns the node selector of the pod's namespace. *Errors*: 403 if the pod contradicts it.
    async fn read_namespace_selector(
        &self,
        cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        pod: &Value,
    ) -> Result<BTreeMap<String, String>, Status> {
        let annotation = read_namespace_annotation(cluster, request, ANNOTATION).await?;
        let selector =
            parse_labels(annotation.as_deref().unwrap_or(self.configured(CLUSTER_DEFAULT)))?;
        let own = &pod["spec"]["nodeSelector"];
        if selector.iter().any(|(key, value)| own.get(key).is_some_and(|own| own != value)) {
            return Err(forbid(pod, "conflicts with its namespace node label selector"));
        }
        Ok(selector)
    }
}

#[async_trait]
#[outline::bodies]
impl Plugin for PodNodeSelector {
    fn handles(&self, _: ClusterView<'_>, request: &AdmissionAttributes<'_>, _: Phase) -> bool {
        request.creates("", "pods")
    }

    async fn mutate(
        &self,
        cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        pod: &mut Value,
    ) -> Result<(), Status> {
        for (key, value) in self.read_namespace_selector(cluster, request, pod).await? {
            if let Some(spec) = ensure_object(pod, "spec")
                && let Some(selector) = ensure_object(spec, "nodeSelector")
            {
                set(selector, &key, value);
            }
        }
        self.validate(cluster, request, pod).await
    }

    async fn validate(
        &self,
        cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        pod: &Value,
    ) -> Result<(), Status> {
        self.read_namespace_selector(cluster, request, pod).await?;
        let allowed = parse_labels(self.configured(&request.target.namespace))?;
        let mut own = pod["spec"]["nodeSelector"].as_object().into_iter().flatten();
        if allowed.is_empty()
            || own.all(|(key, value)| allowed.get(key).is_some_and(|it| value == it))
        {
            return Ok(());
        }
        Err(forbid(pod, "labels conflict with its namespace whitelist"))
    }
}

/// Builds the 403 error. Compat: it does not name a pod that has only a `generateName`.
fn forbid(pod: &Value, problem: &str) -> Status {
    let reason = format!("pod node label selector {problem}");
    Status::forbidden("", "pods", text(pod, "metadata.name"), &reason)
}

/// Parses `key=value,key=value`. *Errors*: 500, as in kube-apiserver.
fn parse_labels(selector: &str) -> Result<BTreeMap<String, String>, Status> {
    let mut labels = BTreeMap::new();
    for label in selector.split(',').filter(|_| !selector.is_empty()) {
        let parts: Vec<&str> = label.split('=').collect();
        let [key, value] = parts[..] else {
            return Err(Status::unknown(format!("invalid selector: [{}]", parts.join(" "))));
        };
        let (key, value) = (key.trim(), value.trim());
        for (path, text, faults) in [
            (FieldPath::none(), key, formats::qualified_name(key)),
            (FieldPath::new("").key(key), value, formats::label_value(value)),
        ] {
            if !faults.is_empty() {
                let mut errors = FieldErrors::new();
                errors.invalid(&path, text, faults.join("; "));
                return Err(Status::unknown(errors.aggregate().unwrap_or_default()));
            }
        }
        labels.insert(key.to_owned(), value.to_owned());
    }
    Ok(labels)
}
