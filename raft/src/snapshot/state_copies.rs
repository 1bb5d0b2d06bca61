//! Checkpoints of this member's state, for members that can no longer catch up from the log.
//!
//! Invariants: the newest checkpoint is kept while a transfer may still use it, so that an
//! interrupted transfer can resume; the log after a checkpoint is kept as long as the checkpoint
//! (up to a byte limit, see `retention`); files are created and removed on threads that may block.
//! A checkpoint that is found to be damaged is not sent again, and the member records the damage.
//! Must not know: which peer receives a checkpoint, or how it is transferred.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use store::engine::Checkpoint;
use store::{AppliedState, Reader, StorageError};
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
    /// Whether the checkpoint must pass a verification before it is sent.
    needs_verification: AtomicBool,
    /// The damage that a verification has found. The lock is held during a verification.
    damage: Mutex<Option<String>>,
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

    /// Returns the approximate size of a new checkpoint.
    pub(crate) fn estimate_bytes(&self) -> u64 {
        self.0.reader.file_bytes()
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
        // A member of an earlier release replaces its state before it verifies a snapshot.
        let version = self.0.reader.state_machine_version();
        Ok(StateCopy {
            needs_verification: AtomicBool::new(version < store::limits::IDENTITY_VERSION),
            damage: Mutex::default(),
            meta: meta_of(applied)?,
            files: BackgroundDrop::new(files, self.0.blocking),
            read: Mutex::new(Instant::now()),
            blocking: self.0.blocking,
            _log_is_kept: log_is_kept,
        })
    }

    /// Verifies a checkpoint if that was requested, as a member that receives it would. The
    /// checkpoint shares its files with the state, so its damage is recorded as the member's.
    ///
    /// *Errors*: the checkpoint is damaged, or could not be verified. *Cancellation*: the
    /// verification finishes, and records its result.
    pub(crate) async fn verify_if_requested(&self, copy: &Arc<StateCopy>) -> io::Result<()> {
        if !copy.needs_verification.load(Ordering::Relaxed) {
            return Ok(());
        }
        let (copy, reader) = (Arc::clone(copy), self.0.reader.clone());
        self.0.blocking.run(move || copy.verify(&reader)).await?.map_err(io::Error::other)
    }

    /// Releases the cached checkpoint after a peer has received or declined it.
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

pub(super) fn meta_of(applied: AppliedState) -> io::Result<SnapshotMeta> {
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

    /// Keeps the checkpoint from being sent again until it has passed a verification.
    pub(crate) fn request_verification(&self) {
        self.needs_verification.store(true, Ordering::Relaxed);
    }

    fn verify(&self, reader: &Reader) -> Result<(), StorageError> {
        let mut damage = self.damage.lock();
        if let Some(problem) = &*damage {
            return Err(StorageError::Damaged(problem.clone()));
        }
        // The transfer to another peer may have verified the checkpoint in the meantime.
        if !self.needs_verification.load(Ordering::Relaxed) {
            return Ok(());
        }
        let verified = self.files().open().and_then(store::verify_state).map(drop);
        self.touch();
        match &verified {
            Ok(()) => self.needs_verification.store(false, Ordering::Relaxed),
            Err(StorageError::Damaged(problem)) => {
                reader.record_damage(problem.clone());
                *damage = Some(problem.clone());
            }
            Err(_) => {}
        }
        verified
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
