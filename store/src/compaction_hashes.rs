//! Remembers the `HashKV` results of the revisions of recent compactions.

use std::collections::VecDeque;

use crate::types::Revision;

/// The number of compaction hashes to remember. *Source*: etcd remembers the same number.
const REMEMBERED_MAX: usize = 10;

/// The result of `HashKV`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HashKv {
    /// The CRC-32C of the key history.
    pub hash: u32,
    /// The compacted revision; -1 when nothing was ever compacted.
    pub compact_revision: Revision,
    /// The highest revision that the hash covers.
    pub hash_revision: Revision,
}

/// The hashes at recent compaction revisions, computed as of just before each compaction.
///
/// Compat: etcd serves `HashKV` from these hashes until it restarts.
#[derive(Clone, Debug, Default)]
pub(crate) struct CompactionHashes {
    known: VecDeque<HashKv>,
    /// Compaction revisions that must be hashed before their rows are removed, each paired with the
    /// previous compacted revision.
    due: VecDeque<(i64, i64)>,
}

impl CompactionHashes {
    /// Queues a hash for a compaction at `revision`. `before` is the previous compacted revision.
    ///
    /// A hash that the newer hashes would displace is never computed, so that hashing cannot fall
    /// behind frequent compactions.
    pub(crate) fn compacted(&mut self, revision: i64, before: i64) {
        self.due.push_back((revision, before));
        if self.due.len() > REMEMBERED_MAX {
            self.due.pop_front();
        }
    }

    /// Returns the next revision to hash that is at most `target`, with its previous compacted
    /// revision.
    pub(crate) fn next_due(&self, target: Revision) -> Option<(i64, i64)> {
        self.due.front().copied().filter(|(revision, _)| *revision <= target.0)
    }

    /// Stores the hash of the oldest queued revision and removes that revision from the queue.
    pub(crate) fn remember(&mut self, hash: HashKv) {
        self.due.pop_front();
        self.known.push_back(hash);
        if self.known.len() > REMEMBERED_MAX {
            self.known.pop_front();
        }
    }

    /// Returns the remembered hash for `revision`, if any.
    pub(crate) fn known(&self, revision: Revision) -> Option<HashKv> {
        self.known.iter().find(|hash| hash.hash_revision == revision).copied()
    }

    /// Returns the compacted revision that preceded `revision`, if `revision` is still waiting to
    /// be hashed.
    pub(crate) fn previous_compacted_revision(&self, revision: Revision) -> Option<i64> {
        self.due.iter().find(|(due, _)| *due == revision.0).map(|(_, before)| *before)
    }
}
