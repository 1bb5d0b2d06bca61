//! Counts the bytes that are waiting to be synced to the log's disk, for backpressure.
//!
//! Must not know: the contents of the bytes, or the limit.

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
    /// Returns the total bytes of entries that are waiting for a sync.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Acquire)
    }

    /// Returns the number of syncs so far. If this number stops increasing, the disk is making no
    /// progress.
    #[must_use]
    pub fn syncs(&self) -> u64 {
        self.syncs.load(Ordering::Acquire)
    }

    /// Waits until fewer than `bytes_max` bytes are unsynced, or the log has stopped for good.
    pub async fn wait_until_below(&self, bytes_max: usize) {
        loop {
            // Order: register for the notification before checking, or a sync in between would be
            // missed.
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

    /// Resets the backlog and wakes all waiters when the log stops.
    pub(crate) fn clear(&self) {
        self.bytes.store(0, Ordering::Release);
        self.synced.notify_waiters();
    }
}
