//! The state shared by a cache's readers and its single writer.
//!
//! Invariants: only the cache's task writes. The snapshot, the recent changes and `synced_revision`
//! change together, under one lock that is held only to swap pointers. Readers are notified after
//! the lock is released, when the change is visible.
//!
//! Must not know: the readers.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, watch};

use super::limits::{FRESH_TIMEOUT, PROGRESS_RETRY_INTERVAL, RETRY_AFTER_SECONDS, STATES_MAX};
use super::recent::{Event, EventKind, Recent};
use super::sleepers::Sleepers;
use super::snapshot::CacheSnapshot;
use super::{CacheError, Object, ObjectShape, Restores};
use crate::storage::{Revision, Storage};

/// The data that a cache shares with its task and its watchers.
pub(super) struct SharedCache {
    pub(super) shape: ObjectShape,
    pub(super) storage: Arc<dyn Storage>,
    state: RwLock<CacheState>,
    /// A channel that mirrors the revision in `state`, so that readers can wait for a revision.
    synced: watch::Sender<Revision>,
    /// A counter that is incremented on every change and every reload, to wake watchers.
    changes: watch::Sender<u64>,
    /// The watchers that ignore `changes`. Order: lock `state` before `sleepers`.
    pub(super) sleepers: Mutex<Sleepers>,
    /// A signal that a reader is waiting for a revision. The task then requests a progress
    /// notification from the store.
    pub(super) progress_needed: Notify,
    /// Whether the store responds to progress requests.
    pub(super) supports_progress: AtomicBool,
    pub(super) restores: Restores,
}

#[derive(Debug)]
pub(super) struct CacheState {
    /// A counter that is incremented on every reload. Watchers from an earlier generation have
    /// missed changes.
    pub(super) generation: u64,
    /// Whether the cache has been filled, and is not being reloaded.
    pub(super) ready: bool,
    pub(super) closed: bool,
    pub(super) synced: Revision,
    pub(super) snapshot: CacheSnapshot,
    pub(super) recent: Recent,
    /// The placeholders for unreadable values in the snapshot, by relative key.
    pub(super) unreadable: BTreeMap<String, Arc<Object>>,
    /// The value of the restore counter when the snapshot was read.
    pub(super) restores_seen: u64,
    /// The highest revision that the cache had reached before a restore.
    pub(super) lost_until: Revision,
    /// Earlier snapshots, each with the first and last revision at which it was current.
    earlier: VecDeque<(Revision, Revision, CacheSnapshot)>,
    /// The revision since which the current snapshot has been current.
    since: Revision,
    compacted: Revision,
}

/// A batch of changes, with the copy of the snapshot that they were applied to.
pub(super) struct CacheUpdate {
    pub(super) snapshot: CacheSnapshot,
    pub(super) events: Vec<Arc<Event>>,
    /// The revision that the store's watch has reached, if known.
    pub(super) synced: Revision,
}

impl SharedCache {
    pub(super) fn new(storage: Arc<dyn Storage>, shape: ObjectShape, restores: Restores) -> Self {
        let state = CacheState {
            generation: 0,
            ready: false,
            closed: false,
            synced: Revision::NONE,
            snapshot: CacheSnapshot::default(),
            recent: Recent::new(Revision::NONE, 0),
            unreadable: BTreeMap::new(),
            restores_seen: 0,
            lost_until: Revision::NONE,
            earlier: VecDeque::new(),
            since: Revision::NONE,
            compacted: Revision::NONE,
        };
        SharedCache {
            shape,
            storage,
            state: RwLock::new(state),
            synced: watch::Sender::new(Revision::NONE),
            changes: watch::Sender::new(0),
            sleepers: Mutex::default(),
            progress_needed: Notify::new(),
            supports_progress: AtomicBool::new(true),
            restores,
        }
    }

    /// Calls a function with the state under the read lock. The function must return quickly.
    pub(super) fn with_state<T>(&self, reader: impl FnOnce(&CacheState) -> T) -> T {
        reader(&self.state.read())
    }

