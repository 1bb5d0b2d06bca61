//! Decides which pods are garbage, apart from the pods of deleted nodes.
//!
//! Must not know: the API.

use std::cmp::Reverse;
use std::sync::Arc;

use controller_runtime::objects::ownership::is_being_deleted;
use controller_runtime::objects::pods;
use k8s_openapi::api::core::v1::{Node, Pod};

const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

/// Returns whether the node is not ready and has the out-of-service taint, which declares that
/// nothing runs on it.
pub(super) fn is_out_of_service(node: &Node) -> bool {
    let taints = node.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default();
    let conditions = node.status.as_ref().and_then(|status| status.conditions.as_deref());
    let ready = conditions.unwrap_or_default().iter().find(|c| c.type_ == "Ready");
    taints.iter().any(|taint| taint.key == OUT_OF_SERVICE)
        && ready.is_none_or(|ready| ready.status != "True")
}

/// Returns whether a terminating pod would never be removed: it has no node, `node` is out of
/// service, or the API server failed between marking the pod as deleted and removing it.
pub(super) fn is_stranded(pod: &Pod, node: Option<&Node>) -> bool {
    if !is_being_deleted(&pod.metadata) {
        return false;
    }
    if is_ended(pod) {
        return pod.metadata.finalizers.as_ref().is_none_or(Vec::is_empty);
    }
    pods::node_name(pod).is_none() || node.is_some_and(is_out_of_service)
}

/// Returns whether the pod has finished and its deletion grace period is zero.
fn is_ended(pod: &Pod) -> bool {
    pods::is_finished(pod) && pod.metadata.deletion_grace_period_seconds == Some(0)
}

/// Returns the finished pods to delete so that at most `limit` remain; 0 keeps all pods. Evicted
/// pods are chosen first, because no controller counts them, and then the oldest.
pub(super) fn surplus(pods: &[Arc<Pod>], limit: usize) -> Vec<Arc<Pod>> {
    let is_there = |pod: &&Arc<Pod>| !is_being_deleted(&pod.metadata);
    let finished = pods.iter().filter(|pod| pods::is_finished(pod));
    let mut finished: Vec<_> = finished.filter(is_there).cloned().collect();
    if limit == 0 || finished.len() <= limit {
        return Vec::new();
    }
    finished.sort_by_cached_key(|pod| {
        let meta = &pod.metadata;
        let created = meta.creation_timestamp.as_ref().map(|time| time.0);
        (Reverse(was_evicted(pod)), created, meta.name.clone())
    });
    finished.truncate(finished.len() - limit);
    finished
}

fn was_evicted(pod: &Pod) -> bool {
    let reason = pod.status.as_ref().and_then(|status| status.reason.as_deref());
    pods::phase(pod) == "Failed" && reason == Some("Evicted")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn pod(name: &str, meta: Value, status: Value, node: Option<&str>) -> Arc<Pod> {
        let mut pod = json!({"metadata": meta, "status": status,
            "spec": {"containers": [], "nodeName": node}});
        pod["metadata"]["name"] = json!(name);
        Arc::new(serde_json::from_value(pod).expect("a pod"))
    }

    #[test]
    fn evicted_pods_are_collected_first_then_the_oldest_finished_pods() {
        let at = |minute: u8| json!({"creationTimestamp": format!("2026-01-01T00:0{minute}:00Z")});
        let evicted = json!({"phase": "Failed", "reason": "Evicted"});
        let leaving = json!({"deletionTimestamp": "2026-01-01T00:00:00Z"});
        let pods = [
            pod("young", at(5), json!({"phase": "Succeeded"}), None),
            pod("old", at(1), json!({"phase": "Failed"}), None),
            pod("b", at(2), json!({"phase": "Succeeded"}), None),
            pod("a", at(2), json!({"phase": "Succeeded"}), None),
            pod("evicted", at(6), evicted, None),
            pod("running", at(0), json!({"phase": "Running"}), None),
            pod("leaving", leaving, json!({"phase": "Succeeded"}), None),
        ];
        let names = |limit| {
            let surplus = surplus(&pods, limit);
            surplus.iter().map(|pod| pod.metadata.name.clone().expect("named")).collect::<Vec<_>>()
        };
        assert_eq!(names(1), ["evicted", "old", "a", "b"]);
        assert_eq!(names(4), ["evicted"]);
        assert!(names(5).is_empty() && names(0).is_empty(), "0 keeps all of them");
    }

    #[test]
    fn terminating_pod_is_stranded_when_no_kubelet_will_remove_it() {
        let node = |ready: &str, taint: &str| -> Node {
            let node = json!({
                "metadata": {"name": "n"},
                "spec": {"taints": [{"key": taint, "effect": "NoExecute"}]},
                "status": {"conditions": [{"type": "Ready", "status": ready}]},
            });
            serde_json::from_value(node).expect("a node")
        };
        let leaving = |grace: i64| {
            json!({"deletionTimestamp": "2026-01-01T00:00:00Z",
                "deletionGracePeriodSeconds": grace})
        };
        let (running, ended) = (json!({"phase": "Running"}), json!({"phase": "Failed"}));
        let lost = node("Unknown", OUT_OF_SERVICE);
        let there = |meta, status: &Value| pod("p", meta, status.clone(), Some("n"));
        assert!(is_stranded(&there(leaving(30), &running), Some(&lost)));
        assert!(!is_stranded(&there(json!({}), &running), Some(&lost)), "it is not deleted");
        let mut kept = leaving(0);
        kept["finalizers"] = json!(["a/b"]);
        assert!(!is_stranded(&there(kept, &ended), Some(&lost)), "only finalizers keep it");
        assert!(is_stranded(&there(leaving(0), &ended), Some(&node("True", "other"))));
        for other in [node("True", OUT_OF_SERVICE), node("Unknown", "other")] {
            assert!(!is_stranded(&there(leaving(30), &running), Some(&other)));
        }
        let unplaced = |meta| pod("p", meta, json!({"phase": "Pending"}), None);
        assert!(is_stranded(&unplaced(leaving(0)), None));
        assert!(!is_stranded(&unplaced(json!({})), None), "it waits for a node");
    }
}
