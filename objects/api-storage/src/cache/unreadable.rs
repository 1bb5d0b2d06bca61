//! Handles stored values that cannot be decrypted or decoded.
//!
//! Such a value stays in the cache as a stand-in: the object's last readable state if the cache had
//! one, or else a placeholder with only a name. Only readers of metadata receive placeholders.
//!
//! Invariant: no watcher sees an object as deleted because the object became unreadable. The
//! garbage collector would otherwise delete the object's dependents.

use std::sync::Arc;

use super::limits::UNDECRYPTABLE_MAX;
use super::state::SharedCache;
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
            let count = undecryptable(state.unreadable.values()).len();
            count > 0 && count == state.snapshot.len()
        })
    }

    /// Returns the objects of a namespace like [`Cache::in_namespace`], but fails if one of them
    /// has never been readable. Admission uses this method because it must not skip a rule.
    pub async fn all_in_namespace(&self, namespace: &str) -> Result<Vec<Arc<Object>>, CacheError> {
        let objects = self.in_namespace(namespace).await?;
        self.check_complete(Some(namespace)).map(|()| objects)
    }

    /// Fails if an object in the namespace, or in any namespace for `None`, has never been
    /// readable.
    pub(super) fn check_complete(&self, namespace: Option<&str>) -> Result<(), CacheError> {
        let unreadable = self.unreadable(namespace);
        let error =
            unreadable.iter().filter(|it| it.is_placeholder()).find_map(|it| it.read_error());
        error.map_or(Ok(()), |error| Err(error.clone().into()))
    }
}

impl SharedCache {
    /// Decodes a value. If decoding fails, builds a stand-in from the earlier object that `last`
    /// returns for the key.
    ///
    /// *Errors*: the key cannot belong to an object of this resource.
    pub(super) fn read_or_stand_in(
        &self,
        stored: &StoredValue,
        last: impl FnOnce(&str) -> Option<Arc<Object>>,
    ) -> Result<Arc<Object>, ObjectError> {
        Object::read(&self.shape, stored).or_else(|error| {
            let last = self.shape.relative_key_of(&stored.key).and_then(last);
            Object::stand_in(&self.shape, error, last.as_deref())
        })
    }

    /// Returns the currently cached object with the given relative key.
    pub(super) fn cached(&self, relative_key: &str) -> Option<Arc<Object>> {
        self.with_state(|state| state.snapshot.get(relative_key).cloned())
    }

    /// Returns the errors of all cached objects that cannot be decrypted.
    pub(super) fn undecryptable(&self) -> Vec<ObjectError> {
        self.with_state(|state| undecryptable(state.unreadable.values()))
    }

    /// Returns whether an undecryptable object has become readable, because a key was added or a
    /// KMS plugin recovered.
    pub(super) async fn can_decrypt_again(&self) -> bool {
        for error in self.undecryptable() {
            let stored = self.storage.get(&error.key).await.ok().and_then(|got| got.stored);
            let same = stored.filter(|stored| stored.revision == error.revision);
            if same.is_some_and(|stored| stored.decryption_fault().is_none()) {
                return true;
            }
        }
        false
    }
}

pub(super) fn undecryptable<'a>(
    objects: impl Iterator<Item = &'a Arc<Object>>,
) -> Vec<ObjectError> {
    objects.filter_map(|it| it.read_error()).filter(|it| it.is_encrypted).cloned().collect()
}

/// Fails if so many objects are undecryptable that the server must be missing a key. Serving lists
/// without those objects would do more harm than failing the lists.
pub(super) fn check_key(undecryptable: Vec<ObjectError>) -> Result<(), StorageError> {
    if undecryptable.len() <= UNDECRYPTABLE_MAX { Ok(()) } else { Err(missing_key(undecryptable)) }
}

pub(super) fn missing_key(undecryptable: Vec<ObjectError>) -> StorageError {
    let named = undecryptable.into_iter().take(StorageError::UNREADABLE_MAX);
    StorageError::Unreadable(named.map(|it| (format!("/registry{}", it.key), it.reason)).collect())
}
