//! Builds a root from an engine's rows. One ordered scan rebuilds the key index and the lease
//! attachments.
//!
//! Invariants checked here: only an empty engine lacks the state row, only a seed's rows are above
//! the stored revision, row names agree with their values, and every lease that a live key refers
//! to exists. A store that violates any of these is corrupt and fails to open.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use proto::authpb::{Role, User};
use raft_proto::log::MemberAttributes;
use serde::de::DeserializeOwned;

use crate::controls::Controls;
use crate::engine::{Checkpoint, Direction, Engine, Space};
use crate::error::StorageError;
use crate::format::codec;
use crate::format::layout::{
    AuthRow, first_name, read_alarm_name, read_auth_name, read_lease_name, read_name,
};
use crate::format::records::{
    COMPACTION_NAME, CompactionRecord, DOWNGRADE_NAME, LeaseRecord, MEMBERSHIP_NAME,
    MembershipRecord, REMOVED_NAME, RemovedRecord, STATE_NAME, SUMMARIES_NAME, StateRecord,
};
use crate::index::{At, HistoryRow, KeyState};
use crate::limits::STATE_MACHINE_VERSION;
use crate::root::{AppliedState, Root, StoredMembership};
use crate::sizes::row_bytes;
use crate::summaries::HistorySource;
use crate::types::{Digest, LeaseId, LogId, MemberId, Revision, RowRevision};

const SUMMARIES_DIFFER: &str = "the history differs from its summaries";

/// Reads every row of a state that is not in use, makes all checks that opening it would make, and
/// returns its applied position.
///
/// *Errors*: the errors of opening a store, and damage that an open store would only record.
pub fn verify_state(engine: Arc<dyn Engine>) -> Result<AppliedState, StorageError> {
    // Loading reads all other spaces, but skips outdated summaries.
    for_each_row(&*engine, Space::Meta, &mut |_, _| Ok(()))?;
    let root = open(engine)?;
    match root.damage.get() {
        Some(_) => Err(StorageError::Damaged(SUMMARIES_DIFFER.to_owned())),
        None => Ok(root.applied_state()),
    }
}

/// Loads the whole state from an engine, and verifies every row.
pub(crate) fn open(engine: Arc<dyn Engine>) -> Result<Root, StorageError> {
    load(engine, true)
}

/// Loads the whole state from an engine. Without `verifies_values`, the values are read only if the
/// summaries are outdated.
pub(crate) fn load(engine: Arc<dyn Engine>, verifies_values: bool) -> Result<Root, StorageError> {
    let mut root = Root::empty(engine.clone());
    if let Some(record) = read_record::<StateRecord>(&*engine, STATE_NAME)? {
        if record.state_machine_version > STATE_MACHINE_VERSION {
            return Err(StorageError::Unsupported(format!(
                "the state has state machine version {}, this release has {}",
                record.state_machine_version, STATE_MACHINE_VERSION
            )));
        }
        root.load_state_record(&record);
        root.is_summarized = false;
    } else if !is_empty(&*engine)? {
        let problem = "the state row is missing: a restore or import may not have finished";
        return Err(StorageError::Damaged(problem.to_owned()));
    }
    if let Some(record) = read_record::<CompactionRecord>(&*engine, COMPACTION_NAME)? {
        root.finished = record.finished;
    }
    root.membership = read_record::<MembershipRecord>(&*engine, MEMBERSHIP_NAME)?.map(membership);
    if let Some(record) = read_record::<RemovedRecord>(&*engine, REMOVED_NAME)? {
        root.removed = record.member_ids.into_iter().map(MemberId).collect();
    }
    if let Some(row) = engine.get(Space::Meta, DOWNGRADE_NAME)? {
        let target = String::from_utf8(row.to_vec())
            .map_err(|_| StorageError::Damaged("the downgrade target is not UTF-8".to_owned()))?;
        root.downgrade_target = Some(target);
    }
    if root.finished > root.compacted || root.compacted > root.revision {
        return Err(StorageError::Damaged(format!(
            "revision {}, compacted {}, finished {}",
            root.revision, root.compacted, root.finished
        )));
    }
    for_each_row(&*engine, Space::Leases, &mut |name, row| {
        let record = LeaseRecord::decode(row)?;
        root.leases.set(read_lease_name(name)?, record);
        Ok(())
    })?;
    for_each_row(&*engine, Space::Alarms, &mut |name, _| {
        root.alarms.insert_mut(read_alarm_name(name)?);
        Ok(())
    })?;
    for_each_row(&*engine, Space::Members, &mut |_, row| {
        let attributes = MemberAttributes::decode(row)
            .map_err(|error| StorageError::Damaged(format!("member attributes: {error}")))?;
        root.members.insert_mut(MemberId(attributes.member_id), attributes);
        Ok(())
    })?;
    read_users(&mut root)?;
    root.controls = Controls::read(&*engine)?;
    root.is_summarized |= read_record(&*engine, SUMMARIES_NAME)? == Some(root.summaries_record());
    if root.is_summarized && verifies_values {
        let expected = HistorySource::Rows.checksum(&*engine)?;
        root.is_summarized = HistorySource::Summaries.checksum(&*engine)? == expected;
        // An earlier release may have removed rows in a compaction that it did not finish.
        if !root.is_summarized && root.finished == root.compacted {
            root.record_damage(&StorageError::Damaged(SUMMARIES_DIFFER.to_owned()));
        }
    }
    read_history(&mut root)?;
    Ok(root)
}

