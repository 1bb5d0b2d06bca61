//! The PodResizeValidator admission plugin: a running pod may not be resized beyond the allocatable
//! resources of its node.

use api_base::status::{Status, quoted};
use async_trait::async_trait;
use registry::admission::{AdmissionAttributes, ClusterView, Phase, Plugin};
use registry::object;
use schema::Value;
use values::usage::{Amounts, ResourceSide, resources_of_spec};

use super::NODES;

/// The PodResizeValidator admission plugin.
#[derive(Debug)]
pub(super) struct PodResizeValidator;

#[async_trait]
#[outline::bodies]
impl Plugin for PodResizeValidator {
    fn handles(&self, _: ClusterView<'_>, request: &AdmissionAttributes<'_>, phase: Phase) -> bool {
        phase == Phase::Validating && request.updates("", "pods", "resize")
    }

    /// Rejects a resize that the pod's node cannot accommodate.
    ///
    /// *Errors*: 403, with a cause that names the problem.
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
        let reject = |reason: &str| request.forbidden(pod, reason);
        let Some(node) = cluster.get(NODES, "", name).await? else {
            return Err(reject(&format!("node {} not found", quoted(name))));
        };
        let system = node["metadata"]["labels"]["kubernetes.io/os"].as_str().unwrap_or("linux");
        if system != "linux" {
            let (name, system) = (quoted(name), quoted(system));
            let reason =
                format!("pod resize is only supported on linux nodes, node {name} is {system}");
            return Err(reject(&reason).with_cause("UnsupportedPlatform", "", ""));
        }
        let missing = insufficient_resources(pod, &node["status"]["allocatable"]);
        if missing.is_empty() {
            return Ok(());
        }
        let missing = missing.join("; ");
        let reason = format!("node didn't have enough allocatable resources: {missing}");
        Err(reject(&reason).with_cause("NodeCapacity", "", ""))
    }
}

/// Returns a message for each resource whose request, including the pod overhead, exceeds the
/// node's allocatable amount.
fn insufficient_resources(pod: &Value, allocatable: &Value) -> Vec<String> {
    let (mut requested, available) =
        (resources_of_spec(pod, ResourceSide::Requests), Amounts::from_json(allocatable));
    requested.add(&Amounts::from_json(&pod["spec"]["overhead"]));
    // CPU is reported in millicores, and memory in bytes.
    let amounts = [("cpu", 1), ("memory", 1000)].map(|(name, unit)| {
        let milli_value = |all: &Amounts| all.get(name).map_or(0, |it| it.amount().thousandths());
        let [requested, available] = [milli_value(&requested), milli_value(&available)];
        (requested > available).then(|| {
            let [requested, available] =
                [requested, available].map(|amount| (amount + unit - 1) / unit);
            format!("{name}, requested: {requested}, allocatable: {available}")
        })
    });
    amounts.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn insufficient_node_resources_are_reported_in_millicores_and_bytes() {
        let pod = json!({"spec": {
            "containers": [{"resources": {"requests": {"cpu": "2", "memory": "2Ki"}}}],
            "overhead": {"cpu": "100m"},
        }});
        let messages = insufficient_resources(&pod, &json!({"cpu": "2", "memory": "1Ki"}));
        let expected = [
            "cpu, requested: 2100, allocatable: 2000",
            "memory, requested: 2048, allocatable: 1024",
        ];
        assert_eq!(messages, expected);
        assert_eq!(
            insufficient_resources(&pod, &json!({"cpu": "2100m", "memory": "2Ki"})),
            [""; 0]
        );
    }
}
