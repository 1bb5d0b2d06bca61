//! The graph of owners and dependents, built from watch events.
//!
//! Invariants: an object is a dependent of every uid that its owner references name, whether that
//! owner was seen or not. For each observation the graph returns the objects to check; it decides
//! nothing itself.
//!
//! Must not know: the API, queues, time.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use controller_runtime::api::discovery::ResourceType;
use credentials::digest::sha256_hex;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};

/// The finalizer of an object whose deletion waits for its dependents.
pub(super) const FOREGROUND: &str = "foregroundDeletion";
/// The finalizer of an object whose deletion orphans its dependents.
pub(super) const ORPHAN: &str = "orphan";

/// The metadata that the graph stores for an object.
#[derive(Debug, Clone)]
pub(super) struct ObservedObject {
    pub(super) resource: Arc<ResourceType>,
    pub(super) uid: String,
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) version: String,
    pub(super) owners: Vec<OwnerReference>,
    pub(super) finalizers: Vec<String>,
    pub(super) deleting: bool,
    /// The number of this observation in the graph. An object outside the graph counts as newest.
    observation: u64,
}

impl ObservedObject {
    /// Builds a graph node from an object's metadata. Returns `None` if the UID is missing, which
    /// no server does.
    pub(super) fn new(resource: &Arc<ResourceType>, meta: &ObjectMeta) -> Option<Self> {
        Some(Self {
            resource: resource.clone(),
            uid: meta.uid.clone()?,
            namespace: meta.namespace.clone().unwrap_or_default(),
            name: meta.name.clone().unwrap_or_default(),
            version: meta.resource_version.clone().unwrap_or_default(),
            owners: meta.owner_references.clone().unwrap_or_default(),
            finalizers: meta.finalizers.clone().unwrap_or_default(),
            deleting: meta.deletion_timestamp.is_some(),
            observation: u64::MAX,
        })
    }

    fn has(&self, finalizer: &str) -> bool {
        self.finalizers.iter().any(|f| f == finalizer)
    }

    /// Returns whether the object is in foreground deletion, and so waits for its dependents.
    pub(super) fn waits_for_dependents(&self) -> bool {
        self.deleting && self.has(FOREGROUND)
    }

    /// Returns whether the object is being deleted with the orphan policy.
    pub(super) fn orphans_dependents(&self) -> bool {
        self.deleting && self.has(ORPHAN)
    }

    /// Returns whether the object blocks the foreground deletion of this owner.
    pub(super) fn blocks(&self, owner: &str) -> bool {
        self.owners.iter().any(|o| o.uid == owner && o.block_owner_deletion == Some(true))
    }
}

/// All observed objects and the owner references between them.
#[derive(Debug, Default)]
pub(super) struct Graph {
    objects: HashMap<String, Arc<ObservedObject>>,
    /// The UIDs of the dependents, keyed by the owner's UID.
    dependents: HashMap<String, HashSet<String>>,
    /// The owners that the server confirmed as absent, each with the namespace in which it was
    /// looked up, and with the number of observations before that lookup.
    gone: HashMap<String, u64>,
    /// The observation and namespace of each owner that has orphaned its dependents, keyed by UID.
    orphaning_owners: HashMap<String, (u64, String)>,
    observations: u64,
}

/// The maximum number of absent owners to remember. At the limit the set is cleared, and owners are
/// looked up again.
const GONE_MAX: usize = 10_000;
/// The maximum number of orphaning owners to remember. At the limit the oldest is forgotten.
const ORPHANING_OWNERS_MAX: usize = 10_000;

impl Graph {
    /// Records the current state of an object. Returns the UIDs of the objects to examine.
    pub(super) fn observe(&mut self, object: ObservedObject) -> Vec<String> {
        let uid = object.uid.clone();
        self.observations += 1;
        if !object.deleting || object.waits_for_dependents() {
            // An owner can be undeleted, or deleted again with another policy.
            self.orphaning_owners.remove(&uid);
        }
        let object = Arc::new(ObservedObject { observation: self.observations, ..object });
        let old = self.objects.insert(uid.clone(), object.clone());
        let owners_before = old.as_ref().map(|o| o.owners.clone()).unwrap_or_default();
        let mut work = Vec::new();
        let present: HashMap<_, _> = object.owners.iter().map(|it| (&it.uid, it)).collect();
        for owner in &owners_before {
            if present.get(&owner.uid) != Some(&owner) {
                // The reference was removed or changed, so the object may no longer block this
                // owner's deletion.
                work.extend(self.if_waiting(&owner.uid));
            }
            if !present.contains_key(&owner.uid) {
                self.disconnect(&owner.uid, &uid);
            }
        }
        for owner in &object.owners {
            self.dependents.entry(owner.uid.clone()).or_default().insert(uid.clone());
        }
        if object.deleting {
            // The object's owners may have been waiting only for this object.
            work.extend(object.owners.iter().filter_map(|o| self.if_waiting(&o.uid)));
            if object.waits_for_dependents() {
                work.extend(self.dependents_of(&object).iter().map(|d| d.uid.clone()));
            }
            if object.waits_for_dependents() || object.orphans_dependents() {
                work.push(uid);
            }
        } else if object.owners.iter().any(|owner| !self.is_solid(owner, &object.namespace)) {
            work.push(uid);
        }
        work
    }

