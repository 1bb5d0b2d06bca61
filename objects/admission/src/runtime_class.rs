//! The RuntimeClass admission plugin: adds the overhead of a pod's class, and restricts the pod to
//! nodes with that runtime.

use api_base::status::{Status, quoted};
use api_base::validation::edit::{set, take_from};
use async_trait::async_trait;
use registry::admission::{AdmissionAttributes, ClusterView, Phase, Plugin, ResourceId};
use schema::Value;
use values::quantity::Amount;

use super::tolerations::merge_tolerations;

const CLASSES: ResourceId = ("node.k8s.io", "v1", "runtimeclasses");
const NAME: &str = "runtimeClassName";

/// The RuntimeClass admission plugin.
#[derive(Debug)]
pub(super) struct RuntimeClass;

#[async_trait]
#[outline::bodies]
impl Plugin for RuntimeClass {
    fn handles(&self, _: ClusterView<'_>, request: &AdmissionAttributes<'_>, _: Phase) -> bool {
        request.creates("", "pods")
    }

    /// Applies the overhead and scheduling constraints of its RuntimeClass to a new pod.
    async fn mutate(
        &self,
        cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        pod: &mut Value,
    ) -> Result<(), Status> {
        let Some(class) = class_of(cluster, request, pod).await? else { return Ok(()) };
        let filled = add_overhead(&mut pod["spec"], &class)
            .and_then(|()| add_scheduling(&mut pod["spec"], &class));
        filled.map_err(|conflict| request.forbidden(pod, conflict))
    }

    /// Rejects a new pod whose overhead differs from that of its RuntimeClass, even if a webhook
    /// changed it.
    async fn validate(
        &self,
        cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        pod: &Value,
    ) -> Result<(), Status> {
        let class = class_of(cluster, request, pod).await?.unwrap_or_default();
        let given = &pod["spec"]["overhead"];
        let conflict = match &class["overhead"] {
            Value::Null if given.is_null() => return Ok(()),
            Value::Null => ClassConflict::UnexpectedOverhead,
            overhead if amounts(given) == amounts(&overhead["podFixed"]) => return Ok(()),
            _ => ClassConflict::OtherOverhead,
        };
        Err(request.forbidden(pod, conflict))
    }
}

/// A pod conflicts with its RuntimeClass. Compat: the messages are kube-apiserver's.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum ClassConflict {
    #[error("pod rejected: Pod's Overhead doesn't match RuntimeClass's defined Overhead")]
    OtherOverhead,
    #[error("pod rejected: Pod Overhead set without corresponding RuntimeClass defined Overhead")]
    UnexpectedOverhead,
    #[error(
        "conflict: runtimeClass.scheduling.nodeSelector[{label}] = {value}; \
         pod.spec.nodeSelector[{label}] = {given}"
    )]
    NodeSelector { label: String, value: String, given: String },
}

/// Returns the RuntimeClass that a pod specifies, if any. *Errors*: 403 if the class does not
/// exist.
async fn class_of(
    cluster: ClusterView<'_>,
    request: &AdmissionAttributes<'_>,
    pod: &Value,
) -> Result<Option<Value>, Status> {
    let Some(name) = pod["spec"][NAME].as_str() else { return Ok(None) };
    let Some(class) = cluster.get(CLASSES, "", name).await? else {
        let reason = format!("pod rejected: RuntimeClass {} not found", quoted(name));
        return Err(request.forbidden(pod, reason));
    };
    Ok(Some(class))
}

fn add_overhead(spec: &mut Value, class: &Value) -> Result<(), ClassConflict> {
    let overhead = &class["overhead"];
    if overhead.is_null() {
        return Ok(());
    }
    let given = amounts(&spec["overhead"]);
    if !given.is_empty() && given != amounts(&overhead["podFixed"]) {
        return Err(ClassConflict::OtherOverhead);
    }
    match &overhead["podFixed"] {
        Value::Null => take_from(spec, &Value::Null, "overhead"),
        fixed => set(spec, "overhead", fixed.clone()),
    }
    Ok(())
}

/// Returns the quantities of a resource list, sorted by resource name.
fn amounts(map: &Value) -> Vec<(&String, Option<Amount>)> {
    let mut amounts: Vec<_> = map.as_object().into_iter().flatten().collect();
    amounts.sort_unstable_by_key(|(name, _)| *name);
    amounts.into_iter().map(|(name, amount)| (name, Amount::from_json(amount))).collect()
}

fn add_scheduling(spec: &mut Value, class: &Value) -> Result<(), ClassConflict> {
    let scheduling = &class["scheduling"];
    for (label, value) in scheduling["nodeSelector"].as_object().into_iter().flatten() {
        let given = &spec["nodeSelector"][label];
        if !given.is_null() && given != value {
            let [value, given] =
                [value, given].map(|text| text.as_str().unwrap_or_default().to_owned());
            return Err(ClassConflict::NodeSelector { label: label.clone(), value, given });
        }
        spec["nodeSelector"][label] = value.clone();
    }
    let lists = [&spec["tolerations"], &scheduling["tolerations"]].map(Value::as_array);
    let all: Vec<Value> = lists.into_iter().flatten().flatten().cloned().collect();
    if !scheduling.is_null() && !all.is_empty() {
        set(spec, "tolerations", merge_tolerations(all));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn class() -> Value {
        json!({
            "overhead": {"podFixed": {"cpu": "250m", "memory": "120Mi"}},
            "scheduling": {
                "nodeSelector": {"runtime": "gvisor"},
                "tolerations": [{"key": "runtime", "operator": "Exists"}],
            },
        })
    }

    fn filled(mut spec: Value) -> Result<Value, ClassConflict> {
        add_overhead(&mut spec, &class()).and_then(|()| add_scheduling(&mut spec, &class()))?;
        Ok(spec)
    }

    #[test]
    fn pod_gets_overhead_and_scheduling_from_its_runtime_class() {
        let narrow = json!({"key": "runtime", "operator": "Equal", "value": "a"});
        let other = json!({"key": "other", "operator": "Exists"});
        let wanted = json!({
            "overhead": {"cpu": "250m", "memory": "120Mi"},
            "nodeSelector": {"disk": "ssd", "runtime": "gvisor"},
            "tolerations": [other, {"key": "runtime", "operator": "Exists"}],
        });
        let given = json!({
            "overhead": {"memory": "122880Ki", "cpu": "0.25"},
            "nodeSelector": {"disk": "ssd"},
            "tolerations": [narrow, other],
        });
        assert_eq!(filled(given), Ok(wanted));
    }

    #[test]
    fn pod_that_conflicts_with_its_runtime_class_is_rejected() {
        let table = [
            (json!({"overhead": {"cpu": "1"}}), "pod rejected: Pod's Overhead doesn't match"),
            (
                json!({"nodeSelector": {"runtime": "runc"}}),
                "conflict: runtimeClass.scheduling.nodeSelector[runtime] = gvisor; \
                 pod.spec.nodeSelector[runtime] = runc",
            ),
        ];
        for (spec, fault) in table {
            let found = filled(spec).expect_err("the pod is rejected").to_string();
            assert!(found.starts_with(fault), "{found}");
        }
    }
}
