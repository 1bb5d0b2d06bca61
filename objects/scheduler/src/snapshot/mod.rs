//! The scheduler's snapshot of the nodes and their pods, updated incrementally.
//!
//! Invariants: a pod counts as soon as its node is chosen, before the watch shows its binding. A
//! pod counts once, on one node, apart from its placeholders (`unseen`). A node's slot is reused
//! only when no placed or nominated pod refers to it.

mod index;
mod node;
mod pod;
mod resources;
mod unseen;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Node;

pub(super) use index::{NodeCounts, PodIndex};
pub(super) use node::{HOSTNAME_LABEL, NodeInfo, NodeView, ZONE_LABEL};
pub(super) use pod::{AffinityEffect, AffinityRule, PodInfo, nominated_node};
pub(super) use resources::{Resources, declared_limits, declared_requests, is_sidecar};
pub(super) use unseen::{UnseenWrites, VictimDeletion};

pub(crate) const DEFAULT_NAME: &str = "default-scheduler";

#[derive(Debug, Default)]
pub(crate) struct Snapshot {
    slots: Vec<NodeInfo>,
    free_slots: Vec<usize>,
    slot_by_name: HashMap<String, usize>,
    /// The slots of existing nodes. The order is random, so that any range of it covers all zones.
    order: Vec<usize>,
    slot_by_pod: HashMap<String, usize>,
    slot_by_nominee: HashMap<String, usize>,
    pub(crate) index: PodIndex,
    /// Image sizes in bytes, by image name and node slot.
    pub(crate) images: HashMap<String, BTreeMap<usize, i64>>,
}

impl Snapshot {
    pub(crate) fn node_count(&self) -> usize {
        self.order.len()
    }

    /// Returns all nodes, starting at index `start` and wrapping around.
    pub(crate) fn nodes_from(&self, start: usize) -> impl Iterator<Item = &NodeInfo> {
        let (head, tail) = self.order.split_at(start % self.order.len().max(1));
        tail.iter().chain(head).map(|slot| &self.slots[*slot])
    }

    pub(crate) fn slots(&self) -> &[NodeInfo] {
        &self.slots
    }

    pub(crate) fn node(&self, name: &str) -> Option<&NodeInfo> {
        Some(&self.slots[*self.slot_by_name.get(name)?]).filter(|node| node.exists)
    }

    pub(crate) fn nomination(&self, uid: &str) -> Option<&NodeInfo> {
        Some(&self.slots[*self.slot_by_nominee.get(uid)?]).filter(|node| node.exists)
    }

    pub(crate) fn is_placed(&self, uid: &str) -> bool {
        self.slot_by_pod.contains_key(uid)
    }

    /// Adds, updates or (with `None`) removes a node. Its pods stay until they are removed.
    pub(crate) fn set_node(&mut self, name: &str, object: Option<Arc<Node>>) {
        let slot = self.slot_for(name);
        let node = &mut self.slots[slot];
        match (node.exists, object.is_some()) {
            (false, true) => self.order.insert(rand::random_range(0..=self.order.len()), slot),
            (true, false) => self.order.retain(|other| *other != slot),
            _ => {}
        }
        node.exists = object.is_some();
        let old = std::mem::replace(&mut node.object, object.unwrap_or_default());
        node.facts = node::NodeFacts::of(&node.object);
        let status = node.object.status.as_ref();
        node.allocatable = Resources::parse(status.and_then(|it| it.allocatable.as_ref()));
        for (image, _) in images_of(&old) {
            let sizes = self.images.get_mut(image);
            if sizes.is_some_and(|sizes| sizes.remove(&slot).is_some() && sizes.is_empty()) {
                self.images.remove(image);
            }
        }
        for (image, size) in images_of(&node.object) {
            self.images.entry(image.clone()).or_default().insert(slot, size);
        }
        self.free_if_unused(slot);
    }

    /// Places a pod on a node. Returns the pod's previous state if it was already on that node.
    pub(crate) fn place(&mut self, pod: Arc<PodInfo>, node: &str) -> Option<Arc<PodInfo>> {
        let stays = self.slot_by_pod.get(&pod.uid) == self.slot_by_name.get(node);
        let old = self.remove(&pod.uid);
        let slot = self.slot_for(node);
        self.count(&pod, slot, 1);
        let earlier = self.slot_by_pod.insert(pod.uid.clone(), slot);
        assert!(earlier.is_none(), "a pod counts on only one node");
        self.slots[slot].pods.push(pod);
        old.filter(|_| stays)
    }

