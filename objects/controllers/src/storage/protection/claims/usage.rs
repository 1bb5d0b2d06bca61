//! Determines which claims the pods of a namespace use.
//!
//! Protection and use are distinct. A claim must not be deleted while a scheduled pod references
//! it, even a finished pod. A claim is in use while a pod that may still run references it, even an
//! unscheduled pod. *Source*: kube-controller-manager 1.37.
//!
//! Must not know: the API, or what the caller does with the result.

use std::collections::HashSet;

use controller_runtime::objects::ownership::{controller_of, is_being_deleted};
use controller_runtime::objects::pods;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};

use crate::storage::pod_claims::has_stopped;

/// The claims that some pods of one namespace use.
#[derive(Debug, Default)]
pub(super) struct ClaimUsage {
    protected: HashSet<ClaimName>,
    in_use: HashSet<ClaimName>,
}

/// A pod's reference to a claim.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct ClaimName {
    name: String,
    /// The pod's UID if the claim is created for an ephemeral volume of the pod. A claim of that
    /// name does not match if it has no owner or belongs to another pod.
    owner_uid: Option<String>,
}

/// The parts of a pod's lifecycle state that affect its claims.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PodStage {
    /// Whether the pod has a node, which may mount its volumes.
    has_node: bool,
    /// Whether none of the pod's containers is running or will run.
    is_over: bool,
    /// Whether the node has finished terminating the pod, or the pod was force-deleted. The pod may
    /// remain because of its finalizers, which may wait for the claim.
    is_shut_down: bool,
}

/// Returns the pod's lifecycle stage.
pub(super) fn stage(pod: &Pod) -> PodStage {
    let leaves = is_being_deleted(&pod.metadata);
    PodStage {
        has_node: pods::node_name(pod).is_some(),
        is_over: has_stopped(pod),
        is_shut_down: leaves && pod.metadata.deletion_grace_period_seconds == Some(0),
    }
}

fn claims_of(pod: &Pod) -> impl Iterator<Item = ClaimName> {
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes.filter_map(|volume| {
        if let Some(claim) = &volume.persistent_volume_claim {
            return Some(ClaimName { name: claim.claim_name.clone(), owner_uid: None });
        }
        volume.ephemeral.as_ref()?;
        let pod_name = pod.metadata.name.as_deref().unwrap_or_default();
        Some(ClaimName {
            name: format!("{pod_name}-{}", volume.name),
            owner_uid: Some(pod.metadata.uid.clone().unwrap_or_default()),
        })
    })
}

impl ClaimUsage {
    /// Adds the claims of these pods. A pod may be counted twice in different states, and then uses
    /// the claims of both states.
    pub(super) fn count<'a>(&mut self, pods: impl IntoIterator<Item = &'a Pod>) {
        for pod in pods {
            let stage = stage(pod);
            for claim in claims_of(pod) {
                if stage.has_node && !(claim.owner_uid.is_some() && stage.is_shut_down) {
                    self.protected.insert(claim.clone());
                }
                if !stage.is_over {
                    self.in_use.insert(claim);
                }
            }
        }
    }

    /// Returns whether a pod prevents the claim from being deleted.
    pub(super) fn protects(&self, claim: &PersistentVolumeClaim) -> bool {
        names_of(claim).iter().any(|name| self.protected.contains(name))
    }

    /// Returns whether a pod that may still run has the claim as a volume.
    pub(super) fn is_in_use(&self, claim: &PersistentVolumeClaim) -> bool {
        names_of(claim).iter().any(|name| self.in_use.contains(name))
    }
}

/// Returns the two ways in which a pod can reference this claim: by name, or as an ephemeral
/// volume.
fn names_of(claim: &PersistentVolumeClaim) -> [ClaimName; 2] {
    let name = claim.metadata.name.clone().unwrap_or_default();
    // The owner's kind needs no check: the UID of another kind of owner matches no pod.
    let owner = controller_of(&claim.metadata).map(|owner| owner.uid.clone());
    [ClaimName { name: name.clone(), owner_uid: None }, ClaimName { name, owner_uid: owner }]
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn pod(change: Value) -> Pod {
        let mut pod = json!({
            "metadata": {"name": "p", "namespace": "n", "uid": "pod-uid"},
            "spec": {"containers": [], "nodeName": "node", "volumes": [
                {"name": "data", "persistentVolumeClaim": {"claimName": "plain"}},
                {"name": "scratch", "ephemeral": {}},
            ]},
            "status": {"phase": "Running",
                "containerStatuses": [{"name": "c", "state": {"running": {}}}]},
        });
        merge(&mut pod, change);
        serde_json::from_value(pod).expect("a pod")
    }

    fn merge(into: &mut Value, change: Value) {
        match (into, change) {
            (Value::Object(into), Value::Object(change)) => {
                change.into_iter().for_each(|(key, value)| {
                    merge(into.entry(key).or_insert(Value::Null), value);
                });
            }
            (into, change) => *into = change,
        }
    }

    fn claim(name: &str, owner: Option<&str>) -> PersistentVolumeClaim {
        let owners = owner.map(|uid| {
            json!([{"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": uid,
                "controller": true}])
        });
        let claim = json!({"metadata": {"name": name, "ownerReferences": owners}});
        serde_json::from_value(claim).expect("a claim")
    }

    /// Returns whether the pod protects and whether it uses each of two claims: a claim referenced
    /// by name, and an ephemeral claim.
    fn usage_of(pod: &Pod) -> [(bool, bool); 2] {
        let mut usage = ClaimUsage::default();
        usage.count([pod]);
        [claim("plain", None), claim("p-scratch", Some("pod-uid"))]
            .map(|claim| (usage.protects(&claim), usage.is_in_use(&claim)))
    }

    #[test]
    fn claim_protection_and_use_depend_on_the_pod_lifecycle_stage() {
        let (both, neither) = ((true, true), (false, false));
        let (protected, in_use) = ((true, false), (false, true));
        let left = |grace: i64| {
            json!({"deletionTimestamp": "2026-01-01T00:00:00Z",
                "deletionGracePeriodSeconds": grace})
        };
        let ended = json!([{"name": "c", "state": {"terminated": {"exitCode": 0}}}]);
        let table = [
            ("it runs", json!({}), [both; 2]),
            ("it has no node yet", json!({"spec": {"nodeName": null}}), [in_use; 2]),
            ("it succeeded", json!({"status": {"phase": "Succeeded"}}), [protected; 2]),
            ("the pod is terminating", json!({"metadata": left(30)}), [both; 2]),
            (
                "its containers have ended",
                json!({"metadata": left(30), "status": {"containerStatuses": ended}}),
                [protected; 2],
            ),
            (
                "only finalizers keep it",
                json!({"metadata": left(0), "status": {"containerStatuses": ended}}),
                [protected, neither],
            ),
        ];
        for (case, change, expected) in table {
            assert_eq!(usage_of(&pod(change)), expected, "{case}");
        }
    }

    #[test]
    fn ephemeral_claim_not_owned_by_the_pod_is_not_protected() {
        let mut usage = ClaimUsage::default();
        usage.count([&pod(json!({}))]);
        for owner in [None, Some("another")] {
            let claim = claim("p-scratch", owner);
            assert!(!usage.protects(&claim) && !usage.is_in_use(&claim), "{owner:?}");
        }
        assert!(!usage.protects(&claim("data", None)), "the volume's name is not the claim's");
    }
}
