//! Membership changes: the checks before each step, and forwarding to the leader.
//!
//! Invariants: a follower forwards to the leader, which never forwards; a request with an unknown
//! outcome is never resent; a leader that is being removed first transfers leadership, and the next
//! leader removes it.
//! Must not know: gRPC.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use proto::etcdserverpb as pb;
use proto::status::EtcdError;
use raft::{MemberChange, MembershipError, PeerError, TransferError};
use raft_proto::log::MemberAttributes;
use raft_proto::peer::ask_leader_request::Request as LeaderRequest;
use raft_proto::peer::ask_leader_response::Response as LeaderResponse;
use raft_proto::peer::refusal::Reason;
use raft_proto::peer::{AskLeaderResponse, LogId, Refusal};
use store::MemberId;

use super::Member;
use super::error::ServeError;
use crate::config::Endpoint;

/// The delay before a member retries forwarding a request to the leader. *Source*: etcd.
const FORWARD_RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// The reason why a membership change was not made.
enum MemberChangeFailure {
    /// This member is not the leader (any more); another member may be.
    NotLeading,
    Rejected(ServeError),
}

impl From<EtcdError> for MemberChangeFailure {
    fn from(error: EtcdError) -> Self {
        MemberChangeFailure::Rejected(error.into())
    }
}

impl From<MembershipError> for MemberChangeFailure {
    fn from(error: MembershipError) -> Self {
        match error {
            MembershipError::NoLeader => MemberChangeFailure::NotLeading,
            other => MemberChangeFailure::Rejected(other.etcd_error().into()),
        }
    }
}

/// Lists all members, ordered by ID as in etcd. IDs and peer URLs come from the Raft membership;
/// names and client URLs come from the attributes that each member published.
pub(crate) fn list(member: &Member) -> Vec<pb::Member> {
    let mut attributes = published_attributes(member);
    let members = member.consensus().members().into_iter().map(|known| {
        let attributes = attributes.remove(&known.id.0).unwrap_or_default();
        pb::Member {
            id: known.id.0,
            name: if attributes.name.is_empty() {
                founder_name(member, known.id)
            } else {
                attributes.name
            },
            peer_urls: known.peer_urls,
            client_urls: attributes.client_urls,
            is_learner: known.is_learner,
        }
    });
    members.collect()
}

/// Returns the name that `--initial-cluster` gives a founding member, or an empty string for other
/// members.
///
/// Compat: etcd lists founding members by name before they have started.
fn founder_name(member: &Member, id: MemberId) -> String {
    let config = member.config();
    let founder = config.initial_cluster.members.iter().find(|founder| {
        let urls: Vec<_> = founder.peer_urls.iter().map(|url| url.text.clone()).collect();
        raft::static_member_id(&urls, &config.initial_cluster_token) == id
    });
    founder.map(|founder| founder.name.clone()).unwrap_or_default()
}

fn published_attributes(member: &Member) -> HashMap<u64, MemberAttributes> {
    member
        .reader()
        .members()
        .into_iter()
        .map(|attributes| (attributes.member_id, attributes))
        .collect()
}

/// Makes a membership change, locally or through the leader, and returns the leader's response. The
/// caller fills in the header.
///
/// *Errors*: etcd's errors; only after a timeout is the outcome unknown.
pub(crate) async fn change(
    member: &Member,
    change_request: LeaderRequest,
) -> Result<LeaderResponse, ServeError> {
    // Whether a leader may be processing the change at this moment.
    let is_in_flight = AtomicBool::new(false);
    let attempts = async {
        loop {
            is_in_flight.store(true, Ordering::Relaxed);
            if member.leadership().is_leader {
                match apply_on_leader(member, &change_request).await {
                    Ok((_, reply)) => return Ok(reply),
                    Err(MemberChangeFailure::Rejected(error)) => return Err(error),
                    Err(MemberChangeFailure::NotLeading) => {}
                }
            } else if let Some(reply) = forward_to_leader(member, change_request.clone()).await? {
                return Ok(reply);
            }
            is_in_flight.store(false, Ordering::Relaxed);
            tokio::time::sleep(FORWARD_RETRY_INTERVAL).await;
        }
    };
    let outcome = tokio::time::timeout(member.config().request_timeout(), attempts).await;
    let has_leader = || member.leadership().leader.is_some();
    match outcome {
        Ok(response) => response,
        Err(_) if is_in_flight.into_inner() || has_leader() => Err(EtcdError::Timeout.into()),
        Err(_) => Err(EtcdError::NoLeader.into()),
    }
}

