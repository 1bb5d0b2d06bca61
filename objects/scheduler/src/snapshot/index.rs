//! Counts of placed pods by labels, by affinity rules and by claims.
//!
//! Replicas have equal labels and rules, so a decision tests a selector once for all of them and
//! then reads one count per node. Invariant: no count is zero and no group is empty.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::{BuildHasher as _, Hash, Hasher};
use std::sync::Arc;

use controller_runtime::key::ObjectKey;
use controller_runtime::objects::selector::{Labels, selects};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;

use super::{AffinityRule, PodInfo};

/// Pod counts, keyed by the slot of the pods' node in the snapshot.
pub(crate) type NodeCounts = BTreeMap<usize, i64>;

#[derive(Debug, Default)]
pub(crate) struct PodIndex {
    namespaces: HashMap<String, LabelGroups>,
    /// The affinity rules of placed pods with their per-node counts, keyed by the rule's debug
    /// text.
    rules: HashMap<String, (AffinityRule, NodeCounts)>,
    claim_users: BTreeMap<ObjectKey, i64>,
}

/// The labels and termination state that a group of pods has in common.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct LabelGroup {
    /// The precomputed hash of the labels. A group is indexed once per label, so this avoids
    /// hashing the labels repeatedly.
    hash: u64,
    pub(crate) labels: Labels,
    pub(crate) is_terminating: bool,
}

impl Hash for LabelGroup {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write_u64(self.hash);
    }
}

#[derive(Debug, Default)]
struct LabelGroups {
    counts: HashMap<Arc<LabelGroup>, NodeCounts>,
    /// The groups by label value. The label key is ignored, because the value narrows a search well
    /// enough.
    by_value: HashMap<String, HashSet<Arc<LabelGroup>>>,
}

impl PodIndex {
    /// Adds a pod to the counts (`step` is 1) or removes it (`step` is -1).
    pub(super) fn count(&mut self, pod: &PodInfo, slot: usize, step: i64) {
        let groups = self.namespaces.entry(pod.key.namespace.clone()).or_default();
        groups.count(pod, slot, step);
        if groups.counts.is_empty() {
            self.namespaces.remove(&pod.key.namespace);
        }
        for rule in &pod.rules {
            let text = format!("{rule:?}");
            let entry = self.rules.entry(text.clone());
            let (_, counts) = entry.or_insert_with(|| (rule.clone(), NodeCounts::new()));
            add(counts, slot, step);
            if counts.is_empty() {
                self.rules.remove(&text);
            }
        }
        for claim in pod.named_claims() {
            add(&mut self.claim_users, claim, step);
        }
    }

    /// Returns the namespaces that have placed pods.
    pub(crate) fn namespaces(&self) -> impl Iterator<Item = &String> {
        self.namespaces.keys()
    }

    pub(crate) fn select(
        &self,
        namespace: &str,
        selector: &LabelSelector,
    ) -> Vec<(&LabelGroup, &NodeCounts)> {
        let Some(groups) = self.namespaces.get(namespace) else { return Vec::new() };
        let lists = selector.match_expressions.iter().flatten().filter(|it| it.operator == "In");
        let single = lists.filter_map(|it| it.values.as_ref().filter(|values| values.len() == 1));
        let values = selector.match_labels.iter().flat_map(Labels::values).chain(single.flatten());
        let sets = values.map(|value| groups.by_value.get(value));
        let candidates: Vec<_> = match sets.min_by_key(|set| set.map_or(0, HashSet::len)) {
            Some(smallest) => smallest.into_iter().flatten().collect(),
            None => groups.counts.keys().collect(),
        };
        let matching = candidates.into_iter().filter(|it| selects(selector, Some(&it.labels)));
        matching.filter_map(|group| Some((&**group, groups.counts.get(group)?))).collect()
    }

    /// Returns the distinct affinity rules of placed pods, each with the per-node counts of the
    /// pods that have it.
    pub(crate) fn rules(&self) -> impl Iterator<Item = &(AffinityRule, NodeCounts)> {
        self.rules.values()
    }

    pub(crate) fn claim_users(&self, claim: &ObjectKey) -> i64 {
        self.claim_users.get(claim).copied().unwrap_or_default()
    }
}

impl LabelGroups {
    fn count(&mut self, pod: &PodInfo, slot: usize, step: i64) {
        let entry = self.counts.entry(Arc::new(LabelGroup {
            hash: self.counts.hasher().hash_one(pod.labels()),
            labels: pod.labels().clone(),
            is_terminating: pod.is_terminating(),
        }));
        // Use the stored group, so that later lookups compare by address instead of label by label.
        let group = entry.key().clone();
        let counts = entry.or_default();
        if counts.is_empty() {
            for value in group.labels.values() {
                self.by_value.entry(value.clone()).or_default().insert(group.clone());
            }
        }
        add(counts, slot, step);
        if !counts.is_empty() {
            return;
        }
        self.counts.remove(&group);
        for value in group.labels.values() {
            if self.by_value.get_mut(value).is_some_and(|set| set.remove(&group) && set.is_empty())
            {
                self.by_value.remove(value);
            }
        }
    }
}

fn add<K: Ord>(counts: &mut BTreeMap<K, i64>, key: K, step: i64) {
    match counts.get(&key).unwrap_or(&0) + step {
        0 => counts.remove(&key),
        count => counts.insert(key, count),
    };
}
