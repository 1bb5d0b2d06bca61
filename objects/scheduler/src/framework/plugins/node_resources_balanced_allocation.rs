//! `NodeResourcesBalancedAllocation`: prefers nodes on which the pod evens out the used shares of
//! CPU and memory. A pod that leaves the balance as it is gets 75; the range is 50 to 100.

use super::node_resources_fit::scored_resources;
use super::{Cycle, NodeInfo, SCORE_MAX};
use crate::snapshot::Resources;

pub(super) fn score(cycle: &Cycle<'_>, nodes: &[&NodeInfo]) -> Option<Vec<i64>> {
    let resources = scored_resources(cycle, &cycle.profile.args.balance.resources);
    if resources.iter().all(|it| cycle.pod.requests.get(it.name) == 0) {
        return None;
    }
    let mut shares = Vec::new();
    let mut balance = |node: &NodeInfo, more: &Resources| {
        shares.clear();
        shares.extend(resources.iter().filter_map(|resource| {
            let (used, all) = resource.measure(cycle, node, &node.requests);
            (all > 0).then(|| (used + more.get(resource.name)).min(all) as f64 / all as f64)
        }));
        ((1.0 - standard_deviation(&shares)) * SCORE_MAX as f64) as i64
    };
    let scores = nodes.iter().map(|node| {
        let gain = balance(node, &cycle.pod.requests) - balance(node, &Resources::default());
        SCORE_MAX / 2 + (SCORE_MAX / 2 + gain) / 2
    });
    Some(scores.collect())
}

fn standard_deviation(shares: &[f64]) -> f64 {
    if let [one, other] = shares {
        return (one - other).abs() / 2.0;
    }
    let count = shares.len().max(1) as f64;
    let mean = shares.iter().sum::<f64>() / count;
    (shares.iter().map(|share| (share - mean).powi(2)).sum::<f64>() / count).sqrt()
}
