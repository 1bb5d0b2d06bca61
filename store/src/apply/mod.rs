//! Applies one log entry: runs its commands in order on a copy of the root, and collects the writes
//! in one engine batch.
//!
//! Invariants: applying is total and deterministic. Every command that decodes has an outcome,
//! which is the same on every member, and a rejected command changes nothing. Only a disk error, an
//! unknown command or a higher state machine version can fail an entry, and then none of its
//! effects are visible. Reads within the entry see its earlier writes.

mod auth;
mod controls;
mod delete;
mod effects;
mod lease;
mod maintenance;
mod mirror;
mod put;
mod seed;
mod txn;

use bytes::Bytes;
use proto::status::EtcdError;
use raft_proto::log::{Batch, Command, CommandHeader, command};

use crate::digest::DigestChain;
use crate::engine::{Space, WriteBatch};
use crate::error::StorageError;
use crate::event::{Event, EventKind, RevisionEvents};
use crate::format::codec;
use crate::format::key_value::{self, KeyValueView};
use crate::format::layout::{put_name, tombstone_name};
use crate::format::records::{MEMBERSHIP_NAME, MembershipRecord, STATE_NAME};
use crate::format::summary::{RowSummary, summary_name};
use crate::index::KeyState;
use crate::limits::STATE_MACHINE_VERSION;
use crate::outcome::{ApplyError, OtherEffect, Outcome, Response, ResponseMode};
use crate::root::{Root, StoredMembership};
use crate::sizes::row_bytes;
use crate::types::{LeaseId, LogId, MemberId, Revision, RowRevision};
use crate::view::{PendingRows, View, ViewError};

/// The reason why a command produced no response.
enum CommandFailure {
    /// The command was rejected, and this error is returned to the client.
    Outcome(EtcdError),
    /// A storage error, which stops the member.
    Storage(StorageError),
}

impl From<EtcdError> for CommandFailure {
    fn from(error: EtcdError) -> Self {
        Self::Outcome(error)
    }
}

impl From<StorageError> for CommandFailure {
    fn from(error: StorageError) -> Self {
        Self::Storage(error)
    }
}

impl From<ViewError> for CommandFailure {
    fn from(error: ViewError) -> Self {
        match error {
            ViewError::Compacted => Self::Outcome(EtcdError::Compacted),
            ViewError::FutureRevision => Self::Outcome(EtcdError::FutureRevision),
            ViewError::Missing(at) => Self::Storage(StorageError::Damaged(format!(
                "the index names change {at}, the engine does not have it"
            ))),
            ViewError::Storage(error) => Self::Storage(error),
        }
    }
}

/// The state of a log entry while it is being applied.
pub(crate) struct EntryApplier {
    root: Root,
    log_id: LogId,
    response_mode: ResponseMode,
    digest: DigestChain,
    batch: WriteBatch,
    /// The rows put by this entry, which have not been written to the engine yet.
    pending: PendingRows,
    /// The changes of the current command, all at the next revision.
    changes: Vec<Event>,
    events: Vec<RevisionEvents>,
}

/// An entry ready to be written: the engine batch, and the root to publish once it is written.
pub(crate) struct EntryEffects {
    pub(crate) root: Root,
    pub(crate) batch: WriteBatch,
    pub(crate) events: Vec<RevisionEvents>,
}

impl EntryApplier {
    /// Starts applying the entry `log_id` on top of `root`. Invariant: the entry directly follows
    /// the last applied entry.
    pub(crate) fn new(root: Root, log_id: LogId, response_mode: ResponseMode) -> Self {
        let last = root.applied.map_or(0, |applied| applied.index);
        assert_eq!(log_id.index, last + 1, "entries are applied once and in order");
        Self {
            log_id,
            response_mode,
            digest: DigestChain::new(root.digest, log_id),
            batch: WriteBatch::new(),
            pending: PendingRows::new(),
            changes: Vec::new(),
            events: Vec::new(),
            root,
        }
    }

