//! Deployment revisions: finds the new ReplicaSet, and computes its revision number and name hash.
//!
//! Invariants: a template has one ReplicaSet, however often it is rolled out: a rollback finds the
//! old set again and gives it the next number. Revision numbers only grow.

use std::cmp::{Ordering, Reverse};
use std::sync::Arc;

use controller_runtime::objects::selector::Labels;
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use k8s_openapi::api::core::v1::PodTemplateSpec;
use serde_json::Value;
use values::quantity::Quantity;

pub(super) const HASH_LABEL: &str = "pod-template-hash";
pub(super) const REVISION: &str = "deployment.kubernetes.io/revision";
pub(super) const HISTORY: &str = "deployment.kubernetes.io/revision-history";
pub(super) const DESIRED: &str = "deployment.kubernetes.io/desired-replicas";
pub(super) const ROLLBACK_TO: &str = "deprecated.deployment.rollback.to";
pub(super) const MAX: &str = "deployment.kubernetes.io/max-replicas";
/// The annotations of a Deployment that are not copied to its ReplicaSets.
pub(super) const NOT_COPIED: [&str; 6] = [
    "kubectl.kubernetes.io/last-applied-configuration",
    ROLLBACK_TO,
    REVISION,
    HISTORY,
    DESIRED,
    MAX,
];
/// The maximum length of the revision history annotation, in bytes.
const HISTORY_MAX: usize = 2000;

/// Returns the value of an annotation of a ReplicaSet.
pub(super) fn annotation<'a>(set: &'a ReplicaSet, key: &str) -> Option<&'a str> {
    set.metadata.annotations.as_ref()?.get(key).map(String::as_str)
}

/// Returns the revision number of a ReplicaSet; 0 if it has none.
pub(super) fn revision(set: &ReplicaSet) -> i64 {
    annotation(set, REVISION).and_then(|r| r.parse().ok()).unwrap_or_default()
}

/// Parses a non-negative count from an annotation.
pub(super) fn count(set: &ReplicaSet, key: &str) -> Option<i32> {
    annotation(set, key)?.parse().ok().filter(|n| *n >= 0)
}

/// Sorts the sets by age and returns the index of the set with the Deployment's template. If
/// several match, the highest revision wins, and then the oldest set.
///
/// Compat: kube-controller-manager also creates a set for a template that differs only in an empty
/// structure. The set that it chose has the highest revision, and must keep its pods.
pub(super) fn sort_and_find(
    deployment: &Deployment,
    sets: &mut [Arc<ReplicaSet>],
) -> Option<usize> {
    sets.sort_by(|a, b| compare_by_age(a, b));
    let template = canonical(Some(&deployment.spec.template));
    let matching = sets.iter().enumerate().filter(|(_, set)| {
        let own = set.spec.template.as_ref();
        has_same_meaning(&canonical(own), &template, ["", ""])
    });
    matching.min_by_key(|(_, set)| Reverse(revision(set))).map(|(at, _)| at)
}

/// Returns whether two parts of templates are equal, apart from the spelling of quantities. `path`
/// holds the last two field names that lead to the parts.
fn has_same_meaning(one: &Value, other: &Value, path: [&str; 2]) -> bool {
    match (one, other, path) {
        (Value::Object(members), Value::Object(others), [_, parent]) => {
            let is_same = |(name, member): (&String, _)| {
                has_same_meaning(member, &other[name], [parent, name])
            };
            members.len() == others.len() && members.iter().all(is_same)
        }
        (Value::Array(items), Value::Array(others), _) => {
            items.len() == others.len()
                && items.iter().zip(others).all(|(a, b)| has_same_meaning(a, b, path))
        }
        (
            Value::String(one),
            Value::String(other),
            ["limits" | "requests" | "overhead", _]
            | ["emptyDir", "sizeLimit"]
            | ["resourceFieldRef", "divisor"],
        ) if one != other => {
            matches!((Quantity::parse(one), Quantity::parse(other)), (Ok(a), Ok(b)) if a == b)
        }
        _ => one == other,
    }
}

/// Compares ReplicaSets by creation time, then by name.
pub(super) fn compare_by_age(a: &ReplicaSet, b: &ReplicaSet) -> Ordering {
    let (x, y) = (&a.metadata, &b.metadata);
    let by_age = x.creation_timestamp.as_ref().map(|t| t.0);
    by_age.cmp(&y.creation_timestamp.as_ref().map(|t| t.0)).then_with(|| x.name.cmp(&y.name))
}

/// Returns the template as JSON, without the hash label and without empty fields. A server may or
/// may not write empty maps and lists, with the same meaning.
fn canonical(template: Option<&PodTemplateSpec>) -> Value {
    let mut value = serde_json::to_value(template).unwrap_or_default();
    if let Some(labels) = value.pointer_mut("/metadata/labels").and_then(Value::as_object_mut) {
        labels.remove(HASH_LABEL);
    }
    prune(&mut value);
    value
}

fn prune(value: &mut Value) {
    match value {
        Value::Object(map) => {
            map.values_mut().for_each(prune);
            // Keep empty selectors: an empty selector selects everything, and a missing one does
            // not.
            map.retain(|key, v| {
                !is_empty_value(v) || key == "labelSelector" || key == "namespaceSelector"
            });
        }
        Value::Array(items) => items.iter_mut().for_each(prune),
        _ => {}
    }
}

