//! Checksums of the whole store: `HashKV`, which equals etcd's for the same history, and `Hash`,
//! which covers all replicated state.
//!
//! Compat: etcd's `HashKV` is the CRC-32C of the ASCII string `key`, followed by the name and value
//! of every change up to the hash revision, in order. It skips the following changes, which
//! compaction removes, whether or not this member has removed them yet:
//! - a change at or below the compacted revision that is not among the changes kept at the *hash*
//!   revision. If that set is empty, etcd hashes all rows that it has, which after its physical
//!   compaction are those kept at the *compacted* revision;
//! - a tombstone exactly at the compacted revision.
//!
//! The changes kept at a revision are each key's newest change up to that revision, if it is a put.
//!
//! For the revisions of its last compactions, a member remembers the hash from before the
//! compaction: a compaction removes no row while that hash is due (see `compaction_hashes`).

use std::ops::ControlFlow;

use prost::Message as _;

use crate::compaction_hashes::HashKv;
use crate::engine::{Direction, EngineSnapshot, Space};
use crate::error::StorageError;
use crate::format::layout::{first_name, read_name};
use crate::format::summary::RowSummary;
use crate::index::At;
use crate::limits::IDENTITY_VERSION;
use crate::root::Root;
use crate::summaries::HistorySource;
use crate::types::{Revision, RowRevision};

/// etcd's name of its key-value bucket.
const BUCKET: &[u8] = b"key";

/// Hashes the history up to `revision`, which must be within the history, as if the store were
/// compacted at `compacted`.
pub(crate) fn hash_kv(
    root: &Root,
    rows: &dyn EngineSnapshot,
    revision: i64,
    compacted: i64,
) -> Result<HashKv, StorageError> {
    IncrementalHash::new(root, revision, compacted).hash_all(root, rows)
}

/// Returns the hash of an empty history. Compat: etcd accepts a negative revision, and no changes
/// lie at or below it.
pub(crate) fn empty_hash(root: &Root, revision: Revision) -> HashKv {
    HashKv {
        hash: crc32c::crc32c(BUCKET),
        compact_revision: Revision(root.compacted),
        hash_revision: revision,
    }
}

/// A `HashKV` computed in bounded steps. No row up to its revision may be removed in the meantime.
pub(crate) struct IncrementalHash {
    crc: u32,
    revision: i64,
    compacted: i64,
    /// The revision whose kept changes are hashed although they are compacted.
    kept_at: i64,
    /// The name of the next row to hash.
    next: Vec<u8>,
}

impl IncrementalHash {
    pub(crate) fn new(root: &Root, revision: i64, compacted: i64) -> Self {
        let kept_at = if is_empty_at(root, revision) { compacted } else { revision };
        Self { crc: crc32c::crc32c(BUCKET), revision, compacted, kept_at, next: Vec::new() }
    }

    /// Returns the revision being hashed.
    pub(crate) fn revision(&self) -> i64 {
        self.revision
    }

    /// Hashes at most `rows_max` more rows, and returns whether all rows have been hashed.
    pub(crate) fn step(&mut self, root: &Root, rows_max: usize) -> Result<bool, StorageError> {
        let from = std::mem::take(&mut self.next);
        let end = first_name(self.revision.saturating_add(1));
        let (mut rows, mut bytes) = (0, 0);
        HistorySource::Summaries.scan(&*root.engine, &from, Some(&end), &mut |name, row| {
            if rows == rows_max || rows_max != usize::MAX && bytes > STEP_BYTES_MAX {
                self.next = name.to_vec();
                return Ok(ControlFlow::Break(()));
            }
            (rows, bytes) = (rows + 1, bytes + row.length);
            self.hash_row(root, name, &row).map(ControlFlow::Continue)
        })?;
        Ok(self.next.is_empty())
    }

