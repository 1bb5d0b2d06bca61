//! The labels of a cached object. A `BTreeMap` would take over 500 bytes for a single label.

use std::collections::BTreeMap;

use serde::{Serialize, Serializer};
use values::selector::Lookup;

/// Labels, sorted by their keys.
#[derive(Debug, Clone)]
pub struct ObjectLabels(Box<[(Box<str>, Box<str>)]>);

impl ObjectLabels {
    pub(super) fn new(labels: BTreeMap<Box<str>, Box<str>>) -> Self {
        Self(labels.into_iter().collect())
    }

    /// Returns the value of a label.
    pub fn get(&self, key: &str) -> Option<&str> {
        let index = self.0.binary_search_by_key(&key, |(key, _)| key).ok()?;
        Some(&self.0[index].1)
    }
}

impl Lookup for ObjectLabels {
    fn lookup(&self, name: &str) -> Option<&str> {
        self.get(name)
    }
}

impl Serialize for ObjectLabels {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(key, value)| (key, value)))
    }
}
