//! The writes of a pod's earlier attempts that the watch of pods does not show yet.
//!
//! A binding that has failed with an unknown outcome can take effect at any later time. Its pod is
//! scheduled again, which is safe because a pod is bound only once. A placeholder keeps the pod's
//! place on that node from all other pods, until the watch shows that the pod is bound or gone.

use std::collections::HashMap;
use std::sync::Arc;

use super::{PodInfo, Snapshot};

#[derive(Debug, Default)]
pub(crate) struct UnseenWrites {
    /// The nodes to which the pod may be bound. *Shape*: distinct, with the latest attempt last.
    pub(crate) nodes: Vec<String>,
    /// The pods that this pod has preempted, by UID.
    pub(crate) victims: HashMap<String, VictimDeletion>,
}

/// The outcome of a victim's deletion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum VictimDeletion {
    Accepted,
    Rejected,
    Unknown,
}

impl UnseenWrites {
    pub(crate) fn record_binding(&mut self, node: &str) {
        self.nodes.retain(|other| other != node);
        self.nodes.push(node.to_owned());
    }

    /// Adds a placeholder to each of the nodes on which the pod itself does not count.
    pub(crate) fn add_placeholders(&self, pod: &PodInfo, snapshot: &mut Snapshot) {
        for node in &self.nodes {
            let slot = snapshot.slot_by_pod.get(&pod.uid);
            if slot.is_none_or(|slot| snapshot.slots[*slot].name != *node) {
                let uid = placeholder_uid(pod, node);
                snapshot.place(Arc::new(PodInfo { uid, ..pod.clone() }), node);
            }
        }
    }

    pub(crate) fn remove_placeholders(&self, pod: &PodInfo, snapshot: &mut Snapshot) {
        for node in &self.nodes {
            snapshot.remove(&placeholder_uid(pod, node));
        }
    }
}

fn placeholder_uid(pod: &PodInfo, node: &str) -> String {
    format!("{}@{node}", pod.uid)
}