    /// Applies every command of a batch.
    pub(crate) fn apply_batch(
        &mut self,
        batch: &Batch,
    ) -> Result<(Vec<Outcome>, Vec<OtherEffect>), StorageError> {
        check_version(batch.state_machine_version)?;
        let (mut outcomes, mut effects) = (Vec::with_capacity(batch.commands.len()), Vec::new());
        // Most commands write one row and its summary, and the entry adds two rows of its own.
        self.batch.reserve(2 * batch.commands.len() + 2);
        self.pending.reserve(batch.commands.len());
        self.events.reserve(batch.commands.len());
        for (at, command) in batch.commands.iter().enumerate() {
            let start = self.mark_start();
            outcomes.push(self.apply_command(command)?);
            effects.extend(self.effects_since(&start).map(|effect| (at, effect)));
        }
        Ok((outcomes, effects))
    }

    /// Stores a membership, drops the attributes of non-members, and records the removed members.
    pub(crate) fn apply_membership(
        &mut self,
        bytes: Bytes,
        members: &[MemberId],
        left: &[MemberId],
    ) {
        self.digest.membership(&bytes);
        self.retain_members(members);
        self.record_removed_members(left);
        let LogId { term, index } = self.log_id;
        let record = MembershipRecord { term, index, bytes: bytes.to_vec() };
        self.batch.put(Space::Meta, MEMBERSHIP_NAME, codec::encode(&record));
        self.root.membership = Some(StoredMembership { log_id: Some(self.log_id), bytes });
    }

    /// Finishes the entry and adds the state row to the batch.
    pub(crate) fn finish(mut self) -> EntryEffects {
        assert_eq!(self.changes.len(), 0, "entry {} has changes without a revision", self.log_id);
        let root = &mut self.root;
        root.applied = Some(self.log_id);
        root.digest = self.digest.finish(&[
            root.revision as u64,
            root.compacted as u64,
            u64::from(root.state_machine_version),
            u64::from(root.auth.enabled),
            root.auth.revision,
        ]);
        self.batch.put(Space::Meta, STATE_NAME, codec::encode(&root.record()));
        EntryEffects { root: self.root, batch: self.batch, events: self.events }
    }

    fn apply_command(&mut self, command: &Command) -> Result<Outcome, StorageError> {
        let request = command.request.as_ref().ok_or_else(|| {
            unsupported("the log holds a command that this release does not know")
        })?;
        let result = match self.admit(command.header.as_ref(), request) {
            Ok(()) => {
                self.apply_request(request, command.header.as_ref().map_or(0, |it| it.fence_index))
            }
            Err(rejection) => Err(rejection.into()),
        };
        let result = match result {
            Ok(response) => Ok(response),
            Err(CommandFailure::Outcome(error)) => {
                assert!(
                    self.changes.is_empty(),
                    "a command of entry {} changed {} keys and was rejected: {error:?}",
                    self.log_id,
                    self.changes.len()
                );
                Err(ApplyError(error))
            }
            Err(CommandFailure::Storage(error)) => return Err(error),
        };
        self.commit_changes();
        Ok(Outcome { result, revision: Revision(self.root.revision) })
    }

    /// Checks the fence term, alarms and permissions for a command. Compat: alarms are checked
    /// before permissions.
    ///
    /// A command fenced to another term is rejected with `NotLeader`: its proposer has lost
    /// leadership, so its decision (to revoke an expired lease, or to record remaining TTLs) may be
    /// out of date.
    fn admit(
        &self,
        header: Option<&CommandHeader>,
        request: &command::Request,
    ) -> Result<(), EtcdError> {
        let fence_term = header.map_or(0, |header| header.fence_term);
        if fence_term != 0 && fence_term != self.log_id.term {
            return Err(EtcdError::NotLeader);
        }
        self.root.check_alarms(request)?;
        self.check_phase(header, request)?;
        self.permit(header, request)
    }

