//! The node lifecycle controller. It marks nodes without heartbeats as lost (`Ready=Unknown`) and
//! their pods as not ready, and sets taints from node conditions.
//!
//! Invariants: a node is marked as lost only after it sent no heartbeat for the whole grace period
//! while the API server was responsive, and after its Lease was read directly from the server. A
//! stalled watch or an unavailable server therefore marks no node as lost. NoExecute taints are
//! added at a limited rate, and are removed when all nodes appear lost. *Source*:
//! kube-controller-manager 1.37, for names, messages and timings.
//!
//! Must not know: who deletes the pods of a tainted node, or when.

mod heartbeats;
mod monitor;
mod pods;
mod settings;
mod taints;
mod zones;

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use controller_runtime::api::{Api, requests};
use controller_runtime::context::Context;
use controller_runtime::controller::{all_synced, on_change, queue_changes, reconcile_keys};
use controller_runtime::error::{self, Error, ReconcileResult};
use controller_runtime::informer::{Change, Informer};
use controller_runtime::key::ObjectKey;
use controller_runtime::queue::Queue;
use controller_runtime::recorder::Recorder;
use futures::FutureExt as _;
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::{Patch, PatchParams};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::Instant;

use heartbeats::{HeartbeatTimes, Heartbeats};
use taints::EvictionTaint;

pub use settings::NodeLifecycleSettings;

const LEASES: &str = "kube-node-lease";
/// The node conditions that only the kubelet can report.
const KUBELET_CONDITIONS: [&str; 4] = ["Ready", "MemoryPressure", "DiskPressure", "PIDPressure"];
/// The number of monitor periods without an API server response after which missed node heartbeats
/// are disregarded.
const SERVER_OUTAGE_PERIODS: u32 = 3;

/// Runs the node lifecycle controller until shutdown.
pub async fn run(context: Context, settings: NodeLifecycleSettings) {
    let controller = Arc::new(NodeLifecycleController::new(&context, settings));
    queue_changes(&controller.nodes, &controller.queue, |_| true);
    on_change(&controller.pods, &controller, NodeLifecycleController::pod_changed);
    if !all_synced!(context, controller.nodes, controller.leases, controller.pods) {
        return;
    }
    let name = "node-lifecycle-controller";
    let working = reconcile_keys(
        &context,
        name,
        context.workers,
        &controller.queue,
        &controller,
        |it, key| it.reconcile(key).boxed(),
    );
    tokio::join!(working, monitor::run(&controller));
}

struct NodeLifecycleController {
    context: Context,
    settings: NodeLifecycleSettings,
    nodes: Informer<Node>,
    leases: Informer<Lease>,
    pods: Informer<Pod>,
    queue: Queue<ObjectKey>,
    heartbeats: Mutex<Heartbeats>,
    /// The lost nodes whose pods have been marked as not ready.
    marked: Mutex<HashSet<ObjectKey>>,
    /// Whether all nodes appear lost, in which case no pods may be evicted.
    all_lost: AtomicBool,
    recorder: Recorder,
}

impl NodeLifecycleController {
    fn new(context: &Context, settings: NodeLifecycleSettings) -> Self {
        let gap_max = settings.monitor_period * SERVER_OUTAGE_PERIODS;
        Self {
            context: context.clone(),
            nodes: context.informer(),
            leases: context.informer(),
            pods: context.informer(),
            queue: Queue::new(),
            heartbeats: Mutex::new(Heartbeats::new(gap_max, Instant::now())),
            marked: Mutex::default(),
            all_lost: AtomicBool::new(false),
            recorder: context.recorder("node-controller"),
            settings,
        }
    }

    /// Requeues a lost node when a new pod appears on it. The pod may report itself as ready, and
    /// no kubelet will correct that.
    fn pod_changed(&self, change: &Change<Pod>) {
        let node = controller_runtime::objects::pods::node_name(change.object());
        let was_there = match change {
            Change::Added(_) => false,
            Change::Updated { old, .. } => {
                controller_runtime::objects::pods::node_name(old) == node
            }
            Change::Deleted(_) => true,
        };
        if let Some(node) = node.filter(|_| !was_there) {
            let node = ObjectKey::new("", node);
            if self.marked.lock().remove(&node) {
                self.queue.add(node);
            }
        }
    }

    async fn reconcile(&self, key: &ObjectKey) -> ReconcileResult {
        let Some(node) = self.nodes.get(key) else {
            self.marked.lock().remove(key);
            return Ok(None);
        };
        self.record_heartbeat(&node, Instant::now());
        let is_lost = taints::readiness(&node) == "Unknown";
        if !is_lost && self.is_overdue(&node) && self.is_silent(&node).await? {
            self.mark_lost(&node).await?;
            // The watch event for this update queues the node again, and the remaining steps run
            // then.
            return Ok(None);
        }
        let eviction = match self.all_lost.load(Ordering::Relaxed) {
            true => EvictionTaint::Remove,
            false => EvictionTaint::Keep,
        };
        self.taint(&node, eviction).await?;
        if is_lost {
            self.mark_pods(key).await?;
        } else {
            self.marked.lock().remove(key);
        }
        self.update_beta_labels(&node).await?;
        Ok(None)
    }

    /// Copies the labels for the operating system and the architecture to their deprecated names,
    /// which older manifests still select.
    async fn update_beta_labels(&self, node: &Node) -> Result<(), Error> {
        let Some(labels) = &node.metadata.labels else { return Ok(()) };
        let outdated = ["kubernetes.io/os", "kubernetes.io/arch"].into_iter().filter_map(|key| {
            let (beta, value) = (format!("beta.{key}"), labels.get(key)?);
            (labels.get(&beta) != Some(value)).then(|| (beta, json!(value)))
        });
        let outdated: serde_json::Map<_, _> = outdated.collect();
        if !outdated.is_empty() {
            let patch = json!({"metadata": {"labels": outdated}});
            requests::patch(&self.context.client, node, patch).await?;
        }
        Ok(())
    }

