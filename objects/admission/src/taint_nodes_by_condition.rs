//! The TaintNodesByCondition admission plugin: taints a new node as not ready, so that no pods are
//! scheduled until the node reports that it is ready.

use api_base::status::Status;
use api_base::validation::edit::{self, ensure_object, set};
use async_trait::async_trait;
use registry::admission::{AdmissionAttributes, ClusterView, Phase, Plugin};
use schema::Value;
use serde_json::json;

/// The TaintNodesByCondition admission plugin.
#[derive(Debug)]
pub(super) struct TaintNodesByCondition;

#[async_trait]
#[outline::bodies]
impl Plugin for TaintNodesByCondition {
    fn handles(&self, _: ClusterView<'_>, request: &AdmissionAttributes<'_>, phase: Phase) -> bool {
        phase == Phase::Mutating && request.creates("", "nodes")
    }

    async fn mutate(
        &self,
        _cluster: ClusterView<'_>,
        _request: &AdmissionAttributes<'_>,
        node: &mut Value,
    ) -> Result<(), Status> {
        taint_as_not_ready(node);
        Ok(())
    }
}

/// Adds the not-ready taint, unless the node has it.
pub fn taint_as_not_ready(node: &mut Value) {
    const NOT_READY: &str = "node.kubernetes.io/not-ready";
    let Some(spec) = ensure_object(node, "spec") else { return };
    let mut list = spec.get("taints").and_then(Value::as_array).cloned().unwrap_or_default();
    let is_not_ready_taint = |taint: &Value| {
        edit::text(taint, "key") == NOT_READY && edit::text(taint, "effect") == "NoSchedule"
    };
    if !list.iter().any(is_not_ready_taint) {
        list.push(json!({ "key": NOT_READY, "effect": "NoSchedule" }));
        set(spec, "taints", list);
    }
}
