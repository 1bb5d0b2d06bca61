//! Deletes a finished Job and its pods once `ttlSecondsAfterFinished` has passed.
//!
//! Invariant: the deletion has a precondition on the resource version that was read, so a TTL that
//! was raised in the meantime is honoured.

use std::sync::Arc;

use controller_runtime::api::Api;
use controller_runtime::clock::Clock;
use controller_runtime::context::Context;
use controller_runtime::controller::{queue_changes, reconcile_keys};
use controller_runtime::error::ReconcileResult;
use controller_runtime::informer::Informer;
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::ownership::is_being_deleted;
use controller_runtime::queue::Queue;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::Job;
use kube::api::{DeleteParams, Preconditions};
use kube::{Client, ResourceExt};

use super::job::terminal_condition;

/// Runs the TTL-after-finished controller until shutdown.
pub async fn run(context: Context) {
    let controller = Arc::new(JobExpiry {
        clock: context.clock,
        client: context.client.clone(),
        jobs: context.informer(),
    });
    let (queue, workers) = (Queue::new(), context.workers);
    queue_changes(&controller.jobs, &queue, |change| expiry(change.object()).is_some());
    reconcile_keys(&context, "ttl-after-finished", workers, &queue, &controller, |it, key| {
        Box::pin(it.reconcile(key))
    })
    .await;
}

struct JobExpiry {
    client: Client,
    jobs: Informer<Job>,
    clock: Clock,
}

impl JobExpiry {
    async fn reconcile(&self, key: &ObjectKey) -> ReconcileResult {
        let Some(job) = self.jobs.try_get(key)? else { return Ok(None) };
        let Some(expiry) = expiry(&job) else { return Ok(None) };
        let left = expiry.duration_since(self.clock.now());
        if left.is_positive() {
            return Ok(Some(left.unsigned_abs()));
        }
        let unchanged = Preconditions { uid: job.uid(), resource_version: job.resource_version() };
        let params = DeleteParams::foreground().preconditions(unchanged);
        let api = Api::<Job>::namespaced(self.client.clone(), &key.namespace);
        api.ignore_if_gone(&job.metadata, api.delete(&key.name, &params).await).await?;
        Ok(None)
    }
}

fn expiry(job: &Job) -> Option<Timestamp> {
    let ttl = SignedDuration::from_secs(job.spec.as_ref()?.ttl_seconds_after_finished?.into());
    let end = terminal_condition(job.status.as_ref()?)?.last_transition_time.as_ref()?;
    end.0.checked_add(ttl).ok().filter(|_| !is_being_deleted(&job.metadata))
}
