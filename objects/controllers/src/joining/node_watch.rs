//! The nodes of the cluster, as one of them needs to know them.

use std::net::Ipv4Addr;
use std::sync::Arc;

use controller_runtime::context::{Context, ContextOptions};
use controller_runtime::recorder::Severity;
use k8s_openapi::api::core::v1::{Node, ObjectReference};
use kube::ResourceExt as _;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::api::ClusterApi;
use crate::network::ip_range::IpRange;

/// The source of events.
pub(super) const COMPONENT: &str = "engram-node";

/// The parts of a Node that its network and its start depend on.
#[derive(Debug, Clone, Default)]
pub struct NodeSummary {
    /// Its name.
    pub name: String,
    /// When it was created, in Unix seconds.
    pub created_at: i64,
    /// Its internal address.
    pub address: Option<Ipv4Addr>,
    /// The IPv4 addresses of its pods.
    pub pod_range: Option<IpRange>,
    /// When its kubelet last reported that it is ready, in Unix seconds; none if it is not ready.
    pub ready_at: Option<i64>,
    /// The message of its condition `Ready`.
    pub message: String,
}

impl NodeSummary {
    pub(super) fn of(node: &Node) -> Self {
        let addresses = node.status.iter().flat_map(|it| it.addresses.iter().flatten());
        let mut internal = addresses.filter(|it| it.type_ == "InternalIP");
        let ranges = node.spec.iter().flat_map(|it| it.pod_cidrs.iter().flatten());
        let mut conditions = node.status.iter().flat_map(|it| it.conditions.iter().flatten());
        let ready = conditions.find(|it| it.type_ == "Ready");
        let report = ready.filter(|it| it.status == "True");
        Self {
            name: node.name_any(),
            created_at: node.creation_timestamp().map_or(i64::MAX, |it| it.0.as_second()),
            address: internal.find_map(|it| it.address.parse().ok()),
            pod_range: ranges.filter_map(|it| it.parse::<IpRange>().ok()).find(|it| !it.is_v6()),
            ready_at: report.and_then(|it| Some(it.last_heartbeat_time.as_ref()?.0.as_second())),
            message: ready.and_then(|it| it.message.clone()).unwrap_or_default(),
        }
    }

    pub(super) fn all(context: &Context) -> Vec<Self> {
        context.informer::<Node>().list().iter().map(|node| Self::of(node)).collect()
    }
}

/// A live copy of all nodes. The watch ends when this is dropped.
pub struct NodeWatch {
    context: Context,
    changes: Arc<Notify>,
}

impl NodeWatch {
    /// Starts to watch.
    pub fn start(api: &ClusterApi) -> Self {
        let context =
            Context::new(api.0.clone(), ContextOptions::default(), CancellationToken::new());
        let changes = Arc::new(Notify::new());
        let sender = Arc::clone(&changes);
        context.informer::<Node>().subscribe(move |_| sender.notify_one());
        Self { context, changes }
    }

    /// All nodes, in no order; empty until the whole list has arrived.
    pub fn nodes(&self) -> Vec<NodeSummary> {
        match self.context.informer::<Node>().is_synced() {
            true => NodeSummary::all(&self.context),
            false => Vec::new(),
        }
    }

    /// Waits for a change since the last call.
    pub async fn changed(&self) {
        self.changes.notified().await;
    }

    /// Cancelled when the watch ends.
    pub fn shutdown(&self) -> CancellationToken {
        self.context.shutdown.child_token()
    }

    /// Records a warning about a node, in the background. Repeated ones are counted.
    pub fn warn(&self, node: &str, reason: &str, message: String) {
        let recorder = self.context.recorder(COMPONENT);
        recorder.record(node_reference(node), Severity::Warning, reason, message);
    }
}

impl Drop for NodeWatch {
    fn drop(&mut self) {
        self.context.shutdown.cancel();
    }
}

/// Compat: the name stands for the uid, as in a kubelet's events; `kubectl describe` looks for it.
pub(super) fn node_reference(name: &str) -> ObjectReference {
    let (kind, name) = (Some("Node".to_owned()), Some(name.to_owned()));
    ObjectReference { kind, uid: name.clone(), name, ..ObjectReference::default() }
}
