//! The watch cache of one resource, which serves gets, lists and watches.
//!
//! One task fills the cache by listing and watching a key prefix in the storage. Reads take a
//! snapshot, which only copies a pointer. All watchers read recent changes from one ring buffer,
//! each at its own pace, so no watcher blocks another or needs a buffer of its own.
//!
//! Invariants:
//! - A snapshot is the state of the store under the prefix at one revision.
//! - A list without a `resourceVersion` includes every write that was acknowledged before the list
//!   began, including writes through other API servers. The list gets the store's current revision
//!   and waits until the cache has reached it.
//! - A watcher sees every matching change exactly once and in order, or the watcher is closed.
//! - A cache that has missed changes serves no reads until it has been reloaded.
//! - An object's bytes are stored once, regardless of how many watchers and lists send them.
//!
//!
//! Must not know: HTTP; the structure of any kind; selector syntax.

mod body;
mod chunk;
mod contents;
mod error;
mod fill;
mod follow;
mod labels;
mod layout;
mod limits;
mod list;
mod list_json;
mod mirror;
mod object;
mod query;
mod recent;
mod restores;
mod scan;
mod sleepers;
mod snapshot;
mod state;
mod token;
mod unreadable;
mod watcher;

#[cfg(test)]
mod field_tests;
#[cfg(test)]
mod restore_tests;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

use std::sync::Arc;

pub use contents::ContentsVersion;
pub use error::CacheError;
pub use follow::{FollowEvent, map_in_parallel};
pub use labels::ObjectLabels;
pub use layout::lay_out_stored;
pub use list_json::ListJson;
pub use mirror::{ByName, Mirror};
pub use object::EncodedPart;
pub use object::{
    Extract, InvalidObject, Object, ObjectError, ObjectShape, ReadObject, SelectableFields,
    StoredReader,
};
pub use query::parse_uint_error;
pub use query::{ListPage, ListQuery, Match, Selection, WatchQuery};
pub use restores::Restores;
pub use scan::{JsonMember, find_member, members};
pub use watcher::{WatchEvent, WatchedObject, Watcher};

use self::query::parse_resource_version;
use self::state::SharedCache;
use self::watcher::Audience;
use crate::storage::{Revision, Storage, StoredValue};

/// The watch cache of one resource.
pub struct Cache {
    shared: Arc<SharedCache>,
    task: tokio::task::JoinHandle<()>,
    /// Each follower holds a clone from its `Stale` event until it has all objects again.
    stale_followers: Arc<()>,
}

impl std::fmt::Debug for Cache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Cache({} at {})", self.shared.shape.prefix, self.synced_revision())
    }
}

impl Drop for Cache {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Cache {
    /// Starts the cache's task on the current runtime. The cache fills itself in the background.
    /// When the last `Arc` is dropped, the task stops and the watchers are closed.
    #[must_use]
    pub fn start(storage: Arc<dyn Storage>, shape: ObjectShape) -> Arc<Cache> {
        Self::start_in_group(storage, shape, Restores::default())
    }

    /// Starts a cache in a group of caches that all reload when any of them detects a restore of
    /// the store.
    pub fn start_in_group(
        storage: Arc<dyn Storage>,
        shape: ObjectShape,
        restores: Restores,
    ) -> Arc<Cache> {
        let shared = Arc::new(SharedCache::new(storage, shape, restores));
        let task = tokio::spawn(fill::run(Arc::clone(&shared)));
        Arc::new(Cache { shared, task, stale_followers: Arc::default() })
    }

    /// Stops updating the cache and closes its watchers.
    pub fn stop(&self) {
        self.task.abort();
        self.shared.close();
    }

    /// Returns the description of how this resource's objects are keyed and decoded.
    #[must_use]
    pub fn shape(&self) -> &ObjectShape {
        &self.shared.shape
    }

    /// Decodes a stored value as an object of this resource.
    pub fn read(&self, stored: &StoredValue) -> Result<Arc<Object>, CacheError> {
        Ok(Object::read(self.shape(), stored)?)
    }

    /// Returns the cached object, which may be stale. Writes use this object as a first guess of
    /// the current state. `None` does not show that the object is absent.
    #[must_use]
    pub fn peek(&self, namespace: Option<&str>, name: &str) -> Option<Arc<Object>> {
        self.try_peek(namespace, name).ok().flatten()
    }

    /// Returns the cached object, or `None` if it did not exist at the cache's revision.
    ///
    /// *Errors*: the cache is not filled, or the object is unreadable.
    pub fn try_peek(
        &self,
        namespace: Option<&str>,
        name: &str,
    ) -> Result<Option<Arc<Object>>, CacheError> {
        let key = self.shape().key(namespace, name);
        let relative_key = &key[self.shape().prefix.len()..];
        let found =
            self.shared.with_state(|it| it.ready.then(|| it.snapshot.get(relative_key).cloned()));
        let found = found.ok_or(CacheError::NotReady)?;
        match found.as_ref().and_then(|it| it.read_error()) {
            Some(error) => Err(error.clone().into()),
            None => Ok(found),
        }
    }

