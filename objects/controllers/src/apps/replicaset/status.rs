//! The status of a ReplicaSet, computed from its pods.

use std::sync::Arc;

use controller_runtime::objects::pods;
use controller_runtime::objects::selector::Labels;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{ReplicaSet, ReplicaSetCondition, ReplicaSetStatus};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::apps::workload::Availability;

const REPLICA_FAILURE: &str = "ReplicaFailure";

/// Computes the status of the ReplicaSet. `failure` is the error message if pods could not be
/// created or deleted.
pub(super) fn compute(
    set: &ReplicaSet,
    active: &[Arc<Pod>],
    terminating: usize,
    failure: Option<&str>,
    now: Timestamp,
) -> ReplicaSetStatus {
    let spec = &set.spec;
    let availability = Availability::at(now, spec.min_ready_seconds);
    let labels = spec
        .template
        .as_ref()
        .and_then(|it| it.metadata.as_ref()?.labels.clone())
        .unwrap_or_default();
    let before = set.status.clone().unwrap_or_default();
    let too_few = active.len() < usize::try_from(spec.replicas.unwrap_or(1)).unwrap_or_default();
    ReplicaSetStatus {
        replicas: count(active, |_| true),
        fully_labeled_replicas: Some(count(active, |pod| has_all_labels(pod, &labels))),
        ready_replicas: Some(count(active, pods::is_ready)),
        available_replicas: Some(count(active, |pod| availability.includes(pod))),
        terminating_replicas: Some(i32::try_from(terminating).unwrap_or(i32::MAX)),
        observed_generation: set.metadata.generation,
        conditions: conditions(before.conditions, failure, too_few, now),
    }
}

/// Returns the `observedGeneration` to report. It advances to the current generation only once all
/// previously created pods are counted in the status, so a client that waits for it sees the true
/// number of pods.
pub(super) fn observed_generation(set: &ReplicaSet, all_seen: bool) -> Option<i64> {
    if all_seen {
        return set.metadata.generation;
    }
    set.status.as_ref().and_then(|status| status.observed_generation)
}

/// Returns the message of the ReplicaSet's failure condition, if it has one.
pub(super) fn reported_failure(set: &ReplicaSet) -> Option<String> {
    let conditions = set.status.as_ref()?.conditions.as_ref()?;
    conditions.iter().find(|c| c.type_.as_deref() == Some(REPLICA_FAILURE))?.message.clone()
}

fn count(active: &[Arc<Pod>], counts: impl Fn(&Pod) -> bool) -> i32 {
    i32::try_from(active.iter().filter(|pod| counts(pod)).count()).unwrap_or(i32::MAX)
}

/// Returns the status with the zero values that the server omits filled in, so that it can be
/// compared with a computed status.
pub(super) fn with_defaults(status: Option<&ReplicaSetStatus>) -> ReplicaSetStatus {
    let status = status.cloned().unwrap_or_default();
    ReplicaSetStatus {
        fully_labeled_replicas: Some(status.fully_labeled_replicas.unwrap_or_default()),
        ready_replicas: Some(status.ready_replicas.unwrap_or_default()),
        available_replicas: Some(status.available_replicas.unwrap_or_default()),
        conditions: Some(status.conditions.unwrap_or_default()),
        ..status
    }
}

fn has_all_labels(pod: &Pod, labels: &Labels) -> bool {
    let has = pod.metadata.labels.as_ref();
    labels.iter().all(|(key, value)| has.and_then(|h| h.get(key)) == Some(value))
}

fn conditions(
    before: Option<Vec<ReplicaSetCondition>>,
    failure: Option<&str>,
    too_few: bool,
    now: Timestamp,
) -> Option<Vec<ReplicaSetCondition>> {
    let mut conditions = before.unwrap_or_default();
    let known = conditions.iter().any(|c| c.type_.as_deref() == Some(REPLICA_FAILURE));
    match failure {
        None => conditions.retain(|c| c.type_.as_deref() != Some(REPLICA_FAILURE)),
        Some(message) if !known => conditions.push(ReplicaSetCondition {
            type_: Some(REPLICA_FAILURE.into()),
            status: Some("True".into()),
            reason: Some(if too_few { "FailedCreate" } else { "FailedDelete" }.into()),
            message: Some(message.into()),
            last_transition_time: Some(Time(now)),
        }),
        Some(_) => {}
    }
    Some(conditions)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_generation_is_observed_once_all_pods_created_before_are_counted() {
        let mut set = ReplicaSet::default();
        set.metadata.generation = Some(2);
        assert_eq!(observed_generation(&set, false), None);
        set.status = Some(ReplicaSetStatus { observed_generation: Some(1), ..Default::default() });
        assert_eq!(observed_generation(&set, false), Some(1));
        assert_eq!(observed_generation(&set, true), Some(2));
    }
}
