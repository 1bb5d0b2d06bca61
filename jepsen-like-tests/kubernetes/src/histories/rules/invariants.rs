//! No object outlives its namespace or its definition, and addresses and ports are unique. After
//! the faults, deletions end, garbage is collected, and a quota shows the true count.

use serde_json::Value;

use crate::histories::collection::{
    DEFINITIONS, NAMESPACES, namespace_key, owner_key, parent_keys,
};
use crate::histories::finding::{Counts, Finding};
use crate::histories::history::{ApiHistory, WRITTEN_BY, annotation};
use crate::histories::store::{Change, StoreHistory, elements, is_terminating, uid};

const RULE: &str = "invariants";
const SERVICES: &str = "services/specs/";

/// Checks the invariants of every revision. Kubernetes keeps none of them under faults.
pub(super) fn check(store: &StoreHistory, _: &ApiHistory, counts: &Counts) -> Vec<Finding> {
    counts.add("checked changes", store.changes().len() as u64);
    let findings = store.changes().iter().filter_map(|change| {
        let fault = match (&change.before, &change.after) {
            (None, Some(_)) => check_creation(store, change),
            (_, None) => check_removal(store, change),
            _ => None,
        };
        let fault = fault.or_else(|| check_allocations(store, change))?;
        let message = format!("{} at {} {fault}", change.key, change.revision);
        Some(Finding::beyond_kubernetes(RULE, message))
    });
    findings.collect()
}

/// Returns the work that remains at the last revision.
pub(in crate::histories) fn check_settled(store: &StoreHistory) -> Vec<Finding> {
    let now = store.last_revision();
    let own = store.list("", now).filter(|(_, it)| !annotation(it, WRITTEN_BY).is_empty());
    let findings = own.filter_map(|(Change { key, .. }, object)| {
        let owners = elements(&object["metadata"]["ownerReferences"]);
        let exists = |it: &Value| {
            store.get(&owner_key(key, it), now).is_some_and(|owner| it["uid"] == uid(owner))
        };
        let is_stranded = parent_keys(key).any(|parent| store.get(&parent, now).is_none());
        let (fault, binds_kubernetes) = if is_terminating(object) {
            // An object that has outlived a parent can no longer lose its finalizer.
            (format!("is still terminating: {:.600}", object.to_string()), !is_stranded)
        } else if !owners.is_empty() && !owners.iter().any(exists) {
            ("has no owner left".to_owned(), true)
        } else {
            // Kubernetes recounts a quota only every five minutes.
            (check_usage(store, key, object)?, false)
        };
        Some(Finding { rule: "convergence", message: format!("{key} {fault}"), binds_kubernetes })
    });
    findings.collect()
}

fn check_creation(store: &StoreHistory, change: &Change) -> Option<String> {
    let is_inactive = |key: &String| store.get(key, change.revision).is_none_or(is_terminating);
    let parent = parent_keys(&change.key).find(is_inactive)?;
    Some(format!("was created after the deletion of {parent} had begun"))
}

fn check_removal(store: &StoreHistory, change: &Change) -> Option<String> {
    [NAMESPACES, DEFINITIONS].iter().find(|it| change.key.starts_with(&it.key("")))?;
    let mut keys = store.list("", change.revision).map(|(it, _)| &it.key);
    let child = keys.find(|key| parent_keys(key).any(|parent| parent == change.key))?;
    Some(format!("was removed before {child}"))
}

fn check_allocations(store: &StoreHistory, change: &Change) -> Option<String> {
    let service = change.after.as_deref().filter(|_| change.key.starts_with(SERVICES))?;
    let held = change.before.as_deref().map(list_allocations).unwrap_or_default();
    let gained =
        Vec::from_iter(list_allocations(service).into_iter().filter(|it| !held.contains(it)));
    let mut others = store.list(SERVICES, change.revision).filter(|(it, _)| it.key != change.key);
    others.find_map(|(other, object)| {
        let shared = list_allocations(object).into_iter().find(|it| gained.contains(it))?;
        Some(format!("got {shared}, which {} has", other.key))
    })
}

fn list_allocations(service: &Value) -> Vec<&Value> {
    let ports = elements(&service["spec"]["ports"]).iter().map(|port| &port["nodePort"]);
    let all = elements(&service["spec"]["clusterIPs"]).iter().chain(ports);
    all.filter(|it| !it.is_null() && *it != "None").collect()
}

fn check_usage(store: &StoreHistory, key: &str, quota: &Value) -> Option<String> {
    let used = quota["status"]["used"]["configmaps"].as_str()?;
    let maps = store.list("configmaps/", u64::MAX);
    let count = maps.filter(|(it, _)| namespace_key(&it.key) == namespace_key(key)).count();
    (used.parse() != Ok(count)).then(|| format!("counts {used} of {count} ConfigMaps"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::examples::*;
    use super::*;

    #[test]
    fn an_object_lives_within_the_life_of_its_parents() {
        for parent in [NAMESPACE, DEFINITION] {
            let ending = || (parent, terminating("p", &[]));
            let widget = || (WIDGET, plain("w"));
            for (later, expected) in [
                (vec![widget(), ending(), widget(), (WIDGET, GONE), (parent, GONE)], None),
                (vec![ending(), widget()], Some("was created after")),
                (vec![(parent, GONE), widget()], Some("was created after")),
                (vec![widget(), ending(), (parent, GONE)], Some("was removed before")),
            ] {
                let writes = [vec![(NAMESPACE, plain("p")), (DEFINITION, plain("p"))], later];
                assert_verdict(check, &writes.concat(), &ApiHistory::default(), expected);
            }
        }
    }

    #[test]
    fn services_share_no_address_and_no_port() {
        let service = |address: &str, port: u16| {
            let ports = json!([{"nodePort": port}]);
            json!({"spec": {"clusterIPs": [address], "ports": ports}})
        };
        for (first, second, expected) in [
            (service("10.0.0.2", 1), service("10.0.0.3", 2), None),
            (service("None", 1), service("None", 2), None),
            (GONE, service("10.0.0.2", 1), None),
            (service("10.0.0.2", 1), service("10.0.0.2", 2), Some("got \"10.0.0.2\"")),
            (service("10.0.0.2", 1), service("10.0.0.3", 1), Some("got 1")),
        ] {
            let writes = [("services/specs/x/a", first), ("services/specs/y/b", second)];
            assert_verdict(check, &writes, &ApiHistory::default(), expected);
        }
    }

    #[test]
    fn a_settled_cluster_has_no_work_left() {
        let owned_by = |uid: &str| {
            let owner = json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "a", "uid": uid});
            (B, object("v", json!({"ownerReferences": [owner]})))
        };
        let quota = |used: &str| {
            let mut quota = plain("q");
            quota["status"] = json!({"used": {"configmaps": used}});
            ("resourcequotas/h-a/q", quota)
        };
        for (write, expected) in [
            (owned_by("u"), None),
            (quota("1"), None),
            (owned_by("predecessor"), Some("has no owner left")),
            (quota("2"), Some("counts 2 of 1")),
            ((B, terminating("v", &["f"])), Some("is still terminating")),
        ] {
            let writes = [(A, plain("u")), write];
            assert_verdict(|it, _, _| check_settled(it), &writes, &ApiHistory::default(), expected);
        }
    }
}