    /// Records the node's latest heartbeat timestamps. Returns whether they changed.
    fn record_heartbeat(&self, node: &Node, now: Instant) -> bool {
        let posted = taints::ready(node).and_then(|ready| ready.last_heartbeat_time.as_ref());
        let times = HeartbeatTimes {
            lease_renewed: self
                .leases
                .get(&ObjectKey::new(LEASES, name_of(node)))
                .and_then(renewal),
            status_posted: posted.map(|time| time.0),
        };
        self.heartbeats.lock().record(name_of(node), times, now)
    }

    /// Returns whether the node's last heartbeat is older than its grace period.
    fn is_overdue(&self, node: &Node) -> bool {
        let grace = match taints::ready(node) {
            Some(_) => self.settings.grace_period,
            None => self.settings.startup_grace_period,
        };
        self.heartbeats.lock().silence(name_of(node), Instant::now()) > grace
    }

    /// Returns whether the node is still overdue after reading its Lease directly from the API
    /// server.
    async fn is_silent(&self, node: &Node) -> Result<bool, Error> {
        self.check_lease_watch(name_of(node)).await?;
        self.record_heartbeat(node, Instant::now());
        Ok(self.is_overdue(node))
    }

    /// Reads a node's Lease from the API server. If the watch lags behind the server, restarts the
    /// heartbeat timers of all nodes.
    async fn check_lease_watch(&self, node: &str) -> Result<(), Error> {
        let leases: Api<Lease> = Api::namespaced(self.context.client.clone(), LEASES);
        let on_server = leases.get_opt(node).await?.map(Arc::new).and_then(renewal);
        let seen = self.leases.get(&ObjectKey::new(LEASES, node)).and_then(renewal);
        let now = Instant::now();
        let mut heartbeats = self.heartbeats.lock();
        heartbeats.record_server_response(now);
        if on_server > seen {
            tracing::warn!(
                node,
                "the watch of leases is behind: it is not used to mark nodes as lost"
            );
            heartbeats.reset_timers(now);
        }
        Ok(())
    }

    async fn mark_lost(&self, node: &Node) -> Result<(), Error> {
        let name = name_of(node);
        let patch = Patch::Strategic(json!({
            // Require an unchanged resource version, because a node that wrote its status in the
            // meantime is alive.
            "metadata": { "resourceVersion": node.metadata.resource_version },
            "status": { "conditions": unknown_conditions(node, self.context.clock.now()) },
        }));
        let nodes: Api<Node> = Api::all(self.context.client.clone());
        let patched = nodes.patch_status(name, &PatchParams::default(), &patch).await;
        if error::ignore_not_found(patched)?.is_some() && taints::readiness(node) == "True" {
            let text = format!("Node {name} status is now: NodeNotReady");
            self.recorder.normal(node, "NodeNotReady", text);
        }
        Ok(())
    }

    async fn taint(&self, node: &Node, eviction: EvictionTaint) -> Result<(), Error> {
        let Some(taints) = taints::changed(node, eviction, self.context.clock.now()) else {
            return Ok(());
        };
        let nodes: Api<Node> = Api::all(self.context.client.clone());
        let patch = Patch::Merge(json!({
            // Require an unchanged resource version, because the patch replaces the whole list of
            // taints.
            "metadata": { "resourceVersion": node.metadata.resource_version },
            "spec": { "taints": taints },
        }));
        let patched = nodes.patch(name_of(node), &PatchParams::default(), &patch).await;
        error::ignore_not_found(patched)?;
        Ok(())
    }

    /// Marks the pods of a lost node as not ready, unless that has already been done.
    async fn mark_pods(&self, node: &ObjectKey) -> Result<(), Error> {
        // Record the node first. A pod that arrives in the meantime clears the record, so all pods
        // are checked again.
        if !self.marked.lock().insert(node.clone()) {
            return Ok(());
        }
        let node_pods = self.pods.indexed(&node.name);
        let marked = pods::mark_not_ready(
            &self.context.client,
            &self.recorder,
            &node_pods,
            self.context.clock.now(),
        )
        .await;
        if marked.is_err() {
            self.marked.lock().remove(node);
        }
        marked
    }
}

fn name_of(node: &Node) -> &str {
    node.metadata.name.as_deref().unwrap_or_default()
}

fn renewal(lease: Arc<Lease>) -> Option<Timestamp> {
    lease.spec.as_ref()?.renew_time.as_ref().map(|time| time.0)
}

/// Returns the conditions to set to `Unknown` on a node that stopped sending heartbeats.
fn unknown_conditions(node: &Node, now: Timestamp) -> Vec<Value> {
    let now = values::time::text(now);
    let known = node.status.as_ref().and_then(|status| status.conditions.as_ref());
    let condition = |name: &&str| {
        let was = known.into_iter().flatten().find(|it| it.type_ == *name);
        let (reason, message) = match was {
            Some(_) => ("NodeStatusUnknown", "Kubelet stopped posting node status."),
            None => ("NodeStatusNeverUpdated", "Kubelet never posted node status."),
        };
        let mut condition = json!({
            "type": name, "status": "Unknown", "reason": reason, "message": message,
            "lastTransitionTime": now,
        });
        if was.is_none() {
            condition["lastHeartbeatTime"] = json!(node.metadata.creation_timestamp);
        }
        condition
    };
    KUBELET_CONDITIONS.iter().map(condition).collect()
}
