//! Checkpoints of this member's state, for members that can no longer catch up from the log.
//!
//! Invariants: the newest checkpoint is kept while a transfer may still use it, so that an
//! interrupted transfer can resume; the log after a checkpoint is kept as long as the checkpoint
//! (up to a byte limit, see `retention`); files are created and removed on threads that may block.
//! Must not know: which peer receives a checkpoint, or how it is transferred.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use store::engine::Checkpoint;
use store::{AppliedState, Reader};
use tokio::time::Instant;

use crate::limits;
use crate::runtime::blocking::{BackgroundDrop, BlockingRunner};
use crate::types::membership::decode_membership;
use crate::types::{RaftLogId, SnapshotMeta, StoredMembership, from_store};

/// Creates checkpoints of the state and caches the newest. Clones share the cache.
#[derive(Clone)]
pub(crate) struct StateCopies(Arc<CopiesState>);

struct CopiesState {
    reader: Reader,
    directory: PathBuf,
    created: AtomicU64,
    in_progress: SnapshotsUnderWay,
    blocking: BlockingRunner,
    newest: tokio::sync::Mutex<()>,
    kept: Mutex<Option<Arc<StateCopy>>>,
}

/// A checkpoint of the state. Its files are removed when it is dropped.
pub(crate) struct StateCopy {
    /// The log position and membership, read from the finished checkpoint.
    pub(crate) meta: SnapshotMeta,
    files: BackgroundDrop<Box<dyn Checkpoint>>,
    read: Mutex<Instant>,
    pub(crate) blocking: BlockingRunner,
    _log_is_kept: UnderWay,
}

impl StateCopies {
    pub(crate) fn new(
        reader: Reader,
        directory: PathBuf,
        in_progress: SnapshotsUnderWay,
        blocking: BlockingRunner,
    ) -> Self {
        Self(Arc::new(CopiesState {
            reader,
            directory,
            created: AtomicU64::new(0),
            in_progress,
            blocking,
            newest: tokio::sync::Mutex::default(),
            kept: Mutex::default(),
        }))
    }

    /// Returns the log position and membership of the cached checkpoint, if there is one.
    pub(crate) fn cached_meta(&self) -> Option<SnapshotMeta> {
        self.0.kept.lock().as_ref().map(|copy| copy.meta.clone())
    }

    /// Returns a checkpoint that covers at least `position`, reusing the cached checkpoint if
    /// possible.
    pub(crate) async fn get_or_create(
        &self,
        position: Option<RaftLogId>,
    ) -> io::Result<Arc<StateCopy>> {
        // Hold the lock so that two peers that lag at the same time share one checkpoint.
        let _one_at_a_time = self.0.newest.lock().await;
        let kept = self.0.kept.lock().clone();
        if let Some(copy) = kept.filter(|copy| copy.meta.last_log_id >= position) {
            copy.touch();
            return Ok(copy);
        }
        let copy = Arc::new(self.create().await?);
        let before = self.0.kept.lock().replace(Arc::clone(&copy));
        drop(before);
        let index = copy.meta.last_log_id.as_ref().map_or(0, |log_id| log_id.index);
        tracing::info!("snapshot-index" = index, "saved snapshot to disk");
        Ok(copy)
    }

    async fn create(&self) -> io::Result<StateCopy> {
        let log_is_kept = self.0.in_progress.begin();
        let number = self.0.created.fetch_add(1, Ordering::Relaxed);
        let directory = self.0.directory.join(format!("sending-{number}"));
        let reader = self.0.reader.clone();
        let created = self.0.blocking.run(move || reader.checkpoint(&directory)).await?;
        let (files, applied) = created.map_err(io::Error::other)?;
        Ok(StateCopy {
            meta: meta_of(applied)?,
            files: BackgroundDrop::new(files, self.0.blocking),
            read: Mutex::new(Instant::now()),
            blocking: self.0.blocking,
            _log_is_kept: log_is_kept,
        })
    }

    /// Releases the cached checkpoint after a peer has received it.
    pub(crate) fn release(&self, arrived: &Arc<StateCopy>) {
        let kept = self.0.kept.lock().take_if(|kept| Arc::ptr_eq(kept, arrived));
        drop(kept);
    }

    /// Releases the cached checkpoint if it is abandoned, or if the log entries that follow it have
    /// been purged.
    pub(crate) fn release_stale(&self, cut_index: u64) {
        let stale = self.0.kept.lock().take_if(|kept| {
            let index = kept.meta.last_log_id.as_ref().map_or(0, |last| last.index + 1);
            index < cut_index || kept.idle() >= limits::PARTIAL_SNAPSHOT_KEPT
        });
        drop(stale);
    }
}

fn meta_of(applied: AppliedState) -> io::Result<SnapshotMeta> {
    let stored =
        applied.membership.ok_or_else(|| io::Error::other("the state has no membership"))?;
    let membership = decode_membership(&stored.bytes)
        .ok_or_else(|| io::Error::other("the stored membership is damaged"))?;
    Ok(SnapshotMeta {
        last_log_id: applied.log_id.map(from_store),
        last_membership: StoredMembership::new(stored.log_id.map(from_store), membership),
    })
}

impl StateCopy {
    /// Returns the checkpoint's files.
    pub(crate) fn files(&self) -> &dyn Checkpoint {
        &**self.files
    }

    /// Records that the checkpoint was just read.
    pub(crate) fn touch(&self) {
        *self.read.lock() = Instant::now();
    }

    /// Returns the time since the checkpoint was last read.
    pub(crate) fn idle(&self) -> Duration {
        self.read.lock().elapsed()
    }
}

/// Counts the snapshots that are being sent to peers. Clones share the count.
#[derive(Clone, Default)]
pub(crate) struct SnapshotsUnderWay {
    count: Arc<AtomicUsize>,
}

/// A guard that counts one snapshot as in progress until it is dropped.
pub(crate) struct UnderWay {
    count: Arc<AtomicUsize>,
}

impl SnapshotsUnderWay {
    pub(crate) fn begin(&self) -> UnderWay {
        self.count.fetch_add(1, Ordering::Relaxed);
        UnderWay { count: Arc::clone(&self.count) }
    }

    pub(crate) fn is_any(&self) -> bool {
        self.count.load(Ordering::Relaxed) > 0
    }
}

impl Drop for UnderWay {
    fn drop(&mut self) {
        self.count.fetch_sub(1, Ordering::Relaxed);
    }
}
