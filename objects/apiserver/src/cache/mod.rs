//! The watch cache of one resource: what gets, lists and watches are answered from.
//!
//! Filled by a list and a watch of the storage under one key prefix, and kept by one task. Reads
//! take a snapshot, which costs no more than a pointer; watchers read the same recent changes from
//! one ring, each at its own pace, so that none holds up another and none costs memory of its own.
//!
//! Invariants:
//! - A snapshot is the state of the store under the prefix at one revision.
//! - A list without a `resourceVersion` shows every write that was answered before it began, also
//!   writes of other API servers: it asks the store for its revision and waits until the watch has
//!   passed it.
//! - A watcher sees every change it asked for, once, in order; or it is ended.
//! - An object's bytes exist once, whatever the number of watchers and lists that send them.
//!
//! Must not know: HTTP; how a kind looks; how selectors are written.

mod contents;
mod error;
mod fill;
mod follow;
mod limits;
mod list;
mod list_json;
mod mirror;
mod object;
mod query;
mod recent;
mod restores;
mod scan;
mod snapshot;
mod state;
mod token;
mod unreadable;
mod watcher;

#[cfg(test)]
mod restore_tests;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

use std::sync::Arc;

pub(crate) use contents::ContentsVersion;
pub use error::CacheError;
pub(crate) use follow::FollowEvent;
pub use list_json::ListJson;
pub(crate) use mirror::{ByName, Mirror};
pub(crate) use object::EncodedPart;
pub use object::{
    Extract, InvalidObject, Object, ObjectError, ObjectShape, ReadObject, SelectableFields,
    StoredReader,
};
pub(crate) use query::parsed_as_uint;
pub use query::{ListPage, ListQuery, Match, Selection, WatchQuery};
pub(crate) use restores::Restores;
pub use watcher::{WatchEvent, WatchedObject, Watcher};

use self::query::parse_resource_version;
use self::state::SharedCache;
use crate::storage::{Revision, Storage, StoredValue};

/// The watch cache of one resource.
pub struct Cache {
    shared: Arc<SharedCache>,
    task: tokio::task::JoinHandle<()>,
}

impl std::fmt::Debug for Cache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Cache({} at {})", self.shared.shape.prefix, self.passed())
    }
}

impl Drop for Cache {
    fn drop(&mut self) {
        self.end();
    }
}

impl Cache {
    /// Starts the cache's task on the current runtime. The cache fills itself from then on, and
    /// stops when the last `Arc` of it is dropped; its watchers end then.
    #[must_use]
    pub fn start(storage: Arc<dyn Storage>, shape: ObjectShape) -> Arc<Cache> {
        Self::start_among(storage, shape, Restores::default())
    }

    /// Starts one of several caches that all reload when one of them notices a restore.
    pub(crate) fn start_among(
        storage: Arc<dyn Storage>,
        shape: ObjectShape,
        restores: Restores,
    ) -> Arc<Cache> {
        let shared = Arc::new(SharedCache::new(storage, shape, restores));
        let task = tokio::spawn(fill::run(Arc::clone(&shared)));
        Arc::new(Cache { shared, task })
    }

    /// Stops updating the cache and closes its watchers.
    pub fn end(&self) {
        self.task.abort();
        self.shared.close();
    }

    /// How this resource's objects are read and named.
    #[must_use]
    pub fn shape(&self) -> &ObjectShape {
        &self.shared.shape
    }

    /// Reads a stored value as this resource's object.
    pub fn read(&self, stored: &StoredValue) -> Result<Arc<Object>, CacheError> {
        Ok(Object::read(self.shape(), stored)?)
    }

    /// The object as the cache has it now, however old that is: a first guess for a write.
    #[must_use]
    pub fn peek(&self, namespace: Option<&str>, name: &str) -> Option<Arc<Object>> {
        self.entry(namespace, name).filter(|object| !object.is_placeholder())
    }

    /// Returns the cached object, or what stands in for it.
    fn entry(&self, namespace: Option<&str>, name: &str) -> Option<Arc<Object>> {
        let key = self.shape().key(namespace, name);
        let place = key.strip_prefix(&self.shape().prefix)?;
        self.shared.cached(place)
    }

