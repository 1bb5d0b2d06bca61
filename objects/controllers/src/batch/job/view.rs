//! A snapshot of a Job and its pods, classified for counting.
//!
//! Invariant: a pod that has the tracking finalizer is not yet included in any counter of the Job's
//! status. A pod without the finalizer, or whose finalizer this process has removed, is never
//! counted again.
//!
//! Compat: Engram's first release added no finalizer to pods and counted the pods that still
//! existed. A counter is therefore never lower than the number of existing finished pods.
//!
//! Must not know: the API.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use controller_runtime::objects::ownership::is_being_deleted;
use controller_runtime::objects::pods;
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{Job, JobSpec, JobStatus};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

use super::backoff::{FailureStreak, ended_at};
use super::failure_policy::{PodFailure, classify_failure};
use super::indexes::IndexSet;
use super::status;

/// The finalizer that every pod of a Job keeps until its result is recorded in the Job's status.
pub(super) const FINALIZER: &str = "batch.kubernetes.io/job-tracking";
/// The annotation and label key for a pod's completion index.
pub(super) const INDEX: &str = "batch.kubernetes.io/job-completion-index";
/// The annotation that counts how often the pod's index failed before this pod was created.
pub(super) const FAILURES: &str = "batch.kubernetes.io/job-index-failure-count";
/// The annotation that counts the failures of the pod's index that the pod failure policy ignored.
pub(super) const IGNORED_FAILURES: &str = "batch.kubernetes.io/job-index-ignored-failure-count";

/// Returns whether the pod has the tracking finalizer.
pub(super) fn has_finalizer(pod: &Pod) -> bool {
    pod.finalizers().iter().any(|finalizer| finalizer == FINALIZER)
}

/// Returns the pod's completion index.
pub(super) fn index_of(pod: &Pod) -> Option<i32> {
    pod.annotations().get(INDEX)?.parse().ok().filter(|index| *index >= 0)
}

/// Returns the count stored in an annotation of the pod, or 0 if it is missing or invalid.
pub(super) fn count_of(pod: &Pod, annotation: &str) -> i32 {
    let count = pod.annotations().get(annotation).and_then(|count| count.parse::<i32>().ok());
    count.unwrap_or_default().max(0)
}

/// A snapshot of a Job and its pods.
#[derive(Debug)]
pub(super) struct JobView<'a> {
    pub(super) job: &'a Job,
    pub(super) spec: &'a JobSpec,
    /// The stored status, with the zero values that the server omits filled in.
    pub(super) status: JobStatus,
    pub(super) pods: &'a [Arc<Pod>],
    /// The UIDs of the pods that are not yet included in a status counter.
    tracked: HashSet<&'a str>,
    /// The pods that are pending or running.
    pub(super) active: Vec<Arc<Pod>>,
    /// The number of pods that are being deleted but may still be running.
    pub(super) terminating: i32,
    /// The finished pods that are not yet recorded in the status.
    pub(super) newly_succeeded: Vec<Arc<Pod>>,
    pub(super) newly_failed: Vec<Arc<Pod>>,
    /// Lower bounds for the succeeded and failed counters, derived from the finished pods that have
    /// no finalizer.
    pub(super) counted: [i32; 2],
    /// The total numbers of succeeded and failed pods, including pods that are not yet recorded in
    /// the status.
    pub(super) succeeded: i32,
    pub(super) failed: i32,
    /// The progress of the completion indexes, if the Job is indexed.
    pub(super) indexes: Option<IndexProgress>,
}

/// The succeeded, failed and retried completion indexes of a Job.
#[derive(Debug, Default)]
pub(super) struct IndexProgress {
    pub(super) succeeded: IndexSet,
    /// The indexes that have failed and are not retried. Set only with `backoffLimitPerIndex`.
    pub(super) failed: Option<IndexSet>,
    /// With `backoffLimitPerIndex`, the last failed pod of each index that will be retried. The pod
    /// keeps its finalizer until its replacement exists and has inherited its failure count.
    pub(super) retried: BTreeMap<i32, Arc<Pod>>,
}

