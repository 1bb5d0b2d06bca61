//! The size of the state, as the quota and `Maintenance.Status` count it.
//!
//! Invariant: the size in use depends only on the rows that exist. It does not depend on
//! compression, or on when the engine rewrites its files.

use crate::root::Root;

/// The overhead of a row in addition to its name and value. *Units*: bytes. *Source*: bbolt's leaf
/// element.
const ROW_OVERHEAD_BYTES: u64 = 16;
/// The size counted for one lease. *Units*: bytes.
const LEASE_BYTES: u64 = 40;
/// The size counted for metadata, so that an empty store has a non-zero size, as in etcd. *Units*:
/// bytes.
const METADATA_BYTES: u64 = 4096;

/// The size of the state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sizes {
    /// The size of the engine's files, or `in_use_bytes` if that is larger. *Units*: bytes. Compat:
    /// etcd's clients expect the size in use to be at most the total.
    pub total_bytes: u64,
    /// The uncompressed size of the leases and of the revisions that are not compacted. *Units*:
    /// bytes.
    pub in_use_bytes: u64,
}

impl Root {
    pub(crate) fn in_use_bytes(&self) -> u64 {
        METADATA_BYTES + self.history_bytes + LEASE_BYTES * self.leases.count() as u64
    }

    pub(crate) fn sizes(&self) -> Sizes {
        let in_use_bytes = self.in_use_bytes();
        Sizes { total_bytes: self.engine.file_bytes().max(in_use_bytes), in_use_bytes }
    }
}

/// Returns the number of bytes that a history row of this length adds to the size in use.
pub(crate) fn row_bytes(name: &[u8], length: usize) -> u64 {
    ROW_OVERHEAD_BYTES + (name.len() + length) as u64
}
