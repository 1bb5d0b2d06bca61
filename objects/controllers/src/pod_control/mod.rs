//! Shared code for controllers that manage pods: queueing the owners affected by a pod change, and
//! creating and deleting pods in bulk.
//!
//! Invariants: a pod change updates its owner's expectations before the owner is queued. Creations
//! start with one pod and double after each successful batch, so a template that the server rejects
//! costs one request rather than hundreds. An expectation is cancelled only if its request
//! certainly had no effect.

pub(crate) mod claim;
pub(crate) mod expectations;
mod rate;

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use controller_runtime::api::{Api, ApiCall, body};
use controller_runtime::error::{Error, is_namespace_terminating, message_of};
use controller_runtime::informer::Change;
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::ownership::{controller_of, is_being_deleted};
use controller_runtime::queue::Queue;
use controller_runtime::recorder::{Recorder, Severity, reference_to};
use expectations::Expectations;
use futures::TryFutureExt as _;
use futures::stream::{self, StreamExt};
use k8s_openapi::api::core::v1::{ObjectReference, Pod, PodTemplateSpec};
use kube::api::{DeleteParams, PostParams, Preconditions};
use kube::{Client, Resource};
use rate::CreationRates;
use serde::Deserialize;

pub(crate) use rate::PodDemand;

/// The maximum number of concurrent requests. Each uses its own connection.
pub(crate) const CALLS_MAX: usize = 32;

/// The limit on the total JSON size of the templates of one owner's in-flight pod creations. A
/// single creation is always allowed. A pod in memory is tens of times larger than its JSON.
const TEMPLATE_BYTES_MAX: usize = 512 * 1024;

/// The minimum interval between two reconciliations of an owner while its pods change.
const PACE: Duration = Duration::from_millis(20);

/// The interval at which an owner that has exceeded its creation rate gets more pods.
const LIMITED_PACE: Duration = Duration::from_secs(1);

/// Maps a pod to the keys of the owners that a controller must reconcile.
pub(crate) trait PodOwners {
    /// Returns the key of the pod's controlling owner, if the owner is of this controller's kind.
    fn owner_of(&self, pod: &Pod) -> Option<ObjectKey>;

    /// Returns the keys of the owners that would adopt a pod that has no controller.
    fn adopters_of(&self, pod: &Pod) -> Vec<ObjectKey>;
}

/// The state that a controller needs to create, delete and track its pods.
pub(crate) struct OwnedPods {
    /// The client for creating and deleting pods.
    pub(crate) client: Client,
    /// Records an event for each pod.
    pub(crate) recorder: Recorder,
    /// Creations and deletions that the informer has not shown yet.
    pub(crate) expectations: Expectations,
    /// The owners to reconcile.
    pub(crate) queue: Queue<ObjectKey>,
    rates: CreationRates,
}

/// The part of a creation response that is parsed, which is only the pod's name.
#[derive(Deserialize)]
struct NewPod {
    metadata: NewPodName,
}

#[derive(Deserialize)]
struct NewPodName {
    name: String,
}

impl OwnedPods {
    /// Creates the state with no expectations and an empty queue.
    pub(crate) fn new(client: Client, recorder: Recorder) -> Self {
        Self {
            client,
            recorder,
            expectations: Expectations::default(),
            queue: Queue::paced(PACE),
            rates: CreationRates::default(),
        }
    }

    /// Returns how many of its missing pods an owner may create now, and queues it for the rest.
    pub(crate) fn limit_creations(
        &self,
        owner: &impl Resource,
        demand: PodDemand,
        missing: usize,
    ) -> usize {
        if missing == 0 {
            return 0;
        }
        let allowed = self.rates.count_allowed(owner.meta(), demand);
        if allowed < missing {
            self.queue.add_batched(ObjectKey::from_meta(owner.meta()), LIMITED_PACE);
        }
        allowed.min(missing)
    }

    /// Updates the expectations and queues the owners that a pod change affects.
    pub(crate) fn changed(&self, owners: &impl PodOwners, change: &Change<Pod>) {
        match change {
            Change::Added(pod) if is_being_deleted(&pod.metadata) => self.gone(owners, pod),
            Change::Added(pod) => match owners.owner_of(pod) {
                Some(owner) => {
                    self.rates.record_creation(&owner);
                    self.expectations.creation_seen(&owner);
                    self.queue.add(owner);
                }
                None => self.wake_adopters(owners, pod),
            },
            Change::Updated { old, new } if old.metadata.uid != new.metadata.uid => {
                self.changed(owners, &Change::Deleted(old.clone()));
                self.changed(owners, &Change::Added(new.clone()));
            }
            Change::Updated { old, new } => self.updated(owners, old, new),
            Change::Deleted(pod) => self.gone(owners, pod),
        }
    }

