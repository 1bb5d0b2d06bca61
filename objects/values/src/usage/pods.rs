//! What a pod asks for as a whole.
//!
//! Invariant: the sum of its containers, or its largest init container if that is more; init
//! containers that stay (`restartPolicy: Always`) count on with all that follow. What the pod says
//! of itself as a whole counts in place of the sum. *Source*: Kubernetes 1.37, KEP-753.

use serde_json::Value;

use super::{Amounts, items};

/// Which of its resources.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResourceSide {
    /// What it is given at least.
    Requests,
    /// What it may use at most.
    Limits,
}

impl ResourceSide {
    /// The field of `resources`.
    pub fn field(self) -> &'static str {
        match self {
            Self::Requests => "requests",
            Self::Limits => "limits",
        }
    }
}

/// What a pod's spec asks for, without what the pod costs besides.
pub fn asked_of_spec(pod: &Value, side: ResourceSide) -> Amounts {
    let spec = &pod["spec"];
    let of_container = |it: &Value| Amounts::of_json(&it["resources"][side.field()]);
    let mut sum = total(spec, of_container);
    put_whole(&mut sum, spec, side);
    sum
}

/// Sets what the pod says of itself as a whole.
pub(super) fn put_whole(sum: &mut Amounts, spec: &Value, side: ResourceSide) {
    let whole = Amounts::of_json(&spec["resources"][side.field()]);
    for (name, amount) in whole.iter().filter(|(name, _)| is_of_whole_pods(name)) {
        sum.set(name, amount.clone());
    }
}

/// Whether a pod can ask for it as a whole.
pub(super) fn is_of_whole_pods(name: &str) -> bool {
    matches!(name, "cpu" | "memory") || name.starts_with("hugepages-")
}

/// The sum of what each container is said to ask for.
pub(super) fn total(spec: &Value, of_container: impl Fn(&Value) -> Amounts) -> Amounts {
    let mut sum = Amounts::default();
    for container in items(&spec["containers"]) {
        sum.add(&of_container(container));
    }
    let (mut staying, mut largest) = (Amounts::default(), Amounts::default());
    for container in items(&spec["initContainers"]) {
        let mut now = of_container(container);
        // Other resources of the sidecars so far cannot exceed the sum of all sidecars.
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
