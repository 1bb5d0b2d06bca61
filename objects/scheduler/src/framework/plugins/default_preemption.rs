//! `DefaultPreemption`: finds the node on which deleting pods of lower priority does least harm.
//!
//! Invariants: every victim has a lower priority than the pod and prevents it from fitting.
//! Disruption budgets influence the choice of victims but never forbid a preemption.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

use controller_runtime::key::ObjectKey;
use controller_runtime::objects::pods;
use controller_runtime::objects::selector::{is_empty, selects};
use jiff::Timestamp;

use super::{Cycle, Rejection, RejectionReason};
use crate::framework::cycle::{FilterChain, NodeSearch};
use crate::framework::rejection::{RejectionKind, summary};
use crate::snapshot::{NodeInfo, PodInfo, VictimDeletion};

/// The reason in the `DisruptionTarget` condition of a victim.
pub(crate) const VICTIM_REASON: &str = "PreemptionByScheduler";

/// The node to nominate, and the pods to delete there.
#[derive(Debug, Clone, Default)]
pub(crate) struct Preemption {
    pub(crate) node: String,
    /// The pods to delete. Empty if the preemptor only keeps its existing nomination.
    pub(crate) victims: Vec<Arc<PodInfo>>,
    pub(crate) budget_violations: u64,
}

/// Looks for pods to preempt. Returns the preemption, if any, and the message for the pod's
/// condition.
pub(crate) async fn attempt(
    cycle: &Cycle<'_>,
    chain: &FilterChain<'_>,
    search: &NodeSearch<'_>,
) -> (Option<Preemption>, String) {
    let occupied =
        search.rejections.iter().filter(|(_, rejection)| rejection.kind == RejectionKind::Occupied);
    let mut nodes: Vec<_> = occupied.map(|(node, _)| *node).collect();
    let nominated = cycle.snapshot.nomination(&cycle.pod.uid);
    let unchanged = keep_nomination(cycle);
    if cycle.pod.spec().preemption_policy.as_deref() == Some("Never") {
        return (unchanged, "not eligible due to preemptionPolicy=Never.".to_owned());
    }
    let waits_for_victims = nominated.is_some_and(|node| {
        nodes.iter().any(|other| other.slot == node.slot)
            && node.pods.iter().any(|pod| pod.priority < cycle.pod.priority && is_victim(pod))
    });
    let unfinished = nodes.iter().find_map(|node| resume_preemption(cycle, node));
    if waits_for_victims || unfinished.is_some() {
        let note = "not eligible due to a terminating pod on the nominated node.";
        return (unfinished.or(unchanged), note.to_owned());
    }
    let enough = cycle.profile.args.preemption.candidates_among(nodes.len());
    let start = rand::random_range(0..=nodes.len());
    nodes.rotate_left(start);
    let (mut candidates, mut rejections) = (Vec::new(), Vec::new());
    for node in nodes {
        match select_victims(cycle, chain, node) {
            Ok(candidate) => candidates.push(candidate),
            Err(rejection) => rejections.push(rejection),
        }
        if candidates.len() >= enough && candidates.iter().any(|it| it.budget_violations == 0) {
            break;
        }
    }
    if candidates.is_empty() {
        let default_reason = RejectionReason::PreemptionNotHelpful;
        return (
            None,
            summary(cycle.snapshot.node_count(), rejections.iter(), Some(default_reason)),
        );
    }
    for extender in &cycle.extenders {
        if let Err(error) = extender.review_preemption(cycle, &mut candidates).await {
            return (unchanged, error.to_string());
        }
    }
    let Some(best) = candidates.into_iter().min_by_key(preemption_cost) else {
        return (unchanged, "no candidate node for preemption".to_owned());
    };
    let (node, count) = (&best.node, best.victims.len());
    let note =
        format!("found a potential placement for pod on node {node}, preempting {count} victims");
    (Some(best), note)
}

/// Returns a preemption without victims on the pod's nominated node, if it has one.
pub(crate) fn keep_nomination(cycle: &Cycle<'_>) -> Option<Preemption> {
    let node = cycle.snapshot.nomination(&cycle.pod.uid)?.name.clone();
    Some(Preemption { node, ..Preemption::default() })
}

