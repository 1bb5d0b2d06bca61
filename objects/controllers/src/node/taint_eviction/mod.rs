//! Deletes pods whose node has a NoExecute taint that they do not tolerate, or whose toleration has
//! expired.
//!
//! Invariants: a pod is deleted only after the API server confirms that the taint is still present.
//! A pod stays if the taint is removed in time. Toleration timers restart when this process
//! restarts. *Source*: kube-controller-manager 1.37, for events and conditions.
//!
//! Must not know: why a node has a taint.

mod countdown;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use controller_runtime::api::Api;
use controller_runtime::api::disrupt::delete_with_condition;
use controller_runtime::clock::Clock;
use controller_runtime::context::Context;
use controller_runtime::controller::{all_synced, on_change, reconcile_keys};
use controller_runtime::error::{Error, ReconcileResult};
use controller_runtime::informer::{Change, Informer};
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::ownership::is_being_deleted;
use controller_runtime::objects::pods;
use controller_runtime::queue::Queue;
use controller_runtime::recorder::Recorder;
use futures::FutureExt as _;
use k8s_openapi::api::core::v1::{Node, Pod, Taint};
use kube::{Client, ResourceExt};
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::Instant;

use countdown::Countdown;

/// The delay before rechecking a node whose taint appears in the watch but not on the server.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);
const EVENT: &str = "TaintManagerEviction";

/// Runs the taint eviction controller until shutdown.
pub async fn run(context: Context) {
    let controller = Arc::new(TaintEviction {
        clock: context.clock,
        client: context.client.clone(),
        nodes: context.informer(),
        pods: context.informer(),
        queue: Queue::new(),
        tainted: Mutex::default(),
        recorder: context.recorder("taint-eviction-controller"),
    });
    if !all_synced!(context, controller.nodes, controller.pods) {
        return;
    }
    on_change(&controller.nodes, &controller, TaintEviction::node_changed);
    on_change(&controller.pods, &controller, TaintEviction::pod_changed);
    reconcile_keys(
        &context,
        "taint-eviction-controller",
        context.workers,
        &controller.queue,
        &controller,
        |it, key| it.reconcile(key).boxed(),
    )
    .await;
}

struct TaintEviction {
    client: Client,
    nodes: Informer<Node>,
    pods: Informer<Pod>,
    queue: Queue<ObjectKey>,
    /// The pods on nodes with NoExecute taints.
    tainted: Mutex<HashMap<ObjectKey, TaintedPod>>,
    recorder: Recorder,
    clock: Clock,
}

#[derive(Default)]
struct TaintedPod {
    uid: Option<String>,
    countdown: Countdown,
    /// The time at which the pod must be evicted, if any.
    ends: Option<Instant>,
}

impl TaintEviction {
    fn node_changed(&self, change: &Change<Node>) {
        let same = |old: &Node, new: &Node| no_execute(old) == no_execute(new);
        if matches!(change, Change::Updated { old, new } if same(old, new)) {
            return;
        }
        for pod in self.pods.indexed(&change.object().name_any()) {
            self.queue.add(ObjectKey::of(&*pod));
        }
    }

    fn pod_changed(&self, change: &Change<Pod>) {
        let pod = change.object();
        let key = ObjectKey::of(&**pod);
        if self.tainted.lock().contains_key(&key) || !self.taints_of(pod).is_empty() {
            self.queue.add(key);
        }
    }

    /// Returns the NoExecute taints of the pod's node, according to the cache.
    fn taints_of(&self, pod: &Pod) -> Vec<Taint> {
        let node = pods::node_name(pod).and_then(|node| self.nodes.get(&ObjectKey::new("", node)));
        node.map(|node| no_execute(&node)).unwrap_or_default()
    }

    async fn reconcile(&self, key: &ObjectKey) -> ReconcileResult {
        let pod = self.pods.get(key).filter(|pod| !is_being_deleted(&pod.metadata));
        let Some(pod) = pod else {
            self.tainted.lock().remove(key);
            return Ok(None);
        };
        let taints = self.taints_of(&pod);
        let Some(ends) = self.eviction_time(key, &pod, &taints) else { return Ok(None) };
        let left = ends.saturating_duration_since(Instant::now());
        if !left.is_zero() {
            return Ok(Some(left));
        }
        let name = pods::node_name(&pod).unwrap_or_default();
        let node = Api::<Node>::all(self.client.clone()).get_opt(name).await?;
        let taints = node.map(|node| no_execute(&node)).unwrap_or_default();
        match self.eviction_time(key, &pod, &taints) {
            Some(ends) if ends <= Instant::now() => self.evict(&pod).await.map(|()| None),
            _ => Ok(Some(RECHECK_INTERVAL)),
        }
    }

    /// Returns when these taints evict the pod. Records an event if an eviction is cancelled.
    fn eviction_time(&self, key: &ObjectKey, pod: &Pod, taints: &[Taint]) -> Option<Instant> {
        let tolerations = pod.spec.as_ref().and_then(|spec| spec.tolerations.as_deref());
        let mut tainted = self.tainted.lock();
        let known = tainted.entry(key.clone()).or_default();
        if known.uid != pod.uid() {
            *known = TaintedPod { uid: pod.uid(), ..TaintedPod::default() };
        }
        let ends =
            known.countdown.deadline(taints, tolerations.unwrap_or_default(), Instant::now());
        let before = std::mem::replace(&mut known.ends, ends);
        if taints.is_empty() {
            tainted.remove(key);
        }
        if before.is_some() && ends.is_none() {
            self.recorder.normal(pod, EVENT, format!("Cancelling deletion of Pod {key}"));
        }
        ends
    }

    async fn evict(&self, pod: &Pod) -> Result<(), Error> {
        let key = ObjectKey::of(pod);
        self.recorder.normal(pod, EVENT, format!("Marking for deletion Pod {key}"));
        let cause = json!({
            "reason": "DeletionByTaintManager",
            "message": "Taint manager: deleting due to NoExecute taint",
            "observedGeneration": pod.metadata.generation,
        });
        delete_with_condition(&self.client, pod, cause, self.clock.now()).await?;
        Ok(())
    }
}

fn no_execute(node: &Node) -> Vec<Taint> {
    let taints = node.spec.as_ref().and_then(|spec| spec.taints.as_ref());
    taints.into_iter().flatten().filter(|taint| taint.effect == "NoExecute").cloned().collect()
}