    fn updated(&self, owners: &impl PodOwners, old: &Pod, new: &Pod) {
        if is_being_deleted(&new.metadata) && !is_being_deleted(&old.metadata) {
            return self.gone(owners, new);
        }
        let (before, after) = (owners.owner_of(old), owners.owner_of(new));
        if before != after {
            before.into_iter().for_each(|owner| self.queue.add(owner));
        }
        match after {
            Some(owner) => self.queue.add(owner),
            None => {
                let was_owned = controller_of(&old.metadata).is_some();
                if was_owned || old.metadata.labels != new.metadata.labels {
                    self.wake_adopters(owners, new);
                }
            }
        }
    }

    fn gone(&self, owners: &impl PodOwners, pod: &Pod) {
        if let Some(owner) = owners.owner_of(pod) {
            let uid = pod.metadata.uid.as_deref().unwrap_or_default();
            self.expectations.deletion_seen(&owner, uid);
            self.queue.add(owner);
        }
    }

    fn wake_adopters(&self, owners: &impl PodOwners, pod: &Pod) {
        if controller_of(&pod.metadata).is_none() {
            owners.adopters_of(pod).into_iter().for_each(|owner| self.queue.add(owner));
        }
    }

    /// Creates `count` pods from a template. `build_pod` builds each pod from its position just
    /// before the pod is sent.
    ///
    /// *Errors*: returns the first rejection; pods that were already created are kept. A
    /// terminating namespace is not an error, because the owner is deleted with it.
    pub(crate) async fn create<K>(
        &self,
        key: &ObjectKey,
        owner: &K,
        template: &PodTemplateSpec,
        count: usize,
        build_pod: &(dyn Fn(usize) -> Pod + Sync),
    ) -> Result<(), Error>
    where
        K: Resource<DynamicType = ()>,
    {
        self.create_for(key, &reference_to(owner), template, count, build_pod).await
    }

    async fn create_for(
        &self,
        key: &ObjectKey,
        owner: &ObjectReference,
        template: &PodTemplateSpec,
        count: usize,
        build_pod: &(dyn Fn(usize) -> Pod + Sync),
    ) -> Result<(), Error> {
        if count == 0 {
            return Ok(());
        }
        let api = Api::<Pod>::namespaced(self.client.clone(), &key.namespace);
        self.expectations.expect_creations(key, owner.uid.clone(), count);
        let unknown = AtomicUsize::new(0);
        let send = |position| {
            self.create_one(owner, api.create(&PostParams::default(), &build_pod(position)))
                .inspect_err(|error| {
                    unknown.fetch_add(self.keep_expecting(key, error).into(), Relaxed);
                })
        };
        let (created, result) = slow_start(0..count, creations_max(template), send).await;
        self.expectations.cancel_creations(key, count - created - unknown.load(Relaxed));
        match result {
            Err(error) if is_namespace_terminating(&error) => Ok(()),
            other => other.map_err(Into::into),
        }
    }

    async fn create_one(
        &self,
        owner: &ObjectReference,
        call: ApiCall<Pod>,
    ) -> Result<(), kube::Error> {
        match call.returning::<NewPod>().await {
            Ok(created) => {
                let name = created.metadata.name;
                self.recorder.record(
                    owner.clone(),
                    Severity::Normal,
                    "SuccessfulCreate",
                    format!("Created pod: {name}"),
                );
                Ok(())
            }
            Err(error) => {
                if !is_namespace_terminating(&error) {
                    let message = format!("Error creating: {}", message_of(&error));
                    self.recorder.record(owner.clone(), Severity::Warning, "FailedCreate", message);
                }
                Err(error)
            }
        }
    }

    /// Deletes pods of an owner concurrently.
    ///
    /// *Errors*: fails if any pod could not be deleted. A pod that is already gone counts as
    /// deleted.
    pub(crate) async fn delete<K>(
        &self,
        key: &ObjectKey,
        owner: &K,
        pods: &[Arc<Pod>],
    ) -> Result<(), Error>
    where
        K: Resource<DynamicType = ()>,
    {
        self.delete_for(key, &reference_to(owner), pods).await
    }

