//! Watches the cluster's nodes and summarizes the fields that a node needs to know about its peers.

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

/// The component name that is the source of recorded events.
pub(super) const COMPONENT: &str = "engram-node";

/// The fields of a Node that are needed to set up node networking and to start a node.
#[derive(Debug, Clone, Default)]
pub struct NodeSummary {
    /// The node's name.
    pub name: String,
    /// The node's creation time, in Unix seconds.
    pub created_at: i64,
    /// The node's internal IPv4 address.
    pub address: Option<Ipv4Addr>,
    /// The IPv4 address range of the node's pods.
    pub pod_range: Option<IpRange>,
    /// The time at which the kubelet last reported the node as ready, in Unix seconds. `None` if
    /// the node is not ready.
    pub ready_at: Option<i64>,
    /// The message of the node's `Ready` condition.
    pub message: String,
}

impl NodeSummary {
    pub(super) fn from_node(node: &Node) -> Self {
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
        context.informer::<Node>().list().iter().map(|node| Self::from_node(node)).collect()
    }
}

/// A continuously updated cache of all nodes. The watch stops when this value is dropped.
pub struct NodeWatch {
    context: Context,
    changes: Arc<Notify>,
}

impl NodeWatch {
    /// Starts watching the nodes.
    pub fn start(api: &ClusterApi) -> Self {
        let context =
            Context::new(api.0.clone(), ContextOptions::default(), CancellationToken::new());
        let changes = Arc::new(Notify::new());
        let sender = Arc::clone(&changes);
        context.informer::<Node>().subscribe(move |_| sender.notify_one());
        Self { context, changes }
    }

    /// Returns all nodes in no particular order. The result is empty until the initial list has
    /// arrived.
    pub fn nodes(&self) -> Vec<NodeSummary> {
        match self.context.informer::<Node>().is_synced() {
            true => NodeSummary::all(&self.context),
            false => Vec::new(),
        }
    }

    /// Waits until a node has changed since the previous call.
    pub async fn changed(&self) {
        self.changes.notified().await;
    }

    /// Returns a token that is cancelled when the watch stops.
    pub fn shutdown(&self) -> CancellationToken {
        self.context.shutdown.child_token()
    }

    /// Records a warning event for a node in the background. Repeated warnings increase the event's
    /// count.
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

/// Builds the object reference for a node's events. Compat: as in the kubelet's events, the node's
/// name is used as the UID, which `kubectl describe` expects.
pub(super) fn node_reference(name: &str) -> ObjectReference {
    let (kind, name) = (Some("Node".to_owned()), Some(name.to_owned()));
    ObjectReference { kind, uid: name.clone(), name, ..ObjectReference::default() }
}