    pub(crate) fn remove(&mut self, uid: &str) -> Option<Arc<PodInfo>> {
        let slot = self.slot_by_pod.remove(uid)?;
        let pods = &mut self.slots[slot].pods;
        let position = pods.iter().rposition(|pod| pod.uid == uid);
        let pod = pods.swap_remove(position.expect("a placed pod is listed on its node"));
        self.count(&pod, slot, -1);
        self.free_if_unused(slot);
        Some(pod)
    }

    /// Nominates a pod for a node, or clears its nomination. Returns whether this frees capacity on
    /// a previously nominated node.
    pub(crate) fn nominate(&mut self, pod: &Arc<PodInfo>, node: Option<&str>) -> bool {
        let mut frees_capacity = false;
        if let Some(slot) = self.slot_by_nominee.remove(&pod.uid) {
            frees_capacity = node != Some(&self.slots[slot].name);
            self.slots[slot].nominees.retain(|other| other.uid != pod.uid);
            self.free_if_unused(slot);
        }
        if let Some(node) = node {
            let slot = self.slot_for(node);
            self.slot_by_nominee.insert(pod.uid.clone(), slot);
            self.slots[slot].nominees.push(pod.clone());
        }
        frees_capacity
    }

    fn count(&mut self, pod: &PodInfo, slot: usize, step: i64) {
        self.slots[slot].requests.add(&pod.requests, step);
        self.slots[slot].score_requests.add(&pod.score_requests, step);
        self.index.count(pod, slot, step);
    }

    fn slot_for(&mut self, name: &str) -> usize {
        if let Some(slot) = self.slot_by_name.get(name) {
            return *slot;
        }
        let slot = self.free_slots.pop().unwrap_or_else(|| {
            self.slots.push(NodeInfo::default());
            self.slots.len() - 1
        });
        let NodeInfo { exists, pods, nominees, .. } = &self.slots[slot];
        assert!(!exists && pods.is_empty() && nominees.is_empty(), "a free slot is unused");
        self.slots[slot] = NodeInfo { name: name.to_owned(), slot, ..NodeInfo::default() };
        self.slot_by_name.insert(name.to_owned(), slot);
        slot
    }

    fn free_if_unused(&mut self, slot: usize) {
        let node = &self.slots[slot];
        if !node.exists && node.pods.is_empty() && node.nominees.is_empty() {
            self.slot_by_name.remove(&node.name);
            self.free_slots.push(slot);
        }
    }
}

fn images_of(node: &Node) -> impl Iterator<Item = (&String, i64)> {
    node.status.iter().flat_map(|status| status.images.iter().flatten()).flat_map(|image| {
        image.names.iter().flatten().map(|name| (name, image.size_bytes.unwrap_or_default()))
    })
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    #[should_panic(expected = "a free slot is unused")]
    fn reusing_a_slot_that_still_has_a_pod_panics() {
        let mut snapshot = Snapshot::default();
        snapshot.place(PodInfo::with_uid("a"), "one");
        snapshot.free_slots.push(0);
        snapshot.set_node("two", Some(Arc::default()));
    }

    #[test]
    fn each_pod_counts_once_on_its_last_node_after_random_changes() {
        let mut random = StdRng::seed_from_u64(1);
        let (mut snapshot, mut expected) = (Snapshot::default(), BTreeMap::new());
        for _ in 0..10_000 {
            let uid = ["a", "b", "c"][random.random_range(0..3)];
            let node = ["one", "two", "three"][random.random_range(0..3)];
            let (pod, is_addition) = (PodInfo::with_uid(uid), random.random_bool(0.5));
            match random.random_range(0..3) {
                0 => snapshot.set_node(node, is_addition.then(Arc::default)),
                1 => _ = snapshot.nominate(&pod, is_addition.then_some(node)),
                _ if is_addition => {
                    snapshot.place(pod, node);
                    expected.insert(uid, node);
                }
                _ => assert_eq!(snapshot.remove(uid).is_some(), expected.remove(uid).is_some()),
            }
            let mut placed = Vec::new();
            for node in snapshot.slots() {
                placed.extend(node.pods.iter().map(|pod| (pod.uid.as_str(), node.name.as_str())));
            }
            placed.sort_unstable();
            assert_eq!(placed, Vec::from_iter(expected.clone()));
            assert!(snapshot.slots().len() <= 3, "unused slots are reused");
        }
    }
}
