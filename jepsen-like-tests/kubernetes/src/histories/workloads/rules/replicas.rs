//! Controllers keep the number of pods within the limits of rollouts and disruption budgets.
//!
//! A controller that does not know the outcome of a creation or deletion may repeat it. Each such
//! write therefore allows one pod more, or one pod fewer.

use std::collections::HashMap;

use serde_json::Value;

use super::super::objects::{
    State, app_of, find_created, find_deleted, is_active, is_disrupted, is_outdated, is_ready,
    name, number, owner_uid, text,
};
use super::Audit;
use crate::histories::perturb::target::Verb;
use crate::histories::store::uid;

/// The ReplicaSets of a Deployment want at most `maxSurge` pods more than the Deployment.
pub(super) fn check_surge(audit: &Audit<'_>) {
    let replicas = |owner: &Value| number(&owner["spec"]["replicas"]);
    for change in audit.list_changes("replicasets") {
        let state = State::after(audit.store, change);
        let before = change.before.as_deref().map_or(0, replicas);
        let Some(set) = change.after.as_deref().filter(|it| replicas(it) > before) else {
            continue;
        };
        let Some(deployment) = state.find_owner(set) else { continue };
        audit.counts.add("steps of rollouts checked", 1);
        let sets = state.list("replicasets").into_iter();
        let total: usize = sets.filter(|it| owner_uid(it) == uid(deployment)).map(replicas).sum();
        let surge = number(&deployment["spec"]["strategy"]["rollingUpdate"]["maxSurge"]);
        if total > replicas(deployment) + surge {
            let problem = format!("the ReplicaSets want {total} pods, with a maxSurge of {surge}");
            audit.report("max-surge", change, &problem);
        }
    }
}

/// A ReplicaSet or Job creates no pod beyond the most that it has ever wanted at once.
pub(super) fn check_pod_counts(audit: &Audit<'_>) {
    let mut doubts: HashMap<&str, usize> = HashMap::new();
    for change in audit.list_changes("pods") {
        let Some(pod) = find_created(change) else { continue };
        let state = State::after(audit.store, change);
        let Some(owner) = state.find_owner(pod) else { continue };
        let (resource, field) = match text(&pod["metadata"]["ownerReferences"][0]["kind"]) {
            "ReplicaSet" => ("replicasets", "replicas"),
            "Job" => ("jobs", "parallelism"),
            _ => continue,
        };
        audit.counts.add("creations of pods checked", 1);
        let doubts = doubts.entry(uid(owner)).or_default();
        *doubts += usize::from(audit.is_in_doubt(Verb::Create, change));
        let versions = state.list_versions(resource, name(owner));
        let wanted = versions.iter().map(|it| number(&it["spec"][field])).max().unwrap_or_default();
        let pods = state.list("pods").into_iter();
        let active = pods.filter(|it| owner_uid(it) == uid(owner) && is_active(it)).count();
        if active > wanted + *doubts {
            let problem = format!("{active} pods for {wanted}, after {doubts} unknown creations");
            audit.report("spare-pods", change, &problem);
        }
    }
}

fn count_ready(state: State<'_>, app: &str) -> usize {
    state.list_pods_of(app).iter().filter(|pod| is_ready(pod)).count()
}

/// A rollout deletes a ready pod only within `maxUnavailable`, which is 1 for a StatefulSet.
/// kube-controller-manager trusts the status of a ReplicaSet that has not yet seen its new size.
pub(super) fn check_availability(audit: &Audit<'_>) {
    // The UID and generation of the workload, for each write with an unknown outcome.
    let mut doubts: Vec<(&str, usize)> = Vec::new();
    for change in audit.list_changes("pods") {
        let (verb, pod) = match (find_created(change), find_deleted(change)) {
            (Some(pod), _) => (Verb::Create, pod),
            (_, Some(pod)) => (Verb::Delete, pod),
            _ => continue,
        };
        let state = State::after(audit.store, change);
        let deployment = state.get("deployments", app_of(pod));
        let Some(owner) = deployment.or_else(|| state.get("statefulsets", app_of(pod))) else {
            continue;
        };
        let generation = number(&owner["metadata"]["generation"]);
        if audit.is_in_doubt(verb, change) {
            doubts.push((uid(owner), generation));
        }
        if verb == Verb::Create || !is_ready(pod) || !is_outdated(pod, owner) {
            continue;
        }
        audit.counts.add("deletions by rollouts checked", 1);
        let limit = deployment
            .map_or(1, |it| number(&it["spec"]["strategy"]["rollingUpdate"]["maxUnavailable"]));
        // A write of the previous rollout may have been unseen when this rollout began.
        let recent =
            doubts.iter().filter(|it| it.0 == uid(owner) && it.1 + 1 >= generation).count();
        let ready = count_ready(state, app_of(pod));
        let wanted = number(&owner["spec"]["replicas"]);
        if ready + limit + recent < wanted {
            let problem =
                format!("{ready} of {wanted} pods are ready, after {recent} unknown writes");
            audit.report_if_promised(deployment.is_none(), "max-unavailable", change, &problem);
        }
    }
}

/// An eviction leaves `minAvailable` pods ready. A budget does not govern other deletions, and may
/// not have seen them, so each of those allows one eviction more.
pub(super) fn check_budgets(audit: &Audit<'_>) {
    let mut unguarded: HashMap<&str, usize> = HashMap::new();
    for change in audit.list_changes("pods") {
        let Some(pod) = find_deleted(change).filter(|it| is_ready(it)) else { continue };
        let state = State::after(audit.store, change);
        let Some(budget) = state.get("poddisruptionbudgets", app_of(pod)) else { continue };
        let unguarded = unguarded.entry(uid(budget)).or_default();
        if !is_disrupted(pod, "EvictionByEvictionAPI") {
            *unguarded += 1;
            continue;
        }
        audit.counts.add("evictions checked", 1);
        let ready = count_ready(state, app_of(pod));
        let wanted = number(&budget["spec"]["minAvailable"]);
        if ready >= wanted {
            continue;
        }
        match unguarded.checked_sub(1) {
            Some(rest) => *unguarded = rest,
            None => {
                let problem = format!("the eviction leaves {ready} of {wanted} pods");
                audit.report("disruption-budget", change, &problem);
            }
        }
    }
}
