//! The pod garbage collector, which deletes pods that no kubelet will delete: their node is gone or
//! out of service, they were never scheduled, their deletion was interrupted, or there are too many
//! finished pods.
//!
//! Invariant: a node counts as gone only after it has been missing for a while and the server
//! confirms that, so a node that registers again keeps its pods.

mod garbage;

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use controller_runtime::api::Api;
use controller_runtime::clock::Clock;
use controller_runtime::context::Context;
use controller_runtime::controller::{all_synced, on_change, reconcile_keys};
use controller_runtime::error::{Error, ReconcileResult};
use controller_runtime::informer::lookup::Lookup;
use controller_runtime::informer::{Change, Informer};
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::ownership::is_being_deleted;
use controller_runtime::objects::pods;
use controller_runtime::queue::{Queue, QueueKey};
use futures::{FutureExt as _, StreamExt, stream};
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::{DeleteParams, Patch, PatchParams, Preconditions};
use kube::{Client, ResourceExt};
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::Instant;

/// How long a missing node may take to reappear before its pods are deleted. Compat: the same as in
/// kube-controller-manager.
const QUARANTINE: Duration = Duration::from_secs(40);
/// The delay between a pod becoming garbage and the sweep. Most pods that wait for a finalizer are
/// gone by then, and pods that finish together are handled in one sweep.
const SWEEP_AFTER: Duration = Duration::from_secs(10);
/// How many pods are deleted at the same time.
const DELETIONS: usize = 16;
const TERMINATING: &str = "being deleted";
const FINISHED: &str = "finished";

/// Runs the pod garbage collector until shutdown.
pub async fn run(context: Context, finished_max: usize) {
    let controller = Arc::new(PodCollector {
        clock: context.clock,
        client: context.client.clone(),
        finished_max,
        nodes: context.informer(),
        pods: context.informer(),
        ending: Lookup::new(&context.informer::<Pod>(), |pod| {
            let leaving = is_being_deleted(&pod.metadata).then_some(TERMINATING);
            Vec::from_iter(
                leaving.or(pods::is_finished(pod).then_some(FINISHED)).map(str::to_owned),
            )
        }),
        deleted_at: Mutex::default(),
        queue: Queue::new(),
        sweep_is_due: AtomicBool::new(false),
    });
    if !all_synced!(context, controller.nodes, controller.pods) {
        return;
    }
    on_change(&controller.nodes, &controller, PodCollector::node_changed);
    on_change(&controller.pods, &controller, PodCollector::pod_changed);
    reconcile_keys(
        &context,
        "pod-garbage-collector",
        1,
        &controller.queue,
        &controller,
        |it, task| match task {
            PodGcTask::LostNode(node) => it.collect_orphans(node).boxed(),
            PodGcTask::Sweep => it.sweep().boxed(),
        },
    )
    .await;
}

/// A work item of the pod garbage collector.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum PodGcTask {
    /// Check whether this node is gone, and if so delete its pods.
    LostNode(String),
    /// Check the pods that are finished or being deleted.
    Sweep,
}

impl QueueKey for PodGcTask {}

impl fmt::Display for PodGcTask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::LostNode(node) => f.write_str(node),
            Self::Sweep => f.write_str("sweep"),
        }
    }
}

struct PodCollector {
    client: Client,
    finished_max: usize,
    nodes: Informer<Node>,
    pods: Informer<Pod>,
    /// The pods that may be garbage, indexed under [`TERMINATING`] or [`FINISHED`].
    ending: Lookup<Pod>,
    /// The time of the latest deletion of each node that is in quarantine.
    deleted_at: Mutex<HashMap<String, Instant>>,
    queue: Queue<PodGcTask>,
    /// Whether a sweep is on the queue.
    sweep_is_due: AtomicBool,
    clock: Clock,
}

impl PodCollector {
    fn node_changed(&self, change: &Change<Node>) {
        match change {
            Change::Deleted(node) => {
                self.deleted_at.lock().insert(node.name_any(), Instant::now());
                self.queue.add_after(PodGcTask::LostNode(node.name_any()), QUARANTINE);
            }
            Change::Added(node) | Change::Updated { new: node, .. } => {
                if garbage::is_out_of_service(node) {
                    self.schedule_sweep();
                }
            }
        }
    }

