//! Computes the status of a Job and decides which pods it counts.
//!
//! Invariants: a finished pod is first listed in `uncountedTerminatedPods`, then loses its
//! finalizer, and then moves to a counter. If a controller stops between two steps, the next
//! controller resumes there, so every pod is counted exactly once. Indexes need no such list,
//! because recording an index twice changes nothing. A Job first gets an interim condition
//! (`SuccessCriteriaMet`, `FailureTarget`), and gets its terminal condition (`Complete`, `Failed`)
//! only when every pod is counted and none is running.
//!
//! Must not know: the API.

use std::sync::Arc;

use controller_runtime::objects::ownership::is_being_deleted;
use controller_runtime::objects::pods;
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{Job, JobCondition, JobStatus, UncountedTerminatedPods};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::{Value, json};

use super::failure_policy::PodFailure;
use super::outcome::JobEnd;
use super::view::{JobView, index_of, to_count};

/// The maximum number of UIDs in `uncountedTerminatedPods`. The list is bounded because it is
/// stored with every version of the Job.
const UNCOUNTED_MAX: usize = 500;

/// The results of the current reconciliation that affect the Job's status.
#[derive(Debug, Default)]
pub(super) struct JobProgress {
    /// The Job's outcome, if the Job is finishing.
    pub(super) end: Option<JobEnd>,
    /// Whether the caches showed all earlier pod changes, so that this reconciliation was able to
    /// act.
    pub(super) is_current: bool,
    /// Whether any pod creation or deletion failed.
    pub(super) has_failures: bool,
    pub(super) created: usize,
    pub(super) deleted: Vec<Arc<Pod>>,
}

/// The status to write, and the pods that lose their finalizer after it is written.
#[derive(Debug)]
pub(super) struct StatusUpdate {
    pub(super) status: JobStatus,
    pub(super) counted: Vec<Arc<Pod>>,
}

/// Computes the Job's status after the actions in `progress`.
pub(super) fn compute(view: &JobView, progress: JobProgress, now: Timestamp) -> StatusUpdate {
    let mut status = view.status.clone();
    let gone = to_count(progress.deleted.len());
    let active = to_count(view.active.len()) - gone + to_count(progress.created);
    let ready = |pods: &[Arc<Pod>]| to_count(pods.iter().filter(|pod| pods::is_ready(pod)).count());
    status.active = Some(active);
    status.ready = Some(ready(&view.active) - ready(&progress.deleted));
    status.terminating = Some(view.terminating + gone);
    let is_decided = progress.end.is_some();
    let end = progress.end.or_else(|| is_completed(view, active).then(JobEnd::completed));
    let end = end.filter(|_| progress.is_current && !progress.has_failures);
    let goes_on = end.is_none() && !is_decided && !is_being_deleted(&view.job.metadata);
    if goes_on && progress.is_current {
        suspend_or_resume(&mut status, view, now);
    }
    if status.start_time.is_none() && !view.is_suspended() {
        status.start_time = Some(Time(now));
    }
    // If the outcome cannot be written to the status yet, release no pods: a pod may be the only
    // evidence of that outcome.
    let counted = if is_decided && end.is_none() {
        Vec::new()
    } else {
        count_finished_pods(view, &end, &mut status)
    };
    if let Some(indexes) = &view.indexes {
        status.succeeded = Some(indexes.succeeded.len());
        status.completed_indexes =
            Some(indexes.succeeded.to_string()).filter(|text| !text.is_empty());
        status.failed_indexes = indexes.failed.as_ref().map(ToString::to_string);
    }
    if let Some(end) = end {
        finish(&mut status, view, &end, counted.is_empty(), now);
    }
    StatusUpdate { status, counted }
}

fn is_completed(view: &JobView, active: i32) -> bool {
    active == 0 && view.succeeded >= view.spec.completions.unwrap_or(1)
}

fn suspend_or_resume(status: &mut JobStatus, view: &JobView, now: Timestamp) {
    if view.is_suspended() {
        set_condition(status, "Suspended", "True", "JobSuspended", "Job suspended", now);
        // The active deadline restarts when the Job is resumed.
        status.start_time = None;
    } else if view.is_resuming() {
        set_condition(status, "Suspended", "False", "JobResumed", "Job resumed", now);
        status.start_time = Some(Time(now));
    }
}

/// Advances every finished pod by one step of the counting protocol. Returns the pods whose
/// finalizer can now be removed.
fn count_finished_pods(
    view: &JobView,
    end: &Option<JobEnd>,
    status: &mut JobStatus,
) -> Vec<Arc<Pod>> {
    let lists = status.uncounted_terminated_pods.take().unwrap_or_default();
    let mut uncounted = [lists.succeeded.unwrap_or_default(), lists.failed.unwrap_or_default()];
    let counters = [&mut status.succeeded, &mut status.failed];
    for ((uids, counter), least) in uncounted.iter_mut().zip(counters).zip(view.counted) {
        let before = uids.len();
        uids.retain(|uid| view.tracks(uid));
        let moved = to_count(before - uids.len());
        *counter = Some(counter.unwrap_or_default().saturating_add(moved).max(least));
    }
    let mut counted = Vec::new();
    for pod in view.pods.iter().filter(|pod| may_be_released(view, end, pod)) {
        let uid = pod.metadata.uid.clone().unwrap_or_default();
        let [succeeded, failed] = &mut uncounted;
        if !succeeded.contains(&uid) && !failed.contains(&uid) {
            let has_succeeded = pods::phase(pod) == "Succeeded";
            let has_failed = !has_succeeded && counts_as_failed(view, end, pod);
            // The other pods must not wait: once they are deleted, they would count as failed.
            let is_full = counted.len().max(succeeded.len() + failed.len()) >= UNCOUNTED_MAX;
            if is_full && (has_succeeded || has_failed) {
                continue;
            }
            if has_succeeded {
                succeeded.extend((!view.is_indexed()).then_some(uid));
            } else if has_failed {
                failed.push(uid);
            }
        }
        counted.push(pod.clone());
    }
    let [succeeded, failed] = uncounted.map(|uids| Some(uids).filter(|uids| !uids.is_empty()));
    status.uncounted_terminated_pods = Some(UncountedTerminatedPods { failed, succeeded });
    counted
}

