//! Nothing scarce is given out twice, and a preemption takes no more than it needs.

use serde_json::Value;

use super::super::objects::{
    PREFIX, State, find_created, find_deleted, find_turned, is_active, is_disrupted, is_placed,
    name, node_of, number, owner_uid, text,
};
use super::Audit;
use crate::histories::perturb::log::{Knowledge, Role};
use crate::histories::perturb::target::Verb;
use crate::histories::store::{Change, elements, uid};

/// Returns the change that bound the pod of a later change.
fn find_binding<'a>(audit: &Audit<'a>, later: &Change) -> Option<&'a Change> {
    let mut changes = audit.store.changes_of(&later.key).rev();
    changes.find(|it| it.revision <= later.revision && find_turned(it, is_bound).is_some())
}

fn is_bound(pod: &Value) -> bool {
    !node_of(pod).is_empty()
}

fn classify_binding(audit: &Audit<'_>, binding: &Change) -> Knowledge {
    audit.classify(Verb::Create, "pods/binding", binding)
}

/// Reads a number of whole CPUs, which is all that the workloads use.
fn read_cpu(resources: &Value) -> usize {
    text(&resources["cpu"]).parse().unwrap_or_default()
}

/// A binding neither overcommits its node nor takes a host port that is in use. A new leader
/// cannot know the bindings that its predecessor has in flight, so those are left out.
pub(super) fn check_bindings(audit: &Audit<'_>) {
    let cpu = |pod: &Value| read_cpu(&pod["spec"]["containers"][0]["resources"]["requests"]);
    let port = |pod: &Value| number(&pod["spec"]["containers"][0]["ports"][0]["hostPort"]);
    for change in audit.list_changes("pods") {
        let Some(pod) = find_turned(change, is_bound) else { continue };
        audit.counts.add("bindings checked", 1);
        if cpu(pod) + port(pod) == 0 || classify_binding(audit, change) == Knowledge::Unaware {
            continue;
        }
        let prefix = format!("pods/{PREFIX}");
        let mut rivals = Vec::new();
        for (last, other) in audit.store.list(&prefix, change.revision) {
            if is_placed(other)
                && node_of(other) == node_of(pod)
                && (cpu(pod) * cpu(other) > 0 || (port(pod) > 0 && port(other) == port(pod)))
                && let Some(binding) = find_binding(audit, last)
                && classify_binding(audit, binding) != Knowledge::Unaware
            {
                rivals.push((binding, other));
            }
        }
        // kube-scheduler forgets a binding that failed, and a standby fills its cache early.
        let first = rivals.iter().map(|(it, _)| it.revision).min().unwrap_or_default();
        let is_promised = !audit.log.has_handover(Role::Scheduler, &(first..=change.revision))
            && rivals.iter().all(|(it, _)| classify_binding(audit, it) == Knowledge::Certain);
        let names = Vec::from_iter(rivals.iter().map(|(_, other)| name(other)));
        let node = State::after(audit.store, change).cluster().get("minions", node_of(pod));
        let allocatable = node.map_or(0, |it| read_cpu(&it["status"]["allocatable"]));
        let requested: usize = rivals.iter().map(|(_, other)| cpu(other)).sum();
        if requested > allocatable {
            let problem = format!("{names:?} request {requested} of {allocatable} CPUs");
            audit.report_if_promised(is_promised, "node-capacity", change, &problem);
        }
        if port(pod) > 0 && rivals.iter().filter(|(_, it)| port(it) == port(pod)).count() > 1 {
            let problem = format!("{names:?} have the same host port");
            audit.report_if_promised(is_promised, "host-ports", change, &problem);
        }
    }
}

fn list_devices(claim: &Value) -> Vec<(&str, &str)> {
    let results = elements(&claim["status"]["allocation"]["devices"]["results"]);
    results.iter().map(|it| (text(&it["pool"]), text(&it["device"]))).collect()
}

/// No device is allocated to two claims.
pub(super) fn check_devices(audit: &Audit<'_>) {
    let prefix = format!("resourceclaims/{PREFIX}");
    let is_allocated = |claim: &Value| !list_devices(claim).is_empty();
    for change in audit.list_changes("resourceclaims") {
        let Some(claim) = find_turned(change, is_allocated) else { continue };
        audit.counts.add("allocations of devices checked", 1);
        for (last, other) in audit.store.list(&prefix, change.revision) {
            let taken = list_devices(other);
            let shared = list_devices(claim).into_iter().find(|it| taken.contains(it));
            let Some((pool, device)) = shared.filter(|_| last.key != change.key) else { continue };
            let earlier = audit.store.changes_of(&last.key).rev().find(|it| {
                it.revision < change.revision && find_turned(it, is_allocated).is_some()
            });
            let earlier = earlier.unwrap_or(last);
            // kube-scheduler does not fence a write whose outcome it does not know. If the write of
            // one claim fails, it also forgets the pod's other allocations until it watches them.
            let is_certain = [earlier, change].iter().all(|it| {
                audit.classify(Verb::Update, "resourceclaims/status", it) == Knowledge::Certain
            });
            // The pod can be deleted before its allocation is written.
            let owner = text(&other["metadata"]["ownerReferences"][0]["name"]);
            let versions = State::after(audit.store, earlier).list_versions("pods", owner);
            let pod = versions.into_iter().rfind(|it| uid(it) == owner_uid(other));
            let is_promised = is_certain
                && pod.is_none_or(|it| elements(&it["spec"]["resourceClaims"]).len() < 2)
                && !audit.log.has_handover(Role::Scheduler, &(earlier.revision..=change.revision));
            let problem =
                format!("{} has had {pool}/{device} since {}", last.key, earlier.revision);
            audit.report_if_promised(is_promised, "devices", change, &problem);
        }
    }
}

