//! Counts the bytes that wait for the log's disk, for backpressure.
//!
//! Must not know: what the bytes say, how much is too much.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use tokio::sync::Notify;

/// Counts bytes that were appended and are not synced.
#[derive(Debug, Default)]
pub struct LogBacklog {
    bytes: AtomicUsize,
    syncs: AtomicU64,
    synced: Notify,
}

impl LogBacklog {
    /// Bytes of entries that wait for a sync.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Acquire)
    }

    /// How many groups were synced so far: while this stands still, the disk does.
    #[must_use]
    pub fn syncs(&self) -> u64 {
        self.syncs.load(Ordering::Acquire)
    }

    /// Waits until less than `bytes_max` wait, or nothing will ever be synced again.
    pub async fn below(&self, bytes_max: usize) {
        loop {
            // Order: asked for before the look, or a sync in between would not wake this.
            let synced = self.synced.notified();
            if self.bytes() < bytes_max {
                return;
            }
            synced.await;
        }
    }

    pub(crate) fn add(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, Ordering::AcqRel);
    }

    pub(crate) fn synced(&self, bytes: usize) {
        self.bytes.fetch_sub(bytes, Ordering::AcqRel);
        self.syncs.fetch_add(1, Ordering::AcqRel);
        self.synced.notify_waiters();
    }

    /// The log has ended.
    pub(crate) fn clear(&self) {
        self.bytes.store(0, Ordering::Release);
        self.synced.notify_waiters();
    }
}