    /// Removes an object that is no longer listed. Returns the UIDs of the objects to examine. The
    /// object counts as absent only once a GET confirms it, because a list also omits objects that
    /// the server cannot read.
    pub(super) fn remove(&mut self, uid: &str) -> Vec<String> {
        let mut work = self.dependents.get(uid).cloned().map(Vec::from_iter).unwrap_or_default();
        if let Some(object) = self.objects.remove(uid) {
            for owner in &object.owners {
                self.disconnect(&owner.uid, uid);
                work.extend(self.if_waiting(&owner.uid));
            }
        }
        work
    }

    /// Returns the object with this UID, if it has been observed.
    pub(super) fn get(&self, uid: &str) -> Option<Arc<ObservedObject>> {
        self.objects.get(uid).cloned()
    }

    /// Returns the objects that name this owner, within its namespace if it has one.
    pub(super) fn dependents_of(&self, owner: &ObservedObject) -> Vec<Arc<ObservedObject>> {
        let uids = self.dependents.get(&owner.uid).into_iter().flatten();
        let all = uids.filter_map(|uid| self.objects.get(uid).cloned());
        all.filter(|it| owner.namespace.is_empty() || owner.namespace == it.namespace).collect()
    }

    /// Returns the number of observations so far.
    pub(super) fn observations(&self) -> u64 {
        self.observations
    }

    /// Records that the namespace did not have this owner after so many observations.
    pub(super) fn note_gone(&mut self, owner: &OwnerReference, namespace: &str, observations: u64) {
        if self.gone.len() >= GONE_MAX {
            self.gone.clear();
        }
        self.gone.insert(owner_identity(owner, namespace), observations);
    }

    /// Returns whether the server confirmed the owner's absence after the dependent was observed.
    /// An earlier absence proves nothing, because an undeleted owner has its former UID.
    pub(super) fn is_gone(
        &self,
        owner: &OwnerReference,
        namespace: &str,
        dependent: &ObservedObject,
    ) -> bool {
        self.gone.get(&owner_identity(owner, namespace)) >= Some(&dependent.observation)
    }

    /// Records that the owner orphans its dependents, including those that a watch shows late.
    pub(super) fn note_orphaning(&mut self, owner: &ObservedObject) {
        let owners = &mut self.orphaning_owners;
        owners.insert(owner.uid.clone(), (owner.observation, owner.namespace.clone()));
        if owners.len() > ORPHANING_OWNERS_MAX {
            let oldest = owners.values().map(|(observation, _)| *observation).min();
            owners.retain(|_, (observation, _)| Some(*observation) != oldest);
        }
    }

    /// Returns the UIDs of the object's owners whose deletion should have orphaned it.
    pub(super) fn orphaning_owners_of(&self, object: &ObservedObject) -> Vec<String> {
        let owners = object.owners.iter().filter(|owner| {
            let namespace = self.orphaning_owners.get(&owner.uid).map(|(_, namespace)| namespace);
            namespace.is_some_and(|it| it.is_empty() || *it == object.namespace)
        });
        owners.map(|owner| owner.uid.clone()).collect()
    }

    /// Returns whether the owner has been observed in a valid namespace for the dependent and is
    /// not being deleted.
    fn is_solid(&self, owner: &OwnerReference, namespace: &str) -> bool {
        self.objects.get(&owner.uid).is_some_and(|seen| {
            let within_reach = seen.namespace.is_empty() || seen.namespace == namespace;
            let is_named = seen.name == owner.name
                && seen.resource.api.kind == owner.kind
                && seen.resource.api.api_version == owner.api_version;
            within_reach && is_named && !seen.deleting
        })
    }

    fn if_waiting(&self, uid: &str) -> Option<String> {
        self.objects.get(uid).filter(|o| o.waits_for_dependents()).map(|o| o.uid.clone())
    }

