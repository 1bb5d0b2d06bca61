//! A Job and its pods at one moment, as its controller counts them.
//!
//! Invariant: a pod that holds the tracking finalizer is in no counter of the Job's status yet. One
//! without it, or whose finalizer this process has removed, is never counted again.
//!
//! Compat: Engram's first release gave its pods no finalizer, and counted those that were left. No
//! counter is therefore below the number of ended pods that are there.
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
use super::failure_policy::{PodFailure, judge};
use super::indexes::IndexSet;
use super::status;

/// Held by every pod of a Job until the pod's end is in the Job's status.
pub(super) const FINALIZER: &str = "batch.kubernetes.io/job-tracking";
/// A pod's completion index, as annotation and as label.
pub(super) const INDEX: &str = "batch.kubernetes.io/job-completion-index";
/// How often the index of a pod failed before it.
pub(super) const FAILURES: &str = "batch.kubernetes.io/job-index-failure-count";
/// How often it failed and a policy said to ignore that.
pub(super) const IGNORED_FAILURES: &str = "batch.kubernetes.io/job-index-ignored-failure-count";

/// Whether the pod holds the finalizer.
pub(super) fn has_finalizer(pod: &Pod) -> bool {
    pod.finalizers().iter().any(|finalizer| finalizer == FINALIZER)
}

/// The pod's completion index.
pub(super) fn index_of(pod: &Pod) -> Option<i32> {
    pod.annotations().get(INDEX)?.parse().ok().filter(|index| *index >= 0)
}

/// A number that an annotation of the pod gives; 0 if it gives none.
pub(super) fn count_of(pod: &Pod, annotation: &str) -> i32 {
    let count = pod.annotations().get(annotation).and_then(|count| count.parse::<i32>().ok());
    count.unwrap_or_default().max(0)
}

/// A Job and its pods at one moment.
#[derive(Debug)]
pub(super) struct JobView<'a> {
    pub(super) job: &'a Job,
    pub(super) spec: &'a JobSpec,
    /// As the server has it, with the zeros that it leaves out.
    pub(super) status: JobStatus,
    pub(super) pods: &'a [Arc<Pod>],
    /// Uids of the pods that are in no counter yet.
    tracked: HashSet<&'a str>,
    /// Pods that run or are about to.
    pub(super) active: Vec<Arc<Pod>>,
    /// Pods on their way out that may still run.
    pub(super) terminating: i32,
    /// Pods that ended and of which the status says nothing yet.
    pub(super) newly_succeeded: Vec<Arc<Pod>>,
    pub(super) newly_failed: Vec<Arc<Pod>>,
    /// Successes and failures that the counters have at least: pods without a finalizer show them.
    pub(super) counted: [i32; 2],
    /// All successes and failures that count, also those of which the status says nothing yet.
    pub(super) succeeded: i32,
    pub(super) failed: i32,
    /// For Jobs whose pods have indexes.
    pub(super) indexes: Option<IndexProgress>,
}

/// How far the indexes of a Job are.
#[derive(Debug, Default)]
pub(super) struct IndexProgress {
    pub(super) succeeded: IndexSet,
    /// Those that are not tried again; only with a limit per index.
    pub(super) failed: Option<IndexSet>,
    /// With a limit per index, the last failed pod of each index that is to be tried again. It
    /// keeps its finalizer until its successor is there, which takes over its count of failures.
    pub(super) retried: BTreeMap<i32, Arc<Pod>>,
}

impl<'a> JobView<'a> {
    /// `released` are the uids of pods whose finalizer this process has removed; `pods` may still
    /// show it.
    pub(super) fn of(
        job: &'a Job,
        spec: &'a JobSpec,
        pods: &'a [Arc<Pod>],
        released: &HashSet<String>,
    ) -> Self {
        let status = status::filled(job.status.as_ref());
        let tracked = pods.iter().filter(|pod| has_finalizer(pod)).filter_map(|pod| uid_of(pod));
        let count = |test: fn(&Pod) -> bool| pods.iter().filter(|pod| test(pod)).count();
        let mut view = Self {
            job,
            spec,
            pods,
            tracked: tracked.filter(|uid| !released.contains(*uid)).collect(),
            active: pods.iter().filter(|pod| pods::is_active(pod)).cloned().collect(),
            terminating: number(count(pods::is_terminating)),
            newly_succeeded: Vec::new(),
            newly_failed: Vec::new(),
            counted: [0; 2],
            succeeded: status.succeeded.unwrap_or_default(),
            failed: status.failed.unwrap_or_default(),
            indexes: None,
            status,
        };
        view.add_new_ends();
        if view.is_indexed() {
            let progress = view.index_progress();
            view.succeeded = progress.succeeded.len();
            view.indexes = Some(progress);
        }
        view
    }