/// Returns whether an engine has no rows in any space.
pub(crate) fn is_empty(engine: &dyn Engine) -> Result<bool, StorageError> {
    let mut is_empty = true;
    for space in Space::ALL {
        engine.scan(space, &[], None, Direction::Ascending, &mut |_, _| {
            is_empty = false;
            ControlFlow::Break(())
        })?;
    }
    Ok(is_empty)
}

/// Returns the last applied position that would survive a crash at this moment.
pub(crate) fn durable_applied(engine: &dyn Engine) -> Result<Option<LogId>, StorageError> {
    let Some(row) = engine.persisted(Space::Meta, STATE_NAME)? else { return Ok(None) };
    Ok(codec::decode::<StateRecord>("state", &row)?.applied())
}

/// Returns the applied state of a checkpoint, as a member that installs the checkpoint would see
/// it.
pub(crate) fn checkpoint_applied_state(
    checkpoint: &dyn Checkpoint,
) -> Result<AppliedState, StorageError> {
    let mut applied = AppliedState::default();
    if let Some(row) = checkpoint.get(Space::Meta, STATE_NAME)? {
        let record: StateRecord = codec::decode("state", &row)?;
        applied.log_id = record.applied();
        applied.digest = Digest(record.digest);
    }
    if let Some(row) = checkpoint.get(Space::Meta, MEMBERSHIP_NAME)? {
        applied.membership = Some(membership(codec::decode("membership", &row)?));
    }
    Ok(applied)
}

fn membership(record: MembershipRecord) -> StoredMembership {
    let MembershipRecord { term, index, bytes } = record;
    let log_id = (index > 0).then_some(LogId { term, index });
    StoredMembership { log_id, bytes: bytes.into() }
}

fn read_record<T: DeserializeOwned>(
    engine: &dyn Engine,
    name: &[u8],
) -> Result<Option<T>, StorageError> {
    let what = String::from_utf8_lossy(name);
    engine.get(Space::Meta, name)?.map(|row| codec::decode(&what, &row)).transpose()
}

/// A callback that processes a row or returns an error.
type VisitRow<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> Result<(), StorageError>;

/// Visits all rows of a space in order, stopping at the first error.
fn for_each_row(
    engine: &dyn Engine,
    space: Space,
    visit: VisitRow<'_>,
) -> Result<(), StorageError> {
    let mut result = Ok(());
    engine.scan(space, &[], None, Direction::Ascending, &mut |name, row| {
        result = visit(name, row);
        if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    result
}

fn read_users(root: &mut Root) -> Result<(), StorageError> {
    let damaged = |error| StorageError::Damaged(format!("a user or role: {error}"));
    let engine = root.engine.clone();
    for_each_row(&*engine, Space::Auth, &mut |row_name, row| {
        let row = Bytes::copy_from_slice(row);
        match read_auth_name(row_name)? {
            (AuthRow::User, name) => root.auth.set_user(name, User::decode(row).map_err(damaged)?),
            (AuthRow::Role, name) => root.auth.set_role(name, Role::decode(row).map_err(damaged)?),
        }
        Ok(())
    })
}

/// Rebuilds the index, then attaches each key to the lease in its newest value.
fn read_history(root: &mut Root) -> Result<(), StorageError> {
    let engine = root.engine.clone();
    let mut leased: Vec<(RowRevision, Bytes, LeaseId)> = Vec::new();
    let source = if root.is_summarized { HistorySource::Summaries } else { HistorySource::Rows };
    let staged = first_name(root.revision.saturating_add(1));
    let end = root.controls.follow.has_staged_rows.then_some(&staged[..]);
    source.scan(&*engine, &[], end, &mut |name, row| {
        let (at, tombstone) = read_name(name)?;
        let kv = row.kv;
        // Compat: a restore that raised the revision leaves an empty placeholder row at that
        // revision.
        let has_value = !tombstone && row.length > 0;
        if at.main.0 > root.revision || (has_value && kv.mod_revision != at.main.0) {
            return Err(StorageError::Damaged(format!(
                "change {at} holds revision {}, the store is at {}",
                kv.mod_revision, root.revision
            )));
        }
        let state = (!tombstone).then_some(KeyState {
            created: Revision(kv.create_revision),
            modified: at,
            version: kv.version,
        });
        if kv.lease != 0 && !tombstone {
            leased.push((at, Bytes::copy_from_slice(kv.key), LeaseId(kv.lease)));
        }
        root.history_bytes += row_bytes(name, row.length);
        root.index.restore(kv.key, HistoryRow { at, state });
        Ok(ControlFlow::Continue(()))
    })?;
    for (at, key, lease) in leased {
        if root.index.get(&key, At::Latest).is_some_and(|state| state.modified == at) {
            if !root.leases.contains(lease) {
                return Err(StorageError::Damaged(format!(
                    "change {at} is attached to lease {lease}, which does not exist"
                )));
            }
            root.leases.attach(&key, lease);
        }
    }
    Ok(())
}