    /// Subscribes to changes of the cache.
    pub(super) fn subscribe(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Replaces the contents with a full snapshot at `revision`, which starts a new generation.
    pub(super) fn fill(&self, snapshot: CacheSnapshot, revision: Revision, restores_seen: u64) {
        let (from, to) = snapshot.range("");
        let unreadable = snapshot.between(from, to).filter(|it| it.read_error().is_some());
        let unreadable =
            unreadable.map(|it| (it.relative_key().to_owned(), Arc::clone(it))).collect();
        let mut state = self.state.write();
        if std::mem::replace(&mut state.restores_seen, restores_seen) != restores_seen {
            state.lost_until = state.lost_until.max(state.synced);
            state.compacted = Revision::NONE;
        }
        state.unreadable = unreadable;
        state.generation += 1;
        state.ready = true;
        state.synced = revision;
        state.since = revision;
        state.snapshot = snapshot;
        state.earlier.clear();
        state.recent = Recent::new(revision, state.recent.end());
        self.sleepers.lock().wake_all();
        drop(state);
        self.notify_readers(revision);
    }

    /// Stops serving reads until the next [`Self::fill`], because the cache has missed changes.
    pub(super) fn begin_reload(&self) {
        self.state.write().ready = false;
    }

    /// Ends all watches with 410 ahead of the next [`Self::fill`].
    pub(super) fn expire_watchers(&self) {
        self.state.write().generation += 1;
        self.sleepers.lock().wake_all();
        self.changes.send_modify(|count| *count += 1);
    }

    /// Publishes a batch of changes and wakes the readers.
    pub(super) fn advance(&self, update: CacheUpdate) {
        let count = |kind| update.events.iter().filter(|event| event.kind == kind).count();
        let (added, deleted) = (count(EventKind::Added), count(EventKind::Deleted));
        let mut state = self.state.write();
        assert!(state.ready, "the cache of {} advances before it is filled", self.shape.prefix);
        // Invariant: only the cache's task writes, so the events explain the whole difference.
        assert_eq!(
            state.snapshot.len() + added,
            update.snapshot.len() + deleted,
            "the events of {} do not lead to its new snapshot",
            self.shape.prefix
        );
        if let Some(first) = update.events.first() {
            let until = Revision(first.object.revision().0.saturating_sub(1));
            let before = std::mem::replace(&mut state.snapshot, update.snapshot);
            let since = state.since;
            state.earlier.push_back((since, until, before));
            if state.earlier.len() > STATES_MAX {
                state.earlier.pop_front();
            }
            state.since = update.events.last().map_or(since, |last| last.object.revision());
        }
        state.synced = state.synced.max(update.synced);
        let synced = state.synced;
        let now = std::time::Instant::now();
        let has_events = !update.events.is_empty();
        state.recent.evict(now);
        for event in update.events {
            self.sleepers.lock().wake(&event, state.recent.end());
            if event.blocks_reads() {
                // Invariant: the earlier snapshots have the same placeholders.
                state.earlier.clear();
            }
            let object = &event.object;
            if object.read_error().is_some() && event.kind != EventKind::Deleted {
                state.unreadable.insert(object.relative_key().to_owned(), Arc::clone(object));
            } else {
                state.unreadable.remove(object.relative_key());
            }
            state.recent.push(event, now);
        }
        // Invariant: a reader who waits for a revision finds the snapshot that includes it.
        assert!(state.since <= synced, "the snapshot of {} is ahead of {synced}", state.since);
        assert!(
            state.unreadable.len() <= state.snapshot.len(),
            "a placeholder outlived its object"
        );
        drop(state);
        if has_events {
            self.notify_readers(synced);
        } else {
            self.synced.send_replace(synced);
        }
    }

    /// Closes all watchers because the cache is shutting down.
    pub(super) fn close(&self) {
        self.state.write().closed = true;
        self.sleepers.lock().wake_all();
        self.changes.send_modify(|count| *count += 1);
    }

    pub(super) fn record_compaction(&self, revision: Revision) {
        let mut state = self.state.write();
        state.compacted = state.compacted.max(revision);
        state.earlier.retain(|(_, until, _)| *until >= revision);
    }

    fn notify_readers(&self, synced: Revision) {
        self.synced.send_replace(synced);
        self.changes.send_modify(|count| *count += 1);
    }

    pub(super) fn synced_revision(&self) -> Revision {
        *self.synced.borrow()
    }

    /// Waits until the cache has reached `revision`.
    ///
    /// *Errors*: the revision is not reached within three seconds.
    pub(super) async fn wait_for_revision(&self, revision: Revision) -> Result<(), CacheError> {
        let mut synced = self.synced.subscribe();
        let end = tokio::time::Instant::now() + FRESH_TIMEOUT;
        loop {
            if *synced.borrow_and_update() >= revision {
                return Ok(());
            }
            self.progress_needed.notify_one();
            let waiting = synced.wait_for(|synced| *synced >= revision);
            if tokio::time::timeout(PROGRESS_RETRY_INTERVAL, waiting).await.is_ok() {
                return Ok(());
            }
            if tokio::time::Instant::now() >= end {
                return Err(CacheError::TooLargeResourceVersion {
                    requested: revision,
                    current: self.synced_revision(),
                    retry_after_seconds: RETRY_AFTER_SECONDS,
                });
            }
        }
    }

    /// Waits until the cache has been filled.
    ///
    /// *Errors*: the cache is not filled within three seconds.
    pub(super) async fn wait_ready(&self) -> Result<(), CacheError> {
        let mut changes = self.subscribe();
        let ready = async {
            while !self.with_state(|state| state.ready) {
                // The sender lives as long as `self`.
                let _ = changes.changed().await;
            }
        };
        tokio::time::timeout(FRESH_TIMEOUT, ready).await.map_err(|_| CacheError::NotReady)
    }
}

impl CacheState {
    /// Returns the snapshot at exactly this revision, if the cache still has it.
    pub(super) fn at(&self, revision: Revision) -> Option<CacheSnapshot> {
        if revision > self.synced || revision < self.compacted || !self.ready {
            return None;
        }
        if revision >= self.since {
            return Some(self.snapshot.clone());
        }
        let found =
            self.earlier.iter().rfind(|(since, until, _)| (*since..=*until).contains(&revision))?;
        Some(found.2.clone())
    }
}
