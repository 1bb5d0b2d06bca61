//! Which nodes need which objects.
//!
//! Invariant: an object leads to a node as long as something that stands on the node names it, be
//! it by way of a volume and its claim.
//!
//! Must not know: where the objects come from.

use std::collections::HashMap;

/// An object that a node may need.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct RelatedObject {
    resource: &'static str,
    /// Empty for objects of no namespace.
    namespace: String,
    name: String,
}

impl RelatedObject {
    pub(super) fn new(resource: &'static str, namespace: &str, name: &str) -> Self {
        RelatedObject { resource, namespace: namespace.to_owned(), name: name.to_owned() }
    }

    pub(super) fn resource(&self) -> &'static str {
        self.resource
    }

    pub(super) fn is_named(&self) -> bool {
        !self.name.is_empty()
    }
}

/// Where something leads to: counted, since several objects can lead there.
#[derive(Debug, Default)]
struct Ways {
    nodes: HashMap<String, usize>,
    objects: HashMap<RelatedObject, usize>,
}

/// The end of a way.
#[derive(Debug, Clone)]
pub(super) enum RelationEnd {
    Node(String),
    Object(RelatedObject),
}

/// All ways from objects to nodes.
#[derive(Debug, Default)]
pub(super) struct Relations {
    ways: HashMap<RelatedObject, Ways>,
    /// The ways that an object is the reason for.
    by_reason: HashMap<RelatedObject, Vec<(RelatedObject, RelationEnd)>>,
}

impl Relations {
    /// Makes these ways the ones that an object is the reason for.
    pub(super) fn put(&mut self, reason: RelatedObject, ways: Vec<(RelatedObject, RelationEnd)>) {
        self.remove(&reason);
        for (from, to) in &ways {
            let ways = self.ways.entry(from.clone()).or_default();
            match to {
                RelationEnd::Node(node) => *ways.nodes.entry(node.clone()).or_default() += 1,
                RelationEnd::Object(object) => {
                    *ways.objects.entry(object.clone()).or_default() += 1
                }
            }
        }
        if !ways.is_empty() {
            self.by_reason.insert(reason, ways);
        }
    }

    /// Forgets the ways that an object is the reason for.
    pub(super) fn remove(&mut self, reason: &RelatedObject) {
        for (from, to) in self.by_reason.remove(reason).unwrap_or_default() {
            let Some(ways) = self.ways.get_mut(&from) else { continue };
            match to {
                RelationEnd::Node(node) => take_one(&mut ways.nodes, &node),
                RelationEnd::Object(object) => take_one(&mut ways.objects, &object),
            }
            if ways.nodes.is_empty() && ways.objects.is_empty() {
                self.ways.remove(&from);
            }
        }
    }

    /// Forgets all ways that objects of a resource are the reason for.
    pub(super) fn clear(&mut self, resource: &str) {
        let reasons = self.by_reason.keys().filter(|reason| reason.resource == resource);
        for reason in reasons.cloned().collect::<Vec<_>>() {
            self.remove(&reason);
        }
    }

    /// Whether an object leads to a node.
    pub(super) fn leads_to(&self, object: &RelatedObject, node: &str) -> bool {
        // A volume leads to a claim, and a secret to a volume: nothing can lead back.
        self.ways.get(object).is_some_and(|ways| {
            ways.nodes.contains_key(node) || ways.objects.keys().any(|it| self.leads_to(it, node))
        })
    }
}

fn take_one<K: std::hash::Hash + Eq>(counts: &mut HashMap<K, usize>, key: &K) {
    if let Some(count) = counts.get_mut(key) {
        *count -= 1;
        if *count == 0 {
            counts.remove(key);
        }
    }
}
