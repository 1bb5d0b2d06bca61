//! Plans which pods a Job creates and deletes next.
//!
//! Invariants: the number of running pods never exceeds `parallelism` or the number of remaining
//! completions, and each index has at most one pod. A step either creates or deletes pods, never
//! both.
//!
//! Must not know: the API.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use controller_runtime::objects::ownership::is_being_deleted;
use controller_runtime::objects::pods;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;

use super::backoff::{FailureStreak, ended_at};
use super::indexes::IndexSet;
use super::outcome::{self, JobEnd};
use super::status::has_met_success_criteria;
use super::view::{
    FAILURES, IGNORED_FAILURES, IndexProgress, JobView, count_of, index_of, to_count,
};

/// The maximum number of pods created or deleted in one reconciliation, so that other Jobs are not
/// starved.
const BATCH_MAX: usize = 500;

/// The pods to create and to delete.
#[derive(Debug, Default)]
pub(super) struct PodChanges {
    pub(super) create: Vec<NewPod>,
    pub(super) delete: Vec<Arc<Pod>>,
    /// The delay after which the Job must be reconciled again, for example because a backoff
    /// expires.
    pub(super) requeue_after: Option<Duration>,
}

/// A pod to create.
#[derive(Debug, Clone, Default)]
pub(super) struct NewPod {
    /// The pod's completion index, if the Job is indexed.
    pub(super) index: Option<i32>,
    /// The failed pod that this pod replaces and whose failure count it inherits.
    pub(super) replaces: Option<Arc<Pod>>,
}

/// Returns the pod changes that the Job needs next. There are none while the cache lags behind
/// earlier changes (`is_current` is false). If the Job has an `end`, all its active pods are
/// deleted, but a success must be stored first.
pub(super) fn next(
    view: &JobView,
    end: Option<&JobEnd>,
    is_current: bool,
    streak: FailureStreak,
    now: Timestamp,
) -> PodChanges {
    if !is_current || (end.is_none() && is_being_deleted(&view.job.metadata)) {
        return PodChanges::default();
    }
    // Order: success is stored first. Otherwise, if that write fails, the next attempt would take
    // the deleted pods for failures, and could fail the Job.
    if end.is_some_and(|end| end.succeeded) && !has_met_success_criteria(view.job) {
        return PodChanges::default();
    }
    if end.is_some() || view.is_suspended() {
        return PodChanges { delete: view.active.clone(), ..PodChanges::default() };
    }
    let mut changes = scale(view, streak, now);
    let deadline = outcome::deadline_left(view, now).map(|left| left.unsigned_abs());
    changes.requeue_after = changes.requeue_after.into_iter().chain(deadline).min();
    changes
}

fn scale(view: &JobView, streak: FailureStreak, now: Timestamp) -> PodChanges {
    let (active, wanted) = (to_count(view.active.len()), wanted_active(view));
    let mut delete = excess_pods(view, usize::try_from(active - wanted).unwrap_or_default());
    if !delete.is_empty() {
        delete.truncate(BATCH_MAX);
        return PodChanges { delete, ..PodChanges::default() };
    }
    let leaving = if view.waits_for_termination() { view.terminating } else { 0 };
    let missing = usize::try_from(wanted - leaving - active).unwrap_or_default().min(BATCH_MAX);
    match &view.indexes {
        _ if missing == 0 => PodChanges::default(),
        // With `backoffLimitPerIndex`, each index has its own backoff.
        Some(indexes) if indexes.failed.is_some() => plan_indexed_pods(view, indexes, missing, now),
        indexes => match (streak.wait(now), indexes) {
            (Some(wait), _) => PodChanges { requeue_after: Some(wait), ..PodChanges::default() },
            (None, None) => {
                PodChanges { create: vec![NewPod::default(); missing], ..PodChanges::default() }
            }
            (None, Some(indexes)) => plan_indexed_pods(view, indexes, missing, now),
        },
    }
}