impl<'a> JobView<'a> {
    /// Builds the snapshot. `released` holds the UIDs of pods whose finalizer this process has
    /// removed, although `pods` may still show it.
    pub(super) fn new(
        job: &'a Job,
        spec: &'a JobSpec,
        pods: &'a [Arc<Pod>],
        released: &HashSet<String>,
    ) -> Self {
        let status = status::with_defaults(job.status.as_ref());
        let tracked = pods.iter().filter(|pod| has_finalizer(pod)).filter_map(|pod| uid_of(pod));
        let count = |test: fn(&Pod) -> bool| pods.iter().filter(|pod| test(pod)).count();
        let mut view = Self {
            job,
            spec,
            pods,
            tracked: tracked.filter(|uid| !released.contains(*uid)).collect(),
            active: pods.iter().filter(|pod| pods::is_active(pod)).cloned().collect(),
            terminating: to_count(count(pods::is_terminating)),
            newly_succeeded: Vec::new(),
            newly_failed: Vec::new(),
            counted: [0; 2],
            succeeded: status.succeeded.unwrap_or_default(),
            failed: status.failed.unwrap_or_default(),
            indexes: None,
            status,
        };
        view.add_newly_finished();
        if view.is_indexed() {
            let progress = view.index_progress();
            view.succeeded = progress.succeeded.len();
            view.indexes = Some(progress);
        }
        view
    }

    fn add_newly_finished(&mut self) {
        let uncounted = self.status.uncounted_terminated_pods.clone().unwrap_or_default();
        let (succeeded, failed) = (uncounted.succeeded, uncounted.failed);
        let (succeeded, failed) = (succeeded.unwrap_or_default(), failed.unwrap_or_default());
        let is_new = |pod: &&Arc<Pod>, known: &[String]| {
            let is_known = || known.iter().any(|uid| Some(uid) == pod.metadata.uid.as_ref());
            self.is_tracked(pod) && self.is_countable(pod) && !is_known()
        };
        let pods = || self.pods.iter();
        let new_successes: Vec<_> = pods()
            .filter(|pod| pods::phase(pod) == "Succeeded" && is_new(pod, &succeeded))
            .cloned()
            .collect();
        let new_failures: Vec<_> =
            pods().filter(|pod| self.has_failed(pod) && is_new(pod, &failed)).cloned().collect();
        let counting = new_failures.iter().filter(|pod| self.failure(pod) != PodFailure::Ignored);
        let counting = counting.count();
        let existing = |phase: &str| {
            let untracked = pods().filter(|pod| !self.is_tracked(pod) && self.is_countable(pod));
            let untracked = untracked.filter(|pod| !is_being_deleted(&pod.metadata));
            let ended = untracked.filter(|pod| pods::phase(pod) == phase);
            to_count(ended.filter(|pod| self.failure(pod) != PodFailure::Ignored).count())
        };
        // A Job that succeeds releases its running pods, which can fail before they are deleted.
        let failures =
            if status::has_met_success_criteria(self.job) { 0 } else { existing("Failed") };
        let counted = [existing("Succeeded"), failures];
        let before = |counter: i32, listed: &[String], existing: i32| {
            counter.saturating_add(to_count(listed.len())).max(existing)
        };
        self.succeeded = before(self.succeeded, &succeeded, counted[0]);
        self.succeeded = self.succeeded.saturating_add(to_count(new_successes.len()));
        self.failed = before(self.failed, &failed, counted[1]).saturating_add(to_count(counting));
        self.counted = counted;
        (self.newly_succeeded, self.newly_failed) = (new_successes, new_failures);
    }

    fn index_progress(&self) -> IndexProgress {
        let limit = self.completions();
        let known = |text: Option<&String>| IndexSet::parse(text.map_or("", String::as_str), limit);
        let tracked =
            || self.pods.iter().filter(|pod| self.is_tracked(pod) && self.is_countable(pod));
        let new = tracked().filter(|pod| pods::phase(pod) == "Succeeded");
        // An index keeps its first result, because the server rejects a status in which it has
        // both. A deleted pod counts as failed, and may still succeed.
        let failed = known(self.status.failed_indexes.as_ref());
        let new = new.filter_map(|pod| index_of(pod));
        let new: IndexSet = new.filter(|index| !failed.contains(*index)).collect();
        let succeeded = known(self.status.completed_indexes.as_ref()).union(&new);
        let Some(tries) = self.spec.backoff_limit_per_index else {
            return IndexProgress { succeeded, ..IndexProgress::default() };
        };
        let new = tracked().filter(|pod| self.fails_index(pod, tries));
        let new = new.filter_map(|pod| index_of(pod));
        let failed = failed.union(&new.filter(|index| !succeeded.contains(*index)).collect());
        let active: IndexSet = self.active.iter().filter_map(|pod| index_of(pod)).collect();
        let done = succeeded.union(&failed).union(&active);
        let mut retried: BTreeMap<i32, Arc<Pod>> = BTreeMap::new();
        for pod in tracked().filter(|pod| self.has_failed(pod)) {
            let Some(index) = index_of(pod).filter(|index| !done.contains(*index)) else {
                continue;
            };
            let later = |last: &Arc<Pod>| order_of_failure(last) <= order_of_failure(pod);
            if retried.get(&index).is_none_or(later) {
                retried.insert(index, pod.clone());
            }
        }
        IndexProgress { succeeded, failed: Some(failed), retried }
    }

