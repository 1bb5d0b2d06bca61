//! The key index: the revision history of each key, ordered by key. It supports fast counting and
//! is cheap to clone for readers.
//!
//! Invariants:
//! - the revisions of a key's rows strictly increase, and a tombstone follows a put (or stands
//!   alone after a compaction);
//! - `live` counts the keys whose newest row is a put, and `present` counts the keys with any row;
//! - a clone of the index is unaffected by later writes to the original.
//!
//! The index must not know values, leases or engines. It only identifies rows; other modules fetch
//! them.

mod compact;
mod history;
mod keys;
mod leaf;
#[cfg(any(test, feature = "conformance"))]
mod model;
mod node;
mod read;
#[cfg(test)]
mod tests;
mod tree;

#[cfg(any(test, feature = "conformance"))]
pub use model::Model;
pub use tree::KeyIndex;

use crate::types::{Revision, RowRevision};

/// The point in history at which a read is evaluated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum At {
    /// The newest state of the index.
    Latest,
    /// The state after the transaction with this main revision. Valid only at or above the
    /// compacted revision.
    Revision(Revision),
}

/// The state of a key at some revision: the revision and version fields of its `KeyValue`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyState {
    /// The main revision of the put that created the key (after its last deletion).
    pub created: Revision,
    /// The revision of the last put, which identifies the row that holds the value.
    pub modified: RowRevision,
    /// The number of puts since the key was created, starting at 1.
    pub version: i64,
}

/// One change in a key's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryRow {
    /// The revision of the change.
    pub at: RowRevision,
    /// The key's state after the change, or `None` for a tombstone.
    pub state: Option<KeyState>,
}

/// A row that a compaction removed from the index and that must also be deleted from the engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DroppedRow {
    /// The revision of the row.
    pub at: RowRevision,
    /// Whether the row is a tombstone.
    pub tombstone: bool,
}

/// The progress of a compaction that runs in bounded steps.
///
/// Writes between steps are safe, because only rows at or below `at` are considered.
#[derive(Clone, Debug)]
pub struct Compaction {
    at: Revision,
    /// The first key that has not been visited yet, or `None` when the compaction is done.
    next: Option<Vec<u8>>,
}

impl Compaction {
    /// Creates a compaction at revision `at` that has not started yet.
    pub fn new(at: Revision) -> Self {
        Self { at, next: Some(Vec::new()) }
    }

    /// Returns the compaction revision.
    pub fn at(&self) -> Revision {
        self.at
    }

    /// Returns whether every key has been visited.
    pub fn is_done(&self) -> bool {
        self.next.is_none()
    }
}
