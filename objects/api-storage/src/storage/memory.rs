//! An in-memory storage for tests, with etcd's semantics but without durability.
//!
//! Invariant: every write has its own revision, and the whole history since the last compaction is
//! kept, because reads and watches at old revisions need it.
//!
//! Must not know: gRPC.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt as _;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};

use super::{
    ChangeBatch, ChangeKind, CompactionRound, KeyChange, KeyGuard, KeyState, PageRequest,
    PageResponse, Revision, Storage, StorageError, StorageWatch, StoredValue, WatchFrom,
    WriteOutcome,
};

/// The maximum number of changes in one batch of a watch.
const BATCH_MAX: usize = 1000;

/// A storage in memory. Clones share it.
#[derive(Debug, Clone)]
pub struct MemoryStorage {
    shared: Arc<SharedMemory>,
}

#[derive(Debug)]
struct SharedMemory {
    state: Mutex<StorageState>,
    /// The newest revision, for watches to wait on.
    newest: watch::Sender<Revision>,
}

#[derive(Debug, Clone)]
struct StorageState {
    revision: Revision,
    compacted: Revision,
    round: CompactionRound,
    /// The versions of every key, oldest first. A version without a value marks a deletion.
    keys: BTreeMap<String, Vec<KeyVersion>>,
    /// All changes since the compaction, in order.
    log: Vec<KeyChange>,
}

#[derive(Debug, Clone)]
struct KeyVersion {
    revision: Revision,
    create_revision: Revision,
    value: Option<Bytes>,
}

impl Default for MemoryStorage {
    fn default() -> Self {
        Self::new()
    }
}

impl MemoryStorage {
    /// Replaces all data and history with those of another storage, as a restore does.
    #[cfg(test)]
    pub(crate) fn restore(&self, snapshot: &Self) {
        let state = snapshot.shared.state.lock().clone();
        self.shared.newest.send_replace(state.revision);
        *self.shared.state.lock() = state;
    }

    /// Creates an empty storage at revision 1, like a new etcd.
    #[must_use]
    pub fn new() -> Self {
        let state = StorageState {
            revision: Revision(1),
            compacted: Revision::NONE,
            round: CompactionRound::default(),
            keys: BTreeMap::new(),
            log: Vec::new(),
        };
        let newest = watch::Sender::new(state.revision);
        MemoryStorage { shared: Arc::new(SharedMemory { state: Mutex::new(state), newest }) }
    }

    /// Writes the key if it is at revision `expected`. `Revision::NONE` means that the key must not
    /// exist.
    fn write(
        &self,
        key: &str,
        expected: Revision,
        value: Option<Bytes>,
        guards: &[KeyGuard],
    ) -> WriteOutcome {
        let mut state = self.shared.state.lock();
        let current = state.read(key, state.revision);
        if current.as_ref().map_or(Revision::NONE, |stored| stored.revision) != expected {
            return WriteOutcome::Changed { current, revision: state.revision };
        }
        let holds = |guard: &KeyGuard| {
            state.read(&guard.key, state.revision).map_or(Revision::NONE, |it| it.revision)
                == guard.revision
        };
        if (current.is_none() && value.is_none()) || !guards.iter().all(holds) {
            return WriteOutcome::Changed { current, revision: state.revision };
        }
        let revision = state.write(key, current, value);
        self.shared.newest.send_replace(revision);
        WriteOutcome::Done { revision }
    }

    /// Deletes the key when its TTL expires, unless it was written again.
    fn expire(&self, key: &str, written: &WriteOutcome, ttl: Option<Duration>) {
        let (WriteOutcome::Done { revision }, Some(ttl)) = (written, ttl) else { return };
        let (storage, key, revision) = (self.clone(), key.to_owned(), *revision);
        tokio::spawn(async move {
            tokio::time::sleep(ttl).await;
            storage.write(&key, revision, None, &[]);
        });
    }
}

impl StorageState {
    fn read(&self, key: &str, at: Revision) -> Option<StoredValue> {
        let versions = self.keys.get(key)?;
        stored(key, versions, at)
    }

