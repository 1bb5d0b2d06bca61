//! `InterPodAffinity`: places a pod near other pods or away from them, according to its own
//! affinity rules and the rules of existing pods.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use controller_runtime::key::ObjectKey;
use controller_runtime::objects::selector::{Labels, selects};
use k8s_openapi::api::core::v1::PodAffinityTerm;

use super::{Cycle, PreFilter, RejectionReason, SCORE_MAX, occupied_if, per_node, unsuitable_if};
use crate::snapshot::{AffinityEffect, NodeCounts, NodeInfo, NodeView, PodInfo};

/// Weighted pod counts by topology key and value.
#[derive(Default)]
struct DomainTotals<'a>(BTreeMap<&'a str, HashMap<&'a str, i64>>);

impl<'a> DomainTotals<'a> {
    fn add(&mut self, cycle: &Cycle<'a>, key: &'a str, pods: &NodeCounts, weight: i64) {
        let totals = self.0.entry(key).or_default();
        for (slot, count) in pods {
            if let Some(value) = cycle.snapshot.slots()[*slot].label(key) {
                *totals.entry(value).or_default() += count * weight;
            }
        }
    }

    fn get(&self, key: &str, node: &NodeInfo) -> i64 {
        node.label(key).and_then(|value| self.0.get(key)?.get(value).copied()).unwrap_or_default()
    }

    /// Returns the sum over all topology domains that the node belongs to.
    fn sum_for_node(&self, node: &NodeInfo) -> i64 {
        self.0.keys().map(|key| self.get(key, node)).sum()
    }
}

pub(super) fn filter<'a>(cycle: &'a Cycle<'a>) -> PreFilter<'a> {
    let pod = cycle.pod;
    let has_partners = affinity_check(cycle);
    let (mut unwanted, mut objectors) = (DomainTotals::default(), DomainTotals::default());
    for term in terms(pod, AffinityEffect::Forbid) {
        for pods in placed_pods(cycle, &[term]) {
            unwanted.add(cycle, &term.topology_key, pods, 1);
        }
    }
    for (rule, pods) in cycle.snapshot.index.rules() {
        if rule.effect == AffinityEffect::Forbid && selects_pod(cycle, &rule.term, pod) {
            objectors.add(cycle, &rule.term.topology_key, pods, 1);
        }
    }
    per_node(move |view| {
        let objections = |owner: &PodInfo, target: &PodInfo| {
            terms(owner, AffinityEffect::Forbid)
                .filter(|term| view.node.label(&term.topology_key).is_some())
                .filter(|term| selects_pod(cycle, term, target))
                .count() as i64
        };
        unsuitable_if(!has_partners(view), RejectionReason::PodAffinity)?;
        occupied_if(
            unwanted.sum_for_node(view.node) + view.difference(&|other| objections(pod, other)) > 0,
            RejectionReason::PodAntiAffinity,
        )?;
        occupied_if(
            objectors.sum_for_node(view.node) + view.difference(&|other| objections(other, pod))
                > 0,
            RejectionReason::ExistingPodAntiAffinity,
        )
    })
}

/// Returns a check of the pod's required affinity. Compat: an existing pod satisfies the affinity
/// only if all the terms select it.
fn affinity_check<'a>(cycle: &'a Cycle<'a>) -> impl Fn(&NodeView<'_>) -> bool + 'a {
    let required: Vec<_> = terms(cycle.pod, AffinityEffect::Require).collect();
    let keys: BTreeSet<_> = required.iter().map(|term| term.topology_key.as_str()).collect();
    let mut partners = DomainTotals::default();
    for pods in placed_pods(cycle, &required) {
        for key in &keys {
            partners.add(cycle, key, pods, 1);
        }
    }
    let total: i64 = partners.0.values().flat_map(HashMap::values).sum();
    let is_partner = move |pod: &PodInfo| required.iter().all(|it| selects_pod(cycle, it, pod));
    let is_own_partner = is_partner(cycle.pod);
    move |view| {
        if keys.is_empty() {
            return true;
        }
        let more = view.difference(&|other| is_partner(other).into());
        // The first of several pods that require each other may go anywhere.
        let is_first = is_own_partner && total + more * keys.len() as i64 == 0;
        keys.iter().all(|key| {
            view.node.label(key).is_some() && (is_first || partners.get(key, view.node) + more > 0)
        })
    }
}

pub(super) fn score(cycle: &Cycle<'_>, nodes: &[&NodeInfo]) -> Option<Vec<i64>> {
    let args = &cycle.profile.args.pod_affinity;
    let (mut points, mut has_preferences) = (DomainTotals::default(), false);
    for rule in &cycle.pod.rules {
        let AffinityEffect::Prefer(weight) = rule.effect else { continue };
        has_preferences = true;
        for pods in placed_pods(cycle, &[&rule.term]) {
            points.add(cycle, &rule.term.topology_key, pods, weight.into());
        }
    }
    if args.ignore_preferred_terms_of_existing_pods && !has_preferences {
        return None;
    }
    for (rule, pods) in cycle.snapshot.index.rules() {
        let weight = match rule.effect {
            AffinityEffect::Require => args.hard_pod_affinity_weight.unwrap_or(1).into(),
            AffinityEffect::Prefer(weight) => weight.into(),
            AffinityEffect::Forbid => continue,
        };
        if selects_pod(cycle, &rule.term, cycle.pod) {
            points.add(cycle, &rule.term.topology_key, pods, weight);
        }
    }
    let points: Vec<_> = nodes.iter().map(|node| points.sum_for_node(node)).collect();
    let (low, high) = (points.iter().min()?, points.iter().max()?);
    (low < high).then(|| points.iter().map(|it| SCORE_MAX * (it - low) / (high - low)).collect())
}

fn terms(pod: &PodInfo, effect: AffinityEffect) -> impl Iterator<Item = &PodAffinityTerm> {
    pod.rules.iter().filter(move |rule| rule.effect == effect).map(|rule| &rule.term)
}

/// Returns the per-node counts of the pods that match all of these terms.
fn placed_pods<'a>(cycle: &Cycle<'a>, terms: &[&PodAffinityTerm]) -> Vec<&'a NodeCounts> {
    let (index, mut found) = (&cycle.snapshot.index, Vec::new());
    let Some(first) = terms.first() else { return found };
    let Some(selector) = &first.label_selector else { return found };
    let namespaces: BTreeSet<_> = match first.namespace_selector {
        Some(_) => index.namespaces().collect(),
        None => first.namespaces.iter().flatten().collect(),
    };
    for namespace in namespaces {
        for (group, pods) in index.select(namespace, selector) {
            if terms.iter().all(|term| selects_labels(cycle, term, namespace, &group.labels)) {
                found.push(pods);
            }
        }
    }
    found
}

fn selects_pod(cycle: &Cycle<'_>, term: &PodAffinityTerm, pod: &PodInfo) -> bool {
    selects_labels(cycle, term, &pod.key.namespace, pod.labels())
}

fn selects_labels(
    cycle: &Cycle<'_>,
    term: &PodAffinityTerm,
    namespace: &str,
    labels: &Labels,
) -> bool {
    let selects_namespace = |selector| {
        let object = cycle.objects.namespaces.get(&ObjectKey::new("", namespace));
        selects(selector, object.as_ref().and_then(|it| it.metadata.labels.as_ref()))
    };
    term.label_selector.as_ref().is_some_and(|selector| selects(selector, Some(labels)))
        && (term.namespaces.iter().flatten().any(|name| name == namespace)
            || term.namespace_selector.as_ref().is_some_and(selects_namespace))
}