fn is_empty_value(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Object(map) => map.is_empty(),
        Value::Array(items) => items.is_empty(),
        _ => false,
    }
}

/// Computes the label value that distinguishes a Deployment's sets: a hash of the template and of
/// the collision count. It has nine letters and digits without vowels, so that it spells no words.
pub(super) fn hash(template: &PodTemplateSpec, collisions: Option<i32>) -> String {
    const LETTERS: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
    let text = format!("{}{}", canonical(Some(template)), collisions.unwrap_or_default());
    // FNV-1a with 64 bits.
    let mut hash = text.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    });
    let mut letters = String::new();
    for _ in 0..9 {
        let letter = hash % LETTERS.len() as u64;
        letters.push(char::from(LETTERS[usize::try_from(letter).expect("below 27")]));
        hash /= LETTERS.len() as u64;
    }
    letters
}

/// Returns the annotations that the new set should have: the Deployment's annotations and, unless
/// the set is already the newest, the next revision number and the updated history.
pub(super) fn annotations(deployment: &Deployment, set: &ReplicaSet, next: i64) -> Labels {
    let mut annotations = set.metadata.annotations.clone().unwrap_or_default();
    for (key, value) in deployment.metadata.annotations.iter().flatten() {
        if !NOT_COPIED.contains(&key.as_str()) {
            annotations.insert(key.clone(), value.clone());
        }
    }
    if revision(set) < next
        && let Some(past) = annotations.insert(REVISION.into(), next.to_string())
    {
        let history = annotations.remove(HISTORY).unwrap_or_default();
        annotations.insert(HISTORY.into(), append_to_history(&history, &past));
    }
    annotations
}

/// Appends a revision number to the history, dropping the oldest entries if it gets too long.
fn append_to_history(history: &str, past: &str) -> String {
    let list = if history.is_empty() { past.to_owned() } else { format!("{history},{past}") };
    let mut kept = list.as_str();
    while kept.len() > HISTORY_MAX
        && let Some((_, rest)) = kept.split_once(',')
    {
        kept = rest;
    }
    kept.to_owned()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn set(name: &str, image: &str, created: &str, revision: &str) -> Arc<ReplicaSet> {
        let set = json!({
            "metadata": {"name": name, "creationTimestamp": created,
                "annotations": {REVISION: revision}},
            "spec": {"selector": {}, "template": {
                "metadata": {"labels": {"app": "web", HASH_LABEL: name}},
                "spec": {"containers": [{"name": "c", "image": image}]}}},
        });
        Arc::new(serde_json::from_value(set).expect("a ReplicaSet"))
    }

    fn deployment(image: &str) -> Deployment {
        let deployment = json!({
            "metadata": {"name": "web", "annotations": {
                "kubernetes.io/change-cause": "because", REVISION: "9"}},
            "spec": {"selector": {}, "template": {
                "metadata": {"labels": {"app": "web"}, "annotations": {}},
                "spec": {"containers": [{"name": "c", "image": image}], "volumes": []}}},
        });
        serde_json::from_value(deployment).expect("a Deployment")
    }

    #[test]
    fn a_rollback_reuses_the_old_replica_set_with_the_next_revision_number() {
        let mut sets = [
            set("b", "demo:2", "2026-01-02T00:00:00Z", "2"),
            set("a", "demo:1", "2026-01-01T00:00:00Z", "1"),
        ];
        let found = sort_and_find(&deployment("demo:1"), &mut sets).expect("the first set");
        assert_eq!(sets[found].metadata.name.as_deref(), Some("a"));
        let annotations = annotations(&deployment("demo:1"), &sets[found], 3);
        assert_eq!(annotations.get(REVISION).map(String::as_str), Some("3"));
        assert_eq!(annotations.get(HISTORY).map(String::as_str), Some("1"));
        assert_eq!(
            annotations.get("kubernetes.io/change-cause").map(String::as_str),
            Some("because")
        );
    }

    #[test]
    fn a_new_template_matches_no_existing_replica_set() {
        let mut sets = [set("a", "demo:1", "2026-01-01T00:00:00Z", "1")];
        assert_eq!(sort_and_find(&deployment("demo:3"), &mut sets), None);
    }

    #[test]
    fn another_spelling_of_a_quantity_is_the_same_template() {
        let with = |limit: &str, text: &str| serde_json::json!({"limits": {"a": limit}, "b": text});
        let is_same = |other| has_same_meaning(&with("1Gi", "1k"), &other, ["", ""]);
        assert!(is_same(with("1073741824", "1k")));
        assert!(!is_same(with("1G", "1k")));
        assert!(!is_same(with("1Gi", "1000")));
    }

    #[test]
    fn the_hash_depends_on_the_template_and_the_collision_count() {
        let template = deployment("demo:1").spec.template;
        let other = deployment("demo:2").spec.template;
        assert_eq!(hash(&template, None), hash(&template, Some(0)));
        assert_ne!(hash(&template, None), hash(&template, Some(1)));
        assert_ne!(hash(&template, None), hash(&other, None));
        assert_eq!(hash(&template, None).len(), 9);
    }

    #[test]
    fn a_full_revision_history_drops_its_oldest_entries() {
        let long = (1000..1600).map(|n| n.to_string()).collect::<Vec<_>>().join(",");
        let list = append_to_history(&long, "1600");
        assert!(list.len() <= HISTORY_MAX && list.ends_with(",1600"));
        assert_eq!(append_to_history("", "1"), "1");
    }
}
