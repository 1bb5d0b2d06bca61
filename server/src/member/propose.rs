//! The write path of a member: authorizes a command, checks its size and the quota, and proposes
//! it.
//!
//! Invariant: a proposal returns only after its events are published, unless this member has no
//! disk space to apply it. Must not know: gRPC and HTTP.

use std::sync::atomic::Ordering;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use follow::{ForwardOutcome, WriteKind};
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{AlarmMember, AlarmRequest, AlarmType};
use proto::status::{Code, EtcdError};
use raft_proto::log::{Command, CommandHeader, command};
use store::auth::{AuthCaller, Call};
use store::limits::SUCCESSION_VERSION;
use store::{Response, Revision};

use super::Member;
use super::audit::{AuditEntry, actions};
use super::auth::{Caller, CallerIdentity};
use super::error::ServeError;
use super::quota::cost_bytes;
use super::reserved_writes::{ReserveClaim, find_claim, is_repeated, keeps_size};

/// The bytes that etcd's envelope adds to a request beyond Engram's encoding, so that both reject
/// requests from the same size on. Compat: etcd measures its marshalled `InternalRaftRequest`.
const RAFT_HEADER_BYTES: usize = 13;

/// The result of an applied command.
pub(crate) struct CommandReply {
    pub(crate) response: Response,
    pub(crate) revision: Revision,
}

impl Member {
    /// Authorizes and proposes a command, and waits until this member has applied it.
    ///
    /// *Errors*: those of [`Member::authorize`] and `RequestTooLarge` mean that nothing was
    /// proposed; see `ServeError` for the rest.
    pub(crate) async fn propose(
        &self,
        caller: &Caller,
        request: command::Request,
    ) -> Result<CommandReply, ServeError> {
        caller.update_record(|record| record.set_command(&request));
        let mut entry = self.audit.begin(caller, || actions::command(&request));
        let mut cut_txn = None;
        entry.update(|line| cut_txn = actions::copy_if_cut(line, &request));
        let result = self.check_and_propose(caller, request, &mut entry).await;
        if let Ok(CommandReply { response, revision }) = &result {
            if let (Some(request), Response::Txn(response)) = (&cut_txn, response) {
                entry.update(|line| actions::extend_applied(line, request, response));
            }
            entry.set("revision", revision.0);
            match response {
                Response::Txn(txn) => entry.set("succeeded", txn.succeeded),
                Response::DeleteRange(delete) => {
                    entry.set("deleted", delete.deleted);
                    caller.update_record(|record| record.set_response_count(delete.deleted));
                }
                _ => {}
            }
        }
        entry.end(result)
    }

    async fn check_and_propose(
        &self,
        caller: &Caller,
        request: command::Request,
        entry: &mut AuditEntry<'_>,
    ) -> Result<CommandReply, ServeError> {
        let involves_source =
            self.follower.is_active() && WriteKind::of(&request) != WriteKind::Own;
        // A replay that was forwarded would return to the cluster that has sent it.
        if caller.successor_id() != 0 && !self.follower.phase().is_writable() {
            return Err(EtcdError::NotPrimary.into());
        }
        if involves_source && self.follower.forwards_writes() {
            Box::pin(self.refresh_permissions()).await?;
        }
        let mut identity = match self.authorize_proposal(caller, Call::from_command(&request)).await
        {
            Err(ServeError::Etcd(error)) => {
                return Err(self.rejection_error(error, &request).into());
            }
            result => result?,
        };
        if caller.successor_id() != 0 && self.reader.state_machine_version() >= SUCCESSION_VERSION {
            identity.successor_id = caller.successor_id();
        }
        entry.update(|line| actions::extend_authorized(line, &request));
        self.check_space(&request, cost_bytes(&request)).await?;
        if involves_source && caller.successor_id() == 0 {
            return Box::pin(self.propose_with_source(&identity, caller, request)).await;
        }
        self.propose_as(&identity, caller, self.hash_password(request).await?, 0).await
    }

