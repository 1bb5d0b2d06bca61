//! The Job controller, which runs pods to completion with a given parallelism and number of
//! completions.
//!
//! One reconciliation classifies the Job's pods (`view`), decides whether the Job finishes
//! (`outcome`) or else which pods it needs (`plan`), applies that plan, and writes the status
//! (`status`), which counts each pod exactly once.
//!
//! Invariants: the controller makes no decision until it has observed its own writes to the Job,
//! and creates or deletes no pods until it has observed its own creations and deletions. A pod's
//! finalizer is removed only after the status that records the pod, or the Job's success, is
//! written. A finished Job is never modified again.
//!
//! Compat: labels, annotations, the finalizer and the status match kube-controller-manager, so
//! either controller can continue a Job that the other started.

mod backoff;
mod failure_policy;
mod finalizers;
mod indexes;
mod memory;
mod orphans;
mod outcome;
mod plan;
mod status;
mod template;
#[cfg(test)]
mod tests;
mod view;

use std::sync::Arc;
use std::time::Duration;

use controller_runtime::api::Api;
use controller_runtime::clock::Clock;
use controller_runtime::context::Context;
use controller_runtime::controller::{all_synced, on_change, queue_changes, reconcile_keys};
use controller_runtime::error::{Error, ReconcileResult};
use controller_runtime::informer::Informer;
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::ownership::{controller_of, is_being_deleted};
use controller_runtime::objects::pods;
use controller_runtime::objects::selector::selects;
use futures::FutureExt as _;
use futures::stream::{self, StreamExt};
use k8s_openapi::api::batch::v1::{Job, JobStatus};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::{Resource, ResourceExt};
use serde_json::json;

use crate::pod_control::claim::claim_tracked;
use crate::pod_control::{OwnedPods, PodDemand, PodOwners};
use finalizers::{Precondition, add_finalizer, remove_finalizer};
use memory::JobMemory;
use orphans::Orphans;
use plan::PodChanges;
use status::{JobProgress, has_ended, has_met_success_criteria};
use view::{JobView, has_finalizer};

pub(super) use status::terminal_condition;

/// The requeue delay for a Job whose pod creations or deletions have not been observed yet.
const EXPECTATIONS_RECHECK: Duration = Duration::from_secs(60);
/// The maximum number of concurrent finalizer removals.
const CALLS_MAX: usize = 32;

/// Runs the Job controller until shutdown.
pub async fn run(context: Context) {
    let recorder = context.recorder("job-controller");
    let controller = Arc::new(Jobs {
        clock: context.clock,
        jobs: context.informer(),
        pods: context.informer(),
        own: OwnedPods::new(context.client.clone(), recorder),
        memory: JobMemory::default(),
    });
    if !all_synced!(context, controller.jobs, controller.pods) {
        return;
    }
    let (jobs, pods) = (controller.jobs.clone(), controller.pods.clone());
    let orphans = Orphans::new(context.client.clone(), jobs, pods);
    queue_changes(&controller.jobs, &controller.own.queue, |_| true);
    on_change(&controller.pods, &controller, |it, change| it.own.changed(it, change));
    let jobs = reconcile_keys(
        &context,
        "job",
        context.workers,
        &controller.own.queue,
        &controller,
        |it, key| it.reconcile(key).boxed(),
    );
    tokio::join!(jobs, orphans.run(&context));
}

fn is_job(owner: &OwnerReference) -> bool {
    owner.kind == "Job" && owner.api_version.starts_with("batch/")
}

/// Returns whether `spec.managedBy` assigns the Job to another controller.
fn is_managed_elsewhere(job: &Job) -> bool {
    let manager = job.spec.as_ref().and_then(|spec| spec.managed_by.as_deref());
    manager.is_some_and(|by| by != "kubernetes.io/job-controller")
}

struct Jobs {
    jobs: Informer<Job>,
    pods: Informer<Pod>,
    own: OwnedPods,
    memory: JobMemory,
    clock: Clock,
}

