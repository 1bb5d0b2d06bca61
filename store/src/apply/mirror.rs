//! Applies the commands that copy the state of a source (docs/adr/0030-follow-and-switch.md).
//!
//! Invariants: a phase accepts either the source's revisions or the clients' writes, never both. A
//! copied revision has the same number and the same rows as in the source.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use proto::admin::FollowState;
use proto::admin::follow_state::Phase;
use proto::archive::AuthStatus;
use proto::etcdserverpb::LeaseRevokeRequest;
use proto::mvccpb::event::EventType;
use proto::mvccpb::{Event, KeyValue};
use proto::status::EtcdError;
use raft_proto::log::command::Request;
use raft_proto::log::mirror::Part;
use raft_proto::log::{CommandHeader, Mirror, MirroredLeases, MirroredUsers};

use super::{CommandFailure, EntryApplier};
use crate::controls::FOLLOW_NAME;
use crate::engine::Space;
use crate::format::layout::{role_name, user_name};
use crate::format::records::LeaseRecord;
use crate::outcome::{AuthEffect, Response};
use crate::types::LeaseId;

/// Stands for a lease that a copied key refers to, until the lease itself is copied. A copied lease
/// has no remaining TTL.
const UNKNOWN_LEASE: LeaseRecord = LeaseRecord::new(60, 60);

type Applied<T = Response> = Result<T, CommandFailure>;

impl EntryApplier {
    /// Rejects the commands that only a primary may apply. A former primary accepts only the writes
    /// of its successor.
    pub(super) fn check_phase(
        &self,
        header: Option<&CommandHeader>,
        request: &Request,
    ) -> Result<(), EtcdError> {
        let state = &self.root.controls.follow;
        match request {
            Request::Compaction(_) if state.phase() == Phase::Seeding => Err(EtcdError::Seeding),
            Request::LeaseCheckpoint(_) if !state.phase().is_writable() => {
                Err(EtcdError::NotPrimary)
            }
            Request::Put(_)
            | Request::DeleteRange(_)
            | Request::Txn(_)
            | Request::LeaseGrant(_)
            | Request::LeaseRevoke(_)
            | Request::Replay(_) => match header.map_or(0, |it| it.successor_id) {
                _ if !state.phase().is_writable() => Err(EtcdError::NotPrimary),
                sender if sender == state.successor_id => Ok(()),
                0 => Err(EtcdError::FormerPrimary),
                _ => Err(EtcdError::FollowStateChanged),
            },
            _ => Ok(()),
        }
    }

    /// Replaces the record of the move, unless another change came first.
    pub(super) fn record_follow_state(&mut self, state: &FollowState) -> Applied {
        let current = &self.root.controls.follow;
        if state.sequence != current.sequence + 1 {
            return Err(EtcdError::FollowStateChanged.into());
        }
        let starts_to_follow = (current.phase(), state.phase()) == (Phase::None, Phase::Seeding);
        if starts_to_follow && self.root.revision > 1 {
            return Err(EtcdError::HistoryDiffers.into());
        }
        self.discard_staged_rows();
        self.write_follow_state(FollowState { has_staged_rows: false, ..state.clone() });
        Ok(match state.promoted_revision > self.root.revision {
            true => self.jump_to(state.promoted_revision),
            false => Response::Controls,
        })
    }

    pub(super) fn write_follow_state(&mut self, state: FollowState) {
        self.write_row(Space::Meta, FOLLOW_NAME, state.encode_to_vec().into());
        self.root.controls.follow = Arc::new(state);
    }

    pub(super) fn jump_to(&mut self, compacted: i64) -> Response {
        (self.root.revision, self.root.compacted) = (compacted.max(1), compacted);
        self.events.clear();
        Response::Replaced
    }

    pub(super) fn mirror(&mut self, mirror: &Mirror) -> Applied {
        let state = Arc::clone(&self.root.controls.follow);
        let phase = state.phase();
        match mirror.part.as_ref().filter(|_| mirror.sequence == state.sequence) {
            Some(Part::Reset(compacted)) if phase == Phase::Seeding => {
                self.discard_history(*compacted)
            }
            Some(Part::Kept(kept)) if phase == Phase::Seeding => self.copy_kept_rows(&kept.rows),
            Some(Part::Stage(staged)) if phase.copies_source() => self.stage_rows(staged),
            Some(Part::Install(seed)) if phase.copies_source() => self.install_seed(seed),
            Some(Part::Events(part)) if phase.copies_source() && !state.has_staged_rows => {
                self.copy_events(&part.events)
            }
            Some(Part::Leases(leases)) if phase.copies_source() => self.copy_leases(leases),
            Some(Part::Users(users)) if phase.copies_source() => self.copy_users(users),
            Some(Part::Report(report)) => {
                self.write_follow_state(FollowState {
                    report: Some(report.clone()),
                    ..(*state).clone()
                });
                Ok(Response::Controls)
            }
            _ => Err(EtcdError::FollowStateChanged.into()),
        }
    }