    fn disconnect(&mut self, owner: &str, dependent: &str) {
        if let Some(dependents) = self.dependents.get_mut(owner) {
            dependents.remove(dependent);
            if dependents.is_empty() {
                self.dependents.remove(owner);
            }
        }
    }
}

/// Hashes everything that a lookup of an owner depends on. The UID is not enough: a reference with
/// a wrong name finds no owner, although the owner of other references with that UID exists.
fn owner_identity(owner: &OwnerReference, namespace: &str) -> String {
    let identity = (namespace, &owner.api_version, &owner.kind, &owner.name, &owner.uid);
    sha256_hex(format!("{identity:?}").as_bytes())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn observed(meta: Value) -> ObservedObject {
        let resource = Arc::new(controller_runtime::api::discovery::ResourceType::for_tests(
            "v1",
            "ConfigMap",
        ));
        let mut meta: ObjectMeta = serde_json::from_value(meta).expect("metadata");
        meta.name = meta.name.or(meta.uid.clone());
        ObservedObject::new(&resource, &meta).expect("a uid")
    }

    fn owned(uid: &str, owner: &str) -> ObservedObject {
        observed(json!({"uid": uid, "ownerReferences": [{
            "apiVersion": "v1", "kind": "ConfigMap", "name": owner, "uid": owner,
            "blockOwnerDeletion": true}]}))
    }

    #[test]
    fn dependent_of_an_unobserved_owner_is_queued() {
        let mut graph = Graph::default();
        assert_eq!(graph.observe(owned("d", "o")), ["d"]);
        assert!(graph.observe(observed(json!({"uid": "o"}))).is_empty());
        assert!(graph.observe(owned("e", "o")).is_empty(), "its owner is there");
    }

    #[test]
    fn dependent_of_an_owner_in_another_namespace_is_queued() {
        let mut graph = Graph::default();
        graph.observe(observed(json!({"uid": "o", "namespace": "elsewhere"})));
        assert_eq!(graph.observe(owned("d", "o")), ["d"]);
    }

    #[test]
    fn removing_an_owner_queues_its_dependents() {
        let mut graph = Graph::default();
        graph.observe(observed(json!({"uid": "o"})));
        graph.observe(owned("d", "o"));
        assert_eq!(graph.remove("o"), ["d"]);
        let dependent = graph.get("d").unwrap();
        assert!(
            !graph.is_gone(&dependent.owners[0], "", &dependent),
            "only the server can confirm that"
        );
    }

    #[test]
    fn a_reference_with_a_wrong_name_does_not_make_the_owner_absent() {
        let mut graph = Graph::default();
        let right = owned("d", "o").owners.remove(0);
        let wrong = OwnerReference { name: "other".into(), ..right.clone() };
        graph.observe(owned("d", "o"));
        graph.note_gone(&wrong, "", graph.observations());
        let is_gone = |owner| graph.is_gone(owner, "", &graph.get("d").unwrap());
        assert!(is_gone(&wrong) && !is_gone(&right));
    }

    #[test]
    fn an_owner_is_looked_up_again_for_an_undeleted_dependent() {
        let (mut graph, owner) = (Graph::default(), owned("d", "o").owners.remove(0));
        graph.observe(owned("d", "o"));
        graph.note_gone(&owner, "", graph.observations());
        assert!(graph.is_gone(&owner, "", &graph.get("d").unwrap()));
        graph.remove("d");
        graph.observe(owned("d", "o"));
        assert!(!graph.is_gone(&owner, "", &graph.get("d").unwrap()));
    }

    #[test]
    fn owner_in_foreground_deletion_is_queued_when_its_last_dependent_is_removed() {
        let mut graph = Graph::default();
        graph.observe(owned("d", "o"));
        let mut work = graph.observe(observed(json!({"uid": "o", "finalizers": [FOREGROUND],
            "deletionTimestamp": "2026-01-01T00:00:00Z"})));
        work.sort();
        assert_eq!(work, ["d", "o"]);
        assert_eq!(graph.remove("d"), ["o"]);
        assert!(graph.dependents_of(&graph.get("o").unwrap()).is_empty());
    }

    #[test]
    fn removed_owner_reference_is_dropped_from_the_graph() {
        let mut graph = Graph::default();
        graph.observe(observed(json!({"uid": "o"})));
        graph.observe(owned("d", "o"));
        graph.observe(observed(json!({"uid": "d"})));
        assert!(graph.remove("o").is_empty());
    }
}
