//! The status of a Deployment, and the conditions that `kubectl rollout status` reads.
//!
//! Compat: types, reasons and messages of conditions are those of Kubernetes, to the letter.

use std::sync::Arc;
use std::time::Duration;

use controller_runtime::times::saturating_add;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::apps::v1::{
    Deployment, DeploymentCondition, DeploymentStatus, ReplicaSet, ReplicaSetStatus,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::arithmetic::{Budget, total};

const PROGRESSING: &str = "Progressing";
const REPLICA_FAILURE: &str = "ReplicaFailure";
const AVAILABLE_REASON: &str = "NewReplicaSetAvailable";
const TIMED_OUT: &str = "ProgressDeadlineExceeded";
const PAUSED: &str = "DeploymentPaused";

/// Returns the status with the zero values that the server omits filled in, so that statuses can be
/// compared.
pub(super) fn with_defaults(status: Option<&DeploymentStatus>) -> DeploymentStatus {
    let status = status.cloned().unwrap_or_default();
    DeploymentStatus {
        replicas: Some(status.replicas.unwrap_or_default()),
        updated_replicas: Some(status.updated_replicas.unwrap_or_default()),
        ready_replicas: Some(status.ready_replicas.unwrap_or_default()),
        available_replicas: Some(status.available_replicas.unwrap_or_default()),
        unavailable_replicas: Some(status.unavailable_replicas.unwrap_or_default()),
        conditions: Some(status.conditions.unwrap_or_default()),
        ..status
    }
}

/// Computes the replica counts and the Available condition. The other conditions are taken from
/// `before`.
pub(super) fn compute_status(
    deployment: &Deployment,
    before: &DeploymentStatus,
    new: Option<&ReplicaSet>,
    sets: &[Arc<ReplicaSet>],
    now: Timestamp,
) -> DeploymentStatus {
    let budget = Budget::from_spec(&deployment.spec);
    let sum = |of: fn(&ReplicaSetStatus) -> i32| total(sets.iter().map(|set| status_of(set, of)));
    let available: i32 = sum(|s| s.available_replicas.unwrap_or_default());
    let wanted: i32 = total(sets.iter().map(|set| super::wanted(set)));
    let mut status = DeploymentStatus {
        observed_generation: deployment.metadata.generation,
        replicas: Some(sum(|s| s.replicas)),
        updated_replicas: Some(new.map_or(0, |set| status_of(set, |s| s.replicas))),
        ready_replicas: Some(sum(|s| s.ready_replicas.unwrap_or_default())),
        available_replicas: Some(available),
        unavailable_replicas: Some(wanted.saturating_sub(available).max(0)),
        terminating_replicas: terminating(sets),
        collision_count: before.collision_count,
        conditions: before.conditions.clone(),
    };
    let enough = available >= budget.min_available();
    let (condition_status, reason, message) = if enough {
        ("True", "MinimumReplicasAvailable", "Deployment has minimum availability.")
    } else {
        ("False", "MinimumReplicasUnavailable", "Deployment does not have minimum availability.")
    };
    set(&mut status, condition("Available", condition_status, reason, message.into(), now));
    status
}

pub(super) fn is_rolling(deployment: &Deployment) -> bool {
    let strategy = deployment.spec.strategy.as_ref();
    strategy.and_then(|s| s.type_.as_deref()) != Some("Recreate")
}

fn status_of(set: &ReplicaSet, of: fn(&ReplicaSetStatus) -> i32) -> i32 {
    set.status.as_ref().map_or(0, of)
}

/// Returns the number of terminating pods; `None` if the controller of any set does not report it.
fn terminating(sets: &[Arc<ReplicaSet>]) -> Option<i32> {
    let of = |set: &Arc<ReplicaSet>| {
        let status = set.status.clone().unwrap_or_default();
        let is_unobserved = status.observed_generation.unwrap_or_default() == 0;
        status.terminating_replicas.or(is_unobserved.then_some(0))
    };
    sets.iter().try_fold(0_i32, |sum, set| Some(sum.saturating_add(of(set)?)))
}

/// Updates the Progressing condition according to the state of the rollout.
pub(super) fn update_progress(
    deployment: &Deployment,
    status: &mut DeploymentStatus,
    new: Option<&ReplicaSet>,
    now: Timestamp,
) {
    let Some(deadline) = deadline(deployment) else {
        return remove(status, PROGRESSING);
    };
    let before = with_defaults(deployment.status.as_ref());
    let current = find(status, PROGRESSING).cloned();
    let settled = status.replicas == status.updated_replicas
        && current.as_ref().is_some_and(|c| reason(c) == AVAILABLE_REASON);
    if settled {
        return;
    }
    let subject = match new.and_then(|set| set.metadata.name.as_deref()) {
        Some(name) => format!("ReplicaSet {name:?}"),
        None => format!("Deployment {:?}", deployment.metadata.name.clone().unwrap_or_default()),
    };
    if is_complete(deployment, status) {
        let message = format!("{subject} has successfully progressed.");
        set(status, condition(PROGRESSING, "True", AVAILABLE_REASON, message, now));
    } else if has_progressed(&before, status) {
        let message = format!("{subject} is progressing.");
        // Remove the condition first, because progress must refresh the update time even though
        // reason and status stay the same.
        remove(status, PROGRESSING);
        let mut progressing = condition(PROGRESSING, "True", "ReplicaSetUpdated", message, now);
        if let Some(current) = current.filter(|c| c.status.as_deref() == Some("True")) {
            progressing.last_transition_time = current.last_transition_time;
        }
        set(status, progressing);
    } else if current.as_ref().is_some_and(|c| has_timed_out(c, deadline, now)) {
        let message = format!("{subject} has timed out progressing.");
        set(status, condition(PROGRESSING, "False", TIMED_OUT, message, now));
    }
}

/// Copies the first ReplicaFailure condition of the ReplicaSets to the Deployment, preferring the
/// new set's.
pub(super) fn update_replica_failure(
    status: &mut DeploymentStatus,
    new: Option<&ReplicaSet>,
    sets: &[Arc<ReplicaSet>],
) {
    let of = |set: &ReplicaSet| {
        let conditions = set.status.as_ref().and_then(|s| s.conditions.clone())?;
        conditions.into_iter().find(|c| c.type_.as_deref() == Some(REPLICA_FAILURE))
    };
    let failure = new.and_then(of).or_else(|| sets.iter().find_map(|set| of(set)));
    let Some(failure) = failure else {
        return remove(status, REPLICA_FAILURE);
    };
    set(
        status,
        DeploymentCondition {
            type_: failure.type_,
            status: failure.status,
            last_update_time: failure.last_transition_time.clone(),
            last_transition_time: failure.last_transition_time,
            reason: failure.reason,
            message: failure.message,
        },
    );
}

/// Records in the Progressing condition that the rollout was paused or resumed.
pub(super) fn update_paused(
    deployment: &Deployment,
    status: &mut DeploymentStatus,
    now: Timestamp,
) {
    if deadline(deployment).is_none() {
        return;
    }
    let current = find(status, PROGRESSING).map(|c| reason(c).to_owned()).unwrap_or_default();
    if current == TIMED_OUT {
        return;
    }
    let paused = deployment.spec.paused.unwrap_or_default();
    let (reason, message) = match (paused, current == PAUSED) {
        (true, false) => (PAUSED, "Deployment is paused"),
        (false, true) => ("DeploymentResumed", "Deployment is resumed"),
        _ => return,
    };
    set(status, condition(PROGRESSING, "Unknown", reason, message.into(), now));
}

/// Records in the Progressing condition whether the new set was found or created, unless the
/// Deployment has no progress deadline.
pub(super) fn record_new_set(
    deployment: &Deployment,
    status: &mut DeploymentStatus,
    outcome: &NewSetOutcome<'_>,
    now: Timestamp,
) {
    if deadline(deployment).is_none() {
        return;
    }
    let (condition_status, reason, message) = match outcome {
        NewSetOutcome::Found(_) if find(status, PROGRESSING).is_some() => return,
        NewSetOutcome::Found(name) => {
            ("True", "FoundNewReplicaSet", format!("Found new replica set {name:?}"))
        }
        NewSetOutcome::Created(name) => {
            ("True", "NewReplicaSetCreated", format!("Created new replica set {name:?}"))
        }
        NewSetOutcome::Failed(message) => ("False", "ReplicaSetCreateError", (*message).to_owned()),
    };
    set(status, condition(PROGRESSING, condition_status, reason, message, now));
}

/// Returns whether the Progressing condition still reports the finished rollout of another set.
pub(super) fn is_complete_for_another_set(status: &DeploymentStatus, name: &str) -> bool {
    find(status, PROGRESSING).filter(|it| reason(it) == AVAILABLE_REASON).is_some_and(|it| {
        it.message.as_ref().is_some_and(|message| !message.contains(&format!("{name:?}")))
    })
}

/// The outcome of finding or creating the new ReplicaSet.
#[derive(Debug)]
pub(super) enum NewSetOutcome<'a> {
    /// The ReplicaSet with this name already existed.
    Found(&'a str),
    /// The ReplicaSet with this name was created.
    Created(&'a str),
    /// Creating the ReplicaSet failed with this message.
    Failed(&'a str),
}

/// Returns the delay after which the Deployment must be reconciled again to check its progress
/// deadline.
pub(super) fn requeue_delay(
    deployment: &Deployment,
    status: &DeploymentStatus,
    now: Timestamp,
) -> Option<Duration> {
    let deadline = deadline(deployment)?;
    let current = find(status, PROGRESSING)?;
    if is_complete(deployment, status) || reason(current) == TIMED_OUT {
        return None;
    }
    let left = saturating_add(current.last_update_time.as_ref()?.0, deadline).duration_since(now);
    // Add one second, because stored times are truncated to whole seconds.
    Some(left.max(SignedDuration::ZERO).unsigned_abs() + Duration::from_secs(1))
}

/// Returns whether all replicas have the new template and are available.
pub(super) fn is_complete(deployment: &Deployment, status: &DeploymentStatus) -> bool {
    let desired = Some(deployment.spec.replicas.unwrap_or(1));
    status.updated_replicas == desired
        && status.replicas == desired
        && status.available_replicas == desired
        && status.observed_generation >= deployment.metadata.generation
}

fn has_progressed(before: &DeploymentStatus, after: &DeploymentStatus) -> bool {
    let old = |s: &DeploymentStatus| {
        s.replicas.unwrap_or_default() - s.updated_replicas.unwrap_or_default()
    };
    after.updated_replicas > before.updated_replicas
        || old(after) < old(before)
        || after.ready_replicas > before.ready_replicas
        || after.available_replicas > before.available_replicas
}

fn has_timed_out(current: &DeploymentCondition, deadline: SignedDuration, now: Timestamp) -> bool {
    match reason(current) {
        AVAILABLE_REASON => false,
        TIMED_OUT => true,
        _ => current.last_update_time.as_ref().is_some_and(|t| saturating_add(t.0, deadline) < now),
    }
}

/// Returns how long a rollout may go without progress; `None` if there is no limit.
fn deadline(deployment: &Deployment) -> Option<SignedDuration> {
    let seconds = deployment.spec.progress_deadline_seconds?;
    (seconds != i32::MAX).then(|| SignedDuration::from_secs(i64::from(seconds)))
}

fn reason(condition: &DeploymentCondition) -> &str {
    condition.reason.as_deref().unwrap_or_default()
}

fn find<'a>(status: &'a DeploymentStatus, type_: &str) -> Option<&'a DeploymentCondition> {
    status.conditions.iter().flatten().find(|c| c.type_.as_deref() == Some(type_))
}

fn remove(status: &mut DeploymentStatus, type_: &str) {
    if let Some(conditions) = &mut status.conditions {
        conditions.retain(|c| c.type_.as_deref() != Some(type_));
    }
}

/// Sets a condition. An existing condition with the same status and reason is kept, with its
/// timestamps.
fn set(status: &mut DeploymentStatus, mut new: DeploymentCondition) {
    let type_ = new.type_.clone().unwrap_or_default();
    if let Some(current) = find(status, &type_) {
        if current.status == new.status && current.reason == new.reason {
            return;
        }
        if current.status == new.status {
            new.last_transition_time.clone_from(&current.last_transition_time);
        }
    }
    remove(status, &type_);
    status.conditions.get_or_insert_default().push(new);
}

fn condition(
    type_: &str,
    status: &str,
    reason: &str,
    message: String,
    now: Timestamp,
) -> DeploymentCondition {
    DeploymentCondition {
        type_: Some(type_.into()),
        status: Some(status.into()),
        reason: Some(reason.into()),
        message: Some(message),
        last_update_time: Some(Time(now)),
        last_transition_time: Some(Time(now)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn deployment(status: Value) -> Deployment {
        let deployment = json!({
            "metadata": {"name": "web", "generation": 2},
            "spec": {"replicas": 4, "progressDeadlineSeconds": 60, "selector": {}, "template": {},
                "strategy": {"type": "RollingUpdate",
                    "rollingUpdate": {"maxSurge": 1, "maxUnavailable": 1}}},
            "status": status,
        });
        serde_json::from_value(deployment).expect("a Deployment")
    }

    fn set_of(name: &str, replicas: i32, available: i32) -> Arc<ReplicaSet> {
        let set = json!({
            "metadata": {"name": name},
            "spec": {"replicas": replicas, "selector": {}},
            "status": {"replicas": replicas, "readyReplicas": available,
                "availableReplicas": available, "observedGeneration": 1,
                "terminatingReplicas": 0},
        });
        Arc::new(serde_json::from_value(set).expect("a ReplicaSet"))
    }

    fn progressing(at: Timestamp, reason: &str) -> Value {
        json!({"conditions": [{"type": "Progressing", "status": "True", "reason": reason,
            "lastUpdateTime": at.to_string(), "lastTransitionTime": at.to_string()}]})
    }

    /// Returns the reason and message of a condition after one status update at `now`.
    fn condition_after_update(
        deployment: &Deployment,
        new: &Arc<ReplicaSet>,
        now: Timestamp,
        type_: &str,
    ) -> (String, String) {
        let before = with_defaults(deployment.status.as_ref());
        let sets = [new.clone()];
        let mut status = compute_status(deployment, &before, Some(new.as_ref()), &sets, now);
        update_progress(deployment, &mut status, Some(new.as_ref()), now);
        let found = find(&status, type_).cloned().unwrap_or_default();
        (found.reason.unwrap_or_default(), found.message.unwrap_or_default())
    }

    #[test]
    fn the_available_condition_respects_max_unavailable() {
        let (now, deployment) = (Timestamp::UNIX_EPOCH, deployment(json!({})));
        let reason = |available| {
            condition_after_update(&deployment, &set_of("a", 4, available), now, "Available").0
        };
        assert_eq!(reason(3), "MinimumReplicasAvailable");
        assert_eq!(reason(2), "MinimumReplicasUnavailable");
    }

    #[test]
    fn a_rollout_without_progress_times_out_at_its_deadline() {
        let start = Timestamp::UNIX_EPOCH;
        let at = |seconds| start + SignedDuration::from_secs(seconds);
        let mut before = progressing(start, "ReplicaSetUpdated");
        before["replicas"] = json!(4);
        before["updatedReplicas"] = json!(4);
        before["readyReplicas"] = json!(1);
        before["availableReplicas"] = json!(1);
        let stuck = deployment(before);
        let (set, kind) = (set_of("a", 4, 1), PROGRESSING);
        assert_eq!(condition_after_update(&stuck, &set, at(59), kind).0, "ReplicaSetUpdated");
        let timed_out = condition_after_update(&stuck, &set, at(61), kind);
        let message = "ReplicaSet \"a\" has timed out progressing.";
        assert_eq!(timed_out, (TIMED_OUT.into(), message.into()));
        assert_eq!(
            condition_after_update(&stuck, &set_of("a", 4, 2), at(61), kind).0,
            "ReplicaSetUpdated"
        );
        assert_eq!(
            condition_after_update(&stuck, &set_of("a", 4, 4), at(61), kind).0,
            AVAILABLE_REASON
        );
    }

    #[test]
    fn a_deployment_is_requeued_at_its_deadline_unless_it_has_timed_out() {
        let start = Timestamp::UNIX_EPOCH;
        let running = deployment(progressing(start, "ReplicaSetUpdated"));
        let status = with_defaults(running.status.as_ref());
        let now = start + SignedDuration::from_secs(20);
        assert_eq!(requeue_delay(&running, &status, now), Some(Duration::from_secs(41)));
        let over = deployment(progressing(start, TIMED_OUT));
        assert_eq!(requeue_delay(&over, &with_defaults(over.status.as_ref()), now), None);
    }
}
