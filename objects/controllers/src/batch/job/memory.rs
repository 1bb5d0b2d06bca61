//! What this process knows of its Jobs beyond what its caches show.
//!
//! Invariant: a Job is not judged by a status older than the one this process wrote last, nor by a
//! pod's finalizer that this process has removed. Both would count or run something twice. Of a new
//! Job with the name of an old one nothing is known.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use controller_runtime::key::ObjectKey;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use parking_lot::Mutex;

use super::backoff::FailureStreak;
use super::view::has_finalizer;

/// What is known of all Jobs.
#[derive(Debug, Default)]
pub(super) struct JobMemory {
    jobs: Mutex<HashMap<ObjectKey, JobRecord>>,
}

#[derive(Debug, Default)]
struct JobRecord {
    job: Option<String>,
    /// The resourceVersion of the last status that was written.
    written: u64,
    /// Uids of pods whose finalizer was removed.
    released: HashSet<String>,
    /// None until the first look at the Job.
    streak: Option<FailureStreak>,
}

/// Resource versions are compared as numbers, which Kubernetes allows since 1.35.
fn version(job: &Job) -> u64 {
    let version = job.metadata.resource_version.as_deref();
    version.and_then(|version| version.parse().ok()).unwrap_or_default()
}

impl JobMemory {
    fn with<R>(&self, job: &Job, use_it: impl FnOnce(&mut JobRecord) -> R) -> R {
        let mut jobs = self.jobs.lock();
        let known = jobs.entry(ObjectKey::of(job)).or_default();
        if known.job != job.metadata.uid {
            *known = JobRecord { job: job.metadata.uid.clone(), ..JobRecord::default() };
        }
        use_it(known)
    }

    /// The server answered a write of the status with this.
    pub(super) fn wrote(&self, job: &Job) {
        self.with(job, |known| known.written = version(job).max(known.written));
    }

    /// Whether this copy of the Job is older than what was written.
    pub(super) fn is_ahead_of(&self, job: &Job) -> bool {
        self.with(job, |known| version(job) < known.written)
    }

    /// The finalizers of these pods are about to be removed.
    pub(super) fn release(&self, job: &Job, pods: &[Arc<Pod>]) {
        let uids = pods.iter().filter_map(|pod| pod.metadata.uid.clone());
        self.with(job, |known| known.released.extend(uids));
    }

    /// The pod's finalizer could not be removed.
    pub(super) fn still_holds(&self, job: &Job, pod: &Pod) {
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        self.with(job, |known| known.released.remove(uid));
    }

    /// Uids among the Job's pods that still show a finalizer that is gone.
    pub(super) fn released(&self, job: &Job, pods: &[Arc<Pod>]) -> HashSet<String> {
        let shown = pods.iter().filter(|pod| has_finalizer(pod));
        let shown: HashSet<_> = shown.filter_map(|pod| pod.metadata.uid.as_deref()).collect();
        self.with(job, |known| {
            known.released.retain(|uid| shown.contains(uid.as_str()));
            known.released.clone()
        })
    }

    /// The failures in a row, or what `first` says of them when nothing is known yet.
    pub(super) fn streak(&self, job: &Job, first: impl FnOnce() -> FailureStreak) -> FailureStreak {
        self.with(job, |known| *known.streak.get_or_insert_with(first))
    }

    /// The failures in a row have changed.
    pub(super) fn set_streak(&self, job: &Job, streak: FailureStreak) {
        self.with(job, |known| known.streak = Some(streak));
    }

    /// The Job is gone.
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
    fn a_copy_older_than_the_own_write_is_known_as_such() {
        let memory = JobMemory::default();
        memory.wrote(&job("a", "10"));
        assert!(memory.is_ahead_of(&job("a", "9")) && !memory.is_ahead_of(&job("a", "10")));
        assert!(!memory.is_ahead_of(&job("b", "9")), "another Job of the same name");
    }

    #[test]
    fn a_removed_finalizer_is_remembered_until_the_cache_shows_it() {
        let (memory, job) = (JobMemory::default(), job("a", "1"));
        let stale = [pod("p", &[super::super::view::FINALIZER]), pod("q", &[])];
        memory.release(&job, &stale);
        assert_eq!(memory.released(&job, &stale), HashSet::from(["p".to_owned()]));
        memory.still_holds(&job, &stale[0]);
        assert!(memory.released(&job, &stale).is_empty());
    }
}