/// Returns the pod's earlier preemption on a node, unless the watch shows all of its deletions. The
/// deletions whose outcome is unknown are to be repeated.
fn resume_preemption(cycle: &Cycle<'_>, node: &NodeInfo) -> Option<Preemption> {
    let deletions = &cycle.unseen?.victims;
    let is_going = |pod: &PodInfo| {
        deletions.get(pod.stored_uid()).is_some_and(|it| *it != VictimDeletion::Rejected)
    };
    let running = node.pods.iter().filter(|pod| !pod.is_terminating());
    let mut victims: Vec<_> = running.filter(|pod| is_going(pod)).cloned().collect();
    if victims.is_empty() {
        return None;
    }
    victims.retain(|pod| deletions[pod.stored_uid()] == VictimDeletion::Unknown);
    Some(Preemption { node: node.name.clone(), victims, budget_violations: 0 })
}

fn is_victim(pod: &PodInfo) -> bool {
    let condition = pods::condition(&pod.object, "DisruptionTarget");
    pod.is_terminating()
        && condition
            .is_some_and(|it| it.status == "True" && it.reason.as_deref() == Some(VICTIM_REASON))
}

/// Selects the victims on a node. Removes all pods of lower priority, then adds back each pod with
/// which the preemptor still fits. Pods protected by a disruption budget and more important pods
/// are added back first.
fn select_victims(
    cycle: &Cycle<'_>,
    chain: &FilterChain<'_>,
    node: &NodeInfo,
) -> Result<Preemption, Rejection> {
    let mut victims: Vec<_> =
        node.pods.iter().filter(|pod| pod.priority < cycle.pod.priority).collect();
    if victims.is_empty() {
        return Err(Rejection::unsuitable(RejectionReason::NoVictims));
    }
    chain.check(node, &victims).map_err(|(_, rejection)| rejection)?;
    victims.sort_by_key(|pod| Reverse(importance(pod)));
    let mut spent = HashMap::new();
    let mut order: Vec<_> =
        victims.iter().map(|pod| (*pod, exceeds_budget(cycle, pod, &mut spent))).collect();
    order.sort_by_key(|(_, is_protected)| !is_protected);
    let mut budget_violations = 0;
    for (pod, is_protected) in order {
        victims.retain(|other| !Arc::ptr_eq(other, pod));
        if chain.check(node, &victims).is_err() {
            victims.push(pod);
            budget_violations += u64::from(is_protected);
        }
    }
    let victims = victims.into_iter().cloned().collect();
    Ok(Preemption { node: node.name.clone(), victims, budget_violations })
}

/// Charges the pod against its disruption budgets, and returns whether a budget is exceeded.
/// `spent` holds the disruptions already charged for other victims.
fn exceeds_budget(cycle: &Cycle<'_>, pod: &PodInfo, spent: &mut HashMap<ObjectKey, i32>) -> bool {
    cycle.objects.budgets.may_select(&pod.object.metadata).iter().any(|budget| {
        let selector = budget.spec.as_ref().and_then(|spec| spec.selector.as_ref());
        let status = budget.status.as_ref();
        let charged = status.and_then(|status| status.disrupted_pods.as_ref());
        if !selector.is_some_and(|it| !is_empty(it) && selects(it, Some(pod.labels())))
            || charged.is_some_and(|pods| pods.contains_key(&pod.key.name))
        {
            return false;
        }
        let spent = spent.entry(ObjectKey::of(&**budget)).or_default();
        *spent += 1;
        *spent > status.and_then(|status| status.disruptions_allowed).unwrap_or_default()
    })
}

/// Returns a sort key for the importance of a pod. At equal priority, the pod that has run longer
/// is more important.
fn importance(pod: &PodInfo) -> (i32, Reverse<Timestamp>) {
    let start = pod.object.status.as_ref().and_then(|status| status.start_time.as_ref());
    (pod.priority, Reverse(start.map_or(Timestamp::MAX, |time| time.0)))
}

fn preemption_cost(candidate: &Preemption) -> impl Ord + use<> {
    let victims = &candidate.victims;
    let (priority, age) = victims.iter().map(|pod| importance(pod)).max().unzip();
    // Priorities are offset from the lowest possible priority, so that an additional victim never
    // decreases the sum.
    let sum: u64 = victims.iter().map(|pod| u64::from(pod.priority.abs_diff(i32::MIN))).sum();
    (candidate.budget_violations, priority, sum, victims.len(), age)
}
