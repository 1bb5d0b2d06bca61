//! `PodTopologySpread`: spreads related pods evenly across zones, hosts or other topology domains.
//!
//! A pod without constraints gets its profile's default constraints, applied to the pods that share
//! its Services and owner.

use std::collections::HashMap;

use controller_runtime::key::ObjectKey;
use controller_runtime::objects::ownership::controller_of;
use controller_runtime::objects::selector::{is_empty, selects};
use k8s_openapi::api::core::v1::TopologySpreadConstraint;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;

use super::{
    Cycle, PreFilter, Rejection, RejectionReason, SCORE_MAX, node_affinity, occupied_if, per_node,
    taint_toleration,
};
use crate::framework::config::args::SpreadDefaulting;
use crate::snapshot::{HOSTNAME_LABEL, NodeInfo, PodInfo};

struct SpreadRule<'a> {
    spec: &'a TopologySpreadConstraint,
    /// The selector of the pods to count. `None` selects no pod.
    selector: Option<LabelSelector>,
}

impl SpreadRule<'_> {
    fn domain<'n>(&self, node: &'n NodeInfo) -> Option<&'n str> {
        node.label(&self.spec.topology_key)
    }

    fn selects(&self, pod: &PodInfo) -> bool {
        self.selector.as_ref().is_some_and(|selector| selects(selector, Some(pod.labels())))
    }

    /// Returns whether the pods on this node count, according to the node inclusion policies.
    fn includes(&self, node: &NodeInfo, pod: &PodInfo) -> bool {
        let by_affinity = self.spec.node_affinity_policy.as_deref() != Some("Ignore");
        let by_taints = self.spec.node_taints_policy.as_deref() == Some("Honor");
        (!by_affinity || node_affinity::admits(node, pod))
            && (!by_taints || taint_toleration::admits(node, pod))
    }

    fn pods_by_slot(&self, cycle: &Cycle<'_>) -> Vec<i64> {
        let mut totals = vec![0; cycle.snapshot.slots().len()];
        let Some(selector) = &self.selector else { return totals };
        let groups = cycle.snapshot.index.select(&cycle.pod.key.namespace, selector);
        let staying = groups.into_iter().filter(|(group, _)| !group.is_terminating);
        for (slot, count) in staying.flat_map(|(_, counts)| counts) {
            totals[*slot] += count;
        }
        totals
    }

    /// Counts the matching pods per domain, on the nodes that also have the topology labels of all
    /// rules in `along_with`.
    fn pods_by_domain<'c>(&self, cycle: &Cycle<'c>, along_with: &[Self]) -> HashMap<&'c str, i64> {
        let (by_slot, mut totals) = (self.pods_by_slot(cycle), HashMap::new());
        // Only a filter compares with the domains that have no such pod.
        let needs_empty = self.spec.when_unsatisfiable == "DoNotSchedule";
        let nodes = cycle.snapshot.slots().iter().zip(by_slot);
        for (node, count) in nodes.filter(|(_, count)| needs_empty || *count > 0) {
            if let Some(domain) = self.domain(node)
                && has_labels(node, along_with)
                && self.includes(node, cycle.pod)
            {
                *totals.entry(domain).or_default() += count;
            }
        }
        totals
    }
}

pub(super) fn filter<'a>(cycle: &'a Cycle<'a>) -> PreFilter<'a> {
    let rules = rules(cycle, "DoNotSchedule");
    if rules.is_empty() {
        return Ok(None);
    }
    let counts: Vec<_> = rules.iter().map(|rule| rule.pods_by_domain(cycle, &rules)).collect();
    let emptiest: Vec<_> = counts.iter().map(two_emptiest).collect();
    per_node(move |view| {
        for ((rule, counts), emptiest) in rules.iter().zip(&counts).zip(&emptiest) {
            let domain = rule
                .domain(view.node)
                .ok_or_else(|| Rejection::unsuitable(RejectionReason::TopologyLabelMissing))?;
            let more = view.difference(&|other| {
                let is_neighbour = other.key.namespace == cycle.pod.key.namespace;
                (is_neighbour && !other.is_terminating() && rule.selects(other)).into()
            });
            let here = counts.get(domain).unwrap_or(&0) + more;
            let fewest = match emptiest.iter().find(|(_, other)| *other != domain) {
                _ if (counts.len() as i64) < rule.spec.min_domains.unwrap_or(1).into() => 0,
                Some((elsewhere, _)) => here.min(*elsewhere),
                None => here,
            };
            let skew = here + i64::from(rule.selects(cycle.pod)) - fewest;
            occupied_if(skew > rule.spec.max_skew.into(), RejectionReason::TopologySkew)?;
        }
        Ok(())
    })
}

/// Returns the two domains with the fewest pods. Two are enough to find the minimum after a
/// `NodeView` changes the count of one domain.
fn two_emptiest<'a>(counts: &HashMap<&'a str, i64>) -> Vec<(i64, &'a str)> {
    let all = || counts.iter().map(|(domain, count)| (*count, *domain));
    let first = all().min();
    first.into_iter().chain(all().filter(|other| Some(*other) != first).min()).collect()
}