    /// Returns the currently cached objects of a namespace, sorted by name. This is cheap enough
    /// for every write, because an empty cache returns immediately.
    ///
    /// *Errors*: the cache is not filled, and the store cannot be read.
    pub async fn in_namespace(&self, namespace: &str) -> Result<Vec<Arc<Object>>, CacheError> {
        if !self.is_ready() {
            let query = ListQuery { namespace: Some(namespace.to_owned()), ..ListQuery::default() };
            return Ok(Box::pin(self.list(query)).await?.items);
        }
        let mut objects = self.entries_in_namespace(namespace).await?;
        objects.retain(|it| !it.is_placeholder());
        Ok(objects)
    }

    async fn entries_in_namespace(&self, namespace: &str) -> Result<Vec<Arc<Object>>, CacheError> {
        let load = || self.shared.with_state(|state| (state.ready, state.snapshot.clone()));
        let (is_ready, mut snapshot) = load();
        if !is_ready {
            self.ready().await?;
            snapshot = load().1;
        }
        if snapshot.len() == 0 {
            return Ok(Vec::new());
        }
        let (from, to) = snapshot.range(&format!("{namespace}/"));
        Ok(snapshot.between(from, to).cloned().collect())
    }

    /// Gets one object. An unset `resource_version` requests a linearizable read, `0` accepts the
    /// cached state, and any other value requests a state at least that new.
    pub async fn get(
        &self,
        namespace: Option<&str>,
        name: &str,
        resource_version: Option<&str>,
    ) -> Result<Option<Arc<Object>>, CacheError> {
        let requested = parse_resource_version(resource_version)?;
        let unset = matches!(resource_version, None | Some(""));
        if unset || !self.is_ready() {
            return self.get_stored(namespace, name).await;
        }
        self.wait_for_revision(requested).await?;
        match self.try_peek(namespace, name) {
            Ok(cached) => Ok(cached),
            Err(_) => self.get_stored(namespace, name).await,
        }
    }

    async fn get_stored(
        &self,
        namespace: Option<&str>,
        name: &str,
    ) -> Result<Option<Arc<Object>>, CacheError> {
        let key = self.shape().key(namespace, name);
        let Some(stored) = self.shared.storage.get(&key).await?.stored else { return Ok(None) };
        match self.peek(namespace, name) {
            Some(cached) if cached.revision() == stored.revision => Ok(Some(cached)),
            _ => self.read(&stored).map(Some),
        }
    }

    /// Lists the objects that match `query`.
    pub async fn list(&self, query: ListQuery) -> Result<ListPage, CacheError> {
        list::list(&self.shared, &query).await
    }

    /// Opens a watch.
    ///
    /// *Errors*: the `resourceVersion` is not a number, the cache is not filled in time, or an
    /// object is unreadable. Any other failure, such as an expired revision, is a watch event.
    pub async fn watch(&self, query: WatchQuery) -> Result<Watcher, CacheError> {
        watcher::open(&self.shared, query, Audience::Client).await
    }

    /// Waits until the cache has reached `revision`. Write handlers wait for their own writes, so
    /// that a later list on this server includes them without another round trip.
    ///
    /// *Errors*: [`CacheError::TooLargeResourceVersion`] after three seconds.
    pub async fn wait_for_revision(&self, revision: Revision) -> Result<(), CacheError> {
        self.shared.wait_for_revision(revision).await
    }

    /// Returns the revision up to which the cache has applied all changes.
    #[must_use]
    pub fn synced_revision(&self) -> Revision {
        self.shared.synced_revision()
    }

    /// Returns the number of cached objects.
    #[must_use]
    pub fn count(&self) -> usize {
        self.shared.with_state(|state| state.snapshot.len())
    }

    /// Estimates the total size of up to `count_max` objects in a namespace, or in all namespaces
    /// if `namespace` is empty.
    pub fn estimate_bytes(&self, namespace: &str, count_max: usize) -> usize {
        const SAMPLE: usize = 16;
        let prefix = if namespace.is_empty() { String::new() } else { format!("{namespace}/") };
        let snapshot = self.shared.with_state(|state| state.snapshot.clone());
        let (from, to) = snapshot.range(&prefix);
        let count = snapshot.distance(from, to).min(count_max);
        let sampled = count.clamp(1, SAMPLE);
        let bytes: usize = snapshot.between(from, to).take(sampled).map(|it| it.body().len()).sum();
        bytes / sampled * count
    }

    /// Returns the size of the largest cached object, in one namespace or in all namespaces.
    pub fn largest_bytes(&self, namespace: Option<&str>) -> usize {
        let prefix = namespace.map(|namespace| format!("{namespace}/")).unwrap_or_default();
        let snapshot = self.shared.with_state(|state| state.snapshot.clone());
        let (from, to) = snapshot.range(&prefix);
        snapshot.between(from, to).map(|it| it.body().len()).max().unwrap_or(0)
    }

    /// Returns whether the cache has been filled, and is not being reloaded.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.shared.with_state(|state| state.ready)
    }

    /// Waits until the cache has been filled.
    ///
    /// *Errors*: [`CacheError::NotReady`] after three seconds.
    pub async fn ready(&self) -> Result<(), CacheError> {
        self.shared.wait_ready().await
    }

    /// Records that the history has been compacted up to `revision`. Pages at older revisions then
    /// fail with 410, as they would without a cache.
    pub fn record_compaction(&self, revision: Revision) {
        self.shared.record_compaction(revision);
    }
}
