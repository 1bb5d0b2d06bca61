//! A node with its pods, and a view of the node with some pods added or removed.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, Taint};
use kube::ResourceExt;

use super::{PodInfo, Resources};

#[derive(Debug, Default)]
pub(crate) struct NodeInfo {
    pub(crate) name: String,
    /// The node's index in the snapshot.
    pub(crate) slot: usize,
    /// Whether the Node object exists. If only pods refer to the node, this is false and `object`
    /// is empty.
    pub(crate) exists: bool,
    pub(crate) object: Arc<Node>,
    pub(crate) facts: NodeFacts,
    pub(crate) allocatable: Resources,
    pub(crate) requests: Resources,
    pub(crate) score_requests: Resources,
    pub(crate) pods: Vec<Arc<PodInfo>>,
    /// The pods nominated for this node, which wait for their preemption victims to terminate.
    pub(crate) nominees: Vec<Arc<PodInfo>>,
}

/// The fields of a Node that every scheduling cycle reads on hundreds of nodes. Reading them from
/// the object would miss the CPU's cache several times for each node.
#[derive(Debug, Default)]
pub(crate) struct NodeFacts {
    pub(crate) is_cordoned: bool,
    has_taints: bool,
    hostname: Option<Box<str>>,
    zone: Option<Box<str>>,
}

pub(crate) const HOSTNAME_LABEL: &str = "kubernetes.io/hostname";
pub(crate) const ZONE_LABEL: &str = "topology.kubernetes.io/zone";

impl NodeFacts {
    pub(super) fn of(node: &Node) -> Self {
        let label = |key: &str| node.labels().get(key).map(|value| value.as_str().into());
        Self {
            is_cordoned: node.spec.as_ref().and_then(|spec| spec.unschedulable) == Some(true),
            has_taints: node.spec.as_ref().is_some_and(|spec| spec.taints.is_some()),
            hostname: label(HOSTNAME_LABEL),
            zone: label(ZONE_LABEL),
        }
    }
}

impl NodeInfo {
    pub(crate) fn label(&self, key: &str) -> Option<&str> {
        match key {
            HOSTNAME_LABEL => self.facts.hostname.as_deref(),
            ZONE_LABEL => self.facts.zone.as_deref(),
            _ => self.object.labels().get(key).map(String::as_str),
        }
    }

    pub(crate) fn taints(&self) -> &[Taint] {
        if !self.facts.has_taints {
            return &[];
        }
        self.object.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default()
    }
}

/// A node as it would be with some pods added and others removed. Filters check views, so that
/// preemption can try out victims without copying or changing anything.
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

    /// Returns the sum of `count` over the added pods minus its sum over the removed pods.
    pub(crate) fn difference(&self, count: &dyn Fn(&PodInfo) -> i64) -> i64 {
        let sum = |pods: &[&Arc<PodInfo>]| -> i64 { pods.iter().map(|pod| count(pod)).sum() };
        sum(self.added) - sum(self.removed)
    }
}
