//! The first log entry that the leader keeps, which the replication streams check.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The index up to which the log is purged even if followers still need it. Clones share the value.
///
/// openraft does not purge entries that a replication stream still has to send, so such a stream is
/// closed.
#[derive(Clone, Default)]
pub(crate) struct LogFloor(Arc<AtomicU64>);

impl LogFloor {
    pub(crate) fn raise(&self, index: u64) {
        self.0.fetch_max(index, Ordering::Relaxed);
    }

    /// Returns whether a follower whose log ends at `index` needs entries that are due to be
    /// purged.
    pub(crate) fn is_above(&self, index: u64) -> bool {
        index < self.0.load(Ordering::Relaxed)
    }
}
