//! In-memory state about Jobs that the informer caches do not show.
//!
//! Invariant: a Job is never evaluated with a status older than the last one that this process
//! wrote, or with a pod finalizer that this process has already removed. Either would count or run
//! a pod twice. A new Job that reuses an old name starts with empty state.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use controller_runtime::key::ObjectKey;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use parking_lot::Mutex;

use super::backoff::FailureStreak;
use super::view::has_finalizer;

/// The in-memory state of all Jobs.
#[derive(Debug, Default)]
pub(super) struct JobMemory {
    jobs: Mutex<HashMap<ObjectKey, JobRecord>>,
}

#[derive(Debug, Default)]
struct JobRecord {
    job: Option<String>,
    /// The resourceVersion of the last status that was written.
    written: u64,
    /// The UIDs of pods whose finalizer was removed.
    released: HashSet<String>,
    /// The Job's consecutive failures. `None` until the Job is first reconciled.
    streak: Option<FailureStreak>,
}

/// Returns the Job's resource version as a number. Kubernetes has allowed numeric comparison of
/// resource versions since 1.35.
fn version(job: &Job) -> u64 {
    let version = job.metadata.resource_version.as_deref();
    version.and_then(|version| version.parse().ok()).unwrap_or_default()
}

impl JobMemory {
    fn with<R>(&self, job: &Job, action: impl FnOnce(&mut JobRecord) -> R) -> R {
        let mut jobs = self.jobs.lock();
        let known = jobs.entry(ObjectKey::of(job)).or_default();
        if known.job != job.metadata.uid {
            *known = JobRecord { job: job.metadata.uid.clone(), ..JobRecord::default() };
        }
        action(known)
    }

    /// Records the resource version that a status write returned, so that older copies of the Job
    /// can be recognized.
    pub(super) fn wrote(&self, job: &Job) {
        self.with(job, |known| known.written = version(job).max(known.written));
    }

    /// Returns whether this copy of the Job is older than the last status write.
    pub(super) fn is_ahead_of(&self, job: &Job) -> bool {
        self.with(job, |known| version(job) < known.written)
    }

    /// Records that the finalizers of these pods are about to be removed.
    pub(super) fn release(&self, job: &Job, pods: &[Arc<Pod>]) {
        let uids = pods.iter().filter_map(|pod| pod.metadata.uid.clone());
        self.with(job, |known| known.released.extend(uids));
    }

    /// Records that the pod's finalizer could not be removed.
    pub(super) fn release_failed(&self, job: &Job, pod: &Pod) {
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        self.with(job, |known| known.released.remove(uid));
    }

    /// Returns the UIDs of the pods whose finalizer was removed but still appears in the cache.
    pub(super) fn released(&self, job: &Job, pods: &[Arc<Pod>]) -> HashSet<String> {
        let with_finalizer = pods.iter().filter(|pod| has_finalizer(pod));
        let with_finalizer: HashSet<_> =
            with_finalizer.filter_map(|pod| pod.metadata.uid.as_deref()).collect();
        self.with(job, |known| {
            known.released.retain(|uid| with_finalizer.contains(uid.as_str()));
            known.released.clone()
        })
    }

    /// Returns the Job's consecutive failures, initializing them with `first` if none are recorded
    /// yet.
    pub(super) fn streak(&self, job: &Job, first: impl FnOnce() -> FailureStreak) -> FailureStreak {
        self.with(job, |known| *known.streak.get_or_insert_with(first))
    }

    /// Stores the Job's consecutive failures.
    pub(super) fn set_streak(&self, job: &Job, streak: FailureStreak) {
        self.with(job, |known| known.streak = Some(streak));
    }

    /// Drops the state of a deleted Job.
    pub(super) fn forget(&self, key: &ObjectKey) {
        self.jobs.lock().remove(key);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn job(uid: &str, version: &str) -> Job {
        let meta = json!({"namespace": "n", "name": "j", "uid": uid, "resourceVersion": version});
        serde_json::from_value(json!({"metadata": meta, "spec": {"template": {}}})).expect("a Job")
    }

    fn pod(uid: &str, finalizers: &[&str]) -> Arc<Pod> {
        let pod = json!({"metadata": {"uid": uid, "finalizers": finalizers}});
        Arc::new(serde_json::from_value(pod).expect("a pod"))
    }

    #[test]
    fn cached_job_older_than_the_last_status_write_is_detected() {
        let memory = JobMemory::default();
        memory.wrote(&job("a", "10"));
        assert!(memory.is_ahead_of(&job("a", "9")) && !memory.is_ahead_of(&job("a", "10")));
        assert!(!memory.is_ahead_of(&job("b", "9")), "another Job of the same name");
    }

    #[test]
    fn finalizer_removal_is_remembered_until_the_cache_catches_up() {
        let (memory, job) = (JobMemory::default(), job("a", "1"));
        let stale = [pod("p", &[super::super::view::FINALIZER]), pod("q", &[])];
        memory.release(&job, &stale);
        assert_eq!(memory.released(&job, &stale), HashSet::from(["p".to_owned()]));
        memory.release_failed(&job, &stale[0]);
        assert!(memory.released(&job, &stale).is_empty());
    }
}
