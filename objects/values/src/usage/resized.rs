//! The resources of a pod, also during a resize: the maximum of requested, allocated and actual,
//! plus its overhead.
//!
//! *Source*: Kubernetes 1.37, KEP-1287.

use std::collections::HashMap;

use serde_json::Value;

use super::pods::{apply_pod_level_resources, total};
use super::{Amounts, ResourceSide, items};

/// Returns a pod's effective requests or limits, including a resize in progress and the pod
/// overhead.
pub(super) fn effective_resources(pod: &Value, side: ResourceSide) -> Amounts {
    let (spec, field) = (&pod["spec"], side.field());
    let requested = |container: &Value| Amounts::from_json(&container["resources"][field]);
    let (node, is_infeasible) = (NodeReport::new(&pod["status"]), is_infeasible(&pod["status"]));
    let mut sum = if is_infeasible { Amounts::default() } else { total(spec, requested) };
    if is_infeasible || node.reports_resources() {
        // Values that the node does not report default to the request, unless that is infeasible.
        let or_requested = |reported: &Value, container: &Value| match reported {
            Value::Null if is_infeasible => Amounts::default(),
            Value::Null => requested(container),
            reported => Amounts::from_json(reported),
        };
        sum.raise_to(&total(spec, |container| {
            let report = node.of(container);
            match &report["resources"][field] {
                Value::Null if side == ResourceSide::Requests => {
                    or_requested(&report["allocatedResources"], container)
                }
                has => or_requested(has, container),
            }
        }));
        if side == ResourceSide::Requests {
            let allocated = |container: &Value| &node.of(container)["allocatedResources"];
            sum.raise_to(&total(spec, |container| or_requested(allocated(container), container)));
        }
    }
    apply_pod_level_resources(&mut sum, spec, side);
    let overhead = Amounts::from_json(&spec["overhead"]);
    let is_limited = |name: &str| sum.get(name).is_some_and(|limit| !limit.is_zero());
    let overhead = overhead.only(|name| side == ResourceSide::Requests || is_limited(name));
    sum.add(&overhead);
    sum
}

/// Returns whether the node has marked the pod's latest resize as infeasible.
fn is_infeasible(status: &Value) -> bool {
    let mut conditions = items(&status["conditions"]);
    let pending = conditions.find(|condition| condition["type"] == "PodResizePending");
    pending.is_some_and(|pending| pending["reason"] == "Infeasible")
}

/// The statuses of a pod's containers by name, as its node reports them.
struct NodeReport<'a>(HashMap<&'a Value, &'a Value>);

impl<'a> NodeReport<'a> {
    fn new(status: &'a Value) -> Self {
        let mut by_name = HashMap::new();
        for list in ["containerStatuses", "initContainerStatuses"] {
            for report in items(&status[list]) {
                by_name.entry(&report["name"]).or_insert(report);
            }
        }
        Self(by_name)
    }

    fn reports_resources(&self) -> bool {
        self.0.values().any(|it| !it["resources"].is_null() || !it["allocatedResources"].is_null())
    }

    fn of(&self, container: &Value) -> &'a Value {
        self.0.get(&container["name"]).copied().unwrap_or(&Value::Null)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn cpu(status: Value) -> String {
        let resources = json!({"requests": {"cpu": "1"}});
        let container = json!({"name": "c", "resources": resources});
        let spec = json!({"containers": [container], "overhead": {"cpu": "10m"}});
        effective_resources(&json!({"spec": spec, "status": status}), ResourceSide::Requests)
            .to_string()
    }

    #[test]
    fn downsized_pod_is_charged_its_actual_resources_until_the_resize_completes() {
        let report = |has: &str| {
            let requests = json!({"requests": {"cpu": has}});
            json!({"name": "c", "allocatedResources": {"cpu": "500m"}, "resources": requests})
        };
        assert_eq!(cpu(json!({})), "cpu=1010m");
        assert_eq!(cpu(json!({"containerStatuses": [report("2")]})), "cpu=2010m");
        assert_eq!(cpu(json!({"containerStatuses": [report("1")]})), "cpu=1010m");
        let conditions = json!([{"type": "PodResizePending", "reason": "Infeasible"}]);
        let status = json!({"containerStatuses": [report("500m")], "conditions": conditions});
        assert_eq!(cpu(status), "cpu=510m");
    }

    #[test]
    fn pod_overhead_is_added_only_to_limits_that_are_set() {
        let resources = json!({"limits": {"cpu": "1"}});
        let spec = json!({"containers": [{"name": "c", "resources": resources}],
            "overhead": {"cpu": "10m", "memory": "1Mi"}});
        let limits = effective_resources(&json!({"spec": spec}), ResourceSide::Limits);
        assert_eq!(limits.to_string(), "cpu=1010m");
    }
}
