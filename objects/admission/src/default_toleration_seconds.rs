//! The DefaultTolerationSeconds admission plugin: on create and on every update, adds tolerations
//! that let a pod stay on a not-ready or unreachable node for a while.

use api_base::status::Status;
use api_base::validation::edit::{self, set};
use async_trait::async_trait;
use registry::admission::{AdmissionAttributes, ClusterView, Phase, Plugin};
use schema::Value;
use serde_json::json;

/// The DefaultTolerationSeconds admission plugin.
#[derive(Debug, Clone, Copy, Default)]
pub struct DefaultTolerationSeconds {
    /// The seconds for a node that is not ready, if not the default.
    pub not_ready: Option<i64>,
    /// The seconds for an unreachable node, if not the default.
    pub unreachable: Option<i64>,
}

const DEFAULT_SECONDS: i64 = 300;

#[async_trait]
#[outline::bodies]
impl Plugin for DefaultTolerationSeconds {
    fn handles(&self, _: ClusterView<'_>, request: &AdmissionAttributes<'_>, phase: Phase) -> bool {
        phase == Phase::Mutating && request.writes("", "pods")
    }

    async fn mutate(
        &self,
        _cluster: ClusterView<'_>,
        _request: &AdmissionAttributes<'_>,
        pod: &mut Value,
    ) -> Result<(), Status> {
        edit::with(pod, "spec", |spec| add_default_tolerations(spec, *self));
        Ok(())
    }
}

/// Adds the default tolerations that a pod's spec does not already cover.
pub fn add_default_tolerations(spec: &mut Value, times: DefaultTolerationSeconds) {
    for (key, seconds) in [
        ("node.kubernetes.io/not-ready", times.not_ready),
        ("node.kubernetes.io/unreachable", times.unreachable),
    ] {
        let covered = |toleration: &Value| {
            let toleration_key = edit::text(toleration, "key");
            let toleration_effect = edit::text(toleration, "effect");
            (toleration_key == key || toleration_key.is_empty())
                && (toleration_effect == "NoExecute" || toleration_effect.is_empty())
        };
        let tolerations = spec.get("tolerations").and_then(Value::as_array);
        if tolerations.is_some_and(|list| list.iter().any(covered)) {
            continue;
        }
        let mut list = tolerations.cloned().unwrap_or_default();
        list.push(json!({
            "key": key, "operator": "Exists", "effect": "NoExecute",
            "tolerationSeconds": seconds.unwrap_or(DEFAULT_SECONDS),
        }));
        set(spec, "tolerations", list);
    }
}
