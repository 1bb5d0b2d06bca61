//! Decides what the garbage collector does with an object, based on the state of its owners.
//!
//! Must not know: how owners are looked up, or how a decision is carried out.

use super::graph::ObservedObject;
use kube::api::PropagationPolicy;

/// The state of one owner of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OwnerState {
    /// The owner exists and is not waiting for its dependents to be deleted.
    Live,
    /// The owner is in foreground deletion and waits for its dependents to be deleted.
    Waiting,
    /// The owner does not exist.
    Gone,
}

/// The action that the garbage collector takes on an object.
#[derive(Debug, PartialEq)]
pub(super) enum GarbageDecision {
    /// Leave the object unchanged.
    Keep,
    /// Keep the object, but remove its references to the owners with these UIDs.
    Drop(Vec<String>),
    /// Delete the object. If `unblock` is set, first clear its `blockOwnerDeletion` flags to break
    /// a cycle.
    Delete { policy: PropagationPolicy, unblock: bool },
}

/// Decides the action for an object that is not being deleted. `owners` is in the order of the
/// object's owner references. `in_cycle` is true if a dependent of the object is itself waiting for
/// its own dependents.
pub(super) fn decide(
    object: &ObservedObject,
    owners: &[OwnerState],
    in_cycle: bool,
    has_dependents: bool,
) -> GarbageDecision {
    let is = |owner: OwnerState| owners.contains(&owner);
    if owners.is_empty() {
        return GarbageDecision::Keep;
    }
    if is(OwnerState::Live) {
        let pairs = object.owners.iter().zip(owners);
        let leaving = pairs.filter(|(_, owner)| **owner != OwnerState::Live);
        let leaving: Vec<_> = leaving.map(|(reference, _)| reference.uid.clone()).collect();
        return if leaving.is_empty() {
            GarbageDecision::Keep
        } else {
            GarbageDecision::Drop(leaving)
        };
    }
    if is(OwnerState::Waiting) && has_dependents {
        return GarbageDecision::Delete {
            policy: PropagationPolicy::Foreground,
            unblock: in_cycle,
        };
    }
    let has_finalizer = |finalizer| object.finalizers.iter().any(|f| f == finalizer);
    let policy = if has_finalizer(super::graph::ORPHAN) {
        PropagationPolicy::Orphan
    } else if has_finalizer(super::graph::FOREGROUND) {
        PropagationPolicy::Foreground
    } else {
        PropagationPolicy::Background
    };
    GarbageDecision::Delete { policy, unblock: false }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use controller_runtime::api::discovery::ResourceType;

    fn object(finalizers: &[&str]) -> ObservedObject {
        let meta = json!({"uid": "d", "finalizers": finalizers, "ownerReferences": [
            {"apiVersion": "v1", "kind": "ConfigMap", "name": "a", "uid": "a"},
            {"apiVersion": "v1", "kind": "ConfigMap", "name": "b", "uid": "b"}]});
        let resource = Arc::new(ResourceType::for_tests("v1", "ConfigMap"));
        let meta = serde_json::from_value(meta).expect("metadata");
        ObservedObject::new(&resource, &meta).expect("a uid")
    }

    fn delete(policy: PropagationPolicy, unblock: bool) -> GarbageDecision {
        GarbageDecision::Delete { policy, unblock }
    }

    #[test]
    fn object_with_a_live_owner_is_kept_and_loses_its_other_owner_references() {
        let plain = object(&[]);
        assert_eq!(
            decide(&plain, &[OwnerState::Live, OwnerState::Live], false, false),
            GarbageDecision::Keep
        );
        let dropped = decide(&plain, &[OwnerState::Live, OwnerState::Gone], false, false);
        assert_eq!(dropped, GarbageDecision::Drop(vec!["b".into()]));
        let dropped = decide(&plain, &[OwnerState::Waiting, OwnerState::Live], false, true);
        assert_eq!(dropped, GarbageDecision::Drop(vec!["a".into()]));
    }

    #[test]
    fn object_without_owners_is_deleted_with_the_policy_of_its_finalizers() {
        let gone = [OwnerState::Gone, OwnerState::Gone];
        let background = delete(PropagationPolicy::Background, false);
        assert_eq!(decide(&object(&[]), &gone, false, true), background);
        let orphan = delete(PropagationPolicy::Orphan, false);
        assert_eq!(decide(&object(&["orphan"]), &gone, false, true), orphan);
        let foreground = delete(PropagationPolicy::Foreground, false);
        assert_eq!(decide(&object(&["foregroundDeletion"]), &gone, false, false), foreground);
    }

    #[test]
    fn foreground_deletion_propagates_to_dependents_and_breaks_cycles() {
        let owners = [OwnerState::Waiting, OwnerState::Gone];
        let foreground = delete(PropagationPolicy::Foreground, false);
        assert_eq!(decide(&object(&[]), &owners, false, true), foreground);
        let cut = delete(PropagationPolicy::Foreground, true);
        assert_eq!(decide(&object(&[]), &owners, true, true), cut);
        let background = delete(PropagationPolicy::Background, false);
        assert_eq!(decide(&object(&[]), &owners, false, false), background);
    }
}
