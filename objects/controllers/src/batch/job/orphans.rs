//! Removes the tracking finalizer from pods that no Job will count: their Job is deleted or
//! finished, or no longer owns them. Otherwise neither the pods nor their namespace could be
//! deleted.

use std::sync::Arc;

use controller_runtime::context::Context;
use controller_runtime::controller::{on_change, reconcile_keys};
use controller_runtime::error::ReconcileResult;
use controller_runtime::informer::{Change, Informer};
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::ownership::{controller_of, is_being_deleted};
use controller_runtime::queue::Queue;
use futures::FutureExt as _;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::Client;

use super::finalizers::{Precondition, remove_finalizer};
use super::is_managed_elsewhere;
use super::status::has_ended;
use super::view::has_finalizer;

/// The controller that removes the tracking finalizer from orphaned Job pods.
pub(super) struct Orphans {
    client: Client,
    jobs: Informer<Job>,
    pods: Informer<Pod>,
    queue: Queue<ObjectKey>,
}

impl Orphans {
    pub(super) fn new(client: Client, jobs: Informer<Job>, pods: Informer<Pod>) -> Arc<Self> {
        Arc::new(Self { client, jobs, pods, queue: Queue::new() })
    }

    /// Runs the controller until shutdown. The informers must already be synced.
    pub(super) async fn run(self: Arc<Self>, context: &Context) {
        on_change(&self.jobs, &self, |it, change| match change {
            Change::Deleted(job) => it.enqueue_pods_of(job),
            // A new Job with the same name replaced the old one so quickly that the deletion event
            // was missed.
            Change::Updated { old, new } if old.metadata.uid != new.metadata.uid => {
                it.enqueue_pods_of(old);
            }
            change if has_ended(change.object()) => it.enqueue_pods_of(change.object()),
            _ => {}
        });
        on_change(&self.pods, &self, Self::pod_changed);
        reconcile_keys(context, "job-orphans", context.workers, &self.queue, &self, |it, key| {
            it.reconcile(key).boxed()
        })
        .await;
    }

    fn enqueue_pods_of(&self, job: &Job) {
        let pods = self.pods.controlled_by(&job.metadata);
        for pod in pods.iter().filter(|pod| has_finalizer(pod)) {
            self.queue.add(ObjectKey::of(&**pod));
        }
    }

    fn pod_changed(&self, change: &Change<Pod>) {
        let pod = change.object();
        if !has_finalizer(pod) || matches!(change, Change::Deleted(_)) {
            return;
        }
        // A missing Job may simply not be in the cache yet. A creation that has timed out can take
        // effect after its Job has ended.
        let key = ObjectKey::of(&**pod);
        let is_over = |owner: &OwnerReference| {
            let job = self.jobs.get(&ObjectKey::new(&key.namespace, &owner.name));
            job.is_some_and(|it| it.metadata.uid.as_ref() == Some(&owner.uid) && has_ended(&it))
        };
        if is_being_deleted(&pod.metadata) || controller_of(&pod.metadata).is_none_or(is_over) {
            self.queue.add(key);
        }
    }

    async fn reconcile(&self, key: &ObjectKey) -> ReconcileResult {
        let Some(pod) = self.pods.get(key) else { return Ok(None) };
        let owner = controller_of(&pod.metadata);
        let job =
            owner.map(|owner| self.jobs.try_get(&ObjectKey::new(&key.namespace, &owner.name)));
        let job = job.transpose()?.flatten();
        let job = job.filter(|job| job.metadata.uid.as_ref() == owner.map(|owner| &owner.uid));
        if has_finalizer(&pod) && is_orphan(owner, job.as_deref()) {
            // A Job may adopt the pod concurrently. The precondition then fails, and the pod keeps
            // its finalizer.
            remove_finalizer(&self.client, &pod, Precondition::Unchanged).await?;
        }
        Ok(None)
    }
}

/// Returns whether no Job will count a pod with this owner reference. `job` is the referenced Job,
/// if it exists.
fn is_orphan(owner: Option<&OwnerReference>, job: Option<&Job>) -> bool {
    match (owner, job) {
        (None, _) => true,
        (Some(owner), _) if !super::is_job(owner) => false,
        (Some(_), None) => true,
        (Some(_), Some(job)) => has_ended(job) && !is_managed_elsewhere(job),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_pods_that_no_job_counts_are_orphans() {
        let owner = |kind: &str, api_version: &str| OwnerReference {
            kind: kind.into(),
            api_version: api_version.into(),
            ..OwnerReference::default()
        };
        let job = |condition: &str, managed_by: Option<&str>| -> Job {
            let condition = json!({"type": condition, "status": "True"});
            let job = json!({"spec": {"template": {}, "managedBy": managed_by},
                "status": {"conditions": [condition]}});
            serde_json::from_value(job).expect("a Job")
        };
        let of_job = owner("Job", "batch/v1");
        assert!(is_orphan(None, None));
        assert!(is_orphan(Some(&of_job), None));
        assert!(is_orphan(Some(&of_job), Some(&job("Failed", None))));
        assert!(!is_orphan(Some(&of_job), Some(&job("FailureTarget", None))));
        assert!(!is_orphan(Some(&of_job), Some(&job("Complete", Some("example.com/other")))));
        assert!(!is_orphan(Some(&owner("Job", "example.com/v1")), None));
        assert!(!is_orphan(Some(&owner("ReplicaSet", "apps/v1")), None));
    }
}
