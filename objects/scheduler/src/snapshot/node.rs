//! A node with its pods, and a view of it with some pods more or fewer.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, Taint};
use kube::ResourceExt;

use super::{PodInfo, Resources};

#[derive(Debug, Default)]
pub(crate) struct NodeInfo {
    pub(crate) name: String,
    /// Its position in the snapshot.
    pub(crate) slot: usize,
    /// False if pods name the node but the Node is missing; `object` is empty then.
    pub(crate) exists: bool,
    pub(crate) object: Arc<Node>,
    pub(crate) allocatable: Resources,
    pub(crate) requests: Resources,
    pub(crate) score_requests: Resources,
    pub(crate) pods: Vec<Arc<PodInfo>>,
    /// Pods that wait for their victims to leave this node.
    pub(crate) nominees: Vec<Arc<PodInfo>>,
}

impl NodeInfo {
    pub(crate) fn label(&self, key: &str) -> Option<&str> {
        self.object.labels().get(key).map(String::as_str)
    }

    pub(crate) fn taints(&self) -> &[Taint] {
        self.object.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default()
    }
}

/// A node as it would be after some pods came and others left. Filters judge views, so that
/// preemption tries out victims without copying or changing anything.
pub(crate) struct NodeView<'a> {
    pub(crate) node: &'a NodeInfo,
    pub(crate) added: &'a [&'a Arc<PodInfo>],
    pub(crate) removed: &'a [&'a Arc<PodInfo>],
}

impl NodeView<'_> {
    pub(crate) fn pods(&self) -> impl Iterator<Item = &Arc<PodInfo>> {
        let stays = |pod: &&Arc<PodInfo>| !self.removed.iter().any(|gone| Arc::ptr_eq(gone, pod));
        self.node.pods.iter().filter(stays).chain(self.added.iter().copied())
    }

    pub(crate) fn pod_count(&self) -> usize {
        self.node.pods.len() + self.added.len() - self.removed.len()
    }

    pub(crate) fn requests(&self, resource: &str) -> i128 {
        let sum = |pods: &[&Arc<PodInfo>]| -> i128 {
            pods.iter().map(|pod| pod.requests.get(resource)).sum()
        };
        self.node.requests.get(resource) + sum(self.added) - sum(self.removed)
    }

    /// By how much a count over the pods of the view exceeds that of the snapshot.
    pub(crate) fn difference(&self, count: &dyn Fn(&PodInfo) -> i64) -> i64 {
        let sum = |pods: &[&Arc<PodInfo>]| -> i64 { pods.iter().map(|pod| count(pod)).sum() };
        sum(self.added) - sum(self.removed)
    }
}