    fn fails_index(&self, pod: &Pod, tries: i32) -> bool {
        self.has_failed(pod)
            && match self.failure(pod) {
                PodFailure::FailsIndex => true,
                PodFailure::Ignored => false,
                _ => count_of(pod, FAILURES) >= tries,
            }
    }

    /// Evaluates the Job's pod failure policy for the pod.
    pub(super) fn failure(&self, pod: &Pod) -> PodFailure {
        classify_failure(self.spec.pod_failure_policy.as_ref(), pod)
    }

    /// Returns whether the pod counts as failed. A deleted pod counts immediately, because its node
    /// may be gone and never report, unless the Job's replacement policy waits for the pod to
    /// terminate.
    pub(super) fn has_failed(&self, pod: &Pod) -> bool {
        match pods::phase(pod) {
            "Failed" => true,
            "Succeeded" => false,
            _ => !self.waits_for_termination() && is_being_deleted(&pod.metadata),
        }
    }

    /// Returns whether a pod is replaced only after it has fully terminated (`podReplacementPolicy:
    /// Failed`).
    pub(super) fn waits_for_termination(&self) -> bool {
        self.spec.pod_replacement_policy.as_deref() == Some("Failed")
    }

    /// Returns whether the pod is not yet included in a status counter.
    pub(super) fn is_tracked(&self, pod: &Pod) -> bool {
        uid_of(pod).is_some_and(|uid| self.tracked.contains(uid))
    }

    /// Rebuilds the failure streak from the counted pods, for a process that did not see them end.
    pub(super) fn earlier_streak(&self) -> FailureStreak {
        let counted = |failed: bool| -> Vec<_> {
            let ended = self.pods.iter().filter(|pod| pods::is_finished(pod));
            let counted =
                ended.filter(|pod| !self.is_tracked(pod) && self.has_failed(pod) == failed);
            counted.cloned().collect()
        };
        FailureStreak::default().after(&counted(false), &counted(true))
    }

    /// Returns whether the pod with this UID is not yet included in a status counter.
    pub(super) fn tracks(&self, uid: &str) -> bool {
        self.tracked.contains(uid)
    }

    /// Stops tracking pods whose finalizer was removed without counting them.
    pub(super) fn untrack(&mut self, pods: &[Arc<Pod>]) {
        let uids: HashSet<_> = pods.iter().filter_map(|pod| uid_of(pod)).collect();
        self.tracked.retain(|uid| !uids.contains(uid));
    }

    pub(super) fn is_indexed(&self) -> bool {
        self.spec.completion_mode.as_deref() == Some("Indexed")
    }

    /// Returns the required number of completions, or 0 if the first success completes the Job.
    pub(super) fn completions(&self) -> i32 {
        self.spec.completions.unwrap_or_default()
    }

    /// Returns whether the pod counts for the Job at all. In an indexed Job, only pods with a valid
    /// index count.
    pub(super) fn is_countable(&self, pod: &Pod) -> bool {
        !self.is_indexed() || index_of(pod).is_some_and(|index| index < self.completions())
    }

    pub(super) fn is_suspended(&self) -> bool {
        self.spec.suspend.unwrap_or_default()
    }

    /// Returns whether the Job has been resumed but its status still reports it as suspended.
    pub(super) fn is_resuming(&self) -> bool {
        !self.is_suspended() && status::is_condition_true(&self.status, "Suspended")
    }

    /// Returns the time since which the Job has been running without suspension, or `None` if it is
    /// suspended.
    pub(super) fn started(&self, now: Timestamp) -> Option<Timestamp> {
        let known = self.status.start_time.as_ref().map(|time| time.0);
        match self.is_suspended() {
            true => None,
            false if self.is_resuming() => Some(now),
            false => Some(known.unwrap_or(now)),
        }
    }
}

fn order_of_failure(pod: &Pod) -> (i32, Timestamp) {
    (count_of(pod, FAILURES).saturating_add(count_of(pod, IGNORED_FAILURES)), ended_at(pod))
}

fn uid_of(pod: &Pod) -> Option<&str> {
    pod.metadata.uid.as_deref()
}

/// Converts a pod count to the `i32` that status fields use.
pub(super) fn to_count(count: usize) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}