/// Forwards a change to the leader once. Returns `None` if the change was certainly not made and
/// may be retried.
async fn forward_to_leader(
    member: &Member,
    change_request: LeaderRequest,
) -> Result<Option<LeaderResponse>, ServeError> {
    let response = match member.consensus().call_leader(change_request).await {
        Ok(AskLeaderResponse { response, .. }) => response,
        Err(PeerError::NoResponse(_)) => return Err(EtcdError::TimeoutDueToConnectionLost.into()),
        Err(_) => return Ok(None),
    };
    match response {
        Some(LeaderResponse::Error(text)) => match EtcdError::from_message(&text) {
            Some(error) => Err(error.into()),
            None => Err(ServeError::Storage(text)),
        },
        Some(LeaderResponse::Refusal(rejection))
            if matches!(rejection.reason(), Reason::NotLeader | Reason::Stopping) =>
        {
            Ok(None)
        }
        // Nothing shows that the change was not made.
        Some(LeaderResponse::Refusal(_)) | None => Err(EtcdError::Timeout.into()),
        reply => Ok(reply),
    }
}

/// Applies a membership change that a follower forwarded to the leader, and builds the response.
pub(crate) async fn handle_forwarded(
    member: &Member,
    change_request: &LeaderRequest,
) -> AskLeaderResponse {
    let (log_id, response) = match apply_on_leader(member, change_request).await {
        Ok((log_id, reply)) => (Some(log_id), reply),
        Err(MemberChangeFailure::Rejected(error)) => {
            (None, LeaderResponse::Error(error.to_string()))
        }
        Err(MemberChangeFailure::NotLeading) => {
            let reason = Reason::NotLeader.into();
            (None, LeaderResponse::Refusal(Refusal { reason, ..Default::default() }))
        }
    };
    AskLeaderResponse { log_id, response: Some(response) }
}

/// Validates and applies a membership change on the leader.
async fn apply_on_leader(
    member: &Member,
    change_request: &LeaderRequest,
) -> Result<(LogId, LeaderResponse), MemberChangeFailure> {
    match change_request {
        LeaderRequest::MemberAdd(request) => add(member, request).await,
        LeaderRequest::MemberRemove(request) => {
            let log_id = remove(member, MemberId(request.id)).await?;
            let members = list(member);
            let response = pb::MemberRemoveResponse { header: None, members };
            Ok((log_id, LeaderResponse::MemberRemove(response)))
        }
        LeaderRequest::MemberUpdate(request) => {
            let peer_urls = parse_peer_urls(&request.peer_urls)?;
            let change = MemberChange::UpdatePeerUrls { id: MemberId(request.id), peer_urls };
            let log_id = commit_change(member, change).await?;
            let members = list(member);
            let response = pb::MemberUpdateResponse { header: None, members };
            Ok((log_id, LeaderResponse::MemberUpdate(response)))
        }
        LeaderRequest::MemberPromote(request) => {
            let log_id = promote(member, MemberId(request.id)).await?;
            let members = list(member);
            let response = pb::MemberPromoteResponse { header: None, members };
            Ok((log_id, LeaderResponse::MemberPromote(response)))
        }
        LeaderRequest::LeaseKeepAlive(_)
        | LeaderRequest::RenewLeases(_)
        | LeaderRequest::LeaseTimeToLive(_) => {
            unreachable!("lease requests are handled by the lease module")
        }
    }
}

async fn add(
    member: &Member,
    request: &pb::MemberAddRequest,
) -> Result<(LogId, LeaderResponse), MemberChangeFailure> {
    let peer_urls = parse_peer_urls(&request.peer_urls)?;
    if !request.is_learner {
        check_started(member, FutureVoters::WithOneMore)?;
    }
    let consensus = member.consensus();
    let token = &member.config().initial_cluster_token;
    let (index, nonce) = (consensus.membership_index(), member.new_nonce());
    let id = raft::added_member_id(&peer_urls, token, index, nonce);
    let change = match request.is_learner {
        true => MemberChange::AddLearner { id, peer_urls },
        false => MemberChange::AddVoter { id, peer_urls },
    };
    let log_id = commit_change(member, change).await?;
    let members = list(member);
    let added = members.iter().find(|member| member.id == id.0).cloned();
    let response = pb::MemberAddResponse { header: None, member: added, members };
    Ok((log_id, LeaderResponse::MemberAdd(response)))
}

