//! Remembers the `HashKV` results of the revisions of recent compactions.

use std::collections::VecDeque;

use crate::types::Revision;

/// *Source*: etcd remembers as many.
const REMEMBERED_MAX: usize = 10;

/// The answer of `HashKV`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HashKv {
    /// CRC-32C.
    pub hash: u32,
    /// The compacted revision; -1 when nothing was ever compacted.
    pub compact_revision: Revision,
    /// The revision up to which the hash goes.
    pub hash_revision: Revision,
}

/// The hashes of revisions that were compacted at, as they were before.
///
/// Compat: etcd answers `HashKV` with them until it restarts.
#[derive(Clone, Debug, Default)]
pub(crate) struct CompactionHashes {
    known: VecDeque<HashKv>,
    /// Revisions that are to be hashed before their rows go, each with the compacted one before.
    due: VecDeque<(i64, i64)>,
}

impl CompactionHashes {
    /// A store that was compacted at `before` is now compacted at `revision`.
    pub(crate) fn compacted(&mut self, revision: i64, before: i64) {
        self.due.push_back((revision, before));
    }

    /// What is to be hashed next.
    pub(crate) fn next_due(&self) -> Option<(i64, i64)> {
        self.due.front().copied()
    }

    /// What was due is hashed.
    pub(crate) fn remember(&mut self, hash: HashKv) {
        self.due.pop_front();
        self.known.push_back(hash);
        if self.known.len() > REMEMBERED_MAX {
            self.known.pop_front();
        }
    }

    /// A remembered hash.
    pub(crate) fn known(&self, revision: Revision) -> Option<HashKv> {
        self.known.iter().find(|hash| hash.hash_revision == revision).copied()
    }

    /// The revision that was compacted before this one, while that is not hashed yet.
    pub(crate) fn before(&self, revision: Revision) -> Option<i64> {
        self.due.iter().find(|(due, _)| *due == revision.0).map(|(_, before)| *before)
    }
}
