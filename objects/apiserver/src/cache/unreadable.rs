//! Stored values that cannot be decrypted or decoded.
//!
//! Such a value keeps its place in the cache: as the object's last readable state if the cache had
//! one, or else as a placeholder with nothing but a name. Only readers of metadata get
//! placeholders.
//!
//! Invariant: no watcher sees an object deleted because it became unreadable. A garbage collector
//! would delete its dependents.

use std::sync::Arc;

use super::limits::UNDECRYPTABLE_MAX;
use super::state::SharedCache;
use super::{Cache, CacheError, Object, ObjectError};
use crate::storage::{StorageError, StoredValue};

impl Cache {
    /// Returns the unreadable objects of a namespace, or of all.
    pub(crate) fn unreadable(&self, namespace: Option<&str>) -> Vec<Arc<Object>> {
        let is_in = |it: &&Arc<Object>| namespace.is_none() || it.namespace() == namespace;
        self.shared.look(|state| state.unreadable.values().filter(is_in).cloned().collect())
    }

    /// Whether the resource has objects and none can be decrypted, as with a wrong key.
    pub(crate) fn decrypts_nothing(&self) -> bool {
        self.shared.look(|state| {
            let count = undecryptable(state.unreadable.values()).len();
            count > 0 && count == state.snapshot.len()
        })
    }

    /// Like [`Cache::in_namespace`], for admission, which must not skip a rule.
    pub(crate) async fn all_in_namespace(
        &self,
        namespace: &str,
    ) -> Result<Vec<Arc<Object>>, CacheError> {
        let objects = self.in_namespace(namespace).await?;
        self.check_complete(Some(namespace)).map(|()| objects)
    }

    /// Fails if an object of a namespace, or of any, has never been read.
    pub(super) fn check_complete(&self, namespace: Option<&str>) -> Result<(), CacheError> {
        let unreadable = self.unreadable(namespace);
        let error =
            unreadable.iter().filter(|it| it.is_placeholder()).find_map(|it| it.read_error());
        error.map_or(Ok(()), |error| Err(error.clone().into()))
    }
}

impl SharedCache {
    /// Reads a value, or makes its stand-in from the object that `last` finds at its place.
    ///
    /// *Errors*: the key cannot belong to an object of this resource.
    pub(super) fn read_or_stand_in(
        &self,
        stored: &StoredValue,
        last: impl FnOnce(&str) -> Option<Arc<Object>>,
    ) -> Result<Arc<Object>, ObjectError> {
        Object::read(&self.shape, stored).or_else(|error| {
            let last = self.shape.place_of(&stored.key).and_then(last);
            Object::stand_in(&self.shape, error, last.as_deref())
        })
    }

    /// Returns the object that the cache has at a place now.
    pub(super) fn cached(&self, place: &str) -> Option<Arc<Object>> {
        self.look(|state| state.snapshot.get(place).cloned())
    }

    /// Returns why each of the cached objects that no key opens is unreadable.
    pub(super) fn undecryptable(&self) -> Vec<ObjectError> {
        self.look(|state| undecryptable(state.unreadable.values()))
    }

    /// Whether a key has arrived, or a KMS plugin is back, for one of the unreadable objects.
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

/// Fails if so many objects cannot be decrypted that the server must lack a key. Lists without them
/// would do more harm than no lists.
pub(super) fn check_key(undecryptable: Vec<ObjectError>) -> Result<(), StorageError> {
    if undecryptable.len() <= UNDECRYPTABLE_MAX { Ok(()) } else { Err(missing_key(undecryptable)) }
}

pub(super) fn missing_key(undecryptable: Vec<ObjectError>) -> StorageError {
    let named = undecryptable.into_iter().take(StorageError::UNREADABLE_MAX);
    StorageError::Unreadable(named.map(|it| (format!("/registry{}", it.key), it.reason)).collect())
}
