//! The PodTolerationRestriction admission plugin: adds the default tolerations of a namespace to
//! its new pods, and limits the tolerations that pods may have.

use api_base::status::Status;
use api_base::validation::edit::{self, set};
use async_trait::async_trait;
use registry::admission::{AdmissionAttributes, ClusterView, Phase, Plugin};
use schema::Value;
use schema::decode::{self, Limits};
use serde::Deserialize as _;
use serde_json::{Map, json};
use values::quantity::Amount;

use super::read_namespace_annotation;
use super::tolerations::{includes, merge_tolerations};

pub(super) const API_VERSION: &str = "podtolerationrestriction.admission.k8s.io/v1alpha1";
const DEFAULTS_ANNOTATION: &str = "scheduler.alpha.kubernetes.io/defaultTolerations";
const ALLOWED_ANNOTATION: &str = "scheduler.alpha.kubernetes.io/tolerationsWhitelist";

/// The PodTolerationRestriction admission plugin, with the lists for namespaces that lack the
/// annotations.
#[derive(Debug, Clone, Default)]
pub(super) struct PodTolerationRestriction {
    defaults: Vec<Value>,
    /// The allowed tolerations. An empty list allows all.
    allowed: Vec<Value>,
}

impl PodTolerationRestriction {
    /// Reads the plugin's configuration.
    pub(super) fn read(configuration: &Value) -> Result<Self, serde_json::Error> {
        let read = |list| read_tolerations(configuration.get(list).unwrap_or_default());
        Ok(Self { defaults: read("default")?, allowed: read("whitelist")? })
    }
}

#[async_trait]
#[outline::bodies]
impl Plugin for PodTolerationRestriction {
    fn handles(&self, _: ClusterView<'_>, request: &AdmissionAttributes<'_>, _: Phase) -> bool {
        request.writes("", "pods")
    }

    async fn mutate(
        &self,
        cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        pod: &mut Value,
    ) -> Result<(), Status> {
        let mut more = Vec::new();
        if request.creates("", "pods") {
            let defaults = read_annotation(cluster, request, DEFAULTS_ANNOTATION).await?;
            more = defaults.unwrap_or_else(|| self.defaults.clone());
        }
        if !is_best_effort(pod) {
            let key = "node.kubernetes.io/memory-pressure";
            more.push(json!({"key": key, "operator": "Exists", "effect": "NoSchedule"}));
        }
        if !more.is_empty() {
            let merged = merge_tolerations([own_tolerations(pod), &more].concat());
            edit::with(pod, "spec", |spec| set(spec, "tolerations", merged));
        }
        self.validate(cluster, request, pod).await
    }

    async fn validate(
        &self,
        cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        pod: &Value,
    ) -> Result<(), Status> {
        let own = own_tolerations(pod);
        if own.is_empty() {
            return Ok(());
        }
        let annotation = read_annotation(cluster, request, ALLOWED_ANNOTATION).await?;
        let (scope, allowed) =
            annotation.as_ref().map_or(("cluster", &self.allowed), |it| ("namespace", it));
        if allowed.is_empty()
            || own.iter().all(|one| allowed.iter().any(|wide| includes(wide, one)))
        {
            return Ok(());
        }
        // Compat: kube-apiserver returns 500 here, and not 403.
        Err(Status::unknown(format!(
            "pod tolerations (possibly merged with namespace default tolerations) conflict with \
             its {scope} whitelist"
        )))
    }
}

fn own_tolerations(pod: &Value) -> &[Value] {
    pod["spec"]["tolerations"].as_array().map_or(&[], Vec::as_slice)
}

/// Returns whether the pod has neither requests nor limits for CPU or memory.
fn is_best_effort(pod: &Value) -> bool {
    if let Some(class) = pod["status"]["qosClass"].as_str() {
        return class == "BestEffort";
    }
    let spec = &pod["spec"];
    let lists = ["containers", "initContainers"].map(|list| spec[list].as_array());
    // Pod-level resources take the place of the containers' resources.
    let has_own = ["requests", "limits"].iter().any(|side| spec["resources"][*side].is_object());
    let containers = lists.into_iter().flatten().flatten().filter(|_| !has_own);
    let resources = containers.chain([spec]).map(|it| &it["resources"]);
    let amounts = resources.flat_map(|it| [&it["requests"], &it["limits"]]);
    let amounts = amounts.flat_map(|it| ["cpu", "memory"].map(|name| it.get(name)));
    amounts.flatten().filter_map(Amount::from_json).all(|amount| amount <= Amount::default())
}

/// Returns the tolerations in an annotation of the request's namespace, if it has that annotation.
async fn read_annotation(
    cluster: ClusterView<'_>,
    request: &AdmissionAttributes<'_>,
    annotation: &str,
) -> Result<Option<Vec<Value>>, Status> {
    let parse = |text: String| match text.as_str() {
        "" => Ok(Vec::new()),
        text => {
            let list = decode::json(text.as_bytes(), Limits::default()).map_err(Status::unknown)?;
            read_tolerations(&list.value).map_err(Status::unknown)
        }
    };
    let text = read_namespace_annotation(cluster, request, annotation).await?;
    text.map(parse).transpose()
}

/// Reads a list of tolerations into the form that they have in a pod. Compat: as in Go, the case of
/// a field's name is free, and unknown and empty fields are dropped.
fn read_tolerations(list: &Value) -> Result<Vec<Value>, serde_json::Error> {
    let mut tolerations = Vec::new();
    for fields in Option::<Vec<Map<String, Value>>>::deserialize(list)?.unwrap_or_default() {
        let mut toleration = json!({});
        for (name, value) in fields.iter().filter(|(_, value)| !value.is_null() && *value != "") {
            match name.to_ascii_lowercase().as_str() {
                "tolerationseconds" => {
                    set(&mut toleration, "tolerationSeconds", i64::deserialize(value)?)
                }
                name @ ("key" | "operator" | "value" | "effect") => {
                    set(&mut toleration, name, String::deserialize(value)?);
                }
                _ => {}
            }
        }
        tolerations.push(toleration);
    }
    Ok(tolerations)
}
