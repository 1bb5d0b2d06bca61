//! Detects that the store was restored from a snapshot, after which revisions are reused.
//!
//! A restore breaks every watch. Before a cache trusts a new watch, the cache compares its keys
//! with the store's keys at the cache's revision. That read is linearizable, so a lagging member
//! catches up first. The comparison also detects a restored store that has already passed that
//! revision again.

use std::sync::Arc;

use tokio::sync::watch;

use super::Object;
use super::state::SharedCache;
use crate::storage::{PageRequest, Revision, StorageError};

/// A counter of the restores that the caches of one store have detected. Clones share the counter.
#[derive(Debug, Clone, Default)]
pub struct Restores(watch::Sender<u64>);

impl Restores {
    pub(super) fn subscribe(&self) -> watch::Receiver<u64> {
        self.0.subscribe()
    }
}

impl SharedCache {
    /// Makes all caches reload, unless a restore was already announced after this cache was filled
    /// at `restores_seen`.
    pub(super) fn announce_restore(&self, restores_seen: u64) {
        let is_new = self.restores.0.send_if_modified(|count| {
            let is_new = *count == restores_seen;
            *count += u64::from(is_new);
            is_new
        });
        if is_new {
            tracing::warn!(
                prefix = self.shape.prefix,
                "the store was restored to an earlier state; reloading all caches"
            );
        }
    }

    /// Returns whether the store's state at the cache's revision still matches the cache.
    pub(super) async fn matches_store(&self) -> Result<bool, StorageError> {
        let (snapshot, synced) = self.with_state(|state| (state.snapshot.clone(), state.synced));
        let stored = match self.storage.key_revisions(&self.shape.prefix, synced).await {
            Err(StorageError::FutureRevision) => return Ok(false),
            stored => stored?,
        };
        let stored =
            stored.iter().filter_map(|(key, at)| Some((self.shape.relative_key_of(key)?, *at)));
        let (from, to) = snapshot.range("");
        if !stored.eq(snapshot.between(from, to).map(|it| (it.relative_key(), it.revision()))) {
            return Ok(false);
        }
        // Compare a value too, because both histories may have written the same keys at the same
        // revisions.
        let readable = snapshot.between(from, to).filter(|it| it.read_error().is_none());
        match readable.max_by_key(|it| it.revision()) {
            Some(newest) => self.has_value(newest, synced).await,
            None => Ok(true),
        }
    }

    async fn has_value(&self, cached: &Arc<Object>, at: Revision) -> Result<bool, StorageError> {
        let prefix = &self.shape.prefix;
        let key = format!("{prefix}{}", cached.relative_key());
        let page = PageRequest { prefix, start: Some(&key), limit: 1, revision: at };
        let stored = self.storage.page(page).await?.items;
        // A value that has become undecryptable is no evidence of a restore.
        let read = stored.first().and_then(|stored| Object::read(&self.shape, stored).ok());
        Ok(read.is_none_or(|read| read.body() == cached.body()))
    }
}
