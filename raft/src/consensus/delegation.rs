//! Lets the leader propose a command for a follower that has no disk space to apply it.
//!
//! A follower normally takes the outcome of a command from its own state. Here the leader proposes
//! the command as its own, and returns the outcome.
//!
//! Invariants: a command is sent again only after the leader has certainly not accepted it; only a
//! leader that reports free space gets one, because release 0.3.0 returns no outcome.

use std::sync::Arc;

use prost::Message as _;
use proto::etcdserverpb::{CompactionResponse, LeaseGrantResponse, LeaseRevokeResponse};
use proto::status::EtcdError;
use raft_proto::log::{Command, command::Request};
use raft_proto::peer::outcome::Result as WireResult;
use raft_proto::peer::{self, propose_response, refusal::Reason};
use store::{ApplyError, LeaseId, Outcome, Response, Revision};
use tokio::time::{Instant, timeout_at};

use super::{Consensus, Core};
use crate::errors::ProposeError;
use crate::peer::Lane;
use crate::propose::admission::Reserve;

impl Consensus {
    /// Returns whether this member lacks the disk space to apply `command`, so that
    /// [`Self::propose`] would time out.
    pub fn must_delegate(&self, command: &Command) -> bool {
        let bytes = command.encoded_len() + self.core.admission.bytes();
        !self.core.space.would_store(bytes as u64) && !self.leadership().is_leader
    }

    /// Has the leader propose a command, and returns the outcome without applying the command here.
    ///
    /// *Errors*: as for [`Self::propose`]. A command whose response cannot be sent between members,
    /// such as a change of users, fails with [`ProposeError::NoLeader`].
    pub async fn delegate(&self, command: Command) -> Result<Outcome, ProposeError> {
        let core = &self.core;
        if !has_wire_response(&command) {
            return Err(ProposeError::NoLeader);
        }
        let _permit = core.admission.admit(command.encoded_len(), Reserve::None)?;
        let deadline = Instant::now() + core.config.timing.request_timeout();
        while Instant::now() < deadline && !core.is_stopped() {
            let seen = core.leadership();
            if seen.is_leader {
                return self.propose(command).await;
            }
            let (heard_term, is_supported) = core.space.leader_reports();
            if let Some(leader) = seen.leader.filter(|_| heard_term == seen.term) {
                let peer = core.peer(leader, Lane::Requests).filter(|_| is_supported);
                let peer = peer.ok_or(ProposeError::NoLeader)?;
                let request = peer::ProposeRequest {
                    header: Some(core.identity.header_to(leader)),
                    delegated: Some(command.clone()),
                    ..Default::default()
                };
                let response = timeout_at(deadline, peer.propose(request)).await;
                match response.map_err(|_| ProposeError::TimedOut)? {
                    Ok(response) => match decode_response(response) {
                        Err(ProposeError::NoLeader) => {}
                        result => return result,
                    },
                    Err(error) if error.is_certainly_not_handled() => {}
                    Err(_) => return Err(ProposeError::ConnectionLost),
                }
            }
            core.wait_for_change(seen).await;
        }
        Err(ProposeError::NoLeader)
    }
}

/// Proposes a delegated command on the leader.
pub(super) async fn serve(
    core: &Arc<Core>,
    command: Command,
) -> Result<peer::Outcome, ProposeError> {
    if !core.leadership().is_leader || !has_wire_response(&command) {
        return Err(ProposeError::NoLeader);
    }
    if has_outdated_authorization(core, &command) {
        let result = Some(WireResult::Error(EtcdError::AuthOldRevision.message().to_owned()));
        return Ok(peer::Outcome { log_id: None, revision: core.reader.revision().0, result });
    }
    let outcome = Consensus { core: Arc::clone(core) }.propose(command).await?;
    let result = match outcome.result {
        Err(ApplyError(error)) => Some(WireResult::Error(error.message().to_owned())),
        Ok(Response::Put(put)) => Some(WireResult::Put(put)),
        Ok(Response::DeleteRange(delete)) => Some(WireResult::DeleteRange(delete)),
        Ok(Response::Txn(txn)) => Some(WireResult::Txn(txn)),
        Ok(Response::Compaction) => Some(WireResult::Compaction(CompactionResponse::default())),
        Ok(Response::LeaseGrant { id, ttl }) => {
            Some(WireResult::LeaseGrant(LeaseGrantResponse { id: id.0, ttl, ..Default::default() }))
        }
        Ok(Response::LeaseRevoke) => Some(WireResult::LeaseRevoke(LeaseRevokeResponse::default())),
        Ok(Response::Alarm(alarms)) => Some(WireResult::Alarm(alarms)),
        Ok(_) => None,
    };
    Ok(peer::Outcome { log_id: None, revision: outcome.revision.0, result })
}

/// Returns whether the follower has authorized a command with outdated users and roles, which it
/// keeps for as long as it is full. The other commands are authorized again when they are applied.
fn has_outdated_authorization(core: &Core, command: &Command) -> bool {
    let is_authorized_once = matches!(
        command.request,
        Some(Request::Compaction(_) | Request::LeaseGrant(_) | Request::Alarm(_))
    );
    let seen_revision = command.header.as_ref().map_or(0, |header| header.auth_revision);
    is_authorized_once && core.reader.auth_enabled() && seen_revision < core.reader.auth_revision()
}

fn has_wire_response(command: &Command) -> bool {
    matches!(
        command.request,
        Some(
            Request::Put(_)
                | Request::DeleteRange(_)
                | Request::Txn(_)
                | Request::Compaction(_)
                | Request::LeaseGrant(_)
                | Request::LeaseRevoke(_)
                | Request::Alarm(_)
        )
    )
}

/// A response that cannot be understood leaves the outcome unknown.
fn decode_response(response: peer::ProposeResponse) -> Result<Outcome, ProposeError> {
    const UNKNOWN: ProposeError = ProposeError::ConnectionLost;
    let outcome = match response.result.ok_or(UNKNOWN)? {
        propose_response::Result::Outcome(outcome) => outcome,
        propose_response::Result::Refusal(refusal) => {
            return Err(match refusal.reason() {
                Reason::NotLeader | Reason::Stopping => ProposeError::NoLeader,
                Reason::TooManyRequests => ProposeError::TooManyRequests,
                Reason::TooLarge => ProposeError::TooLarge,
                _ => ProposeError::LeaderChanged,
            });
        }
    };
    let result = match outcome.result.ok_or(UNKNOWN)? {
        WireResult::Error(text) => Err(ApplyError(EtcdError::from_message(&text).ok_or(UNKNOWN)?)),
        WireResult::Put(put) => Ok(Response::Put(put)),
        WireResult::DeleteRange(delete) => Ok(Response::DeleteRange(delete)),
        WireResult::Txn(txn) => Ok(Response::Txn(txn)),
        WireResult::Compaction(_) => Ok(Response::Compaction),
        WireResult::LeaseGrant(it) => Ok(Response::LeaseGrant { id: LeaseId(it.id), ttl: it.ttl }),
        WireResult::LeaseRevoke(_) => Ok(Response::LeaseRevoke),
        WireResult::Alarm(alarms) => Ok(Response::Alarm(alarms)),
        _ => return Err(UNKNOWN),
    };
    Ok(Outcome { result, revision: Revision(outcome.revision) })
}
