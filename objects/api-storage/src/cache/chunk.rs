//! A chunk of a snapshot: some adjacent objects, with an index of the fields that clients select
//! by.
//!
//! Invariant: the index describes the chunk's current objects, because every change discards it.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::ops::Deref;
use std::sync::Arc;

use parking_lot::Mutex;

use super::Object;
use super::query::FieldValue;

/// Adjacent objects of a snapshot, in key order.
#[derive(Debug)]
pub(super) struct Chunk {
    objects: Vec<Arc<Object>>,
    /// For each field that was searched, the hash of its value in each object.
    hashes: Mutex<Vec<(String, Box<[u64]>)>>,
}

impl Chunk {
    pub(super) fn new(objects: Vec<Arc<Object>>) -> Arc<Self> {
        Arc::new(Self { objects, hashes: Mutex::default() })
    }

    /// Returns the objects for a change. Copies the chunk first if another snapshot shares it.
    pub(super) fn edit(this: &mut Arc<Self>) -> &mut Vec<Arc<Object>> {
        let chunk = Arc::make_mut(this);
        chunk.hashes.get_mut().clear();
        &mut chunk.objects
    }

    /// Returns the indexes of the objects that have the field value, and in rare cases of others.
    pub(super) fn find(&self, term: &FieldValue) -> Vec<usize> {
        let hash = |value: Option<&str>| BuildHasherDefault::<DefaultHasher>::new().hash_one(value);
        let mut hashes = self.hashes.lock();
        let known = hashes.iter().position(|(field, _)| *field == term.field);
        let at = known.unwrap_or_else(|| {
            let values = self.objects.iter().map(|object| hash(object.field(&term.field)));
            hashes.push((term.field.clone(), values.collect()));
            hashes.len() - 1
        });
        let wanted = hash(Some(&term.value));
        let matching = hashes[at].1.iter().enumerate().filter(|(_, hash)| **hash == wanted);
        matching.map(|(index, _)| index).collect()
    }
}

impl Clone for Chunk {
    fn clone(&self) -> Self {
        Self { objects: self.objects.clone(), hashes: Mutex::default() }
    }
}

impl Deref for Chunk {
    type Target = [Arc<Object>];

    fn deref(&self) -> &Self::Target {
        &self.objects
    }
}
