//! Chooses which pods to delete first when a ReplicaSet has too many.
//!
//! Compat: the order is that of Kubernetes: unscheduled, pending, not ready, lower deletion cost
//! annotation, on a node with more related pods, ready for a shorter time, restarted more often,
//! younger. Ages are compared on a logarithmic scale, so pods of about the same age are deleted in
//! no particular order.

use std::cmp::{Ordering, Reverse};
use std::collections::HashMap;
use std::sync::Arc;

use controller_runtime::objects::pods;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;

const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";

/// Returns the `count` pods of `active` to delete. The pods in `related` are counted per node to
/// find the most crowded nodes.
pub(super) fn pods_to_delete(
    active: &[Arc<Pod>],
    related: &[Arc<Pod>],
    count: usize,
    now: Timestamp,
) -> Vec<Arc<Pod>> {
    let mut pods_per_node: HashMap<&str, usize> = HashMap::new();
    for pod in related.iter().filter(|pod| pods::is_active(pod)) {
        *pods_per_node.entry(pods::node_name(pod).unwrap_or_default()).or_default() += 1;
    }
    let mut ranked: Vec<_> =
        active.iter().map(|pod| (Rank::from_pod(pod, &pods_per_node, now), pod.clone())).collect();
    ranked.sort_by(|(a, _), (b, _)| a.cmp(b));
    ranked.into_iter().take(count).map(|(_, pod)| pod).collect()
}

/// The sort key of a pod for deletion. Pods with a smaller rank are deleted first, and the fields
/// are compared in declaration order.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    has_node: bool,
    phase: u8,
    ready: bool,
    cost: i32,
    crowd: Reverse<usize>,
    ready_age: u32,
    restarts: Reverse<i32>,
    sidecar_restarts: Reverse<i32>,
    age: u32,
    uid: String,
}

impl Rank {
    fn from_pod(pod: &Pod, pods_per_node: &HashMap<&str, usize>, now: Timestamp) -> Self {
        let node = pods::node_name(pod);
        let ready = pods::ready_since(pod);
        let created = pod.metadata.creation_timestamp.as_ref().map_or(now, |t| t.0);
        Self {
            has_node: node.is_some(),
            phase: match pods::phase(pod) {
                "Pending" => 0,
                "Running" => 2,
                _ => 1,
            },
            ready: ready.is_some(),
            cost: deletion_cost(pod),
            crowd: Reverse(
                pods_per_node.get(node.unwrap_or_default()).copied().unwrap_or_default(),
            ),
            ready_age: ready.map_or(0, |since| log_age(now, since)),
            restarts: Reverse(restarts(pod)),
            sidecar_restarts: Reverse(sidecar_restarts(pod)),
            age: log_age(now, created),
            uid: pod.metadata.uid.clone().unwrap_or_default(),
        }
    }
}

fn deletion_cost(pod: &Pod) -> i32 {
    let annotations = pod.metadata.annotations.as_ref();
    let cost = annotations.and_then(|a| a.get(DELETION_COST));
    cost.and_then(|c| c.parse().ok()).unwrap_or_default()
}

fn restarts(pod: &Pod) -> i32 {
    let containers = pod.status.as_ref().and_then(|s| s.container_statuses.as_deref());
    containers.unwrap_or_default().iter().map(|c| c.restart_count).max().unwrap_or_default()
}

fn sidecar_restarts(pod: &Pod) -> i32 {
    pods::sidecar_statuses(pod).map(|it| it.restart_count).max().unwrap_or_default()
}

/// Returns the age on a logarithmic scale: 1 plus the base-2 logarithm of its nanoseconds, or 0 if
/// `since` is not in the past.
fn log_age(now: Timestamp, since: Timestamp) -> u32 {
    match now.cmp(&since) {
        Ordering::Greater => 1 + (now.as_nanosecond() - since.as_nanosecond()).ilog2(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn pod(name: &str, node: &str, phase: &str, ready_seconds: Option<i64>) -> Value {
        let now = Timestamp::now();
        let ago = |seconds| now - jiff::SignedDuration::from_secs(seconds);
        json!({
            "metadata": {"name": name, "uid": name, "creationTimestamp": ago(3600).to_string()},
            "spec": {"nodeName": node, "containers": []},
            "status": {"phase": phase, "conditions": [{
                "type": "Ready",
                "status": if ready_seconds.is_some() { "True" } else { "False" },
                "lastTransitionTime": ago(ready_seconds.unwrap_or_default()).to_string(),
            }]},
        })
    }

    fn order(pods: Vec<Value>) -> Vec<String> {
        let pods: Vec<Arc<Pod>> =
            pods.into_iter().map(|p| Arc::new(serde_json::from_value(p).expect("a pod"))).collect();
        let ranked = pods_to_delete(&pods, &pods, pods.len(), Timestamp::now());
        ranked.iter().filter_map(|p| p.metadata.name.clone()).collect()
    }

    #[test]
    fn unscheduled_pending_and_unready_pods_are_deleted_first() {
        let served_long = pod("served-long", "n1", "Running", Some(900));
        let served_short = pod("served-short", "n2", "Running", Some(10));
        let not_ready = pod("not-ready", "n3", "Running", None);
        let pending = pod("pending", "n4", "Pending", None);
        let unassigned = pod("unassigned", "", "Pending", None);
        let all = vec![served_long, served_short, not_ready, pending, unassigned];
        let expected = ["unassigned", "pending", "not-ready", "served-short", "served-long"];
        assert_eq!(order(all), expected);
    }

    #[test]
    fn deletion_cost_takes_precedence_over_node_crowding() {
        let crowded = pod("crowded", "n1", "Running", Some(10));
        let crowd = pod("crowd", "n1", "Running", Some(900));
        let mut cheap = pod("cheap", "n2", "Running", Some(900));
        let alone = pod("alone", "n3", "Running", Some(10));
        cheap["metadata"]["annotations"] = json!({DELETION_COST: "-5"});
        let order = order(vec![alone, crowd, cheap, crowded]);
        assert_eq!(order, ["cheap", "crowded", "crowd", "alone"]);
    }
}