async fn remove(member: &Member, id: MemberId) -> Result<LogId, MemberChangeFailure> {
    if voter_ids(member).contains(&id.0) {
        check_started(member, FutureVoters::Without(id))?;
    }
    let change = MemberChange::Remove { id };
    if id.0 == member.ids().member_id {
        member.consensus().check_change(&change).await?;
        return match member.consensus().transfer_leader(None).await {
            // Ask the new leader to remove this member.
            Ok(()) | Err(TransferError::NotLeader) => Err(MemberChangeFailure::NotLeading),
            Err(error) => Err(error.etcd_error().into()),
        };
    }
    super::upkeep::voters::cancel_replacement(member, id).await?;
    commit_change(member, change).await
}

async fn promote(member: &Member, id: MemberId) -> Result<LogId, MemberChangeFailure> {
    let change = MemberChange::Promote { id };
    // Compat: the learner's progress is checked before the number of started members.
    match member.consensus().check_change(&change).await {
        // The change itself waits until the learner's data mark is recorded.
        Err(MembershipError::Busy) => {}
        checked => checked?,
    }
    check_started(member, FutureVoters::WithPromoted)?;
    commit_change(member, change).await
}

async fn commit_change(
    member: &Member,
    change: MemberChange,
) -> Result<LogId, MemberChangeFailure> {
    let at = member.consensus().change_members(change).await?;
    Ok(LogId { term: at.term, index: at.index })
}

/// The set of voters after a membership change.
#[derive(Clone, Copy)]
enum FutureVoters {
    WithOneMore,
    WithPromoted,
    Without(MemberId),
}

/// Returns the IDs of the current voters.
pub(super) fn voter_ids(member: &Member) -> Vec<u64> {
    let members = member.consensus().members().into_iter();
    members.filter(|m| !m.is_learner && !m.is_pending).map(|m| m.id.0).collect()
}

/// Checks that a majority of the voters after the change have started, which means that they have
/// published their name.
///
/// *Source*: etcd's strict reconfiguration check. A removal counts only the remaining effective
/// voters. An addition or promotion counts the new voter plus all members listed as voters,
/// including pending ones.
fn check_started(member: &Member, after: FutureVoters) -> Result<(), EtcdError> {
    if !member.config().strict_reconfig_check {
        return Ok(());
    }
    let attributes = published_attributes(member);
    let is_started =
        |id: &&u64| attributes.get(*id).is_some_and(|attributes| !attributes.name.is_empty());
    let voters: Vec<u64> = match after {
        FutureVoters::Without(removed) => {
            voter_ids(member).into_iter().filter(|id| *id != removed.0).collect()
        }
        FutureVoters::WithOneMore | FutureVoters::WithPromoted => {
            let members = member.consensus().members().into_iter();
            members.filter(|m| !m.is_learner).map(|m| m.id.0).collect()
        }
    };
    let started = voters.iter().filter(is_started).count();
    let (voters, started) = match after {
        // A single-member cluster may always add a second member.
        FutureVoters::WithOneMore if (voters.len(), started) == (1, 1) => return Ok(()),
        FutureVoters::WithOneMore => (voters.len() + 1, started),
        FutureVoters::WithPromoted => (voters.len() + 1, started + 1),
        FutureVoters::Without(_) => (voters.len(), started),
    };
    if started > voters / 2 { Ok(()) } else { Err(EtcdError::MemberNotEnoughStarted) }
}

/// Parses, trims and sorts peer URLs into their stored form.
///
/// *Errors*: `MemberBadUrls` if a URL is invalid or the list is empty.
pub(crate) fn parse_peer_urls(given: &[String]) -> Result<Vec<String>, EtcdError> {
    let read = given.iter().map(|url| Endpoint::read(url)).collect::<Result<Vec<_>, _>>();
    let mut urls = read.map_err(|_| EtcdError::MemberBadUrls)?;
    urls.sort();
    if urls.is_empty() {
        return Err(EtcdError::MemberBadUrls);
    }
    Ok(urls.into_iter().map(|url| url.text).collect())
}
