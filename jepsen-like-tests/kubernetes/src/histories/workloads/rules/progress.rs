//! After the faults, the controllers finish all work, and leave nothing half done.

use serde_json::Value;

use super::super::objects::{
    PREFIX, State, has_finished, has_job_ended, is_outdated, is_tracked, number, owner_uid, text,
};
use super::super::owners::LONG_AGO;
use crate::histories::finding::Finding;
use crate::histories::perturb::log::WriteLog;
use crate::histories::store::{StoreHistory, is_terminating, uid};

const RESOURCES: [&str; 9] = [
    "deployments",
    "replicasets",
    "statefulsets",
    "jobs",
    "cronjobs",
    "pods",
    "resourceclaims",
    "persistentvolumeclaims",
    "minions",
];

/// Returns the work that is left at the last revision.
pub(in crate::histories) fn check(store: &StoreHistory, log: &WriteLog) -> Vec<Finding> {
    let mut findings = Vec::new();
    for resource in RESOURCES {
        let prefix = format!("{resource}/{PREFIX}");
        for (change, object) in store.list(&prefix, store.last_revision()) {
            let state = State { revision: store.last_revision(), ..State::after(store, change) };
            if let Some(work) = find_work(state, resource, object) {
                let message = format!("{} {work}; last changed at {}", change.key, change.revision);
                let may_stall = match resource {
                    // kube-controller-manager lets a Job wait for the pods that an earlier Job of
                    // the same name has created, and ignores them when they arrive.
                    "jobs" => {
                        !has_job_ended(object)
                            && store.changes_of(&change.key).any(|it| it.after.is_none())
                    }
                    // It ignores the error of a write that scales an old ReplicaSet down, and so
                    // tries again only at the progress deadline.
                    "deployments" => {
                        let scaling = ("Update replicasets".to_owned(), state.namespace.to_owned());
                        log.last_failures.contains(&scaling) && must_scale_down(state, object)
                    }
                    _ => false,
                };
                let build = if may_stall { Finding::beyond_kubernetes } else { Finding::new };
                findings.push(build("progress", message));
            }
        }
    }
    findings
}

/// Returns whether a rollout has old pods, and no room to scale its new ReplicaSet up.
fn must_scale_down(state: State<'_>, deployment: &Value) -> bool {
    let replicas = |owner: &Value| number(&owner["spec"]["replicas"]);
    let (mut old, mut new) = (0, 0);
    for set in state.list("replicasets").into_iter().filter(|it| owner_uid(it) == uid(deployment)) {
        if is_outdated(&set["spec"]["template"], deployment) {
            old += replicas(set);
        } else {
            new += replicas(set);
        }
    }
    let surge = number(&deployment["spec"]["strategy"]["rollingUpdate"]["maxSurge"]);
    old > 0 && (new >= replicas(deployment) || old + new >= replicas(deployment) + surge)
}

fn find_work(state: State<'_>, resource: &str, object: &Value) -> Option<&'static str> {
    let has_owner = !owner_uid(object).is_empty();
    Some(match resource {
        _ if is_terminating(object) => "is still terminating",
        _ if has_owner && state.find_owner(object).is_none() => "has outlived its owner",
        "deployments" | "replicasets" | "statefulsets"
            if !has_owner && !state.is_rolled_out(object) =>
        {
            "is not rolled out"
        }
        "jobs" if !has_job_ended(object) => "has not ended",
        "cronjobs" if text(&object["status"]["lastScheduleTime"]) == LONG_AGO => "has not run",
        "pods" if object["spec"]["restartPolicy"] == "Never" && !has_finished(object) => {
            "has not finished"
        }
        "pods" if is_tracked(object) => "still has the finalizer of its Job",
        "resourceclaims" if object["status"]["allocation"].is_object() => "is still allocated",
        "minions" if object["spec"]["podCIDR"].is_null() => "has no pod range",
        _ => return None,
    })
}