pub(super) fn score(cycle: &Cycle<'_>, nodes: &[&NodeInfo]) -> Option<Vec<i64>> {
    let rules = rules(cycle, "ScheduleAnyway");
    if rules.is_empty() {
        return None;
    }
    // The built-in constraints also spread over hosts that have no zone.
    let is_built_in = own_constraints(cycle.pod).is_empty()
        && cycle.profile.args.spread.defaulting_type == SpreadDefaulting::System;
    let needed: &[_] = if is_built_in { &[] } else { &rules };
    let rated: Vec<_> = (0..nodes.len()).filter(|at| has_labels(nodes[*at], needed)).collect();
    let rated_nodes: Vec<_> = rated.iter().map(|at| nodes[*at]).collect();
    let mut penalties = vec![0.0_f64; rated.len()];
    for rule in &rules {
        let (counts, domains) = count_domain_pods(cycle, rule, needed, &rated_nodes);
        let weight = (domains as f64 + 2.0).ln();
        for (penalty, count) in penalties.iter_mut().zip(counts) {
            *penalty +=
                count.map_or(0.0, |it| it as f64 * weight + f64::from(rule.spec.max_skew - 1));
        }
    }
    let penalties: Vec<_> = penalties.iter().map(|penalty| penalty.round() as i64).collect();
    let (low, high) = (*penalties.iter().min()?, *penalties.iter().max()?);
    let mut scores = vec![0; nodes.len()];
    for (at, penalty) in rated.into_iter().zip(penalties) {
        scores[at] = (SCORE_MAX * (high + low - penalty)).checked_div(high).unwrap_or(SCORE_MAX);
    }
    Some(scores)
}

/// Returns, for each node that has a domain, the number of matching pods in that domain. Also
/// returns the number of domains that the nodes span.
fn count_domain_pods<'a>(
    cycle: &Cycle<'_>,
    rule: &SpreadRule<'a>,
    needed: &[SpreadRule<'a>],
    nodes: &[&NodeInfo],
) -> (Vec<Option<i64>>, usize) {
    if rule.spec.topology_key == HOSTNAME_LABEL {
        let pods = rule.pods_by_slot(cycle);
        let counts = nodes.iter().map(|node| rule.domain(node).map(|_| pods[node.slot]));
        return (counts.collect(), nodes.len());
    }
    let mut domains: Vec<_> = nodes.iter().map(|node| rule.domain(node)).collect();
    if domains.iter().all(Option::is_none) {
        return (vec![None; nodes.len()], 0);
    }
    let pods = rule.pods_by_domain(cycle, needed);
    let counts =
        domains.iter().map(|it| it.map(|domain| *pods.get(domain).unwrap_or(&0))).collect();
    domains.sort_unstable();
    domains.dedup();
    (counts, domains.len())
}

fn has_labels(node: &NodeInfo, rules: &[SpreadRule<'_>]) -> bool {
    rules.iter().all(|rule| rule.domain(node).is_some())
}

fn own_constraints(pod: &PodInfo) -> &[TopologySpreadConstraint] {
    pod.spec().topology_spread_constraints.as_deref().unwrap_or_default()
}

fn rules<'a>(cycle: &Cycle<'a>, action: &str) -> Vec<SpreadRule<'a>> {
    let own = own_constraints(cycle.pod);
    let all = if own.is_empty() { cycle.profile.args.spread.constraints() } else { own };
    let specs = all.iter().filter(|spec| spec.when_unsatisfiable == action);
    if own.is_empty() {
        let related = std::cell::LazyCell::new(|| related_pods(cycle));
        let specs = specs.filter(|_| !is_empty(&related));
        return specs.map(|spec| SpreadRule { spec, selector: Some(related.clone()) }).collect();
    }
    let rules = specs.map(|spec| {
        let mut selector = spec.label_selector.clone();
        for key in spec.match_label_keys.iter().flatten() {
            if let (Some(selector), Some(value)) = (&mut selector, cycle.pod.labels().get(key)) {
                selector.match_labels.get_or_insert_default().insert(key.clone(), value.clone());
            }
        }
        // Compat: in a spread constraint, an empty selector matches no pod.
        SpreadRule { spec, selector: selector.filter(|selector| !is_empty(selector)) }
    });
    rules.collect()
}

/// Returns a selector for the pods that share the pod's owner and all of its Services.
fn related_pods(cycle: &Cycle<'_>) -> LabelSelector {
    let mut selector = owner_selector(cycle).unwrap_or_default();
    for service in cycle.objects.services.may_select(&cycle.pod.object.metadata) {
        if let Some(labels) = service.spec.as_ref().and_then(|spec| spec.selector.as_ref())
            && labels.iter().all(|(key, value)| cycle.pod.labels().get(key) == Some(value))
        {
            selector.match_labels.get_or_insert_default().extend(labels.clone());
        }
    }
    selector
}

fn owner_selector(cycle: &Cycle<'_>) -> Option<LabelSelector> {
    let (owner, objects) = (controller_of(&cycle.pod.object.metadata)?, cycle.objects);
    let key = ObjectKey::new(&cycle.pod.key.namespace, &owner.name);
    Some(match (owner.api_version.as_str(), owner.kind.as_str()) {
        ("apps/v1", "ReplicaSet") => objects.replica_sets.get(&key)?.spec.selector.clone(),
        ("apps/v1", "StatefulSet") => objects.stateful_sets.get(&key)?.spec.selector.clone(),
        ("v1", "ReplicationController") => {
            let owner = objects.replication_controllers.get(&key)?;
            LabelSelector {
                match_labels: owner.spec.as_ref()?.selector.clone(),
                match_expressions: None,
            }
        }
        _ => return None,
    })
}
