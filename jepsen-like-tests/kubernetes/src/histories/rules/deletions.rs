//! Each deletion is justified at its revision: a client asked for it, the object's owners are gone
//! or in foreground deletion, or its namespace or definition is terminating. An object loses an
//! owner only if that owner orphans it, or leaves it to another owner.

use std::ops::Range;

use serde_json::Value;

use crate::histories::collection::{namespace_key, owner_key, parent_keys};
use crate::histories::finding::{Counts, Finding};
use crate::histories::history::{
    ApiHistory, Call, FINALIZER, Outcome, Request, WRITTEN_BY, annotation, has_finalizer,
};
use crate::histories::store::{Change, StoreHistory, elements, is_terminating, uid};

const RULE: &str = "justified-deletions";
const LEADER_LEASE: &str = "leases/kube-system/kube-controller-manager";

pub(super) fn check(store: &StoreHistory, api: &ApiHistory, counts: &Counts) -> Vec<Finding> {
    let is_deletion = |call: &&Call| matches!(call.request, Request::Delete { .. });
    let mut unused = Vec::from_iter(api.calls.iter().filter(is_deletion));
    let mut findings = Vec::new();
    for change in store.changes() {
        let Some(before) = change.before.as_deref() else { continue };
        let is_encrypted = before.is_null() && namespace_key(&change.key).is_some();
        if !is_encrypted && annotation(before, WRITTEN_BY).is_empty() {
            continue;
        }
        let after = change.after.as_deref();
        let name = format!("{} ({}) at {}", change.key, uid(before), change.revision);
        if has_finalizer(before, FINALIZER)
            && !after.is_some_and(|it| has_finalizer(it, FINALIZER))
            && !is_released(api, change, before)
        {
            let finding = Finding::new(RULE, format!("no client removed the finalizer of {name}"));
            findings.push(Finding { binds_kubernetes: !has_server_error(api, change), ..finding });
        }
        findings.extend(check_lost_owners(store, change, counts));
        if is_terminating(before) || after.is_some_and(|it| !is_terminating(it)) {
            continue;
        }
        if let Some(reason) = find_reason(store, change, before) {
            counts.add(reason, 1);
        } else if let Some(at) = find_call(&unused, change, before) {
            unused.swap_remove(at);
            counts.add("checked deletions by clients", 1);
        } else {
            let finding = Finding::new(RULE, format!("nothing justifies the deletion of {name}"));
            let is_excused = has_server_error(api, change)
                || has_replaced_parent(store, change)
                || is_orphan(store, change, before);
            findings.push(Finding { binds_kubernetes: !is_excused, ..finding });
        }
    }
    findings
}

/// Returns the reason for which the system may delete the object, as the name of a count.
fn find_reason(store: &StoreHistory, change: &Change, object: &Value) -> Option<&'static str> {
    let revision = change.revision - 1;
    if parent_keys(&change.key).any(|key| store.get(&key, revision).is_some_and(is_terminating)) {
        return Some("checked deletions with a parent");
    }
    let owners = list_owners(object);
    let is_garbage = !owners.is_empty() && owners.iter().all(|it| has_let_go(store, change, it));
    (is_garbage && !is_orphan(store, change, object)).then_some("checked deletions of garbage")
}

/// Returns whether an owner was deleted with the policy `Orphan` while the object existed. A new
/// leader of the controllers does not know of such owners once they are gone.
fn is_orphan(store: &StoreHistory, change: &Change, object: &Value) -> bool {
    list_owners(object).iter().any(|reference| {
        let key = owner_key(&change.key, reference);
        let orphans = |it: &Value| reference["uid"] == uid(it) && has_finalizer(it, "orphan");
        let began = store.changes_of(&key).find(|it| it.after.as_deref().is_some_and(orphans));
        began.is_some_and(|began| {
            store.get(&change.key, began.revision).is_some_and(|it| uid(it) == uid(object))
                && !has_had_finalizer(store, change, reference, "foregroundDeletion")
                && !has_new_leader(store, began.revision..change.revision)
        })
    })
}

fn has_new_leader(store: &StoreHistory, revisions: Range<u64>) -> bool {
    let holder = |lease: Option<&Value>| lease.map(|it| it["spec"]["holderIdentity"].clone());
    let mut changes = store.changes_of(LEADER_LEASE).filter(|it| revisions.contains(&it.revision));
    changes.any(|it| holder(it.before.as_deref()) != holder(it.after.as_deref()))
}

fn check_lost_owners(store: &StoreHistory, change: &Change, counts: &Counts) -> Option<Finding> {
    let kept = list_owners(change.after.as_deref()?);
    let mut lost = list_owners(change.before.as_deref()?)
        .iter()
        .filter(|it| kept.iter().all(|other| other["uid"] != it["uid"]));
    let reference = lost.find(|reference| {
        if has_had_finalizer(store, change, reference, "orphan") {
            counts.add("checked orphans", 1);
            return false;
        }
        kept.is_empty() || !has_let_go(store, change, reference)
    })?;
    let Change { key, revision, .. } = change;
    let message = format!("{key} at {revision} lost its owner {reference} for no reason");
    let is_excused = has_let_go(store, change, reference) && had_orphaning_owner(store, change);
    Some(Finding { binds_kubernetes: !is_excused, ..Finding::new(RULE, message) })
}