    /// The objects of a namespace as the cache has them now, in the order of their names. Every
    /// write may call this: an empty cache returns at once.
    ///
    /// *Errors*: [`CacheError::NotReady`], if it is not filled within three seconds.
    pub async fn in_namespace(&self, namespace: &str) -> Result<Vec<Arc<Object>>, CacheError> {
        let look = || self.shared.look(|state| (state.ready, state.snapshot.clone()));
        let (is_ready, mut snapshot) = look();
        if !is_ready {
            self.ready().await?;
            snapshot = look().1;
        }
        if snapshot.len() == 0 {
            return Ok(Vec::new());
        }
        let (from, to) = snapshot.range(&format!("{namespace}/"));
        Ok(snapshot.between(from, to).filter(|it| !it.is_placeholder()).cloned().collect())
    }

    /// One object. `resource_version` unset: the newest, linearizable; `0`: as it is cached; else
    /// not older than that.
    pub async fn get(
        &self,
        namespace: Option<&str>,
        name: &str,
        resource_version: Option<&str>,
    ) -> Result<Option<Arc<Object>>, CacheError> {
        let asked = parse_resource_version(resource_version)?;
        let unset = matches!(resource_version, None | Some(""));
        if unset || !self.is_ready() {
            return self.get_stored(namespace, name).await;
        }
        self.wait_passed(asked).await?;
        match self.entry(namespace, name) {
            Some(cached) if cached.read_error().is_some() => self.get_stored(namespace, name).await,
            cached => Ok(cached),
        }
    }

    async fn get_stored(
        &self,
        namespace: Option<&str>,
        name: &str,
    ) -> Result<Option<Arc<Object>>, CacheError> {
        let key = self.shape().key(namespace, name);
        let Some(stored) = self.shared.storage.get(&key).await?.stored else { return Ok(None) };
        match self.peek(namespace, name).filter(|cached| cached.read_error().is_none()) {
            Some(cached) if cached.revision() == stored.revision => Ok(Some(cached)),
            _ => self.read(&stored).map(Some),
        }
    }

    /// A list.
    pub async fn list(&self, query: ListQuery) -> Result<ListPage, CacheError> {
        list::list(&self.shared, &query).await
    }

    /// A watch.
    ///
    /// *Errors*: a `resourceVersion` that is not a number; a cache that is not filled in time. All
    /// else, such as an expired revision, is an event of the watch.
    pub async fn watch(&self, query: WatchQuery) -> Result<Watcher, CacheError> {
        watcher::open(&self.shared, query).await
    }

    /// Waits until the cache has passed a revision: verbs wait for their own writes, so that a list
    /// on this server that follows shows them without another round.
    ///
    /// *Errors*: [`CacheError::TooLargeResourceVersion`] after three seconds.
    pub async fn wait_passed(&self, revision: Revision) -> Result<(), CacheError> {
        self.shared.wait_passed(revision).await
    }

    /// The revision the cache has passed.
    #[must_use]
    pub fn passed(&self) -> Revision {
        self.shared.passed()
    }

    /// How many objects are cached.
    #[must_use]
    pub fn count(&self) -> usize {
        self.shared.look(|state| state.snapshot.len())
    }

    /// About how many bytes so many objects of a namespace have; of all, if it is empty.
    pub(crate) fn estimate_bytes(&self, namespace: &str, count_max: usize) -> usize {
        const SAMPLE: usize = 16;
        let prefix = if namespace.is_empty() { String::new() } else { format!("{namespace}/") };
        let snapshot = self.shared.look(|state| state.snapshot.clone());
        let (from, to) = snapshot.range(&prefix);
        let count = snapshot.distance(from, to).min(count_max);
        let sampled = count.clamp(1, SAMPLE);
        let bytes: usize = snapshot.between(from, to).take(sampled).map(|it| it.body().len()).sum();
        bytes / sampled * count
    }

    /// Returns the size of the largest cached object, in one namespace or in all.
    pub(crate) fn largest_bytes(&self, namespace: Option<&str>) -> usize {
        let prefix = namespace.map(|namespace| format!("{namespace}/")).unwrap_or_default();
        let snapshot = self.shared.look(|state| state.snapshot.clone());
        let (from, to) = snapshot.range(&prefix);
        snapshot.between(from, to).map(|it| it.body().len()).max().unwrap_or(0)
    }

    /// Whether the cache has been filled.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.shared.look(|state| state.ready)
    }

    /// Waits until it is.
    ///
    /// *Errors*: [`CacheError::NotReady`] after three seconds.
    pub async fn ready(&self) -> Result<(), CacheError> {
        self.shared.wait_ready().await
    }

    /// Records that history up to a revision is compacted: pages at older revisions fail with 410,
    /// as they would without a cache.
    pub fn compacted(&self, revision: Revision) {
        self.shared.compacted(revision);
    }
}