    /// Copies revisions into a primary, which expires only the leases that it has granted.
    pub(super) fn replay(&mut self, events: &[Event]) -> Applied {
        for (kv, _) in events.iter().filter_map(unpack) {
            if kv.key.is_empty() {
                return Err(EtcdError::EmptyKey.into());
            }
            if kv.lease != 0 && !self.root.leases.contains(LeaseId(kv.lease)) {
                return Err(EtcdError::LeaseNotFound.into());
            }
        }
        self.copy_events(events)
    }

    fn copy_events(&mut self, events: &[Event]) -> Applied {
        let changes = events.iter().map(unpack).collect::<Option<Vec<_>>>();
        let changes = changes.filter(|changes| self.continues_history(changes));
        for (kv, is_put) in changes.ok_or(EtcdError::HistoryDiffers)? {
            if kv.mod_revision > self.root.revision + 1 {
                self.commit_changes();
            }
            if is_put {
                let lease = self.ensure_lease(kv.lease);
                self.write_put(&kv.key, &kv.value, lease)?;
            } else {
                self.write_tombstone(&kv.key)?;
            }
        }
        Ok(Response::Mirrored)
    }

    /// Returns whether the changes skip neither a revision nor a version of a key.
    fn continues_history(&self, changes: &[(&KeyValue, bool)]) -> bool {
        let (view, mut versions) = (self.view(), BTreeMap::new());
        let revisions = changes.chunk_by(|a, b| a.0.mod_revision == b.0.mod_revision);
        revisions
            .zip(self.root.revision + 1..)
            .all(|(changes, next)| changes[0].0.mod_revision == next)
            && changes.iter().all(|&(kv, is_put)| {
                let before = versions.insert(&kv.key, if is_put { kv.version } else { 0 });
                let before =
                    before.unwrap_or_else(|| view.state(&kv.key).map_or(0, |it| it.version));
                if is_put { before.checked_add(1) == Some(kv.version) } else { before > 0 }
            })
    }

    pub(super) fn ensure_lease(&mut self, id: i64) -> LeaseId {
        if id != 0 && !self.root.leases.contains(LeaseId(id)) {
            self.set_lease(LeaseId(id), UNKNOWN_LEASE);
        }
        LeaseId(id)
    }

    fn copy_leases(&mut self, leases: &MirroredLeases) -> Applied {
        for lease in &leases.granted {
            self.set_lease(LeaseId(lease.id), LeaseRecord::new(lease.ttl_s, 0));
        }
        for &id in &leases.ended {
            if self.root.leases.contains(LeaseId(id))
                && self.root.leases.keys(LeaseId(id)).is_empty()
            {
                self.lease_revoke(&LeaseRevokeRequest { id }, 0)?;
            }
        }
        Ok(Response::Mirrored)
    }

    fn copy_users(&mut self, new: &MirroredUsers) -> Applied {
        let (old, status) = (self.root.auth.clone(), new.status.unwrap_or_default());
        if new.replaces != Some(AuthStatus { enabled: old.enabled, revision: old.revision }) {
            return Err(EtcdError::FollowStateChanged.into());
        }
        let text = |name: &Bytes| String::from_utf8_lossy(name).into_owned();
        for user in old.users() {
            self.root.auth.remove_user(&text(&user.name));
            self.delete_row(Space::Auth, &user_name(text(&user.name).as_bytes()));
        }
        for role in old.roles() {
            self.root.auth.remove_role(&text(&role.name));
            self.delete_row(Space::Auth, &role_name(text(&role.name).as_bytes()));
        }
        new.roles.iter().for_each(|role| self.put_role(&text(&role.name), role.clone()));
        new.users.iter().for_each(|user| self.put_user(user.clone()));
        (self.root.auth.enabled, self.root.auth.revision) =
            (status.enabled, status.revision.max(1));
        let logins = BTreeSet::from_iter(new.users.iter().map(|it| (&it.name, &it.password)));
        let ended =
            old.users().filter(|it| !status.enabled || !logins.contains(&(&it.name, &it.password)));
        Ok(Response::Auth(AuthEffect::UsersEnded(ended.map(|user| text(&user.name)).collect())))
    }
}

/// Returns the key of an event, and whether the event is a put.
pub(super) fn unpack(event: &Event) -> Option<(&KeyValue, bool)> {
    Some((event.kv.as_ref()?, event.r#type() == EventType::Put))
}