    /// Hashes the rows themselves, and not their summaries, in one pass.
    fn hash_all(mut self, root: &Root, rows: &dyn EngineSnapshot) -> Result<HashKv, StorageError> {
        let end = first_name(self.revision.saturating_add(1));
        let mut hashed = Ok(());
        rows.scan(Space::KeyValues, &end, &mut |name, row| {
            hashed = RowSummary::of(row).and_then(|row| self.hash_row(root, name, &row));
            if hashed.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        hashed.map(|()| self.hash())
    }

    /// Returns the hash of the rows read so far.
    pub(crate) fn hash(&self) -> HashKv {
        HashKv {
            hash: self.crc,
            compact_revision: Revision(self.compacted),
            hash_revision: Revision(self.revision),
        }
    }

    fn hash_row(
        &mut self,
        root: &Root,
        name: &[u8],
        row: &RowSummary<'_>,
    ) -> Result<(), StorageError> {
        let (at, tombstone) = read_name(name)?;
        let main = at.main.0;
        let superseded = main <= self.compacted && !self.is_kept(root, at, row.kv.key);
        let is_tombstone_at_compaction = tombstone && main == self.compacted;
        if !(superseded || is_tombstone_at_compaction) {
            self.crc = row.append_to(crc32c::crc32c_append(self.crc, name));
        }
        Ok(())
    }

    /// Returns whether a change is a put and is its key's newest change at `kept_at`.
    fn is_kept(&self, root: &Root, at: RowRevision, key: &[u8]) -> bool {
        let state = root.index.get(key, At::Revision(Revision(self.kept_at)));
        state.is_some_and(|state| state.modified == at)
    }
}

/// The maximum number of row bytes that one hashing step covers, not counting its last row.
const STEP_BYTES_MAX: usize = 8 << 20;

fn is_empty_at(root: &Root, revision: i64) -> bool {
    let mut empty = true;
    let at = At::Revision(Revision(revision));
    root.index.scan(&[], None, at, Direction::Ascending, &mut |_, _| {
        empty = false;
        ControlFlow::Break(())
    });
    empty
}

/// A checksum over all that is replicated, from the rows: the history as `HashKV` sees it, leases,
/// members, alarms, users, roles, limits and quotas. What each member does in its own time does not
/// count.
pub(crate) fn hash_state(root: &Root, rows: &dyn EngineSnapshot) -> Result<u32, StorageError> {
    let hash = append_other_state(root, hash_kv(root, rows, root.revision, root.compacted)?.hash);
    // Compat: release 0.3.0 leaves the records out, and all members must return the same hash.
    Ok(if root.state_machine_version < IDENTITY_VERSION {
        hash
    } else {
        append_records(root, hash)
    })
}

/// Does the same as [`hash_state`], without the members and their alarms.
pub(crate) fn hash_restorable(root: &Root, rows: &dyn EngineSnapshot) -> Result<u32, StorageError> {
    // Compat: archives store this hash, which has no special case for a store without keys.
    let hashing = IncrementalHash::new(root, root.revision, root.compacted);
    let hash = IncrementalHash { kept_at: root.revision, ..hashing }.hash_all(root, rows)?.hash;
    let (alarms, members) = Default::default();
    Ok(append_records(root, append_other_state(&Root { alarms, members, ..root.clone() }, hash)))
}

fn append_records(root: &Root, crc: u32) -> u32 {
    let rows = root.controls.kept_rows().into_iter().flat_map(<[_; 2]>::from);
    rows.fold(crc, |crc, bytes| crc32c::crc32c_append(crc, &bytes))
}

fn append_other_state(root: &Root, mut crc: u32) -> u32 {
    for lease in root.leases.all() {
        for number in [lease.id.0, lease.granted_ttl_s, lease.remaining_ttl_s] {
            crc = crc32c::crc32c_append(crc, &number.to_be_bytes());
        }
    }
    for alarm in root.alarms_of_type(0) {
        crc = crc32c::crc32c_append(crc, &alarm.encode_to_vec());
    }
    for member in root.members.values() {
        crc = crc32c::crc32c_append(crc, &member.encode_to_vec());
    }
    for user in root.auth.users() {
        crc = crc32c::crc32c_append(crc, &user.encode_to_vec());
    }
    for role in root.auth.roles() {
        crc = crc32c::crc32c_append(crc, &role.encode_to_vec());
    }
    let switch = [u8::from(root.auth.enabled)];
    let crc = crc32c::crc32c_append(crc, &switch);
    crc32c::crc32c_append(crc, &root.auth.revision.to_be_bytes())
}
