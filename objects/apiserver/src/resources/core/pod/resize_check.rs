//! The PodResizeValidator admission plugin: a running pod may not be resized beyond the allocatable
//! resources of its node.

use schema::Value;
use values::usage::{Amounts, ResourceSide, asked_of_spec};

use crate::registry::object;
use crate::registry::served_resource::ServedResource;
use crate::registry::{Registry, refusals};
use crate::status::{Status, quoted};

/// Rejects a resize that the pod's node cannot accommodate.
///
/// *Errors*: 403, with a cause that names the problem.
pub(super) async fn check(
    registry: &Registry,
    row: &ServedResource,
    pod: &Value,
    old: &Value,
) -> Result<(), Status> {
    let name = pod["spec"]["nodeName"].as_str().unwrap_or_default();
    let is_same = object::integer(pod, "generation") == object::integer(old, "generation");
    if name.is_empty() || is_same || !registry.runs_plugin("PodResizeValidator") {
        return Ok(());
    }
    let refuse = |why: &str| refusals::of_admission(row, pod, why);
    let Some(node) = registry.named(("", "v1", "nodes"), "", name).await? else {
        return Err(refuse(&format!("node {} not found", quoted(name))));
    };
    let system = node["metadata"]["labels"]["kubernetes.io/os"].as_str().unwrap_or("linux");
    if system != "linux" {
        let (name, system) = (quoted(name), quoted(system));
        let why = format!("pod resize is only supported on linux nodes, node {name} is {system}");
        return Err(refuse(&why).with_cause("UnsupportedPlatform", "", ""));
    }
    let missing = missing(pod, &node["status"]["allocatable"]);
    if missing.is_empty() {
        return Ok(());
    }
    let missing = missing.join("; ");
    let why = format!("node didn't have enough allocatable resources: {missing}");
    Err(refuse(&why).with_cause("NodeCapacity", "", ""))
}

/// Returns a message for each resource whose request, including the pod overhead, exceeds the
/// node's allocatable amount.
fn missing(pod: &Value, allocatable: &Value) -> Vec<String> {
    let (mut asked, there) =
        (asked_of_spec(pod, ResourceSide::Requests), Amounts::of_json(allocatable));
    asked.add(&Amounts::of_json(&pod["spec"]["overhead"]));
    // CPU is reported in millicores, and memory in bytes.
    let amounts = [("cpu", 1), ("memory", 1000)].map(|(name, unit)| {
        let of = |all: &Amounts| all.get(name).map_or(0, |it| it.amount().thousandths());
        let [asked, there] = [of(&asked), of(&there)];
        (asked > there).then(|| {
            let [asked, there] = [asked, there].map(|amount| (amount + unit - 1) / unit);
            format!("{name}, requested: {asked}, allocatable: {there}")
        })
    });
    amounts.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn what_a_node_does_not_have_is_told_in_thousandths_of_cpus_and_bytes() {
        let pod = json!({"spec": {
            "containers": [{"resources": {"requests": {"cpu": "2", "memory": "2Ki"}}}],
            "overhead": {"cpu": "100m"},
        }});
        let words = missing(&pod, &json!({"cpu": "2", "memory": "1Ki"}));
        let wanted = [
            "cpu, requested: 2100, allocatable: 2000",
            "memory, requested: 2048, allocatable: 1024",
        ];
        assert_eq!(words, wanted);
        assert_eq!(missing(&pod, &json!({"cpu": "2100m", "memory": "2Ki"})), [""; 0]);
    }
}
