//! `NodeAffinity`: the pod's node selector and node affinity, and the affinity its profile adds.

use std::collections::BTreeSet;

use controller_runtime::objects::node_selector::{selects_node, term_selects_node};
use k8s_openapi::api::core::v1::{NodeAffinity, NodeSelector};

use super::{Cycle, PreFilter, Rejection, RejectionReason, per_node, scale, unsuitable_if};
use crate::snapshot::{NodeInfo, PodInfo};

pub(super) fn filter<'a>(cycle: &'a Cycle<'a>) -> PreFilter<'a> {
    if named_nodes(cycle.pod).is_some_and(|names| names.is_empty()) {
        return Err(Rejection::unsuitable(RejectionReason::AffinityTermsConflict));
    }
    let added = required(cycle.profile.args.node_affinity.added_affinity.as_ref());
    per_node(move |view| {
        unsuitable_if(
            added.is_some_and(|selector| !selects_node(selector, &view.node.object)),
            RejectionReason::EnforcedNodeAffinity,
        )?;
        unsuitable_if(!admits(view.node, cycle.pod), RejectionReason::NodeAffinity)
    })
}

pub(super) fn admits(node: &NodeInfo, pod: &PodInfo) -> bool {
    pod.spec().node_selector.iter().flatten().all(|(key, value)| node.label(key) == Some(value))
        && required(affinity_of(pod)).is_none_or(|selector| selects_node(selector, &node.object))
}

/// Returns the only nodes worth checking if every affinity term names its nodes, as in the pods of
/// a DaemonSet.
pub(crate) fn named_nodes(pod: &PodInfo) -> Option<BTreeSet<&String>> {
    let mut names = BTreeSet::new();
    for term in &required(affinity_of(pod))?.node_selector_terms {
        let lists = term.match_fields.iter().flatten().filter(|field| field.operator == "In");
        let sets = lists.map(|field| field.values.iter().flatten().collect::<BTreeSet<_>>());
        names.extend(sets.reduce(|one, other| &one & &other)?);
    }
    Some(names)
}

pub(super) fn score(cycle: &Cycle<'_>, nodes: &[&NodeInfo]) -> Option<Vec<i64>> {
    let added = &cycle.profile.args.node_affinity.added_affinity;
    let terms: Vec<_> = affinity_of(cycle.pod)
        .into_iter()
        .chain(added)
        .flat_map(|it| it.preferred_during_scheduling_ignored_during_execution.iter().flatten())
        .collect();
    let points = nodes.iter().map(|node| {
        let met = terms.iter().filter(|term| term_selects_node(&term.preference, &node.object));
        met.map(|term| i64::from(term.weight)).sum()
    });
    scale(points.collect())
}

fn affinity_of(pod: &PodInfo) -> Option<&NodeAffinity> {
    pod.spec().affinity.as_ref()?.node_affinity.as_ref()
}

fn required(affinity: Option<&NodeAffinity>) -> Option<&NodeSelector> {
    affinity?.required_during_scheduling_ignored_during_execution.as_ref()
}