    fn apply_request(
        &mut self,
        request: &command::Request,
        fence_index: u64,
    ) -> Result<Response, CommandFailure> {
        use command::Request;
        match request {
            Request::Put(put) => self.put(put),
            Request::DeleteRange(delete) => self.delete_range(delete),
            Request::Txn(txn) => self.txn(txn),
            Request::Compaction(compaction) => self.compaction(compaction),
            Request::LeaseGrant(grant) => self.lease_grant(grant),
            Request::LeaseRevoke(revoke) => self.lease_revoke(revoke, fence_index),
            Request::LeaseCheckpoint(checkpoint) => self.lease_checkpoint(checkpoint, fence_index),
            Request::Alarm(alarm) => Ok(self.alarm(alarm)),
            Request::MemberAttributes(attributes) => Ok(self.member_attributes(attributes)),
            Request::StateMachineVersion(raise) => {
                check_version(raise.version)?;
                let version = &mut self.root.state_machine_version;
                *version = raise.version.max(*version);
                Ok(Response::StateMachineVersion)
            }
            Request::Downgrade(downgrade) => self.downgrade(downgrade),
            Request::LimitChange(change) => self.change_limit(change),
            Request::Repair(repair) => self.record_repair(repair),
            Request::Follow(state) => self.record_follow_state(state),
            Request::Mirror(mirror) => self.mirror(mirror),
            Request::Replay(replay) => self.replay(&replay.events),
            Request::AuthEnable(_)
            | Request::AuthDisable(_)
            | Request::Authenticate(_)
            | Request::AuthUserAdd(_)
            | Request::AuthUserDelete(_)
            | Request::AuthUserChangePassword(_)
            | Request::AuthUserGrantRole(_)
            | Request::AuthUserRevokeRole(_)
            | Request::AuthRoleAdd(_)
            | Request::AuthRoleDelete(_)
            | Request::AuthRoleGrantPermission(_)
            | Request::AuthRoleRevokePermission(_) => self.auth_change(request),
        }
    }

    /// Returns a view that includes the writes made so far by this entry and the current command.
    fn view(&self) -> View<'_> {
        let revision = self.visible_revision();
        View { root: &self.root, pending: &self.pending, revision, pinned: None }
    }

    /// Returns the revision that a read within the current command sees and reports.
    fn visible_revision(&self) -> i64 {
        self.root.revision + i64::from(!self.changes.is_empty())
    }

    fn next_row(&self) -> RowRevision {
        let sub =
            u32::try_from(self.changes.len()).expect("a command changes fewer than 2^31 keys");
        RowRevision::new(self.root.revision + 1, sub)
    }

    /// Writes a key, updating the row, index, lease attachment and digest, and records an event.
    fn write_put(
        &mut self,
        key: &[u8],
        value: &[u8],
        lease: LeaseId,
    ) -> Result<(), CommandFailure> {
        self.charge_quotas(key, key.len() + value.len())?;
        let at = self.next_row();
        let KeyState { created, version, .. } = self.root.index.put(key, at);
        let row = KeyValueView {
            key,
            create_revision: created.0,
            mod_revision: at.main.0,
            version,
            value,
            lease: lease.0,
        }
        .encode()
        .0;
        self.write_change(&put_name(at), row.clone());
        if version > 1 || lease != LeaseId(0) {
            self.root.leases.attach(key, lease);
        }
        self.pending.push((at, row.clone()));
        self.changes.push(Event {
            kind: EventKind::Put,
            key: key_value::key_of(&row, key),
            kv: row,
            created: created == at.main,
            lease,
        });
        Ok(())
    }

    /// Deletes a live key, updating the row, index, lease attachment and digest, and records an
    /// event.
    fn write_tombstone(&mut self, key: &[u8]) -> Result<(), CommandFailure> {
        self.charge_quotas(key, 0)?;
        let at = self.next_row();
        self.root.index.tombstone(key, at).expect("callers delete live keys only");
        let row = KeyValueView { key, ..KeyValueView::default() }.encode().0;
        self.write_change(&tombstone_name(at), row);
        self.root.leases.attach(key, LeaseId(0));
        let kv = key_value::encode_deleted(key, at.main.0);
        self.changes.push(Event {
            kind: EventKind::Delete,
            key: key_value::key_of(&kv, key),
            kv,
            created: false,
            lease: LeaseId(0),
        });
        Ok(())
    }

    /// Writes a history row that the index has.
    fn write_change(&mut self, name: &[u8], row: Bytes) {
        self.root.history_bytes += row_bytes(name, row.len());
        self.write_with_summary(name, row);
    }

    /// Writes a history row and its summary.
    fn write_with_summary(&mut self, name: &[u8], row: Bytes) {
        let summary = RowSummary::of(&row).expect("the row has just been encoded");
        self.batch.put(Space::Meta, summary_name(name), summary.encode());
        self.write_row(Space::KeyValues, name, row);
    }

    /// Writes a row in a space other than the key-value space.
    fn write_row(&mut self, space: Space, name: &[u8], value: Bytes) {
        self.digest.put(space, name, &value);
        self.batch.put(space, Bytes::copy_from_slice(name), value);
    }

    /// Deletes a row in a space other than the key-value space.
    fn delete_row(&mut self, space: Space, name: &[u8]) {
        self.digest.delete(space, name);
        self.batch.delete(space, Bytes::copy_from_slice(name));
    }

    /// Finishes a command by committing its changes, if any, as one revision.
    fn commit_changes(&mut self) {
        if self.changes.is_empty() {
            return;
        }
        self.root.revision += 1;
        let revision = Revision(self.root.revision);
        let events = self.changes.drain(..).collect();
        self.events.push(RevisionEvents { revision, events });
    }
}