impl PodOwners for Jobs {
    fn owner_of(&self, pod: &Pod) -> Option<ObjectKey> {
        let owner = controller_of(&pod.metadata).filter(|owner| is_job(owner))?;
        let key = ObjectKey::new(pod.namespace().unwrap_or_default(), &owner.name);
        let known = self.jobs.get(&key);
        known.is_none_or(|job| job.metadata.uid.as_ref() == Some(&owner.uid)).then_some(key)
    }

    fn adopters_of(&self, pod: &Pod) -> Vec<ObjectKey> {
        let mut jobs = self.jobs.may_select(&pod.metadata);
        jobs.retain(|job| {
            let selector = job.spec.as_ref().and_then(|spec| spec.selector.as_ref());
            selector.is_some_and(|selector| selects(selector, pod.metadata.labels.as_ref()))
        });
        jobs.iter().map(|job| ObjectKey::of(&**job)).collect()
    }
}

impl Jobs {
    async fn reconcile(&self, key: &ObjectKey) -> ReconcileResult {
        let Some(job) = self.jobs.try_get(key)? else {
            self.own.expectations.forget(key);
            self.memory.forget(key);
            return Ok(None);
        };
        if has_ended(&job) {
            return Ok(None);
        }
        if self.memory.is_ahead_of(&job) {
            return Err(Error::Behind(key.to_string()));
        }
        let Some(spec) = job.spec.as_ref().filter(|_| !is_managed_elsewhere(&job)) else {
            return Ok(None);
        };
        if !matches!(spec.completion_mode.as_deref(), None | Some("NonIndexed" | "Indexed")) {
            let message = "Skipped Job sync because completion mode is unknown";
            self.own.recorder.warning(&*job, "UnknownCompletionMode", message);
            return Ok(None);
        }
        let Some(selector) = &spec.selector else { return Ok(None) };
        // Check the expectations before listing the pods. An event that arrives between the two
        // steps then only causes a delay.
        let is_current = self.own.is_current(&*job, selector, &self.pods).await?;
        let (client, finalizer) = (&self.own.client, Some(view::FINALIZER));
        let mut pods = claim_tracked(client, &*job, selector, &self.pods, finalizer).await?;
        // Surplus pods lose their finalizer before they are deleted. If a deletion fails, adding
        // the finalizer again would trigger the next attempt at once, without a backoff.
        let runs_no_pods = spec.suspend == Some(true) || has_met_success_criteria(&job);
        let allowed = if runs_no_pods { 0 } else { spec.parallelism.unwrap_or(1) };
        let active = view::to_count(pods.iter().filter(|pod| pods::is_active(pod)).count());
        if is_current && !is_being_deleted(job.meta()) && active <= allowed {
            // Add the finalizer to active pods that lack it: an older release created them, or they
            // lost the finalizer before they were deleted.
            let untracked = |pod: &&mut Arc<Pod>| pods::is_active(pod) && !has_finalizer(pod);
            for pod in pods.iter_mut().filter(untracked) {
                *pod = Arc::new(add_finalizer(client, pod).await?);
            }
        }
        let view = JobView::new(&job, spec, &pods, &self.memory.released(&job, &pods));
        self.sync_job(key, view, is_current).await
    }

    async fn sync_job(
        &self,
        key: &ObjectKey,
        mut view: JobView<'_>,
        is_current: bool,
    ) -> ReconcileResult {
        let (now, job) = (self.clock.now(), view.job);
        let streak = self.memory.streak(job, || view.earlier_streak());
        let streak = streak.after(&view.newly_succeeded, &view.newly_failed);
        let end = outcome::decide(&view, now);
        let changes = plan::next(&view, end.as_ref(), is_current, streak, now);
        let requeue_after =
            if is_current { changes.requeue_after } else { Some(EXPECTATIONS_RECHECK) };
        let acted = self.apply_pod_changes(key, &mut view, changes, end.is_some()).await;
        let mut progress = JobProgress { end, is_current, ..JobProgress::default() };
        match &acted {
            Ok((created, deleted)) => {
                progress.created = *created;
                progress.deleted.clone_from(deleted);
            }
            Err(_) => progress.has_failures = true,
        }
        let update = status::compute(&view, progress, now);
        if view.status != update.status {
            self.write_status(job, &view.status, &update.status).await?;
        }
        self.memory.set_streak(job, streak);
        self.release(job, &update.counted).await?;
        acted?;
        Ok(requeue_after)
    }

