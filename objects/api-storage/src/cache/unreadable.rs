//! Handles stored values that cannot be decrypted, converted or decoded.
//!
//! The cache keeps a placeholder for such a value, which has only a name. A list or watch fails if
//! it covers a placeholder, because a client would take an omitted object for deleted.
//!
//! Invariants: one revision of an object never has two contents. No watcher sees an object as
//! deleted because the object became unreadable.

use std::sync::Arc;

use rand::seq::IteratorRandom as _;

use super::limits::DECRYPT_RETRIES_MAX;
use super::object::ReadFault;
use super::state::{CacheState, SharedCache};
use super::{Cache, CacheError, Object, ObjectError};
use crate::storage::{StorageError, StoredValue};

impl Cache {
    /// Returns the unreadable objects in one namespace, or in all namespaces.
    pub fn unreadable(&self, namespace: Option<&str>) -> Vec<Arc<Object>> {
        let is_in = |it: &&Arc<Object>| namespace.is_none() || it.namespace() == namespace;
        self.shared.with_state(|state| state.unreadable.values().filter(is_in).cloned().collect())
    }

    /// Returns whether the resource has objects and none of them can be decrypted, as happens with
    /// a wrong key.
    pub fn decrypts_nothing(&self) -> bool {
        self.shared.with_state(|state| {
            let count = state.undecryptable().count();
            count > 0 && count == state.snapshot.len()
        })
    }

    /// Returns the objects of a namespace like [`Cache::in_namespace`], but fails if one of them
    /// is unreadable. Admission uses this method because it must not skip a rule.
    pub async fn all_in_namespace(&self, namespace: &str) -> Result<Vec<Arc<Object>>, CacheError> {
        require_readable(self.entries_in_namespace(namespace).await?)
    }
}

impl SharedCache {
    /// Decodes a value, or builds its placeholder.
    ///
    /// *Errors*: the key cannot belong to an object of this resource.
    pub(super) fn read_or_placeholder(
        &self,
        stored: &StoredValue,
    ) -> Result<Arc<Object>, ObjectError> {
        Object::read(&self.shape, stored).or_else(|error| Object::placeholder(&self.shape, error))
    }

    /// Returns the currently cached object with the given relative key.
    pub(super) fn cached(&self, relative_key: &str) -> Option<Arc<Object>> {
        self.with_state(|state| state.snapshot.get(relative_key).cloned())
    }

    /// Returns whether an undecryptable object has become readable, because a key was added or a
    /// KMS plugin recovered.
    pub(super) async fn can_decrypt_again(&self) -> bool {
        let sample = self.with_state(|state| {
            let sample = state.undecryptable().sample(&mut rand::rng(), DECRYPT_RETRIES_MAX);
            Vec::from_iter(sample.into_iter().cloned())
        });
        for error in sample {
            let stored = self.storage.get(&error.key).await.ok().and_then(|got| got.stored);
            let same = stored.filter(|stored| stored.revision == error.revision);
            if same.is_some_and(|stored| stored.decryption_fault().is_none()) {
                return true;
            }
        }
        false
    }
}

impl CacheState {
    /// Returns the errors of all cached objects that cannot be decrypted.
    pub(super) fn undecryptable(&self) -> impl Iterator<Item = &ObjectError> {
        undecryptable(self.unreadable.values())
    }
}

fn undecryptable<'a>(
    objects: impl Iterator<Item = &'a Arc<Object>>,
) -> impl Iterator<Item = &'a ObjectError> {
    objects.filter_map(|it| it.read_error()).filter(|it| it.fault == ReadFault::Decryption)
}

/// Returns the objects, unless one of them is a placeholder.
pub(super) fn require_readable(objects: Vec<Arc<Object>>) -> Result<Vec<Arc<Object>>, CacheError> {
    match objects.iter().find_map(|it| it.read_error()) {
        Some(error) => Err(error.clone().into()),
        None => Ok(objects),
    }
}

/// Returns the error that names the objects which fail a page of a list, if there are any.
pub(super) fn find_page_error(items: &[Arc<Object>]) -> Option<CacheError> {
    let first = items.iter().find_map(|it| it.read_error())?;
    if first.fault != ReadFault::Decryption {
        return Some(first.clone().into());
    }
    let named = undecryptable(items.iter()).take(StorageError::UNREADABLE_MAX);
    let named = named.map(|it| (format!("/registry{}", it.key), it.reason.clone()));
    Some(StorageError::Unreadable(named.collect()).into())
}