    fn pod_changed(&self, change: &Change<Pod>) {
        let is_bound_now = match change {
            Change::Added(_) => true,
            Change::Updated { old, new } => pods::node_name(old) != pods::node_name(new),
            Change::Deleted(_) => return,
        };
        let pod = change.object();
        if is_bound_now
            && let Some(node) = pods::node_name(pod)
            && self.node(node).is_none()
        {
            self.queue.add_after(PodGcTask::LostNode(node.to_owned()), QUARANTINE);
        }
        let has_limit = self.finished_max > 0 && self.ending.count(FINISHED) > self.finished_max;
        if (has_limit && pods::is_finished(pod)) || self.is_stranded(pod) {
            self.schedule_sweep();
        }
    }

    fn node(&self, name: &str) -> Option<Arc<Node>> {
        self.nodes.get(&ObjectKey::new("", name))
    }

    fn is_stranded(&self, pod: &Pod) -> bool {
        let node = pods::node_name(pod).and_then(|name| self.node(name));
        garbage::is_stranded(pod, node.as_deref())
    }

    fn schedule_sweep(&self) {
        if !self.sweep_is_due.swap(true, Ordering::SeqCst) {
            self.queue.add_after(PodGcTask::Sweep, SWEEP_AFTER);
        }
    }

    async fn sweep(&self) -> ReconcileResult {
        // Order: clear the flag first, so that any later change schedules another sweep.
        self.sweep_is_due.store(false, Ordering::SeqCst);
        let pods = self.ending.all();
        let mut victims = garbage::surplus(&pods, self.finished_max);
        victims.extend(pods.iter().filter(|pod| self.is_stranded(pod)).cloned());
        self.delete_all(&victims, None).await
    }

    /// Returns whether the node was deleted recently, in which case a later check is queued.
    fn is_in_quarantine(&self, node: &str) -> bool {
        let mut deleted_at = self.deleted_at.lock();
        deleted_at.retain(|_, time| time.elapsed() < QUARANTINE);
        deleted_at.contains_key(node)
    }

    async fn collect_orphans(&self, node: &str) -> ReconcileResult {
        let is_in_quarantine = self.is_in_quarantine(node);
        let lost = self.pods.indexed(node);
        if lost.is_empty() || self.node(node).is_some() || is_in_quarantine {
            return Ok(None);
        }
        if Api::<Node>::all(self.client.clone()).get_opt(node).await?.is_some() {
            return Ok(None);
        }
        self.delete_all(&lost, Some("PodGC: node no longer exists")).await
    }

    async fn delete_all(&self, pods: &[Arc<Pod>], message: Option<&str>) -> ReconcileResult {
        let deletions =
            stream::iter(pods.to_vec()).map(|pod| async move { self.delete(&pod, message).await });
        let results: Vec<_> = deletions.buffer_unordered(DELETIONS).collect().await;
        results.into_iter().find_map(Result::err).map_or(Ok(None), Err)
    }

    /// Force-deletes a pod. `message` is the message of a `DisruptionTarget` condition that
    /// explains the deletion.
    async fn delete(&self, pod: &Pod, message: Option<&str>) -> Result<(), Error> {
        let namespace = pod.namespace().unwrap_or_default();
        let api = Api::<Pod>::namespaced(self.client.clone(), &namespace);
        let name = pod.name_any();
        if !pods::is_finished(pod) {
            // Mark the pod as failed first, so that its owner sees a failure instead of a pod that
            // vanished.
            let generation = pod.metadata.generation;
            let mut status = json!({"phase": "Failed", "observedGeneration": generation});
            if let Some(message) = message {
                status["conditions"] = json!([{
                    "type": "DisruptionTarget",
                    "status": "True",
                    "reason": "DeletionByPodGC",
                    "message": message,
                    "lastTransitionTime": Time(self.clock.now()),
                    "observedGeneration": generation,
                }]);
            }
            let patch = Patch::Strategic(json!({"metadata": {"uid": pod.uid()}, "status": status}));
            let marked = api.patch_status(&name, &PatchParams::default(), &patch).await.map(drop);
            api.ignore_if_gone(&pod.metadata, marked).await?;
        }
        let uid = Preconditions { uid: pod.uid(), resource_version: None };
        let params = DeleteParams::default().grace_period(0).preconditions(uid);
        api.ignore_if_gone(&pod.metadata, api.delete(&name, &params).await).await?;
        Ok(())
    }
}