    /// Sends a write to the source, to this cluster or to both, as the phase of the move requires.
    async fn propose_with_source(
        &self,
        identity: &CallerIdentity,
        caller: &Caller,
        request: command::Request,
    ) -> Result<CommandReply, ServeError> {
        self.check_size(&request)?;
        self.reader.check_alarms(&request)?;
        let hashed = self.hash_password(request.clone()).await?;
        check_user_fields(&hashed)?;
        let changes_users = WriteKind::of(&request) == WriteKind::Shared
            && !matches!(request, command::Request::Compaction(_));
        let _turn = if changes_users { Some(self.user_changes.lock().await) } else { None };
        let user =
            AuthCaller { username: &identity.username, auth_revision: identity.auth_revision };
        loop {
            let accepted = match self.follower.forward(&request, user).await? {
                ForwardOutcome::Done(response, revision) => {
                    return Ok(CommandReply { response, revision });
                }
                ForwardOutcome::ToRepeat(response) => Some(response),
                ForwardOutcome::NotSent => None,
            };
            let auth_status = || (self.reader.auth_enabled(), self.reader.auth_revision());
            let is_copy = changes_users && self.reader.follow_phase().copies_source();
            let before = is_copy.then(auth_status);
            match (self.propose_as(identity, caller, hashed.clone(), 0).await, accepted) {
                (Err(ServeError::Etcd(EtcdError::NotPrimary)), _) => {}
                // The leader has copied the change already, or this cluster lacks an earlier one.
                (Err(ServeError::Etcd(error)), Some(response))
                    if matches!(error.code(), Code::FailedPrecondition | Code::OutOfRange) =>
                {
                    if changes_users {
                        self.follower.wait_for_copied_users().await?;
                    }
                    return Ok(CommandReply { response, revision: self.reader.revision() });
                }
                // A change without an effect here does not cancel a pending copy of older users.
                (Ok(reply), Some(_)) if before == Some(auth_status()) => {
                    self.follower.wait_for_copied_users().await?;
                    return Ok(reply);
                }
                (Err(_), Some(_)) => return Err(EtcdError::Timeout.into()),
                (result, _) => return result,
            }
        }
    }

    /// Compat: counts the size of etcd's header instead of Engram's, so that the limit is exactly
    /// etcd's.
    fn check_size(&self, request: &command::Request) -> Result<(), EtcdError> {
        let fits = matches!(request, command::Request::Mirror(_))
            || request.encoded_len() + RAFT_HEADER_BYTES <= self.config.max_request_bytes;
        if fits { Ok(()) } else { Err(EtcdError::RequestTooLarge) }
    }

    /// Rejects a write that would exceed the quota, or for which no majority has disk space.
    ///
    /// Compat: the quota raises the NOSPACE alarm, and all members then reject writes until an
    /// operator clears it.
    pub(super) async fn check_space(
        &self,
        request: &command::Request,
        cost_bytes: u64,
    ) -> Result<(), ServeError> {
        if cost_bytes == 0 {
            return Ok(());
        }
        let quota_bytes = self.config.quota_backend_bytes;
        if self.reader.sizes().in_use_bytes.saturating_add(cost_bytes) >= quota_bytes {
            // The state of a member that lags may have been compacted long ago.
            if self.full_disk().is_some() {
                return Err(EtcdError::NoLeader.into());
            }
            if !self.has_alarm(self.ids.member_id, AlarmType::Nospace) {
                tracing::warn!(quota_bytes, "the storage quota is exceeded");
                Box::pin(self.raise_alarm(self.ids.member_id, AlarmType::Nospace)).await?;
            }
            return Err(EtcdError::NoSpace.into());
        }
        let budget = self.consensus.cluster_budget();
        let fits = cost_bytes <= budget.growth_bytes
            || match find_claim(request) {
                Some(ReserveClaim::Compaction) => true,
                Some(ReserveClaim::Update(put)) => {
                    let shared = budget.reserve_bytes.saturating_sub(self.deletion_budget_bytes());
                    cost_bytes <= budget.reserve_bytes
                        && keeps_size(&self.reader, put)?
                        && (cost_bytes <= shared || !is_repeated(&self.reader, &put.key)?)
                }
                None => false,
            };
        if fits { Ok(()) } else { Err(EtcdError::NoSpace.into()) }
    }