    fn write(&mut self, key: &str, before: Option<StoredValue>, value: Option<Bytes>) -> Revision {
        let revision = self.revision.next();
        self.revision = revision;
        let kind = match (&before, &value) {
            (_, None) => ChangeKind::Deleted,
            (None, _) => ChangeKind::Created,
            _ => ChangeKind::Replaced,
        };
        let create_revision = before.map_or(revision, |stored| stored.create_revision);
        self.log.push(KeyChange {
            kind,
            key: key.to_owned(),
            revision,
            value: value.clone().unwrap_or_default(),
        });
        let version = KeyVersion { revision, create_revision, value };
        match self.keys.entry(key.to_owned()) {
            Entry::Vacant(entry) => drop(entry.insert(vec![version])),
            Entry::Occupied(mut entry) => entry.get_mut().push(version),
        }
        revision
    }

    /// Resolves the revision of a read, and rejects future and compacted revisions.
    fn at(&self, revision: Revision) -> Result<Revision, StorageError> {
        if revision == Revision::NONE {
            Ok(self.revision)
        } else if revision > self.revision {
            Err(StorageError::FutureRevision)
        } else if revision < self.compacted {
            Err(StorageError::Compacted { compacted: self.compacted })
        } else {
            Ok(revision)
        }
    }

    fn compact(&mut self, revision: Revision) {
        self.compacted = revision;
        self.log.retain(|change| change.revision > revision);
        self.keys.retain(|_, versions| {
            let keep = versions.iter().rposition(|version| version.revision <= revision);
            let keep = keep.unwrap_or(0);
            versions.drain(..keep);
            versions.len() > 1 || versions[0].value.is_some() || versions[0].revision > revision
        });
    }

    /// Returns the changes under a prefix starting at `from`, and the revision at which to
    /// continue.
    fn changes(
        &self,
        prefix: &str,
        from: Revision,
    ) -> Result<(Vec<KeyChange>, Revision), StorageError> {
        if from <= self.compacted {
            return Err(StorageError::Compacted { compacted: self.compacted });
        }
        let start = self.log.partition_point(|change| change.revision < from);
        let seen = &self.log[start..];
        let seen = &seen[..seen.len().min(BATCH_MAX)];
        let next = seen.last().map_or(from, |change| change.revision.next());
        Ok((seen.iter().filter(|change| change.key.starts_with(prefix)).cloned().collect(), next))
    }
}

fn stored(key: &str, versions: &[KeyVersion], at: Revision) -> Option<StoredValue> {
    let version = versions.iter().rfind(|version| version.revision <= at)?;
    Some(StoredValue {
        key: key.to_owned(),
        value: version.value.clone()?,
        revision: version.revision,
        create_revision: version.create_revision,
    })
}

#[async_trait]
#[outline::bodies]
impl Storage for MemoryStorage {
    async fn get(&self, key: &str) -> Result<KeyState, StorageError> {
        let state = self.shared.state.lock();
        Ok(KeyState { stored: state.read(key, state.revision), revision: state.revision })
    }

    async fn page(&self, page: PageRequest<'_>) -> Result<PageResponse, StorageError> {
        let state = self.shared.state.lock();
        let revision = state.at(page.revision)?;
        let start = page.start.unwrap_or(page.prefix).max(page.prefix);
        let mut range = state
            .keys
            .range::<str, _>((Bound::Included(start), Bound::Unbounded))
            .take_while(|(key, _)| key.starts_with(page.prefix))
            .filter_map(|(key, versions)| stored(key, versions, revision));
        let limit = if page.limit == 0 { usize::MAX } else { page.limit };
        let items: Vec<StoredValue> = range.by_ref().take(limit).collect();
        let left = range.count();
        Ok(PageResponse { count: items.len() + left, more: left > 0, items, revision })
    }

    async fn create_if(
        &self,
        key: &str,
        value: Bytes,
        ttl: Option<Duration>,
        guards: &[KeyGuard],
    ) -> Result<WriteOutcome, StorageError> {
        let written = self.write(key, Revision::NONE, Some(value), guards);
        self.expire(key, &written, ttl);
        Ok(written)
    }