/// A pod is bound only to the node of its devices, and while its claims are reserved for it.
pub(super) fn check_claims_of_pods(audit: &Audit<'_>) {
    for change in audit.list_changes("pods") {
        let Some(pod) = find_turned(change, is_bound).filter(|it| is_active(it)) else { continue };
        let state = State::after(audit.store, change);
        for wanted in elements(&pod["spec"]["resourceClaims"]) {
            let mut statuses = elements(&pod["status"]["resourceClaimStatuses"]).iter();
            let status = statuses.find(|it| it["name"] == wanted["name"]);
            let claim = status.map_or("", |it| text(&it["resourceClaimName"]));
            let key = format!("resourceclaims/{}/{claim}", state.namespace);
            // Each pool has the name of its node.
            let is_usable = |claim: &Value| {
                list_devices(claim).first().is_some_and(|(pool, _)| *pool == node_of(pod))
                    && elements(&claim["status"]["reservedFor"])
                        .iter()
                        .any(|it| it["uid"] == uid(pod))
            };
            let knowledge = classify_binding(audit, change);
            if !state.get("resourceclaims", claim).is_some_and(is_usable)
                && knowledge != Knowledge::Unaware
            {
                let problem = format!("{} has no device reserved on the node", wanted["name"]);
                // kube-scheduler relies on a reservation that it has removed until it watches that.
                let was_usable = audit.store.changes_of(&key).any(|it| {
                    it.revision < change.revision && it.after.as_deref().is_some_and(is_usable)
                });
                let is_promised = knowledge == Knowledge::Certain && !was_usable;
                audit.report_if_promised(is_promised, "devices", change, &problem);
            }
        }
    }
}

/// No two nodes have the same pod range, unless an earlier leader's write arrived late.
pub(super) fn check_pod_ranges(audit: &Audit<'_>) {
    let mut assignments: Vec<(&Change, &Value, Knowledge)> = Vec::new();
    for change in audit.list_changes("minions") {
        if change.after.is_none() {
            assignments.retain(|(it, ..)| it.key != change.key);
        }
        let Some(node) = find_turned(change, |it| it["spec"]["podCIDR"].is_string()) else {
            continue;
        };
        audit.counts.add("pod ranges checked", 1);
        let range = &node["spec"]["podCIDR"];
        let knowledge = audit.classify(Verb::Update, "nodes", change);
        for (other, _, earlier) in assignments.iter().filter(|(_, it, _)| *it == range) {
            let worst = knowledge.max(*earlier);
            if worst != Knowledge::Unaware {
                let problem = format!("{} has {range} too", other.key);
                audit.report_if_promised(
                    worst == Knowledge::Certain,
                    "pod-ranges",
                    change,
                    &problem,
                );
            }
        }
        assignments.push((change, range, knowledge));
    }
}

/// Each preemptor needs the CPUs of one pod, and so has one victim. It may need another for each
/// pod that is bound meanwhile. kube-scheduler chooses again while its cache lags.
pub(super) fn check_preemption(audit: &Audit<'_>) {
    let is_preemptor = |pod: &Value| number(&pod["spec"]["priority"]) > 0;
    let mut namespace = "";
    let mut allowed = 0_usize;
    let mut waiting = 0_usize;
    for change in audit.list_changes("pods") {
        let state = State::after(audit.store, change);
        if find_created(change).is_some_and(is_preemptor) {
            // A preemptor that found a free node leaves no victim to the next one.
            allowed = if waiting == 0 { 1 } else { allowed + 1 };
            waiting += 1;
            namespace = state.namespace;
        } else if change.after.is_none() && change.before.as_deref().is_some_and(is_preemptor) {
            waiting -= 1;
        } else if find_turned(change, is_bound).is_some_and(|it| !is_preemptor(it)) {
            allowed += usize::from(state.namespace == namespace);
        }
        let Some(victim) = find_deleted(change) else { continue };
        if !is_disrupted(victim, "PreemptionByScheduler") {
            continue;
        }
        audit.counts.add("preemptions checked", 1);
        if is_preemptor(victim) {
            audit.report("preemption", change, "the victim has the highest priority");
        } else if audit.classify(Verb::Delete, "pods", change) != Knowledge::Unaware {
            if allowed == 0 {
                audit.report_if_promised(false, "preemption", change, "no pod needs this victim");
            }
            allowed = allowed.saturating_sub(1);
        }
    }
}
