//! Watches the cluster's nodes and summarizes the fields that a node needs to know about its peers.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use controller_runtime::api::Api;
use controller_runtime::context::{Context, ContextOptions};
use controller_runtime::informer::Change;
use controller_runtime::recorder::Severity;
use k8s_openapi::api::core::v1::{Node, ObjectReference};
use kube::ResourceExt as _;
use kube::api::{Patch, PatchParams};
use serde_json::json;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::api::ClusterApi;
use crate::network::ip_range::IpRange;

/// The component name that is the source of recorded events.
pub(super) const COMPONENT: &str = "engram-node";
/// The annotation in which a node describes how other nodes can reach its pods.
const NETWORK_ANNOTATION: &str = "engram.dev/pod-network";

/// The fields of a Node that are needed to set up node networking and to start a node.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct NodeSummary {
    /// The node's name.
    pub name: String,
    /// The node's creation time, in Unix seconds.
    pub created_at: i64,
    /// The node's internal IPv4 address.
    pub address: Option<Ipv4Addr>,
    /// The IPv4 address range of the node's pods.
    pub pod_range: Option<IpRange>,
    /// The node's internal IPv6 address.
    pub address_v6: Option<Ipv6Addr>,
    /// The IPv6 address range of the node's pods.
    pub pod_range_v6: Option<IpRange>,
    /// The text that the node published with [`NodeWatch::publish_network`].
    pub network: Option<String>,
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
        let mut ranges = ranges.filter_map(|it| it.parse::<IpRange>().ok());
        let mut conditions = node.status.iter().flat_map(|it| it.conditions.iter().flatten());
        let ready = conditions.find(|it| it.type_ == "Ready");
        let report = ready.filter(|it| it.status == "True");
        Self {
            name: node.name_any(),
            created_at: node.creation_timestamp().map_or(i64::MAX, |it| it.0.as_second()),
            address: internal.clone().find_map(|it| it.address.parse().ok()),
            pod_range: ranges.clone().find(|it| !it.is_v6()),
            address_v6: internal.find_map(|it| it.address.parse().ok()),
            pod_range_v6: ranges.find(|it| it.is_v6()),
            network: node.annotations().get(NETWORK_ANNOTATION).cloned(),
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
        context.informer::<Node>().subscribe(move |change| {
            if !is_heartbeat(change) {
                sender.notify_one();
            }
        });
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

    /// Waits until a node's summary has changed since the previous call. Heartbeats do not count.
    pub async fn changed(&self) {
        self.changes.notified().await;
    }

    /// Publishes how other nodes can reach the pods of a node.
    pub async fn publish_network(&self, node: &str, text: &str) -> Result<(), kube::Error> {
        let patch = Patch::Merge(json!({"metadata": {"annotations": {NETWORK_ANNOTATION: text}}}));
        let nodes = Api::<Node>::all(self.context.client.clone());
        nodes.patch(node, &PatchParams::default(), &patch).await.map(drop)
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

fn is_heartbeat(change: &Change<Node>) -> bool {
    let Change::Updated { old, new } = change else { return false };
    let [old, new] = [old, new].map(|node| {
        let summary = NodeSummary::from_node(node);
        NodeSummary { ready_at: summary.ready_at.and(Some(0)), ..summary }
    });
    old == new
}

/// Builds the object reference for a node's events. Compat: as in the kubelet's events, the node's
/// name is used as the UID, which `kubectl describe` expects.
pub(super) fn node_reference(name: &str) -> ObjectReference {
    let (kind, name) = (Some("Node".to_owned()), Some(name.to_owned()));
    ObjectReference { kind, uid: name.clone(), name, ..ObjectReference::default() }
}