    async fn replace(
        &self,
        key: &str,
        expected: Revision,
        value: Bytes,
        ttl: Option<Duration>,
    ) -> Result<WriteOutcome, StorageError> {
        let written = self.write(key, expected, Some(value), &[]);
        self.expire(key, &written, ttl);
        Ok(written)
    }

    async fn delete_if(&self, key: &str, expected: Revision) -> Result<WriteOutcome, StorageError> {
        Ok(self.write(key, expected, None, &[]))
    }

    async fn watch(&self, watch: WatchFrom<'_>) -> Result<StorageWatch, StorageError> {
        // At most one progress request is queued, because the next response serves all earlier
        // requests.
        let (request_progress, progress_requests) = mpsc::channel(1);
        let watcher = LogCursor {
            shared: Arc::clone(&self.shared),
            newest: self.shared.newest.subscribe(),
            prefix: watch.prefix.to_owned(),
            next: watch.revision,
            progress_requests,
        };
        let batches = futures::stream::unfold(Some(watcher), |watcher| async move {
            let mut watcher = watcher?;
            match watcher.next().await {
                Ok(batch) => Some((Ok(batch), Some(watcher))),
                Err(error) => Some((Err(error), None)),
            }
        });
        Ok(StorageWatch::new(batches.boxed(), move || {
            let _ = request_progress.try_send(());
        }))
    }

    async fn current_revision(&self) -> Result<Revision, StorageError> {
        Ok(self.shared.state.lock().revision)
    }

    async fn compact(&self, revision: Revision) -> Result<(), StorageError> {
        let mut state = self.shared.state.lock();
        if revision > state.revision {
            return Err(StorageError::FutureRevision);
        }
        if revision <= state.compacted {
            return Err(StorageError::Compacted { compacted: state.compacted });
        }
        state.compact(revision);
        drop(state);
        // Wake the watches, so that lagging watches notice the compaction.
        self.shared.newest.send_modify(|_| {});
        Ok(())
    }

    async fn compaction_round(
        &self,
        known: CompactionRound,
    ) -> Result<CompactionRound, StorageError> {
        let mut state = self.shared.state.lock();
        if state.round.number == known.number {
            // A compaction round counts as a write, as in etcd, where the record is an ordinary
            // key.
            state.revision = state.revision.next();
            state.round.number += 1;
            state.round.compacted = known.revision;
            self.shared.newest.send_replace(state.revision);
        }
        state.round.revision = state.revision;
        Ok(state.round)
    }
}

/// The position of a watch in the change log.
struct LogCursor {
    shared: Arc<SharedMemory>,
    newest: watch::Receiver<Revision>,
    prefix: String,
    next: Revision,
    progress_requests: mpsc::Receiver<()>,
}

impl LogCursor {
    async fn next(&mut self) -> Result<ChangeBatch, StorageError> {
        loop {
            self.newest.borrow_and_update();
            if let Some(batch) = self.read()? {
                return Ok(batch);
            }
            tokio::select! {
                changed = self.newest.changed() => {
                    changed.map_err(|_| StorageError::unavailable("the storage is gone"))?;
                }
                Some(()) = self.progress_requests.recv() => {
                    // Read pending changes first: a progress report may only cover changes that
                    // were delivered.
                    if let Some(batch) = self.read()? {
                        return Ok(batch);
                    }
                    let progress = Some(self.delivered_revision());
                    return Ok(ChangeBatch { changes: Vec::new(), progress });
                }
            }
        }
    }

    fn delivered_revision(&self) -> Revision {
        Revision(self.next.0.saturating_sub(1))
    }

    fn read(&mut self) -> Result<Option<ChangeBatch>, StorageError> {
        let state = self.shared.state.lock();
        let (changes, next) = state.changes(&self.prefix, self.next)?;
        let caught_up = state.log.last().is_none_or(|last| last.revision < next);
        self.next = if caught_up { next.max(state.revision.next()) } else { next };
        if changes.is_empty() && caught_up {
            return Ok(None);
        }
        let progress = caught_up.then(|| self.delivered_revision());
        Ok(Some(ChangeBatch { changes, progress }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::suite;

    #[tokio::test]
    async fn memory_storage_passes_the_storage_suite() {
        suite::run(Arc::new(MemoryStorage::new())).await;
    }
}
