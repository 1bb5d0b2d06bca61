//! The NodeDeclaredFeatureValidator admission plugin: an update of a bound pod may use only
//! features that the pod's node declares.

use api_base::status::{Status, quoted};
use async_trait::async_trait;
use registry::admission::{AdmissionAttributes, ClusterView, Phase, Plugin};
use registry::object;
use schema::Value;

use super::NODES;

const POD_LEVEL: &str = "InPlacePodLevelResourcesVerticalScaling";
const INIT_CONTAINERS: &str = "InPlacePodVerticalScalingInitContainers";

/// The NodeDeclaredFeatureValidator admission plugin.
#[derive(Debug)]
pub(super) struct NodeDeclaredFeatureValidator;

#[async_trait]
#[outline::bodies]
impl Plugin for NodeDeclaredFeatureValidator {
    fn handles(&self, _: ClusterView<'_>, request: &AdmissionAttributes<'_>, phase: Phase) -> bool {
        phase == Phase::Validating
            && (request.updates("", "pods", "") || request.updates("", "pods", "resize"))
    }

    /// Rejects an update that needs a feature that the pod's node does not declare. *Errors*: 403.
    async fn validate(
        &self,
        cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        pod: &Value,
    ) -> Result<(), Status> {
        let Some(old) = request.old else { return Ok(()) };
        let name = pod["spec"]["nodeName"].as_str().unwrap_or_default();
        let is_same = object::integer(pod, "generation") == object::integer(old, "generation");
        if name.is_empty() || is_same {
            return Ok(());
        }
        let needed = required_features(&pod["spec"], &old["spec"]);
        if needed.is_empty() {
            return Ok(());
        }
        let reject = |reason: &str| request.forbidden(pod, reason);
        let Some(node) = cluster.get(NODES, "", name).await? else {
            return Err(reject(&format!("node {} not found", quoted(name))));
        };
        let declared = &node["status"]["declaredFeatures"];
        let is_declared = |feature: &&str| {
            declared.as_array().is_some_and(|all| all.iter().any(|known| known == feature))
        };
        let missing: Vec<&str> = needed.into_iter().filter(|it| !is_declared(it)).collect();
        if missing.is_empty() {
            return Ok(());
        }
        let (missing, name) = (missing.join(", "), quoted(name));
        let reason = format!(
            "pod update requires features {missing} which are not available on node {name}"
        );
        Err(reject(&reason))
    }
}

/// Returns the node features that a change of a pod's spec requires, sorted by name.
fn required_features(new: &Value, old: &Value) -> Vec<&'static str> {
    let mut needed = Vec::new();
    if new["resources"] != old["resources"] {
        needed.push(POD_LEVEL);
    }
    let lists = [new, old].map(|spec| spec["initContainers"].as_array().into_iter().flatten());
    let [now, before] = lists;
    let is_resized = |(new, old): (&Value, &Value)| {
        old["restartPolicy"] != "Always" && new["resources"] != old["resources"]
    };
    if now.zip(before).any(is_resized) {
        needed.push(INIT_CONTAINERS);
    }
    needed
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn pod_level_and_init_container_resizes_require_declared_node_features() {
        let spec = |pod: &str, init: &str, sidecar: &str| {
            json!({"resources": {"limits": {"cpu": pod}}, "initContainers": [
                {"resources": {"limits": {"cpu": init}}},
                {"resources": {"limits": {"cpu": sidecar}}, "restartPolicy": "Always"},
            ]})
        };
        let old = spec("1", "1", "1");
        assert_eq!(required_features(&spec("1", "1", "2"), &old), [""; 0]);
        assert_eq!(required_features(&spec("2", "2", "2"), &old), [POD_LEVEL, INIT_CONTAINERS]);
    }
}