/// Returns whether an owner has begun to orphan the object. Kubernetes' collector removes a dead
/// owner without a precondition on the version, so the live one that it saw may have left by then.
fn had_orphaning_owner(store: &StoreHistory, change: &Change) -> bool {
    let earlier = store.changes_of(&change.key).filter(|it| it.revision < change.revision);
    let states = earlier.filter_map(|it| it.after.as_deref());
    states
        .filter(|it| Some(uid(it)) == change.before.as_deref().map(uid))
        .flat_map(list_owners)
        .any(|it| has_had_finalizer(store, change, it, "orphan"))
}

fn list_owners(object: &Value) -> &[Value] {
    elements(&object["metadata"]["ownerReferences"])
}

/// Returns whether an owner was gone or in foreground deletion before a change of its dependent.
fn has_let_go(store: &StoreHistory, change: &Change, reference: &Value) -> bool {
    let owner = store.get(&owner_key(&change.key, reference), change.revision - 1);
    !owner.is_some_and(|it| reference["uid"] == uid(it))
        || has_had_finalizer(store, change, reference, "foregroundDeletion")
}

/// Returns whether an owner has had a finalizer at any time before a change of its dependent.
/// Another finalizer can keep the owner after it has lost this one.
fn has_had_finalizer(store: &StoreHistory, change: &Change, reference: &Value, name: &str) -> bool {
    let key = owner_key(&change.key, reference);
    let earlier = store.changes_of(&key).filter(|it| it.revision < change.revision);
    let mut states = earlier.filter_map(|it| it.after.as_deref());
    states.any(|it| reference["uid"] == uid(it) && has_finalizer(it, name))
}

/// Returns the call that explains the deletion and is of the least use for later deletions.
fn find_call(calls: &[&Call], change: &Change, object: &Value) -> Option<usize> {
    let candidates = calls.iter().enumerate().filter_map(|(at, call)| {
        let Request::Delete { uid: wanted } = &call.request else { return None };
        let fits = call.key == change.key
            && call.may_have_caused(change.revision)
            && wanted.as_ref().is_none_or(|wanted| wanted == uid(object));
        fits.then_some((wanted.is_none(), call.outcome == Outcome::Unknown, call.ceiling, at))
    });
    candidates.min().map(|candidate| candidate.3)
}

fn is_released(api: &ApiHistory, change: &Change, object: &Value) -> bool {
    let release = Request::Release { uid: uid(object).to_owned() };
    api.calls.iter().any(|call| call.request == release && call.may_have_caused(change.revision))
}

/// Returns whether an earlier removal got a server error, which in kube-apiserver may hide a write.
fn has_server_error(api: &ApiHistory, change: &Change) -> bool {
    api.calls.iter().any(|call| {
        matches!(call.request, Request::Delete { .. } | Request::Release { .. })
            && matches!(call.outcome, Outcome::Rejected(500..))
            && call.key == change.key
            && call.floor < change.revision
    })
}

