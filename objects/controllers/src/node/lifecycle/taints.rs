//! Computes the taints that a node's state requires.
//!
//! Invariants: only taints that this controller owns are changed. The two NoExecute taints are
//! swapped or removed immediately, but are added only when the caller requests it, because their
//! rate is limited elsewhere. *Source*: kube-controller-manager 1.37, for keys and effects.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, NodeCondition, Taint};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

const NOT_READY: &str = "node.kubernetes.io/not-ready";
const UNREACHABLE: &str = "node.kubernetes.io/unreachable";
const UNSCHEDULABLE: &str = "node.kubernetes.io/unschedulable";
/// The node conditions that signal a problem when they are `True`, each with its taint key.
const PRESSURES: [(&str, &str); 4] = [
    ("MemoryPressure", "node.kubernetes.io/memory-pressure"),
    ("DiskPressure", "node.kubernetes.io/disk-pressure"),
    ("PIDPressure", "node.kubernetes.io/pid-pressure"),
    ("NetworkUnavailable", "node.kubernetes.io/network-unavailable"),
];

/// The action to take on a node's NoExecute taint, which evicts its pods.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EvictionTaint {
    /// Keep an existing NoExecute taint while the node is not ready, but do not add one.
    Keep,
    /// Add the NoExecute taint if the node is not ready.
    Add,
    /// Remove the NoExecute taint.
    Remove,
}

/// Returns the node's `Ready` condition, if it has one.
pub(super) fn ready(node: &Node) -> Option<&NodeCondition> {
    let conditions = node.status.as_ref()?.conditions.as_ref()?;
    conditions.iter().find(|condition| condition.type_ == "Ready")
}

/// Returns the status of the node's `Ready` condition: `True`, `False`, `Unknown`, or an empty
/// string if the condition is missing.
pub(super) fn readiness(node: &Node) -> &str {
    ready(node).map(|ready| ready.status.as_str()).unwrap_or_default()
}

/// Returns whether the node is not ready and does not have its NoExecute taint yet.
pub(super) fn lacks_eviction(node: &Node) -> bool {
    !matches!(readiness(node), "True" | "") && !has_eviction(node)
}

/// Returns whether the node has the not-ready or unreachable NoExecute taint.
pub(super) fn has_eviction(node: &Node) -> bool {
    let taints = node.spec.as_ref().and_then(|spec| spec.taints.as_ref());
    taints.into_iter().flatten().any(is_eviction)
}

fn is_eviction(taint: &Taint) -> bool {
    taint.effect == "NoExecute" && [NOT_READY, UNREACHABLE].contains(&taint.key.as_str())
}

/// Returns the taints that the node should have, or `None` if it already has them.
pub(super) fn changed(node: &Node, eviction: EvictionTaint, now: Timestamp) -> Option<Vec<Taint>> {
    let spec = node.spec.as_ref();
    let has = spec.and_then(|spec| spec.taints.clone()).unwrap_or_default();
    let due = required_taints(node, eviction);
    let same = |a: &Taint, key: &str, effect: &str| a.key == key && a.effect == effect;
    let kept = has.iter().filter(|taint| {
        let stays = due.iter().any(|(key, effect)| same(taint, key, effect));
        stays || !is_managed(taint)
    });
    let mut taints: Vec<Taint> = kept.cloned().collect();
    for (key, effect) in due {
        if !taints.iter().any(|taint| same(taint, key, effect)) {
            let time_added = Some(Time(now));
            let (key, effect) = (key.to_owned(), effect.to_owned());
            taints.push(Taint { key, effect, time_added, value: None });
        }
    }
    (taints != has).then_some(taints)
}

fn is_managed(taint: &Taint) -> bool {
    let is_pressure = PRESSURES.iter().any(|(_, key)| taint.key == *key);
    let of_conditions =
        is_pressure || [NOT_READY, UNREACHABLE, UNSCHEDULABLE].contains(&taint.key.as_str());
    is_eviction(taint) || (taint.effect == "NoSchedule" && of_conditions)
}

