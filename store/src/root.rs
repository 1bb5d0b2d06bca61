//! The root: the whole state at one point in time. The writer applies batches to a copy of it, and
//! readers hold references to it.
//!
//! Invariants: `finished <= compacted <= revision`. Every row in the index is in the engine or in
//! the batch being applied, unless a newer root has compacted it. A clone is cheap, and a published
//! root never changes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use proto::archive::Position;
use proto::etcdserverpb::AlarmMember;
use raft_proto::log::MemberAttributes;
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};

use crate::auth::AuthState;
use crate::compaction_hashes::CompactionHashes;
use crate::controls::Controls;
use crate::counters::Counters;
use crate::engine::Engine;
use crate::error::StorageError;
use crate::format::records::StateRecord;
use crate::index::KeyIndex;
use crate::leases::Leases;
use crate::limits::FIRST_STATE_MACHINE_VERSION;
use crate::recent_rows::RecentRows;
use crate::types::{Digest, LogId, MemberId};

/// The revision of an empty store. Source: etcd.
const FIRST_REVISION: i64 = 1;
/// The compacted revision of a store that was never compacted. Source: etcd's `HashKV` returns this
/// value.
const NEVER_COMPACTED: i64 = -1;

/// The last applied membership, as encoded by the raft crate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredMembership {
    /// The ID of the membership entry, or `None` for a membership that predates the first entry.
    pub log_id: Option<LogId>,
    /// The encoded membership, which is opaque to this crate.
    pub bytes: Bytes,
}

/// The applied log position, with the membership and digest at that position.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AppliedState {
    /// The last applied entry.
    pub log_id: Option<LogId>,
    /// The last applied membership.
    pub membership: Option<StoredMembership>,
    /// The state digest after the last applied entry.
    pub digest: Digest,
}

/// The whole state of the store at one point in time.
#[derive(Clone)]
pub(crate) struct Root {
    pub(crate) engine: Arc<dyn Engine>,
    pub(crate) index: KeyIndex,
    pub(crate) leases: Leases,
    pub(crate) alarms: RedBlackTreeSetSync<(MemberId, i32)>,
    pub(crate) members: RedBlackTreeMapSync<MemberId, MemberAttributes>,
    pub(crate) membership: Option<StoredMembership>,
    pub(crate) removed: RedBlackTreeSetSync<MemberId>,
    pub(crate) downgrade_target: Option<String>,
    pub(crate) applied: Option<LogId>,
    pub(crate) digest: Digest,
    pub(crate) revision: i64,
    pub(crate) compacted: i64,
    pub(crate) finished: i64,
    /// The total size of the rows in the index, as `sizes::row_bytes` counts them. *Units*: bytes.
    pub(crate) history_bytes: u64,
    /// Whether the engine has a summary of each history row, and of no other row.
    pub(crate) is_summarized: bool,
    /// The operation counters of this process.
    pub(crate) counters: Arc<Counters>,
    /// The first corruption error that a read encountered in this engine.
    pub(crate) damage: Arc<OnceLock<String>>,
    /// The hashes of recent compactions. They are local to this process and not part of the
    /// replicated state.
    pub(crate) hashes: Arc<CompactionHashes>,
    /// The row cache. It is local to this process and not part of the replicated state.
    pub(crate) recent_rows: Arc<RecentRows>,
    /// Whether a copy of another cluster replaces this history in the same engine, so that a row
    /// may be missing or belong to a different change.
    pub(crate) is_discarded: Arc<AtomicBool>,
    pub(crate) state_machine_version: u32,
    pub(crate) auth: AuthState,
    pub(crate) controls: Controls,
}

impl Root {
    /// Returns the root of an empty store at revision 1.
    pub(crate) fn empty(engine: Arc<dyn Engine>) -> Self {
        Self {
            recent_rows: Arc::new(RecentRows::new(engine.row_cache_bytes())),
            engine,
            index: KeyIndex::new(),
            leases: Leases::default(),
            alarms: RedBlackTreeSetSync::new_sync(),
            members: RedBlackTreeMapSync::new_sync(),
            membership: None,
            removed: RedBlackTreeSetSync::new_sync(),
            downgrade_target: None,
            applied: None,
            digest: Digest::default(),
            revision: FIRST_REVISION,
            compacted: NEVER_COMPACTED,
            finished: NEVER_COMPACTED,
            history_bytes: 0,
            is_summarized: true,
            counters: Arc::default(),
            damage: Arc::default(),
            hashes: Arc::default(),
            is_discarded: Arc::default(),
            state_machine_version: FIRST_STATE_MACHINE_VERSION,
            auth: AuthState::default(),
            controls: Controls::default(),
        }
    }

    pub(crate) fn is_discarded(&self) -> bool {
        self.is_discarded.load(Ordering::SeqCst)
    }

    /// Marks the history of all earlier roots as discarded.
    ///
    /// Order: this precedes the removal of their rows, which a reader would take for damage.
    pub(crate) fn discard_earlier_roots(&mut self) {
        std::mem::take(&mut self.is_discarded).store(true, Ordering::SeqCst);
        self.hashes = Arc::default();
        self.recent_rows = Arc::new(RecentRows::new(self.engine.row_cache_bytes()));
    }

    /// Records a read error if it indicates that the files are corrupt.
    pub(crate) fn record_damage(&self, error: &StorageError) {
        if let StorageError::Damaged(_) = error {
            self.damage.get_or_init(|| error.to_string());
        }
    }

    /// Loads the values of the state row.
    pub(crate) fn load_state_record(&mut self, record: &StateRecord) {
        self.applied = record.applied();
        self.digest = Digest(record.digest);
        self.revision = record.revision;
        self.compacted = record.compacted;
        self.state_machine_version = record.state_machine_version;
        self.auth.enabled = record.auth_enabled;
        self.auth.revision = record.auth_revision;
    }

    /// Returns the state row for this root.
    pub(crate) fn record(&self) -> StateRecord {
        let applied = self.applied.unwrap_or_default();
        StateRecord {
            term: applied.term,
            index: applied.index,
            digest: self.digest.0,
            revision: self.revision,
            compacted: self.compacted,
            state_machine_version: self.state_machine_version,
            auth_enabled: self.auth.enabled,
            auth_revision: self.auth.revision,
        }
    }

    /// Returns the position of this state in a backup archive, without a time.
    pub(crate) fn position(&self) -> Position {
        let index = self.applied.unwrap_or_default().index;
        Position { index, digest: self.digest.0, revision: self.revision, time_ms: 0 }
    }

    /// Returns the applied state, which the raft crate needs after a restart.
    pub(crate) fn applied_state(&self) -> AppliedState {
        AppliedState {
            log_id: self.applied,
            membership: self.membership.clone(),
            digest: self.digest,
        }
    }

    /// Returns the active alarms of one type, or of all types for 0 (`NONE`), sorted by member.
    pub(crate) fn alarms_of_type(&self, kind: i32) -> Vec<AlarmMember> {
        let wanted = |alarm: &&(MemberId, i32)| kind == 0 || alarm.1 == kind;
        self.alarms.iter().filter(wanted).map(alarm_member).collect()
    }

    /// Returns whether an alarm of this type is active for any member.
    pub(crate) fn has_alarm(&self, kind: i32) -> bool {
        self.alarms.iter().any(|alarm| alarm.1 == kind)
    }
}

fn alarm_member((member, alarm): &(MemberId, i32)) -> AlarmMember {
    AlarmMember { member_id: member.0, alarm: *alarm }
}