    async fn delete_for(
        &self,
        key: &ObjectKey,
        owner: &ObjectReference,
        pods: &[Arc<Pod>],
    ) -> Result<(), Error> {
        let uids = pods.iter().filter_map(|pod| pod.metadata.uid.clone());
        self.expectations.expect_deletions(key, owner.uid.clone(), uids);
        let api = Api::<Pod>::namespaced(self.client.clone(), &key.namespace);
        // Collect the futures first, because the compiler cannot check the lifetimes of a stream of
        // borrowing closures.
        let calls: Vec<_> = pods.iter().map(|pod| self.delete_one(key, owner, &api, pod)).collect();
        let results: Vec<_> = stream::iter(calls).buffer_unordered(CALLS_MAX).collect().await;
        let tried = results.len();
        let mut failures = results.into_iter().filter_map(Result::err);
        match failures.next() {
            None => Ok(()),
            Some(first) => {
                let first = format!("unable to delete pods: {}", message_of(&first));
                Err(Error::Partly { failed: 1 + failures.count(), tried, first })
            }
        }
    }

    async fn delete_one(
        &self,
        key: &ObjectKey,
        owner: &ObjectReference,
        api: &Api<Pod>,
        pod: &Pod,
    ) -> Result<(), kube::Error> {
        let name = pod.metadata.name.as_deref().unwrap_or_default();
        let uid = pod.metadata.uid.clone();
        // The UID precondition prevents deleting a new pod with the same name.
        let params = DeleteParams::default()
            .preconditions(Preconditions { uid: uid.clone(), resource_version: None });
        match api.delete(name, &params).await {
            Ok(_) => {
                self.recorder.record(
                    owner.clone(),
                    Severity::Normal,
                    "SuccessfulDelete",
                    format!("Deleted pod: {name}"),
                );
                Ok(())
            }
            Err(error) => {
                if !self.keep_expecting(key, &error) {
                    self.expectations.deletion_seen(key, uid.as_deref().unwrap_or_default());
                }
                let Err(error) = api.ignore_if_gone::<()>(&pod.metadata, Err(error)).await else {
                    return Ok(());
                };
                let message = format!("Error deleting: {}", message_of(&error));
                self.recorder.record(owner.clone(), Severity::Warning, "FailedDelete", message);
                Err(error)
            }
        }
    }
}

/// Returns how many pods of this template may be created concurrently.
pub(crate) fn creations_max(template: &PodTemplateSpec) -> usize {
    (TEMPLATE_BYTES_MAX / body(template).len().max(1)).clamp(1, CALLS_MAX)
}

/// Calls `operation` for the items in batches of 1, 2, 4 and so on, until all are done or a batch
/// has a failure. Returns the number of successes and the first failure. At most `calls_max` calls
/// run concurrently.
pub(crate) async fn slow_start<T, F, R, E>(
    mut items: impl ExactSizeIterator<Item = T>,
    calls_max: usize,
    operation: F,
) -> (usize, Result<(), E>)
where
    F: Fn(T) -> R,
    R: Future<Output = Result<(), E>>,
{
    let (mut done, mut batch) = (0, 1);
    while items.len() > 0 {
        let calls = stream::iter(items.by_ref().take(batch).map(&operation));
        let (mut calls, mut failure) = (calls.buffer_unordered(calls_max), None);
        // Only the first error is kept, because an error may quote the whole pod.
        while let Some(result) = calls.next().await {
            done += usize::from(result.is_ok());
            failure = failure.or(result.err());
        }
        if let Some(error) = failure {
            return (done, Err(error));
        }
        batch *= 2;
    }
    (done, Ok(()))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn slow_start_stops_after_one_call_if_it_fails() {
        let calls = Cell::new(0);
        let reject = |_| {
            calls.set(calls.get() + 1);
            async { Err("no") }
        };
        assert_eq!(slow_start(0..500, CALLS_MAX, reject).await, (0, Err("no")));
        assert_eq!(calls.get(), 1);
    }

    #[tokio::test]
    async fn slow_start_processes_every_item_exactly_once() {
        let calls = Cell::new(0);
        let accept = |_| {
            calls.set(calls.get() + 1);
            async { Ok::<_, ()>(()) }
        };
        assert_eq!(slow_start(0..10, CALLS_MAX, accept).await, (10, Ok(())));
        assert_eq!(calls.get(), 10);
    }
}