fn required_taints(node: &Node, eviction: EvictionTaint) -> Vec<(&'static str, &'static str)> {
    let mut due = Vec::new();
    let of_readiness = match readiness(node) {
        "True" => None,
        "Unknown" => Some(UNREACHABLE),
        _ => Some(NOT_READY),
    };
    due.extend(of_readiness.map(|key| (key, "NoSchedule")));
    let evicts = match eviction {
        EvictionTaint::Keep => has_eviction(node),
        EvictionTaint::Add => true,
        EvictionTaint::Remove => false,
    };
    // A node without a `Ready` condition was only just created, so it has no pods to evict.
    if evicts && ready(node).is_some() {
        due.extend(of_readiness.map(|key| (key, "NoExecute")));
    }
    let conditions = node.status.as_ref().and_then(|status| status.conditions.as_ref());
    for (name, key) in PRESSURES {
        let holds = |it: &NodeCondition| it.type_ == name && it.status == "True";
        if conditions.into_iter().flatten().any(holds) {
            due.push((key, "NoSchedule"));
        }
    }
    if node.spec.as_ref().and_then(|spec| spec.unschedulable) == Some(true) {
        due.push((UNSCHEDULABLE, "NoSchedule"));
    }
    due
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn node(ready: Option<&str>, taints: &[&str]) -> Node {
        let conditions = ready.map(|status| json!([{ "type": "Ready", "status": status }]));
        let taints: Vec<Value> = taints
            .iter()
            .filter_map(|taint| taint.split_once(':'))
            .map(|(key, effect)| json!({ "key": key, "effect": effect }))
            .collect();
        let node = json!({ "metadata": { "name": "n" }, "spec": { "taints": taints },
            "status": { "conditions": conditions } });
        serde_json::from_value(node).expect("a node")
    }

    fn names(taints: Option<Vec<Taint>>) -> Option<Vec<String>> {
        let name = |taint: &Taint| {
            let key = taint.key.trim_start_matches("node.kubernetes.io/");
            format!("{key}:{}", taint.effect)
        };
        taints.map(|taints| taints.iter().map(name).collect())
    }

    /// A test case: the node's readiness, its current taints, the action on the NoExecute taint,
    /// and the expected taints.
    type TaintCase<'t> = (Option<&'t str>, &'t [&'t str], EvictionTaint, Option<&'t [&'t str]>);

    #[test]
    fn taints_follow_readiness_and_no_execute_is_added_only_on_request() {
        use EvictionTaint::{Add, Keep, Remove};
        let stop = "node.kubernetes.io/unreachable:NoSchedule";
        let evict = "node.kubernetes.io/unreachable:NoExecute";
        let born = "node.kubernetes.io/not-ready:NoSchedule";
        let table: &[TaintCase] = &[
            (None, &[born], Keep, None),
            (Some("True"), &[born, "gpu:NoSchedule"], Keep, Some(&["gpu:NoSchedule"])),
            (Some("Unknown"), &[], Keep, Some(&["unreachable:NoSchedule"])),
            (
                Some("Unknown"),
                &[stop],
                Add,
                Some(&["unreachable:NoSchedule", "unreachable:NoExecute"]),
            ),
            (Some("Unknown"), &[stop, evict], Keep, None),
            (Some("Unknown"), &[stop, evict], Remove, Some(&["unreachable:NoSchedule"])),
            (
                Some("False"),
                &[stop, evict],
                Keep,
                Some(&["not-ready:NoSchedule", "not-ready:NoExecute"]),
            ),
            (Some("True"), &[stop, evict], Keep, Some(&[])),
            (Some("True"), &[], Add, None),
        ];
        for (ready, has, eviction, wanted) in table {
            let found = names(changed(&node(*ready, has), *eviction, Timestamp::UNIX_EPOCH));
            let wanted = wanted.map(|names| names.iter().map(ToString::to_string).collect());
            assert_eq!(found, wanted, "{ready:?} {has:?} {eviction:?}");
        }
    }

    #[test]
    fn cordon_and_pressure_conditions_add_their_taints_only_once() {
        let mut pressed = node(Some("True"), &[]);
        let conditions = pressed.status.as_mut().and_then(|status| status.conditions.as_mut());
        let pressure = json!({ "type": "DiskPressure", "status": "True" });
        let pressure = serde_json::from_value(pressure).expect("a condition");
        conditions.expect("conditions").push(pressure);
        pressed.spec.as_mut().expect("a spec").unschedulable = Some(true);
        let settled = changed(&pressed, EvictionTaint::Keep, Timestamp::UNIX_EPOCH);
        let expected = ["disk-pressure:NoSchedule", "unschedulable:NoSchedule"];
        assert_eq!(names(settled.clone()), Some(expected.map(str::to_owned).to_vec()));
        pressed.spec.as_mut().expect("a spec").taints = settled;
        assert_eq!(changed(&pressed, EvictionTaint::Keep, Timestamp::UNIX_EPOCH), None);
    }
}
