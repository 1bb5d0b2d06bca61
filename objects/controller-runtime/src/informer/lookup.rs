//! Custom indexes over an informer, which find objects by values that a controller chooses without
//! scanning all objects.
//!
//! Invariant: a handler that subscribes after an index was created sees each change already applied
//! to the index.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use parking_lot::RwLock;

use crate::informer::{Change, Informer, InformerKind};
use crate::key::ObjectKey;

/// An index over one informer. An object may have any number of index values, and an object without
/// any uses no memory in the index.
pub struct Lookup<K> {
    entries: Arc<RwLock<LookupEntries<K>>>,
}

struct LookupEntries<K> {
    objects: HashMap<Arc<ObjectKey>, Arc<K>>,
    keys: HashMap<String, HashSet<Arc<ObjectKey>>>,
}

impl<K: InformerKind> Lookup<K> {
    /// Indexes the objects of an informer by the values that `values_of` returns.
    pub fn new(informer: &Informer<K>, values_of: fn(&K) -> Vec<String>) -> Self {
        let entries = LookupEntries { objects: HashMap::new(), keys: HashMap::new() };
        let entries = Arc::new(RwLock::new(entries));
        let target = entries.clone();
        informer.subscribe(move |change| target.write().apply(change, values_of));
        Self { entries }
    }

    /// Returns the objects with this index value, ordered by namespace and name.
    pub fn get(&self, value: &str) -> Vec<Arc<K>> {
        let entries = self.entries.read();
        let mut keys: Vec<_> = entries.keys.get(value).into_iter().flatten().collect();
        keys.sort_unstable();
        keys.into_iter().filter_map(|key| entries.objects.get(key).cloned()).collect()
    }

    /// Returns the number of objects with this index value.
    pub fn count(&self, value: &str) -> usize {
        self.entries.read().keys.get(value).map_or(0, HashSet::len)
    }

    /// Returns all objects that have at least one index value, in no particular order.
    pub fn all(&self) -> Vec<Arc<K>> {
        self.entries.read().objects.values().cloned().collect()
    }
}

impl<K: InformerKind> LookupEntries<K> {
    fn apply(&mut self, change: &Change<K>, values_of: fn(&K) -> Vec<String>) {
        let object = change.object();
        let values =
            if matches!(change, Change::Deleted(_)) { Vec::new() } else { values_of(object) };
        if values.is_empty() && self.objects.is_empty() {
            return;
        }
        let key = Arc::new(ObjectKey::of(&**object));
        let old = match values.is_empty() {
            true => self.objects.remove(&key),
            false => self.objects.insert(key.clone(), object.clone()),
        };
        let old_values = old.map(|old| values_of(&old)).unwrap_or_default();
        if old_values == values {
            return;
        }
        for value in old_values {
            if self.keys.get_mut(&value).is_some_and(|keys| keys.remove(&key) && keys.is_empty()) {
                self.keys.remove(&value);
            }
        }
        for value in values {
            self.keys.entry(value).or_default().insert(key.clone());
        }
    }
}

/// Returns the object's previous state, if the change is an update, followed by its latest state.
pub fn both_states<K>(change: &Change<K>) -> impl Iterator<Item = &K> {
    let old = if let Change::Updated { old, .. } = change { Some(&**old) } else { None };
    old.into_iter().chain([&**change.object()])
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::ConfigMap;

    use super::*;

    #[test]
    fn index_follows_updates_and_is_empty_after_deletion() {
        let object = |value: &str| {
            let mut object = ConfigMap::default();
            object.metadata.finalizers = Some(vec![value.to_owned()]);
            Arc::new(object)
        };
        let values = |object: &ConfigMap| object.metadata.finalizers.clone().unwrap_or_default();
        let mut entries = LookupEntries { objects: HashMap::new(), keys: HashMap::new() };
        entries.apply(&Change::Added(object("a")), values);
        entries.apply(&Change::Updated { old: object("a"), new: object("b") }, values);
        assert_eq!(entries.keys.keys().collect::<Vec<_>>(), ["b"]);
        entries.apply(&Change::Deleted(object("c")), values);
        assert!(entries.keys.is_empty() && entries.objects.is_empty());
    }
}