fn check_version(version: u32) -> Result<(), StorageError> {
    match version <= STATE_MACHINE_VERSION {
        true => Ok(()),
        false => Err(unsupported(&format!(
            "the log requires state machine version {version}, \
             this release has {STATE_MACHINE_VERSION}"
        ))),
    }
}

fn unsupported(reason: &str) -> StorageError {
    StorageError::Unsupported(reason.to_owned())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proto::authpb::User;
    use proto::etcdserverpb::PutRequest;

    use super::*;
    use crate::engine::Memory;

    const FIRST: LogId = LogId { term: 3, index: 1 };

    fn put(header: Option<CommandHeader>) -> Command {
        let put = PutRequest { key: "k".into(), ..PutRequest::default() };
        Command { header, request: Some(command::Request::Put(put)) }
    }

    fn outcome(root: &Root, header: CommandHeader) -> Outcome {
        let batch = Batch { state_machine_version: 1, commands: vec![put(Some(header))] };
        let mut applying = EntryApplier::new(root.clone(), FIRST, ResponseMode::Materialise);
        applying.apply_batch(&batch).expect("memory works").0.remove(0)
    }

    #[test]
    fn old_auth_revision_is_rejected_while_auth_is_enabled() {
        let mut root = Root::empty(Arc::new(Memory::new()));
        root.auth.revision = 5;
        let roles = vec!["root".to_owned()];
        root.auth.set_user("ann", User { name: "ann".into(), roles, ..User::default() });
        let header_with = |auth_revision| {
            let username = "ann".to_owned();
            CommandHeader { username, auth_revision, ..CommandHeader::default() }
        };
        assert!(outcome(&root, header_with(4)).result.is_ok(), "auth is off");
        root.auth.enabled = true;
        assert_eq!(
            outcome(&root, header_with(4)).result,
            Err(ApplyError(EtcdError::AuthOldRevision))
        );
        assert!(outcome(&root, header_with(5)).result.is_ok());
    }

    #[test]
    fn command_fenced_to_another_term_is_rejected() {
        let root = Root::empty(Arc::new(Memory::new()));
        let header_with = |fence_term| CommandHeader { fence_term, ..CommandHeader::default() };
        assert_eq!(outcome(&root, header_with(2)).result, Err(ApplyError(EtcdError::NotLeader)));
        assert!(outcome(&root, header_with(3)).result.is_ok());
        assert!(outcome(&root, header_with(0)).result.is_ok());
    }

    #[test]
    fn unknown_command_or_newer_state_machine_version_is_a_fatal_error() {
        let root = Root::empty(Arc::new(Memory::new()));
        let raise = raft_proto::log::StateMachineVersion { version: STATE_MACHINE_VERSION + 1 };
        let raise =
            Command { header: None, request: Some(command::Request::StateMachineVersion(raise)) };
        let unknown = Command { header: None, request: None };
        for (state_machine_version, commands) in [
            (STATE_MACHINE_VERSION + 1, vec![put(None)]),
            (STATE_MACHINE_VERSION, vec![put(None), unknown]),
            (STATE_MACHINE_VERSION, vec![raise]),
        ] {
            let batch = Batch { state_machine_version, commands };
            let mut applying = EntryApplier::new(root.clone(), FIRST, ResponseMode::Skip);
            let result = applying.apply_batch(&batch);
            assert!(matches!(result, Err(StorageError::Unsupported(_))), "{result:?}");
        }
    }
}
