//! Computes the total resource requests and limits of a pod.
//!
//! Invariant: the total is the sum over the containers, or the largest init container if that is
//! more. Sidecars (init containers with `restartPolicy: Always`) are added to all containers that
//! start after them. Pod-level resources replace the sum.
//!
//! *Source*: Kubernetes 1.37, KEP-753.

use serde_json::Value;

use super::{Amounts, items};

/// Selects either the requests or the limits of a container or pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResourceSide {
    /// The guaranteed minimum amounts.
    Requests,
    /// The maximum amounts that may be used.
    Limits,
}

impl ResourceSide {
    /// Returns the name of the corresponding field in `resources`.
    pub fn field(self) -> &'static str {
        match self {
            Self::Requests => "requests",
            Self::Limits => "limits",
        }
    }
}

/// Returns the total requests or limits in a pod's spec, excluding the pod overhead.
pub fn resources_of_spec(pod: &Value, side: ResourceSide) -> Amounts {
    let spec = &pod["spec"];
    let mut sum = resources_of_containers(spec, side);
    apply_pod_level_resources(&mut sum, spec, side);
    sum
}

/// Returns the total requests or limits of the containers in a pod's spec.
pub fn resources_of_containers(spec: &Value, side: ResourceSide) -> Amounts {
    total(spec, |container| Amounts::from_json(&container["resources"][side.field()]))
}

/// Overrides the sums with the pod-level resources in `spec.resources`.
pub(super) fn apply_pod_level_resources(sum: &mut Amounts, spec: &Value, side: ResourceSide) {
    let pod_level = Amounts::from_json(&spec["resources"][side.field()]);
    for (name, amount) in pod_level.iter().filter(|(name, _)| is_pod_level_resource(name)) {
        sum.set(name, amount.clone());
    }
}

/// Returns whether a resource can be set at pod level.
pub fn is_pod_level_resource(name: &str) -> bool {
    matches!(name, "cpu" | "memory") || name.starts_with("hugepages-")
}

/// Sums the amounts that `of_container` returns for a pod's containers, applying the rules for init
/// containers and sidecars.
pub(super) fn total(spec: &Value, of_container: impl Fn(&Value) -> Amounts) -> Amounts {
    let mut sum = Amounts::default();
    for container in items(&spec["containers"]) {
        sum.add(&of_container(container));
    }
    let (mut sidecars, mut largest) = (Amounts::default(), Amounts::default());
    for container in items(&spec["initContainers"]) {
        let mut now = of_container(container);
        // Only this container's resources need the earlier sidecars added: for other resources, the
        // sum of all sidecars is at least as large.
        let beside =
            now.names().filter_map(|name| Some((name.to_owned(), sidecars.get(name)?.clone())));
        now.add(&beside.collect());
        if container["restartPolicy"] == "Always" {
            now.iter().for_each(|(name, amount)| sidecars.set(name, amount.clone()));
        }
        largest.raise_to(&now);
    }
    sum.add(&sidecars);
    sum.raise_to(&largest);
    sum
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn container(cpu: &str) -> Value {
        json!({"name": "c", "resources": {"requests": {"cpu": cpu}}})
    }

    fn total_requests(spec: Value) -> String {
        resources_of_spec(&json!({"spec": spec}), ResourceSide::Requests).to_string()
    }

    #[test]
    fn containers_are_added_and_a_larger_init_container_wins() {
        let containers = [container("100m"), container("200m")];
        assert_eq!(total_requests(json!({"containers": containers})), "cpu=300m");
        let init = [container("1"), container("50m")];
        let spec = json!({"containers": containers, "initContainers": init});
        assert_eq!(total_requests(spec), "cpu=1");
    }

    #[test]
    fn sidecar_requests_are_added_to_containers_that_run_alongside_it() {
        let mut sidecar = container("300m");
        sidecar["restartPolicy"] = json!("Always");
        let init = [sidecar, container("500m")];
        let spec = json!({"containers": [container("100m")], "initContainers": init});
        assert_eq!(total_requests(spec), "cpu=800m");
    }

    #[test]
    fn pod_level_resources_replace_the_container_sum() {
        let pod_level = json!({"requests": {"cpu": "2", "example.com/disk": "1"}});
        let spec = json!({"containers": [container("100m")], "resources": pod_level});
        assert_eq!(total_requests(spec), "cpu=2");
    }
}