/// Returns how many pods should be running: up to `parallelism`, but no more than the remaining
/// completions.
fn wanted_active(view: &JobView) -> i32 {
    let parallelism = view.spec.parallelism.unwrap_or(1);
    match view.spec.completions {
        Some(wanted) => parallelism.min(wanted - view.succeeded).max(0),
        // Without `completions`, running pods may finish after the first success, but no new pods
        // start.
        None if view.succeeded > 0 => to_count(view.active.len()),
        None => parallelism,
    }
}

/// Plans pods for the lowest indexes that are neither running nor finished, except for indexes that
/// are still in backoff.
fn plan_indexed_pods(
    view: &JobView,
    indexes: &IndexProgress,
    missing: usize,
    now: Timestamp,
) -> PodChanges {
    let running = view.pods.iter().filter(|pod| {
        pods::is_active(pod) || (view.waits_for_termination() && pods::is_terminating(pod))
    });
    let running: IndexSet = running.filter_map(|pod| index_of(pod)).collect();
    let mut taken = indexes.succeeded.union(&running);
    if let Some(failed) = &indexes.failed {
        taken = taken.union(failed);
    }
    let mut changes = PodChanges::default();
    for index in taken.first_missing(missing, view.completions()) {
        let replaces = indexes.retried.get(&index).cloned();
        match replaces.as_ref().and_then(|pod| retry_wait(pod, now)) {
            Some(wait) => {
                changes.requeue_after =
                    Some(changes.requeue_after.map_or(wait, |least| least.min(wait)))
            }
            None => changes.create.push(NewPod { index: Some(index), replaces }),
        }
    }
    changes
}

fn retry_wait(last: &Pod, now: Timestamp) -> Option<Duration> {
    let before = count_of(last, FAILURES).saturating_add(count_of(last, IGNORED_FAILURES));
    FailureStreak::new(before.saturating_add(1), ended_at(last)).wait(now)
}

/// Returns the pods to delete: all pods without a valid index, all but one pod of each index, and
/// then further pods until there are `count`, starting with those that have made the least
/// progress.
fn excess_pods(view: &JobView, count: usize) -> Vec<Arc<Pod>> {
    let mut ranked = view.active.clone();
    ranked.sort_by_key(|pod| progress(pod));
    let mut last_of: BTreeMap<i32, usize> = BTreeMap::new();
    for (at, pod) in ranked.iter().enumerate().filter(|(_, pod)| view.is_countable(pod)) {
        last_of.extend(index_of(pod).map(|index| (index, at)));
    }
    let may_stay = |(at, pod): (usize, &Arc<Pod>)| {
        !view.is_indexed() || index_of(pod).is_some_and(|index| last_of.get(&index) == Some(&at))
    };
    let (stay, mut go): (Vec<_>, Vec<_>) =
        ranked.iter().enumerate().partition(|(at, pod)| may_stay((*at, pod)));
    let more = count.saturating_sub(go.len());
    go.extend(stay.into_iter().take(more));
    go.into_iter().map(|(_, pod)| pod.clone()).collect()
}

/// A sort key for how much progress a pod has made. The fields are compared in order.
type Progress =
    (bool, u8, bool, Reverse<Option<Timestamp>>, Reverse<i32>, Reverse<Option<Timestamp>>);

fn progress(pod: &Pod) -> Progress {
    let phase = match pods::phase(pod) {
        "Pending" => 0,
        "Running" => 2,
        _ => 1,
    };
    let ready = pods::ready_since(pod);
    let containers = pod.status.as_ref().and_then(|status| status.container_statuses.as_deref());
    let restarts = containers.unwrap_or_default().iter().map(|c| c.restart_count).max();
    let created = pod.metadata.creation_timestamp.as_ref().map(|time| time.0);
    (
        pods::node_name(pod).is_some(),
        phase,
        ready.is_some(),
        Reverse(ready),
        Reverse(restarts.unwrap_or_default()),
        Reverse(created),
    )
}