    fn add_new_ends(&mut self) {
        let uncounted = self.status.uncounted_terminated_pods.clone().unwrap_or_default();
        let (succeeded, failed) = (uncounted.succeeded, uncounted.failed);
        let (succeeded, failed) = (succeeded.unwrap_or_default(), failed.unwrap_or_default());
        let is_new = |pod: &&Arc<Pod>, known: &[String]| {
            let is_known = || known.iter().any(|uid| Some(uid) == pod.metadata.uid.as_ref());
            self.is_tracked(pod) && self.has_place(pod) && !is_known()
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
        let shown = |phase: &str| {
            let there = pods().filter(|pod| !self.is_tracked(pod) && self.has_place(pod));
            let there = there.filter(|pod| !is_being_deleted(&pod.metadata));
            let ended = there.filter(|pod| pods::phase(pod) == phase);
            number(ended.filter(|pod| self.failure(pod) != PodFailure::Ignored).count())
        };
        let counted = [shown("Succeeded"), shown("Failed")];
        let before = |counter: i32, listed: &[String], shown: i32| {
            counter.saturating_add(number(listed.len())).max(shown)
        };
        self.succeeded = before(self.succeeded, &succeeded, counted[0]);
        self.succeeded = self.succeeded.saturating_add(number(new_successes.len()));
        self.failed = before(self.failed, &failed, counted[1]).saturating_add(number(counting));
        self.counted = counted;
        (self.newly_succeeded, self.newly_failed) = (new_successes, new_failures);
    }

    fn index_progress(&self) -> IndexProgress {
        let limit = self.completions();
        let known = |text: Option<&String>| IndexSet::parse(text.map_or("", String::as_str), limit);
        let tracked = || self.pods.iter().filter(|pod| self.is_tracked(pod) && self.has_place(pod));
        let new = tracked().filter(|pod| pods::phase(pod) == "Succeeded");
        let new: IndexSet = new.filter_map(|pod| index_of(pod)).collect();
        let succeeded = known(self.status.completed_indexes.as_ref()).with(&new);
        let Some(tries) = self.spec.backoff_limit_per_index else {
            return IndexProgress { succeeded, ..IndexProgress::default() };
        };
        let new = tracked().filter(|pod| self.fails_index(pod, tries));
        let new: IndexSet = new.filter_map(|pod| index_of(pod)).collect();
        let failed = known(self.status.failed_indexes.as_ref()).with(&new);
        let active: IndexSet = self.active.iter().filter_map(|pod| index_of(pod)).collect();
        let done = succeeded.with(&failed).with(&active);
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

    /// What the pod's failure means by the Job's policy.
    pub(super) fn failure(&self, pod: &Pod) -> PodFailure {
        judge(self.spec.pod_failure_policy.as_ref(), pod)
    }

    /// Whether the pod counts as failed. A deleted pod counts at once, because its node may be gone
    /// and never report, unless the Job says to wait for the pod to end.
    pub(super) fn has_failed(&self, pod: &Pod) -> bool {
        match pods::phase(pod) {
            "Failed" => true,
            "Succeeded" => false,
            _ => !self.waits_for_ends() && is_being_deleted(&pod.metadata),
        }
    }

    /// Whether a pod is replaced only after it has ended.
    pub(super) fn waits_for_ends(&self) -> bool {
        self.spec.pod_replacement_policy.as_deref() == Some("Failed")
    }

    /// Whether the pod is in no counter yet.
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

    /// Whether a pod with this uid is in no counter yet.
    pub(super) fn tracks(&self, uid: &str) -> bool {
        self.tracked.contains(uid)
    }

    /// These pods lost their finalizer without having to be counted.
    pub(super) fn untrack(&mut self, pods: &[Arc<Pod>]) {
        let uids: HashSet<_> = pods.iter().filter_map(|pod| uid_of(pod)).collect();
        self.tracked.retain(|uid| !uids.contains(uid));
    }

    pub(super) fn is_indexed(&self) -> bool {
        self.spec.completion_mode.as_deref() == Some("Indexed")
    }

    /// How many successes are wanted; 0 where the first one is enough.
    pub(super) fn completions(&self) -> i32 {
        self.spec.completions.unwrap_or_default()
    }

    /// Whether the pod counts at all: in a Job with indexes, only with one of them.
    pub(super) fn has_place(&self, pod: &Pod) -> bool {
        !self.is_indexed() || index_of(pod).is_some_and(|index| index < self.completions())
    }

    pub(super) fn is_suspended(&self) -> bool {
        self.spec.suspend.unwrap_or_default()
    }

    /// Whether the Job runs again after a suspension, and its status does not say so yet.
    pub(super) fn is_resuming(&self) -> bool {
        !self.is_suspended() && status::holds(&self.status, "Suspended")
    }

    /// Since when the Job has run without a suspension.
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

/// A count of pods, as a status has it.
pub(super) fn number(count: usize) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}
