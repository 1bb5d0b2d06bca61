//! Tells the replication streams which log entries the leader no longer keeps.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The index up to which the log is dropped even if it still has readers. Clones share it.
///
/// openraft does not cut what a stream to a follower still has to bring, so such a stream is ended.
#[derive(Clone, Default)]
pub(crate) struct LogFloor(Arc<AtomicU64>);

impl LogFloor {
    pub(crate) fn raise(&self, index: u64) {
        self.0.fetch_max(index, Ordering::Relaxed);
    }

    /// Whether a follower that has the log up to `index` needs entries that are given up.
    pub(crate) fn is_above(&self, index: u64) -> bool {
        index < self.0.load(Ordering::Relaxed)
    }
}