/// Returns whether the pod's tracking finalizer is no longer needed.
fn may_be_released(view: &JobView, end: &Option<JobEnd>, pod: &Pod) -> bool {
    let is_retried = || {
        let last = view.indexes.as_ref().and_then(|all| all.retried.get(&index_of(pod)?));
        last.is_some_and(|last| last.metadata.uid == pod.metadata.uid)
    };
    view.is_tracked(pod)
        && (end.is_some()
            || is_being_deleted(&view.job.metadata)
            || pods::phase(pod) == "Succeeded"
            || (view.has_failed(pod) && !is_retried()))
}

/// Returns whether the pod counts as failed. Pods that are stopped because the Job failed count as
/// failed; pods that are stopped because the Job succeeded do not.
fn counts_as_failed(view: &JobView, end: &Option<JobEnd>, pod: &Pod) -> bool {
    (view.has_failed(pod) || end.as_ref().is_some_and(|end| !end.succeeded))
        && view.is_countable(pod)
        && view.failure(pod) != PodFailure::Ignored
}

/// Sets the Job's interim condition. In a later reconciliation, once all pods are `counted`, sets
/// the terminal condition.
fn finish(status: &mut JobStatus, view: &JobView, end: &JobEnd, counted: bool, now: Timestamp) {
    let (target, last) = match end.succeeded {
        true => ("SuccessCriteriaMet", "Complete"),
        false => ("FailureTarget", "Failed"),
    };
    let has_interim_condition = is_condition_true(&view.status, target);
    if !has_interim_condition {
        return set_condition(status, target, "True", &end.reason, &end.message, now);
    }
    let lists = status.uncounted_terminated_pods.clone().unwrap_or_default();
    let counted = counted && lists.succeeded.is_none() && lists.failed.is_none();
    if counted && status.terminating == Some(0) && status.active == Some(0) {
        set_condition(status, last, "True", &end.reason, &end.message, now);
        if end.succeeded {
            status.completion_time = Some(Time(now));
        }
    }
}

fn set_condition(
    status: &mut JobStatus,
    type_: &str,
    value: &str,
    reason: &str,
    message: &str,
    now: Timestamp,
) {
    let new = JobCondition {
        type_: type_.into(),
        status: value.into(),
        reason: Some(reason.into()),
        message: Some(message.into()),
        last_probe_time: Some(Time(now)),
        last_transition_time: Some(Time(now)),
    };
    let conditions = status.conditions.get_or_insert_default();
    match conditions.iter_mut().find(|old| old.type_ == type_) {
        Some(old)
            if (&old.status, &old.reason, &old.message)
                == (&new.status, &new.reason, &new.message) => {}
        Some(old) => *old = new,
        None => conditions.push(new),
    }
}

/// Returns the condition of the given type.
pub(super) fn condition<'s>(status: &'s JobStatus, type_: &str) -> Option<&'s JobCondition> {
    status.conditions.iter().flatten().find(|condition| condition.type_ == type_)
}

/// Returns whether the condition exists and has the status `True`.
pub(super) fn is_condition_true(status: &JobStatus, type_: &str) -> bool {
    condition(status, type_).is_some_and(|condition| condition.status == "True")
}

/// Returns the Job's `Complete` or `Failed` condition, if the Job has finished.
pub(crate) fn terminal_condition(status: &JobStatus) -> Option<&JobCondition> {
    ["Complete", "Failed"]
        .into_iter()
        .find_map(|type_| condition(status, type_).filter(|condition| condition.status == "True"))
}

/// Returns whether the Job has completed or failed.
pub(super) fn has_ended(job: &Job) -> bool {
    job.status.as_ref().is_some_and(|status| terminal_condition(status).is_some())
}

/// Returns whether the stored status says that the Job succeeds, which is final.
pub(super) fn has_met_success_criteria(job: &Job) -> bool {
    job.status.as_ref().is_some_and(|status| is_condition_true(status, "SuccessCriteriaMet"))
}

/// Returns the status with the zero values that the server omits filled in, so that it can be
/// compared with a computed status.
pub(super) fn with_defaults(status: Option<&JobStatus>) -> JobStatus {
    let status = status.cloned().unwrap_or_default();
    JobStatus {
        active: Some(status.active.unwrap_or_default()),
        succeeded: Some(status.succeeded.unwrap_or_default()),
        failed: Some(status.failed.unwrap_or_default()),
        conditions: Some(status.conditions.unwrap_or_default()),
        uncounted_terminated_pods: Some(status.uncounted_terminated_pods.unwrap_or_default()),
        ..status
    }
}

/// Returns the status as a merge patch, in which unset fields are null so that they are removed.
pub(super) fn patch(status: &JobStatus) -> Value {
    let lists = status.uncounted_terminated_pods.clone().unwrap_or_default();
    json!({
        "active": status.active,
        "completedIndexes": status.completed_indexes,
        "completionTime": status.completion_time,
        "conditions": status.conditions,
        "failed": status.failed,
        "failedIndexes": status.failed_indexes,
        "ready": status.ready,
        "startTime": status.start_time,
        "succeeded": status.succeeded,
        "terminating": status.terminating,
        "uncountedTerminatedPods": {"succeeded": lists.succeeded, "failed": lists.failed},
    })
}
