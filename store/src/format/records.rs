//! The records in the `Meta` and `Leases` spaces: the state that a member stores in addition to its
//! keys.
//!
//! Invariant: the state row is written in the same engine batch as the entry that it describes.
//! Each type is a disk format with a golden test. Changing one requires a new type and a way to
//! read the old format.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::codec;
use crate::error::StorageError;
use crate::types::LogId;

/// The name of the row that holds the [`StateRecord`].
pub(crate) const STATE_NAME: &[u8] = b"state";
/// The name of the row that holds the [`MembershipRecord`].
pub(crate) const MEMBERSHIP_NAME: &[u8] = b"membership";
/// The name of the row that holds the downgrade target version as text. The row exists only during
/// a downgrade.
pub(crate) const DOWNGRADE_NAME: &[u8] = b"downgrade";
/// The name of the row that holds the [`RemovedRecord`]. The row exists only once a member has been
/// removed.
pub(crate) const REMOVED_NAME: &[u8] = b"removed";
/// The name of the row that holds the [`CompactionRecord`].
pub(crate) const COMPACTION_NAME: &[u8] = b"compaction";
/// The name of the row that holds the [`SummariesRecord`].
pub(crate) const SUMMARIES_NAME: &[u8] = b"summaries";

/// The applied position and revisions of the state machine. It is written with every entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StateRecord {
    /// Term of the last applied entry.
    pub(crate) term: u64,
    /// Index of the last applied entry, or 0 if there is none.
    pub(crate) index: u64,
    /// The rolling state digest after the last applied entry.
    pub(crate) digest: u64,
    /// The current main revision. It is stored rather than derived from the rows, because a
    /// compaction may remove the newest row (etcd #17780).
    pub(crate) revision: i64,
    /// The compacted revision, or -1 if the store was never compacted.
    pub(crate) compacted: i64,
    /// The state machine version that the cluster has agreed on.
    pub(crate) state_machine_version: u32,
    /// Whether authentication is enabled, in which case commands must carry the current auth
    /// revision.
    pub(crate) auth_enabled: bool,
    /// The auth revision, which counts changes to users and roles.
    pub(crate) auth_revision: u64,
}

impl StateRecord {
    /// Returns the ID of the last applied entry, if any.
    pub(crate) fn applied(&self) -> Option<LogId> {
        (self.index > 0).then_some(LogId { term: self.term, index: self.index })
    }
}

/// The last applied membership, which is opaque to this crate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MembershipRecord {
    /// Term of the membership entry.
    pub(crate) term: u64,
    /// Index of the membership entry.
    pub(crate) index: u64,
    /// The membership as encoded by the raft crate.
    pub(crate) bytes: Vec<u8>,
}

/// The members that have been removed from the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RemovedRecord {
    /// The member IDs, sorted.
    pub(crate) member_ids: Vec<u64>,
}

/// The progress of physical compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CompactionRecord {
    /// The revision of the last finished physical compaction, or -1 if none has finished.
    pub(crate) finished: i64,
}

/// The state in which the summaries last matched the history. Releases up to 0.2.0 update neither
/// the summaries nor this record, so it differs from the state once such a release has applied an
/// entry or finished a compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SummariesRecord {
    /// Index of the last applied entry.
    pub(crate) index: u64,
    /// The revision of the last finished physical compaction.
    pub(crate) finished: i64,
}

/// The stored form of a lease. Its keys are not stored here; they are recovered from the key-values
/// when the store opens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LeaseRecord {
    /// The granted TTL, in seconds.
    pub(crate) granted_ttl_s: i64,
    /// The remaining TTL at the last checkpoint, in seconds. 0 means that there is no checkpoint
    /// and the full TTL applies.
    pub(crate) remaining_ttl_s: i64,
    /// The log index of the grant, which tells this lease from an earlier lease with the same ID.
    /// It is 0 if the lease was copied, or granted before state machine version 4.
    pub(crate) granted_index: u64,
}

impl LeaseRecord {
    /// Returns a record without the index of a grant.
    pub(crate) const fn new(granted_ttl_s: i64, remaining_ttl_s: i64) -> Self {
        Self { granted_ttl_s, remaining_ttl_s, granted_index: 0 }
    }

    /// Encodes the record. An index of 0 is left out, which is the form of release 0.3.0.
    pub(crate) fn encode(&self) -> Bytes {
        match self.granted_index {
            0 => codec::encode(&(self.granted_ttl_s, self.remaining_ttl_s)),
            index => codec::encode(&(self.granted_ttl_s, self.remaining_ttl_s, index)),
        }
    }

    /// Decodes a record with or without an index.
    pub(crate) fn decode(row: &[u8]) -> Result<Self, StorageError> {
        if let Ok((granted_ttl_s, remaining_ttl_s, granted_index)) = codec::decode("a lease", row) {
            return Ok(Self { granted_ttl_s, remaining_ttl_s, granted_index });
        }
        let (granted_ttl_s, remaining_ttl_s) = codec::decode("a lease", row)?;
        Ok(Self::new(granted_ttl_s, remaining_ttl_s))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the encoded record without its envelope, which the codec's own tests cover.
    fn body<T: Serialize>(record: &T) -> Vec<u8> {
        codec::encode(record)[5..].to_vec()
    }

    #[test]
    fn state_record_matches_golden_bytes() {
        let record = StateRecord {
            term: 2,
            index: 300,
            digest: u64::MAX,
            revision: 7,
            compacted: -1,
            state_machine_version: 1,
            auth_enabled: true,
            auth_revision: 9,
        };
        let ff = 0xff;
        let expected = [2, 0xfb, 0x2c, 1, 0xfd, ff, ff, ff, ff, ff, ff, ff, ff, 14, 1, 1, 1, 9];
        assert_eq!(body(&record), expected);
        let read: StateRecord = codec::decode("state", &codec::encode(&record)).expect("own");
        assert_eq!(read, record);
    }

    #[test]
    fn membership_compaction_and_lease_records_match_golden_bytes() {
        let membership = MembershipRecord { term: 1, index: 2, bytes: vec![3, 4] };
        assert_eq!(body(&membership), [1, 2, 2, 3, 4]);
        assert_eq!(body(&RemovedRecord { member_ids: vec![7, 300] }), [2, 7, 0xfb, 0x2c, 1]);
        assert_eq!(body(&CompactionRecord { finished: 5 }), [10]);
        for (granted_index, expected) in [(0, &[120, 6][..]), (9, &[120, 6, 9][..])] {
            let lease = LeaseRecord { granted_index, ..LeaseRecord::new(60, 3) };
            assert_eq!(&lease.encode()[5..], expected);
            assert_eq!(LeaseRecord::decode(&lease.encode()).expect("own"), lease);
        }
    }

    #[test]
    fn index_zero_means_no_entry_is_applied() {
        let mut record = StateRecord {
            term: 0,
            index: 0,
            digest: 0,
            revision: 1,
            compacted: -1,
            state_machine_version: 1,
            auth_enabled: false,
            auth_revision: 1,
        };
        assert_eq!(record.applied(), None);
        record.index = 1;
        assert_eq!(record.applied(), Some(LogId { term: 0, index: 1 }));
    }
}
