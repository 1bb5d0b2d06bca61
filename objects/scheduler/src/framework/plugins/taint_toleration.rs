//! `TaintToleration`: taints keep pods away that do not tolerate them.

use super::{Cycle, PreFilter, RejectionReason, SCORE_MAX, per_node, scale, unsuitable_if};
use crate::snapshot::{NodeInfo, PodInfo};

const SOFT: &str = "PreferNoSchedule";

pub(super) fn filter<'a>(cycle: &'a Cycle<'a>) -> PreFilter<'a> {
    per_node(|view| unsuitable_if(!admits(view.node, cycle.pod), RejectionReason::UntoleratedTaint))
}

pub(super) fn admits(node: &NodeInfo, pod: &PodInfo) -> bool {
    node.taints().iter().all(|taint| taint.effect == SOFT || pod.tolerates(taint))
}

pub(super) fn score(cycle: &Cycle<'_>, nodes: &[&NodeInfo]) -> Option<Vec<i64>> {
    let untolerated = nodes.iter().map(|node| {
        let soft = node.taints().iter().filter(|taint| taint.effect == SOFT);
        soft.filter(|taint| !cycle.pod.tolerates(taint)).count() as i64
    });
    Some(scale(untolerated.collect())?.into_iter().map(|score| SCORE_MAX - score).collect())
}