    /// Returns whether an alarm of this type is active for a member.
    pub(crate) fn has_alarm(&self, member_id: u64, kind: AlarmType) -> bool {
        self.reader.alarms().contains(&AlarmMember { member_id, alarm: kind as i32 })
    }

    /// Raises an alarm for a member by proposing it to the Raft log.
    pub(crate) async fn raise_alarm(
        &self,
        member_id: u64,
        kind: AlarmType,
    ) -> Result<(), ServeError> {
        let alarm = kind as i32;
        let action = AlarmAction::Activate as i32;
        let request = AlarmRequest { action, member_id, alarm };
        self.propose_fenced(command::Request::Alarm(request), 0).await.map(drop)
    }

    /// Proposes an internal command that takes effect only in `fence_term`, or in any term if that
    /// is 0.
    pub(crate) async fn propose_fenced(
        &self,
        request: command::Request,
        fence_term: u64,
    ) -> Result<CommandReply, ServeError> {
        self.propose_as(&CallerIdentity::default(), &Caller::member(), request, fence_term).await
    }

    /// Proposes a command on behalf of `identity`.
    pub(crate) fn propose_as(
        &self,
        identity: &CallerIdentity,
        caller: &Caller,
        request: command::Request,
        fence_term: u64,
    ) -> impl Future<Output = Result<CommandReply, ServeError>> {
        self.propose_with_fences(identity, caller, request, fence_term, 0)
    }

    /// This is the only place that sets a command's header; a follower forwards it unchanged.
    pub(super) fn propose_with_fences(
        &self,
        identity: &CallerIdentity,
        caller: &Caller,
        request: command::Request,
        fence_term: u64,
        fence_index: u64,
    ) -> impl Future<Output = Result<CommandReply, ServeError>> {
        let header = CommandHeader {
            id: 0,
            username: identity.username.as_ref().to_owned(),
            auth_revision: identity.auth_revision,
            fence_term,
            fence_index,
            successor_id: identity.successor_id,
            time_ms: if self.config.backup.archives.is_empty() { 0 } else { archive::now_ms() },
            author: caller.author().to_owned(),
            client: caller.client(),
        };
        self.submit(Command { header: Some(header), request: Some(request) })
    }

    async fn submit(&self, command: Command) -> Result<CommandReply, ServeError> {
        command.request.iter().try_for_each(|request| self.check_size(request))?;
        let has_author = command.header.as_ref().is_some_and(|header| !header.author.is_empty());
        let outcome = if !self.consensus.must_delegate(&command) {
            let outcome = self.consensus.propose(command).await;
            outcome.inspect(|outcome| self.publishing.assert_published(outcome.revision))
        } else if has_author && self.full_disk().is_some() {
            // Only an API server names an author. Its caches have stopped with this member, so the
            // controllers that read them must not keep their Lease.
            Err(raft::ProposeError::NoLeader)
        } else {
            Box::pin(self.consensus.delegate(command)).await
        };
        let outcome = outcome.inspect_err(|_| {
            self.metrics.proposals_failed.fetch_add(1, Ordering::Relaxed);
        })?;
        Ok(CommandReply { response: outcome.result?, revision: outcome.revision })
    }
}

/// Rejects the requests that a source would reject with the same error as a failed login.
fn check_user_fields(request: &command::Request) -> Result<(), EtcdError> {
    match request {
        command::Request::AuthUserAdd(it) if it.name.is_empty() => Err(EtcdError::UserEmpty),
        command::Request::AuthUserChangePassword(it)
            if STANDARD.decode(&it.hashed_password).is_err() =>
        {
            Err(EtcdError::InvalidAuthMgmt)
        }
        _ => Ok(()),
    }
}
