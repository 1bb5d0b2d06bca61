//! Assigns each node its pod address range (`spec.podCIDRs`).
//!
//! Invariant: a range stays reserved for its node after a failed write, because the write may still
//! have been applied.

mod pool;

use std::sync::Arc;

use controller_runtime::api::requests::patch;
use controller_runtime::context::Context;
use controller_runtime::controller::{all_synced, on_change, reconcile_keys};
use controller_runtime::error::{Error, ReconcileResult};
use controller_runtime::informer::{Change, Informer};
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::ownership::is_being_deleted;
use controller_runtime::queue::Queue;
use controller_runtime::recorder::Recorder;
use futures::FutureExt;
use k8s_openapi::api::core::v1::Node;
use kube::{Client, ResourceExt};
use parking_lot::Mutex;
use serde_json::json;

use crate::network::ip_range::IpRange;
use pool::RangePool;

/// The address ranges from which the pod ranges of nodes are allocated.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeRangeSettings {
    /// For each IP family, the cluster's pod range and the prefix length of a node's range. If
    /// empty, nodes get no ranges.
    pub cluster: Vec<(IpRange, u32)>,
    /// The Service address ranges, which are never assigned to a node.
    pub services: Vec<IpRange>,
}

/// Runs the node IPAM controller until shutdown.
pub async fn run(context: Context, settings: NodeRangeSettings) {
    if settings.cluster.is_empty() {
        return;
    }
    let it = Arc::new(NodeRanges {
        client: context.client.clone(),
        recorder: context.recorder("cidrAllocator"),
        nodes: context.informer(),
        pool: Mutex::new(RangePool::new(&settings)),
        queue: Queue::new(),
    });
    if !all_synced!(context, it.nodes) {
        return;
    }
    on_change(&it.nodes, &it, NodeRanges::node_changed);
    reconcile_keys(&context, "node-ipam", 1, &it.queue, &it, |it, key| it.reconcile(key).boxed())
        .await;
}

struct NodeRanges {
    client: Client,
    recorder: Recorder,
    nodes: Informer<Node>,
    pool: Mutex<RangePool>,
    queue: Queue<ObjectKey>,
}

impl NodeRanges {
    fn node_changed(&self, change: &Change<Node>) {
        let node = &**change.object();
        if matches!(change, Change::Deleted(_)) || ranges_of(node).is_empty() {
            return self.queue.add(ObjectKey::of(node));
        }
        let ranges = ranges_of(node).iter().filter_map(|text| text.parse().ok());
        self.pool.lock().assign(&node.name_any(), ranges.collect());
    }

    async fn reconcile(&self, key: &ObjectKey) -> ReconcileResult {
        let (node, ranges) = {
            // Order: lock the pool before reading the node, so that the ranges of a node that
            // appears concurrently are not freed.
            let mut pool = self.pool.lock();
            let Some(node) = self.nodes.try_get(key)? else {
                pool.assign(&key.name, Vec::new());
                return Ok(None);
            };
            if !ranges_of(&node).is_empty() || is_being_deleted(&node.metadata) {
                return Ok(None);
            }
            (node, pool.allocate(&key.name))
        };
        let report = |reason| {
            self.recorder.normal(&*node, reason, format!("Node {key} status is now: {reason}"))
        };
        let Some(ranges) = ranges else {
            report("CIDRNotAvailable");
            return Err(Error::Object("--cluster-cidr has no free range left".to_owned()));
        };
        let texts: Vec<_> = ranges.iter().map(IpRange::to_string).collect();
        // A successor must not get these ranges, because this node's deletion frees them.
        let spec = json!({"podCIDR": texts.first(), "podCIDRs": texts});
        let change = json!({"metadata": {"uid": node.uid()}, "spec": spec});
        patch(&self.client, &*node, change)
            .await
            .inspect_err(|_| report("CIDRAssignmentFailed"))?;
        Ok(None)
    }
}

fn ranges_of(node: &Node) -> &[String] {
    node.spec.as_ref().and_then(|spec| spec.pod_cidrs.as_deref()).unwrap_or_default()
}
