//! The graph that records which nodes need which objects.
//!
//! Invariant: an object has a path to a node as long as an object bound to that node refers to it,
//! directly or through a volume and its claim.
//!
//! Must not know: where the objects come from.

use std::collections::HashMap;
use std::sync::Arc;

use resources::core::references::RelatedObject;

/// The outgoing edges of an object. Each edge is counted, because several objects can add the same
/// edge.
#[derive(Debug, Default)]
struct OutgoingEdges {
    nodes: HashMap<Arc<str>, usize>,
    objects: HashMap<RelatedObject, usize>,
}

/// The target of an edge in the graph: a node or another object.
#[derive(Debug, Clone)]
pub(super) enum RelationEnd {
    Node(Arc<str>),
    Object(RelatedObject),
}

/// The graph of all edges that lead from objects to nodes.
#[derive(Debug, Default)]
pub(super) struct Relations {
    edges: HashMap<RelatedObject, OutgoingEdges>,
    /// The edges that each object added to the graph, with a fingerprint of the fields behind them.
    by_reason: HashMap<RelatedObject, (u64, Vec<(RelatedObject, RelationEnd)>)>,
}

impl Relations {
    /// Returns whether the edges of the object `reason` come from fields with this fingerprint.
    pub(super) fn is_current(&self, reason: &RelatedObject, fingerprint: u64) -> bool {
        self.by_reason.get(reason).is_some_and(|(known, _)| *known == fingerprint)
    }

    /// Replaces the edges that the object `reason` adds to the graph.
    pub(super) fn put(
        &mut self,
        reason: RelatedObject,
        fingerprint: u64,
        edges: Vec<(RelatedObject, RelationEnd)>,
    ) {
        self.remove(&reason);
        for (from, to) in &edges {
            let edges = self.edges.entry(from.clone()).or_default();
            match to {
                RelationEnd::Node(node) => *edges.nodes.entry(node.clone()).or_default() += 1,
                RelationEnd::Object(object) => {
                    *edges.objects.entry(object.clone()).or_default() += 1
                }
            }
        }
        if !edges.is_empty() {
            self.by_reason.insert(reason, (fingerprint, edges));
        }
    }

    /// Removes the edges that the object `reason` added to the graph.
    pub(super) fn remove(&mut self, reason: &RelatedObject) {
        for (from, to) in self.by_reason.remove(reason).unwrap_or_default().1 {
            let Some(edges) = self.edges.get_mut(&from) else { continue };
            match to {
                RelationEnd::Node(node) => decrement(&mut edges.nodes, &node),
                RelationEnd::Object(object) => decrement(&mut edges.objects, &object),
            }
            if edges.nodes.is_empty() && edges.objects.is_empty() {
                self.edges.remove(&from);
            }
        }
    }

    /// Removes all edges that were added by objects of this resource.
    pub(super) fn clear(&mut self, resource: &str) {
        let reasons = self.by_reason.keys().filter(|reason| reason.resource() == resource);
        for reason in reasons.cloned().collect::<Vec<_>>() {
            self.remove(&reason);
        }
    }

    /// Returns whether the graph has a path from an object to a node.
    pub(super) fn leads_to(&self, object: &RelatedObject, node: &str) -> bool {
        // The recursion ends because the graph has no cycles: edges lead only from a Secret to a
        // volume, and from a volume to a claim.
        self.edges.get(object).is_some_and(|edges| {
            edges.nodes.contains_key(node) || edges.objects.keys().any(|it| self.leads_to(it, node))
        })
    }
}

fn decrement<K: std::hash::Hash + Eq>(counts: &mut HashMap<K, usize>, key: &K) {
    if let Some(count) = counts.get_mut(key) {
        *count -= 1;
        if *count == 0 {
            counts.remove(key);
        }
    }
}
