//! `NodeResourcesFit`: the pod's resource requests must fit on the node. The profile determines
//! whether empty or full nodes are preferred.

use values::usage::is_extended;

use super::{Cycle, NodeInfo, PreFilter, Rejection, RejectionReason, per_node};
use crate::devices::requests::RequestAlternative;
use crate::framework::config::args::{ResourceWeight, ScoringKind, score_on_curve};
use crate::framework::rejection::RejectionKind;
use crate::snapshot::Resources;

/// The most reasons for one node. Each reason copies a name, and those of all nodes are kept.
const REASONS_MAX: usize = 32;

pub(super) fn filter<'a>(cycle: &'a Cycle<'a>) -> PreFilter<'a> {
    let args = &cycle.profile.args.fit;
    let is_ignored = |name: &str| {
        let group = name.split('/').next().unwrap_or_default();
        is_extended(name)
            && (args.ignored_resources.iter().any(|ignored| ignored == name)
                || args.ignored_resource_groups.iter().any(|ignored| ignored == group))
    };
    let wanted: Vec<_> = cycle.pod.requests.iter().filter(|(name, _)| !is_ignored(name)).collect();
    per_node(move |view| {
        let mut rejection = Rejection { kind: RejectionKind::Occupied, reasons: Vec::new() };
        if view.pod_count() as i128 >= view.node.allocatable.get("pods") {
            rejection.reasons.push(RejectionReason::TooManyPods);
        }
        for (name, amount) in &wanted {
            let allocatable = view.node.allocatable.get(name);
            let comes_from_devices = allocatable == 0 && cycle.devices.class_for(name).is_some();
            if !comes_from_devices && *amount > allocatable - view.requests(name) {
                if rejection.reasons.len() < REASONS_MAX {
                    let resource = (*name).to_owned();
                    rejection.reasons.push(RejectionReason::Insufficient { resource });
                }
                if *amount > allocatable {
                    rejection.kind = RejectionKind::Unsuitable;
                }
            }
        }
        if rejection.reasons.is_empty() { Ok(()) } else { Err(rejection) }
    })
}

pub(super) fn score(cycle: &Cycle<'_>, nodes: &[&NodeInfo]) -> Option<Vec<i64>> {
    let strategy = &cycle.profile.args.fit.scoring_strategy;
    let resources = scored_resources(cycle, &strategy.resources);
    let is_curve = strategy.kind == ScoringKind::RequestedToCapacityRatio;
    let scores = nodes.iter().map(|node| {
        let (mut sum, mut weights) = (0, 0);
        for resource @ ScoredResource { name, weight, .. } in &resources {
            let (used, all) = resource.measure(cycle, node, &node.score_requests);
            if all <= 0 {
                continue;
            }
            let used = (used + cycle.pod.score_requests.get(name)).min(all);
            let percent = |part: i128| (part * 100 / all) as i64;
            let score = match strategy.kind {
                ScoringKind::LeastAllocated => percent(all - used),
                ScoringKind::MostAllocated => percent(used),
                ScoringKind::RequestedToCapacityRatio => {
                    score_on_curve(&strategy.requested_to_capacity_ratio.shape, percent(used))
                }
            };
            // Compat: with `RequestedToCapacityRatio`, the mean excludes zero scores and is rounded
            // to the nearest integer.
            if !is_curve || score > 0 {
                sum += score * weight;
                weights += weight;
            }
        }
        (sum + if is_curve { weights / 2 } else { 0 }) / weights.max(1)
    });
    Some(scores.collect())
}

/// A resource that counts in a score.
pub(super) struct ScoredResource<'a> {
    pub(super) name: &'a str,
    weight: i64,
    /// A request for the devices that provide the resource on nodes that do not advertise it.
    devices: Option<RequestAlternative>,
}

impl ScoredResource<'_> {
    /// Returns the used and the total amount on a node whose pods have these requests.
    pub(super) fn measure(
        &self,
        cycle: &Cycle<'_>,
        node: &NodeInfo,
        requests: &Resources,
    ) -> (i128, i128) {
        match (node.allocatable.get(self.name), &self.devices) {
            (0, Some(request)) => request.count_devices(cycle.devices, &node.object),
            (all, _) => (requests.get(self.name), all),
        }
    }
}

/// Returns the resources to score. An extended resource counts only for pods that request it.
pub(super) fn scored_resources<'a>(
    cycle: &Cycle<'_>,
    configured: &'a [ResourceWeight],
) -> Vec<ScoredResource<'a>> {
    if configured.is_empty() {
        return ["cpu", "memory"]
            .map(|name| ScoredResource { name, weight: 1, devices: None })
            .into();
    }
    let all = configured.iter().map(|it| (it.name.as_str(), i64::from(it.weight.max(1))));
    all.filter(|(name, _)| {
        matches!(*name, "cpu" | "memory" | "ephemeral-storage") || cycle.pod.requests.get(name) > 0
    })
    .map(|(name, weight)| {
        let devices = RequestAlternative::for_resource(name, cycle.devices);
        ScoredResource { name, weight, devices }
    })
    .collect()
}
