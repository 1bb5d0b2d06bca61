//! The status of a Job, and which of its pods are counted by it.
//!
//! Invariants: a pod that ended first stands in `uncountedTerminatedPods`; then it loses its
//! finalizer; then it moves to a counter. If a controller stops between two steps, the next one
//! goes on there and counts no pod twice or never. Indexes need no such list, as counting one twice
//! changes nothing. A Job first shows that it will end (`SuccessCriteriaMet`, `FailureTarget`), and
//! its end (`Complete`, `Failed`) only when every pod is counted and none runs any more.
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

use super::ending::JobEnd;
use super::failure_policy::PodFailure;
use super::view::{JobView, index_of, number};

/// At most so many pods are listed by their uid, as they are part of each version of the Job.
const UNCOUNTED_MAX: usize = 500;

/// What was done for a Job just now, on which its status depends.
#[derive(Debug, Default)]
pub(super) struct JobProgress {
    /// The Job ends.
    pub(super) end: Option<JobEnd>,
    /// The caches show all that was done before this, so that something could be done now.
    pub(super) is_current: bool,
    /// Some of it failed.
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

/// The status after what was done.
pub(super) fn after(view: &JobView, progress: JobProgress, now: Timestamp) -> StatusUpdate {
    let mut status = view.status.clone();
    let gone = number(progress.deleted.len());
    let active = number(view.active.len()) - gone + number(progress.created);
    let ready = |pods: &[Arc<Pod>]| number(pods.iter().filter(|pod| pods::is_ready(pod)).count());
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
    // An end that cannot be shown yet may be known from a pod alone, which must not go before.
    let counted =
        if is_decided && end.is_none() { Vec::new() } else { count(view, &end, &mut status) };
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
        set(status, "Suspended", "True", "JobSuspended", "Job suspended", now);
        // Its deadline begins anew when it is resumed.
        status.start_time = None;
    } else if view.is_resuming() {
        set(status, "Suspended", "False", "JobResumed", "Job resumed", now);
        status.start_time = Some(Time(now));
    }
}

/// Takes the next step with every pod that has ended; gives those that lose their finalizer now.
fn count(view: &JobView, end: &Option<JobEnd>, status: &mut JobStatus) -> Vec<Arc<Pod>> {
    let lists = status.uncounted_terminated_pods.take().unwrap_or_default();
    let mut uncounted = [lists.succeeded.unwrap_or_default(), lists.failed.unwrap_or_default()];
    let counters = [&mut status.succeeded, &mut status.failed];
    for ((uids, counter), least) in uncounted.iter_mut().zip(counters).zip(view.counted) {
        let before = uids.len();
        uids.retain(|uid| view.tracks(uid));
        let moved = number(before - uids.len());
        *counter = Some(counter.unwrap_or_default().saturating_add(moved).max(least));
    }
    let mut counted = Vec::new();
    for pod in view.pods.iter().filter(|pod| may_be_released(view, end, pod)) {
        let uid = pod.metadata.uid.clone().unwrap_or_default();
        let [succeeded, failed] = &mut uncounted;
        if !succeeded.contains(&uid) && !failed.contains(&uid) {
            if counted.len().max(succeeded.len() + failed.len()) >= UNCOUNTED_MAX {
                continue;
            }
            if pods::phase(pod) == "Succeeded" {
                succeeded.extend((!view.is_indexed()).then_some(uid));
            } else if counts_as_failed(view, end, pod) {
                failed.push(uid);
            }
        }
        counted.push(pod.clone());
    }
    let [succeeded, failed] = uncounted.map(|uids| Some(uids).filter(|uids| !uids.is_empty()));
    status.uncounted_terminated_pods = Some(UncountedTerminatedPods { failed, succeeded });
    counted
}

/// Whether the pod's finalizer has done its work.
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

/// A failed Job counts the pods that it stopped as failed, one that succeeded does not.
fn counts_as_failed(view: &JobView, end: &Option<JobEnd>, pod: &Pod) -> bool {
    (view.has_failed(pod) || end.as_ref().is_some_and(|end| !end.succeeded))
        && view.has_place(pod)
        && view.failure(pod) != PodFailure::Ignored
}

/// Shows that the Job will end, and later, when all is `counted`, that it has.
fn finish(status: &mut JobStatus, view: &JobView, end: &JobEnd, counted: bool, now: Timestamp) {
    let (target, last) = match end.succeeded {
        true => ("SuccessCriteriaMet", "Complete"),
        false => ("FailureTarget", "Failed"),
    };
    let was_shown = holds(&view.status, target);
    if !was_shown {
        return set(status, target, "True", &end.reason, &end.message, now);
    }
    let lists = status.uncounted_terminated_pods.clone().unwrap_or_default();
    let counted = counted && lists.succeeded.is_none() && lists.failed.is_none();
    if counted && status.terminating == Some(0) && status.active == Some(0) {
        set(status, last, "True", &end.reason, &end.message, now);
        if end.succeeded {
            status.completion_time = Some(Time(now));
        }
    }
}

fn set(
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

/// A condition by its type.
pub(super) fn condition<'s>(status: &'s JobStatus, type_: &str) -> Option<&'s JobCondition> {
    status.conditions.iter().flatten().find(|condition| condition.type_ == type_)
}

/// Whether the condition is there and true.
pub(super) fn holds(status: &JobStatus, type_: &str) -> bool {
    condition(status, type_).is_some_and(|condition| condition.status == "True")
}

/// The condition by which the Job has ended, if it has.
pub(crate) fn end_of(status: &JobStatus) -> Option<&JobCondition> {
    ["Complete", "Failed"]
        .into_iter()
        .find_map(|type_| condition(status, type_).filter(|condition| condition.status == "True"))
}

/// Whether the Job has ended.
pub(super) fn has_ended(job: &Job) -> bool {
    job.status.as_ref().is_some_and(|status| end_of(status).is_some())
}

/// The status as the server sends it, with the zeros that it leaves out, to be compared.
pub(super) fn filled(status: Option<&JobStatus>) -> JobStatus {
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

/// The status as a merge patch, which takes away the fields that the status does not have.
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
