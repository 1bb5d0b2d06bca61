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
pub fn asked_of_spec(pod: &Value, side: ResourceSide) -> Amounts {
    let spec = &pod["spec"];
    let of_container = |it: &Value| Amounts::of_json(&it["resources"][side.field()]);
    let mut sum = total(spec, of_container);
    put_whole(&mut sum, spec, side);
    sum
}

/// Overrides the sums with the pod-level resources in `spec.resources`.
pub(super) fn put_whole(sum: &mut Amounts, spec: &Value, side: ResourceSide) {
    let whole = Amounts::of_json(&spec["resources"][side.field()]);
    for (name, amount) in whole.iter().filter(|(name, _)| is_of_whole_pods(name)) {
        sum.set(name, amount.clone());
    }
}

/// Returns whether a resource can be set at pod level.
pub(super) fn is_of_whole_pods(name: &str) -> bool {
    matches!(name, "cpu" | "memory") || name.starts_with("hugepages-")
}

/// Sums the amounts that `of_container` returns for a pod's containers, applying the rules for init
/// containers and sidecars.
pub(super) fn total(spec: &Value, of_container: impl Fn(&Value) -> Amounts) -> Amounts {
    let mut sum = Amounts::default();
    for container in items(&spec["containers"]) {
        sum.add(&of_container(container));
    }
    let (mut staying, mut largest) = (Amounts::default(), Amounts::default());
    for container in items(&spec["initContainers"]) {
        let mut now = of_container(container);
        // Only this container's resources need the earlier sidecars added: for other resources, the
        // sum of all sidecars is at least as large.
        let beside =
            now.names().filter_map(|name| Some((name.to_owned(), staying.get(name)?.clone())));
        now.add(&beside.collect());
        if container["restartPolicy"] == "Always" {
            now.iter().for_each(|(name, amount)| staying.set(name, amount.clone()));
        }
        largest.raise_to(&now);
    }
    sum.add(&staying);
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

    fn asked(spec: Value) -> String {
        asked_of_spec(&json!({"spec": spec}), ResourceSide::Requests).to_string()
    }

    #[test]
    fn containers_are_added_and_a_larger_init_container_wins() {
        let containers = [container("100m"), container("200m")];
        assert_eq!(asked(json!({"containers": containers})), "cpu=300m");
        let init = [container("1"), container("50m")];
        let spec = json!({"containers": containers, "initContainers": init});
        assert_eq!(asked(spec), "cpu=1");
    }

    #[test]
    fn a_container_that_stays_counts_with_all_that_run_beside_it() {
        let mut sidecar = container("300m");
        sidecar["restartPolicy"] = json!("Always");
        let init = [sidecar, container("500m")];
        let spec = json!({"containers": [container("100m")], "initContainers": init});
        assert_eq!(asked(spec), "cpu=800m");
    }

    #[test]
    fn what_a_pod_says_of_itself_as_a_whole_counts_in_place_of_the_sum() {
        let whole = json!({"requests": {"cpu": "2", "example.com/disk": "1"}});
        let spec = json!({"containers": [container("100m")], "resources": whole});
        assert_eq!(asked(spec), "cpu=2");
    }
}
