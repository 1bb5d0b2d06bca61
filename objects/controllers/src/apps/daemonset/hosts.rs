//! Caches the nodes that each DaemonSet fits, so that reconciling a set reads no other nodes.
//!
//! Invariant: all nodes are read once for each generation of a set. After that, a changed node is
//! added to the cache before the set is queued.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use controller_runtime::informer::Informer;
use controller_runtime::key::ObjectKey;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::ResourceExt;
use parking_lot::Mutex;

use super::template::{DaemonTemplate, NodeFit, target_node};

/// The uid and the generation of a set.
type SetVersion = (Option<String>, Option<i64>);

#[derive(Default)]
pub(super) struct DaemonHosts(Mutex<HashMap<ObjectKey, (SetVersion, BTreeSet<String>)>>);

impl DaemonHosts {
    /// Returns the nodes that the template fits, and the nodes that have one of the set's pods.
    pub(super) fn nodes_for(
        &self,
        template: &DaemonTemplate<'_>,
        nodes: &Informer<Node>,
        pods: &[Arc<Pod>],
    ) -> Vec<Arc<Node>> {
        let mut sets = self.0.lock();
        let (known, names) = sets.entry(ObjectKey::of(template.set)).or_default();
        let version = (template.set.uid(), template.set.metadata.generation);
        if *known != version {
            (*known, *names) = (version, nodes.list().iter().map(|it| it.name_any()).collect());
        }
        let get = |name: &str| nodes.get(&ObjectKey::new("", name));
        names.retain(|name| get(name).is_some_and(|node| template.fit(&node) == NodeFit::Fit));
        let mut all: BTreeSet<&str> = names.iter().map(String::as_str).collect();
        all.extend(pods.iter().filter_map(|pod| target_node(pod)));
        all.into_iter().filter_map(get).collect()
    }

    pub(super) fn add(&self, set: &ObjectKey, node: &Node) {
        let mut sets = self.0.lock();
        if let Some((_, names)) = sets.get_mut(set) {
            names.insert(node.name_any());
        }
    }

    pub(super) fn forget(&self, set: &ObjectKey) {
        self.0.lock().remove(set);
    }
}