    /// Creates or deletes pods. Returns the number of created pods and the deleted pods.
    async fn apply_pod_changes(
        &self,
        key: &ObjectKey,
        view: &mut JobView<'_>,
        changes: PodChanges,
        ends: bool,
    ) -> Result<(usize, Vec<Arc<Pod>>), Error> {
        let (job, delete) = (view.job, changes.delete);
        if !delete.is_empty() {
            // Surplus pods are not counted in the status, so remove their finalizers first. The
            // pods of a finishing Job are counted.
            if !ends {
                self.release(job, &delete).await?;
                view.untrack(&delete);
            }
            self.own.delete(key, job, &delete).await?;
        }
        let parallelism = view.spec.parallelism.unwrap_or(1);
        let total = view.spec.completions.unwrap_or(parallelism);
        let demand = PodDemand { at_once: parallelism.min(total), total };
        let created = self.own.limit_creations(job, demand, changes.create.len());
        let build_pod = |at: usize| template::build_pod(job, &changes.create[at]);
        self.own.create(key, job, &view.spec.template, created, &build_pod).await?;
        Ok((created, delete))
    }

    /// Removes the tracking finalizer from the pods.
    async fn release(&self, job: &Job, pods: &[Arc<Pod>]) -> Result<(), Error> {
        // Record the removal before the request, because the cache may show the pod again at any
        // moment.
        self.memory.release(job, pods);
        let client = &self.own.client;
        let calls = pods.iter().map(|pod| async move {
            let removed = remove_finalizer(client, pod, Precondition::SamePod).await;
            removed.inspect_err(|_| self.memory.release_failed(job, pod))
        });
        // Collect the futures first, because the compiler cannot check the lifetimes of a stream of
        // borrowing closures.
        let calls: Vec<_> = calls.collect();
        let results: Vec<_> = stream::iter(calls).buffer_unordered(CALLS_MAX).collect().await;
        let tried = results.len();
        let mut failures = results.into_iter().filter_map(Result::err);
        let Some(first) = failures.next() else { return Ok(()) };
        Err(Error::Partly { failed: 1 + failures.count(), tried, first: first.message() })
    }

    async fn write_status(
        &self,
        job: &Job,
        before: &JobStatus,
        status: &JobStatus,
    ) -> Result<(), Error> {
        let fields = json!({
            "metadata": {"uid": job.meta().uid, "resourceVersion": job.meta().resource_version},
            "status": status::patch(status),
        });
        let namespace = job.namespace().unwrap_or_default();
        let api = Api::<Job>::namespaced(self.own.client.clone(), &namespace);
        let written = api.update_fields(&job.name_any(), Some("status"), &fields).await;
        if let Some(written) = api.ignore_if_gone(job.meta(), written).await? {
            self.memory.wrote(&written);
            self.record_events(job, before, status);
        }
        Ok(())
    }

    /// Records events for the changes from `before` to `status`.
    fn record_events(&self, job: &Job, before: &JobStatus, status: &JobStatus) {
        let recorder = &self.own.recorder;
        match (
            status::is_condition_true(before, "Suspended"),
            status::is_condition_true(status, "Suspended"),
        ) {
            (false, true) => recorder.normal(job, "Suspended", "Job suspended"),
            (true, false) => recorder.normal(job, "Resumed", "Job resumed"),
            _ => {}
        }
        let Some(end) = status::terminal_condition(status) else { return };
        if end.type_ == "Complete" {
            let wanted = job.spec.as_ref().and_then(|spec| spec.completions);
            if wanted.is_some_and(|wanted| status.succeeded > Some(wanted)) {
                let message = "Too many succeeded pods running after completion count reached";
                recorder.warning(job, "TooManySucceededPods", message);
            }
            recorder.normal(job, "Completed", "Job completed");
        } else {
            let reason = end.reason.clone().unwrap_or_default();
            recorder.warning(job, &reason, end.message.clone().unwrap_or_default());
        }
    }
}