/// Returns whether a parent had a predecessor. Kubernetes does not tie a cleanup to a UID.
fn has_replaced_parent(store: &StoreHistory, change: &Change) -> bool {
    parent_keys(&change.key).any(|key| {
        store.changes_of(&key).any(|it| it.after.is_none() && it.revision < change.revision)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::examples::*;
    use super::*;

    const UNJUSTIFIED: Option<&str> = Some("nothing justifies");

    /// Returns an object that the rule does not judge itself.
    fn foreign(mut object: Value) -> Value {
        object["metadata"]["annotations"].take();
        object
    }

    #[test]
    fn the_system_deletes_only_under_a_terminating_parent() {
        let ending = || foreign(terminating("p", &[]));
        for (parent, states, expected) in [
            (NAMESPACE, vec![ending()], None),
            (DEFINITION, vec![ending()], None),
            (NAMESPACE, vec![plain("p")], UNJUSTIFIED),
            (DEFINITION, vec![ending(), GONE, plain("q")], UNJUSTIFIED),
        ] {
            let mut writes = Vec::from_iter(states.into_iter().map(|it| (parent, it)));
            writes.extend([(WIDGET, plain("w")), (WIDGET, GONE)]);
            assert_verdict(check, &writes, &ApiHistory::default(), expected);
        }
    }

    #[test]
    fn the_collector_deletes_only_the_dependents_of_no_live_owner() {
        let owner =
            json!({"apiVersion": "a.histories.test/v1", "kind": "Widget", "name": "w", "uid": "w"});
        let dependent = object("u", json!({"ownerReferences": [owner]}));
        let mut deleted = terminating("u", &["f"]);
        deleted["metadata"]["ownerReferences"] = json!([owner]);
        for (states, expected) in [
            (vec![], None),
            (vec![plain("successor")], None),
            (vec![terminating("w", &["foregroundDeletion"]), terminating("w", &["f"])], None),
            (vec![plain("w")], UNJUSTIFIED),
            (vec![terminating("w", &["orphan"])], UNJUSTIFIED),
        ] {
            let mut writes = Vec::from_iter(states.into_iter().map(|it| (WIDGET, it)));
            writes.extend([(A, dependent.clone()), (A, deleted.clone())]);
            assert_verdict(check, &writes, &ApiHistory::default(), expected);
        }
    }

    #[test]
    fn a_dependent_loses_its_only_owner_only_by_orphaning() {
        let owner =
            json!({"apiVersion": "a.histories.test/v1", "kind": "Widget", "name": "w", "uid": "w"});
        let dependent = object("u", json!({"ownerReferences": [owner]}));
        for (states, expected) in [
            (vec![terminating("w", &["orphan"])], None),
            (vec![], Some("lost its owner")),
            (vec![plain("w")], Some("lost its owner")),
            (vec![terminating("w", &["foregroundDeletion"])], Some("lost its owner")),
        ] {
            let mut writes = Vec::from_iter(states.into_iter().map(|it| (WIDGET, it)));
            writes.extend([(A, dependent.clone()), (A, plain("u"))]);
            assert_verdict(check, &writes, &ApiHistory::default(), expected);
        }
    }

    #[test]
    fn only_kubernetes_may_remove_a_dead_owner_after_another_has_orphaned_the_dependent() {
        let dead =
            json!({"apiVersion": "a.histories.test/v1", "kind": "Widget", "name": "w", "uid": "w"});
        let other = json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "b", "uid": "b"});
        let owned_by = |owners: Value| (A, object("u", json!({"ownerReferences": owners})));
        let orphaning = (B, terminating("b", &["orphan"]));
        for (mut writes, binds_kubernetes) in [
            (vec![orphaning.clone()], false),
            (vec![orphaning, (WIDGET, plain("w"))], true),
            (vec![], true),
        ] {
            writes.extend([owned_by(json!([dead, other])), owned_by(json!([dead]))]);
            writes.push((A, plain("u")));
            let store = StoreHistory::from_writes(writes);
            let findings = check(&store, &ApiHistory::default(), &Counts::default());
            let verdicts = Vec::from_iter(findings.iter().map(|it| it.binds_kubernetes));
            assert_eq!(verdicts, [binds_kubernetes], "{findings:#?}");
        }
    }

    #[test]
    fn the_collector_does_not_delete_a_dependent_that_it_had_to_orphan() {
        let owner =
            json!({"apiVersion": "a.histories.test/v1", "kind": "Widget", "name": "w", "uid": "w"});
        let dependent = (A, object("u", json!({"ownerReferences": [owner]})));
        let orphaning = (WIDGET, foreign(terminating("w", &["orphan"])));
        let election = (LEADER_LEASE, json!({"spec": {"holderIdentity": "next"}}));
        for (mut writes, expected) in [
            (vec![dependent.clone(), orphaning.clone()], UNJUSTIFIED),
            (vec![dependent.clone(), orphaning.clone(), election], None),
            (vec![orphaning, dependent], None),
        ] {
            writes.extend([(WIDGET, GONE), (A, GONE)]);
            assert_verdict(check, &writes, &ApiHistory::default(), expected);
        }
    }

    #[test]
    fn a_request_explains_one_deletion() {
        let writes = [(A, plain("u")), (A, GONE), (A, plain("v")), (A, GONE)];
        let delete = |uid: Option<&str>, during, outcome| {
            call(A, Request::Delete { uid: uid.map(str::to_owned) }, during, outcome)
        };
        let late = || delete(None, [2, 2], Outcome::Unknown);
        for (calls, expected) in [
            (vec![late(), delete(None, [2, 3], done(0))], None),
            (vec![late(), delete(Some("u"), [2, 2], Outcome::Unknown)], None),
            (vec![late()], UNJUSTIFIED),
            (vec![late(), delete(None, [4, 5], Outcome::Rejected(409))], UNJUSTIFIED),
            (vec![late(), delete(Some("u"), [4, 5], done(0))], UNJUSTIFIED),
        ] {
            assert_verdict(check, &writes, &with_calls(calls), expected);
        }
    }

    #[test]
    fn only_a_client_removes_its_finalizer() {
        let writes = [(A, terminating("u", &[FINALIZER])), (A, GONE)];
        for (uid, expected) in [("u", None), ("v", Some("no client removed"))] {
            let release = call(A, Request::Release { uid: uid.to_owned() }, [2, 3], done(0));
            assert_verdict(check, &writes, &with_calls([release]), expected);
        }
    }
}
