//! Copies of this member's state, for members that can no longer catch up from the log.
//!
//! Invariants: the newest copy is kept while a transfer may still use it, so that a broken transfer
//! resumes instead of starting again; the log after a copy is kept as long as the copy (bounded by
//! bytes, see `retention`); files are created and removed on threads that may block.
//! Must not know: who gets a copy, how it travels.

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

/// Makes the copies, and keeps the newest. Clones share it.
#[derive(Clone)]
pub(crate) struct StateCopies(Arc<CopiesState>);

struct CopiesState {
    reader: Reader,
    directory: PathBuf,
    made: AtomicU64,
    under_way: SnapshotsUnderWay,
    blocking: BlockingRunner,
    newest: tokio::sync::Mutex<()>,
    kept: Mutex<Option<Arc<StateCopy>>>,
}

/// One copy; its files go with it.
pub(crate) struct StateCopy {
    /// Position and membership, read from the finished copy.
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
        under_way: SnapshotsUnderWay,
        blocking: BlockingRunner,
    ) -> Self {
        Self(Arc::new(CopiesState {
            reader,
            directory,
            made: AtomicU64::new(0),
            under_way,
            blocking,
            newest: tokio::sync::Mutex::default(),
            kept: Mutex::default(),
        }))
    }

    /// Position and membership of the copy that is kept, if one is.
    pub(crate) fn kept(&self) -> Option<SnapshotMeta> {
        self.0.kept.lock().as_ref().map(|copy| copy.meta.clone())
    }

    /// A copy that reaches at least to `position`: the one that is kept, or a new one.
    pub(crate) async fn reaching(&self, position: Option<RaftLogId>) -> io::Result<Arc<StateCopy>> {
        // Two peers that are behind at once share a copy.
        let _one_at_a_time = self.0.newest.lock().await;
        let kept = self.0.kept.lock().clone();
        if let Some(copy) = kept.filter(|copy| copy.meta.last_log_id >= position) {
            copy.touch();
            return Ok(copy);
        }
        let copy = Arc::new(self.make().await?);
        let before = self.0.kept.lock().replace(Arc::clone(&copy));
        drop(before);
        let index = copy.meta.last_log_id.as_ref().map_or(0, |log_id| log_id.index);
        tracing::info!("snapshot-index" = index, "saved snapshot to disk");
        Ok(copy)
    }

    async fn make(&self) -> io::Result<StateCopy> {
        let log_is_kept = self.0.under_way.begin();
        let number = self.0.made.fetch_add(1, Ordering::Relaxed);
        let directory = self.0.directory.join(format!("sending-{number}"));
        let reader = self.0.reader.clone();
        let made = self.0.blocking.run(move || reader.checkpoint(&directory)).await?;
        let (files, applied) = made.map_err(io::Error::other)?;
        Ok(StateCopy {
            meta: meta_of(applied)?,
            files: BackgroundDrop::new(files, self.0.blocking),
            read: Mutex::new(Instant::now()),
            blocking: self.0.blocking,
            _log_is_kept: log_is_kept,
        })
    }

    /// Lets go of a copy that has arrived.
    pub(crate) fn release(&self, arrived: &Arc<StateCopy>) {
        let kept = self.0.kept.lock().take_if(|kept| Arc::ptr_eq(kept, arrived));
        drop(kept);
    }

    /// Releases a copy that is abandoned, or that the log no longer continues.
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
        applied.membership.ok_or_else(|| io::Error::other("a state without membership"))?;
    let membership = decode_membership(&stored.bytes)
        .ok_or_else(|| io::Error::other("the stored membership is damaged"))?;
    Ok(SnapshotMeta {
        last_log_id: applied.log_id.map(from_store),
        last_membership: StoredMembership::new(stored.log_id.map(from_store), membership),
    })
}

impl StateCopy {
    /// Its files.
    pub(crate) fn files(&self) -> &dyn Checkpoint {
        &**self.files
    }

    /// Records that the copy was just read.
    pub(crate) fn touch(&self) {
        *self.read.lock() = Instant::now();
    }

    /// The time since it was last read.
    pub(crate) fn idle(&self) -> Duration {
        self.read.lock().elapsed()
    }
}

/// Counts snapshots on their way to peers. Clones share the count.
#[derive(Clone, Default)]
pub(crate) struct SnapshotsUnderWay {
    count: Arc<AtomicUsize>,
}

/// One snapshot on its way; ends when dropped.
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
