//! Converts between openraft's requests and responses and the messages of `raft_proto::peer`.
//!
//! Invariant: messages from peers are validated here. A missing required field is an error, never a
//! default, and terms and indexes must be small enough that later values cannot overflow.
//!
//! Must not know: connections, identities.

use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use raft_proto::{log, peer};

use crate::errors::PeerError;
use crate::limits;
use crate::types::membership::{decode_membership, encode_membership};
use crate::types::{
    Entry, Payload, RaftLogId, SnapshotMeta, StoredMembership, TypeConfig, Vote,
    entry_from_message, entry_to_message, log_id, vote,
};

/// Returns the error for a peer message with a missing or invalid field.
pub(crate) fn malformed(problem: &str) -> PeerError {
    PeerError::Rejected(format!("malformed message: {problem}"))
}

pub(crate) fn log_id_to_message(id: &RaftLogId) -> peer::LogId {
    peer::LogId { term: id.leader_id.term, index: id.index }
}

/// Converts a log ID from a peer's message.
///
/// *Errors*: the ID exceeds [`limits::TERM_MAX`] or [`limits::LOG_INDEX_MAX`].
fn log_id_from_message(message: &peer::LogId) -> Result<RaftLogId, PeerError> {
    check_term(message.term)?;
    check_index(message.index)?;
    Ok(log_id(message.term, message.index))
}

/// Converts an optional log ID from a peer's message.
fn optional_log_id(message: Option<&peer::LogId>) -> Result<Option<RaftLogId>, PeerError> {
    message.map(log_id_from_message).transpose()
}

fn check_term(term: u64) -> Result<(), PeerError> {
    let sane = term <= limits::TERM_MAX;
    sane.then_some(()).ok_or_else(|| malformed(&format!("the term {term} is out of range")))
}

fn check_index(index: u64) -> Result<(), PeerError> {
    let sane = index <= limits::LOG_INDEX_MAX;
    sane.then_some(()).ok_or_else(|| malformed(&format!("the index {index} is out of range")))
}

pub(crate) fn vote_to_message(vote: &Vote) -> peer::Vote {
    peer::Vote {
        term: vote.leader_id.term,
        voted_for: vote.leader_id.voted_for,
        committed: vote.committed,
    }
}

pub(crate) fn vote_from_message(message: Option<&peer::Vote>) -> Result<Vote, PeerError> {
    let message = message.ok_or_else(|| malformed("no vote"))?;
    check_term(message.term)?;
    Ok(vote(message.term, message.voted_for, message.committed))
}

pub(crate) fn append_to_message(request: AppendEntriesRequest<TypeConfig>) -> peer::AppendRequest {
    peer::AppendRequest {
        header: None,
        sequence: 0,
        vote: Some(vote_to_message(&request.vote)),
        prev_log_id: request.prev_log_id.as_ref().map(log_id_to_message),
        entries: request.entries.iter().map(entry_to_wire).collect(),
        leader_commit: request.leader_commit.as_ref().map(log_id_to_message),
        applied: None,
        budget: None,
    }
}

/// Converts an entry for an append. The log keeps the older form of a membership with marks, so
/// that release 0.3.0 reports a newer version for that data directory, and not damage.
fn entry_to_wire(entry: &Entry) -> log::Entry {
    let mut message = entry_to_message(entry);
    if let Payload::Membership(membership) = &entry.payload
        && membership.nodes().any(|(_, node)| node.data_mark.is_some())
    {
        message.payload =
            Some(log::entry::Payload::MarkedMembership(encode_membership(membership)));
    }
    message
}

pub(crate) fn append_from_message(
    message: peer::AppendRequest,
) -> Result<AppendEntriesRequest<TypeConfig>, PeerError> {
    let prev_log_id = optional_log_id(message.prev_log_id.as_ref())?;
    let first = prev_log_id.as_ref().map_or(0, |id| id.index + 1);
    let follow = message.entries.iter().zip(first..).all(|(entry, index)| entry.index == index);
    if !follow {
        return Err(malformed("entries with non-consecutive indexes"));
    }
    message.entries.iter().try_for_each(|entry| check_term(entry.term))?;
    let entries = message.entries.into_iter().map(entry_from_message);
    let entries: Option<Vec<_>> = entries.collect();
    Ok(AppendEntriesRequest {
        vote: vote_from_message(message.vote.as_ref())?,
        prev_log_id,
        entries: entries.ok_or_else(|| malformed("an entry of an unknown kind"))?,
        leader_commit: optional_log_id(message.leader_commit.as_ref())?,
    })
}

pub(crate) fn append_result_to_message(
    sequence: u64,
    result: &AppendResult<TypeConfig>,
) -> peer::AppendResponse {
    use peer::append_response::Result as Message;
    let result = match result {
        Ok(matched) => Message::Matched(peer::AppendMatched {
            last_log_id: matched.as_ref().map(log_id_to_message),
        }),
        Err(AppendError::Conflict { log_id, hint: _ }) => {
            Message::Conflict(log_id_to_message(log_id))
        }
        Err(AppendError::HigherVote(vote)) => Message::HigherVote(vote_to_message(vote)),
    };
    peer::AppendResponse { sequence, result: Some(result), ..Default::default() }
}

pub(crate) fn append_result_from_message(
    message: &peer::AppendResponse,
) -> Result<AppendResult<TypeConfig>, PeerError> {
    use peer::append_response::Result as Message;
    match message.result.as_ref().ok_or_else(|| malformed("no append result"))? {
        Message::Matched(matched) => Ok(Ok(optional_log_id(matched.last_log_id.as_ref())?)),
        Message::Conflict(at) => {
            Ok(Err(AppendError::Conflict { log_id: log_id_from_message(at)?, hint: None }))
        }
        Message::HigherVote(vote) => {
            Ok(Err(AppendError::HigherVote(vote_from_message(Some(vote))?)))
        }
    }
}

pub(crate) fn vote_request_to_message(request: &VoteRequest<TypeConfig>) -> peer::VoteRequest {
    peer::VoteRequest {
        header: None,
        vote: Some(vote_to_message(&request.vote)),
        last_log_id: request.last_log_id.as_ref().map(log_id_to_message),
        leadership_transfer: request.leadership_transfer_from.is_some(),
    }
}

/// Converts a request for the vote of a member whose own vote is `own`.
///
/// A transfer overrides only the lease of the leader that requested it. The message need not name
/// that leader, because a term has one leader, and its successor campaigns in the next term.
pub(crate) fn vote_request_from_message(
    message: &peer::VoteRequest,
    own: Vote,
) -> Result<VoteRequest<TypeConfig>, PeerError> {
    let vote = vote_from_message(message.vote.as_ref())?;
    let mut request = VoteRequest::new(vote, optional_log_id(message.last_log_id.as_ref())?);
    let succeeds_own_leader = own.committed && own.leader_id.term + 1 == vote.leader_id.term;
    request.leadership_transfer_from =
        (message.leadership_transfer && succeeds_own_leader).then_some(own);
    Ok(request)
}

pub(crate) fn vote_response_to_message(response: &VoteResponse<TypeConfig>) -> peer::VoteResponse {
    peer::VoteResponse {
        vote: Some(vote_to_message(&response.vote)),
        vote_granted: response.vote_granted,
        last_log_id: response.last_log_id.as_ref().map(log_id_to_message),
    }
}

pub(crate) fn vote_response_from_message(
    message: &peer::VoteResponse,
) -> Result<VoteResponse<TypeConfig>, PeerError> {
    let vote = vote_from_message(message.vote.as_ref())?;
    let last_log_id = optional_log_id(message.last_log_id.as_ref())?;
    Ok(VoteResponse::new(vote, last_log_id, message.vote_granted))
}

pub(crate) fn transfer_to_message(
    request: &TransferLeaderRequest<TypeConfig>,
) -> peer::TransferLeaderRequest {
    peer::TransferLeaderRequest {
        header: None,
        from_leader: Some(vote_to_message(request.from_leader())),
        to_member_id: *request.to_node_id(),
        last_log_id: request.last_log_id().map(log_id_to_message),
    }
}

pub(crate) fn transfer_from_message(
    message: &peer::TransferLeaderRequest,
) -> Result<TransferLeaderRequest<TypeConfig>, PeerError> {
    Ok(TransferLeaderRequest::new(
        vote_from_message(message.from_leader.as_ref())?,
        message.to_member_id,
        optional_log_id(message.last_log_id.as_ref())?,
    ))
}

pub(crate) fn transfer_response_to_message(
    response: &TransferLeaderResponse<TypeConfig>,
) -> peer::TransferLeaderResponse {
    use peer::transfer_leader_response::Result as Message;
    let result = match response {
        Ok(()) => Message::Accepted(peer::TransferAccepted {}),
        Err(TransferLeaderError::VoteChanged { expected, actual }) => {
            Message::VoteChanged(peer::VoteChanged {
                expected: Some(vote_to_message(expected)),
                actual: Some(vote_to_message(actual)),
            })
        }
        Err(TransferLeaderError::LogNotFlushed { expected, actual }) => {
            Message::LogNotFlushed(peer::LogNotFlushed {
                expected: expected.as_ref().map(log_id_to_message),
                actual: actual.as_ref().map(log_id_to_message),
            })
        }
    };
    peer::TransferLeaderResponse { result: Some(result) }
}

pub(crate) fn transfer_response_from_message(
    message: &peer::TransferLeaderResponse,
) -> Result<TransferLeaderResponse<TypeConfig>, PeerError> {
    use peer::transfer_leader_response::Result as Message;
    match message.result.as_ref().ok_or_else(|| malformed("no transfer result"))? {
        Message::Accepted(_) => Ok(Ok(())),
        Message::VoteChanged(votes) => Ok(Err(TransferLeaderError::VoteChanged {
            expected: vote_from_message(votes.expected.as_ref())?,
            actual: vote_from_message(votes.actual.as_ref())?,
        })),
        Message::LogNotFlushed(logs) => Ok(Err(TransferLeaderError::LogNotFlushed {
            expected: optional_log_id(logs.expected.as_ref())?,
            actual: optional_log_id(logs.actual.as_ref())?,
        })),
    }
}

pub(crate) fn snapshot_membership(meta: &SnapshotMeta) -> peer::SnapshotMembership {
    peer::SnapshotMembership {
        log_id: meta.last_membership.log_id().as_ref().map(log_id_to_message),
        membership: encode_membership(meta.last_membership.membership()),
    }
}

pub(crate) fn snapshot_meta(begin: &peer::SnapshotBegin) -> Result<SnapshotMeta, PeerError> {
    let stored = begin.membership.as_ref().ok_or_else(|| malformed("no membership"))?;
    let membership =
        decode_membership(&stored.membership).ok_or_else(|| malformed("membership"))?;
    let since = optional_log_id(stored.log_id.as_ref())?;
    let last = optional_log_id(begin.last_log_id.as_ref())?;
    let vote = vote_from_message(begin.vote.as_ref())?;
    // openraft would treat such a snapshot as a fatal error and shut down.
    if last.as_ref().is_some_and(|last| last.leader_id.term > vote.leader_id.term) {
        return Err(malformed("a snapshot of a later term than its leader's"));
    }
    if since > last {
        return Err(malformed("a snapshot is older than its membership"));
    }
    Ok(SnapshotMeta {
        last_log_id: last,
        last_membership: StoredMembership::new(since, membership),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Membership, PeerNode};

    fn append(prev: Option<peer::LogId>, indexes: &[u64]) -> peer::AppendRequest {
        let payload = Some(log::entry::Payload::Blank(log::Blank {}));
        let entry = |index: &u64| log::Entry { term: 1, index: *index, payload: payload.clone() };
        peer::AppendRequest {
            vote: Some(peer::Vote { term: 1, voted_for: 2, committed: true }),
            prev_log_id: prev,
            entries: indexes.iter().map(entry).collect(),
            ..Default::default()
        }
    }

    fn rejection_message(request: peer::AppendRequest) -> String {
        append_from_message(request).expect_err("rejected").to_string()
    }

    #[test]
    fn only_a_membership_with_marks_is_sent_in_a_form_that_release_0_3_rejects() {
        for data_mark in [None, Some([7; 16])] {
            let nodes = std::collections::BTreeMap::from([(
                1,
                PeerNode { data_mark, ..PeerNode::default() },
            )]);
            let membership = Membership::new(vec![[1].into()], nodes).expect("valid");
            let payload = Some(log::entry::Payload::Membership(encode_membership(&membership)));
            let stored = log::Entry { term: 1, index: 1, payload };
            let sent = entry_to_wire(&entry_from_message(stored.clone()).expect("valid"));
            assert_eq!(sent == stored, data_mark.is_none());
            assert_eq!(entry_to_message(&entry_from_message(sent).expect("valid")), stored);
        }
    }

    #[test]
    fn terms_and_indexes_that_could_overflow_are_rejected() {
        let last = peer::LogId { term: 1, index: u64::MAX };
        assert!(rejection_message(append(Some(last), &[])).contains("out of range"));
        let term = peer::LogId { term: u64::MAX, index: 1 };
        assert!(rejection_message(append(Some(term), &[])).contains("out of range"));
        let commit = peer::AppendRequest { leader_commit: Some(last), ..append(None, &[]) };
        assert!(rejection_message(commit).contains("out of range"));
        let vote = peer::Vote { term: u64::MAX, voted_for: 2, committed: false };
        let vote_request = peer::VoteRequest { vote: Some(vote), ..Default::default() };
        assert!(vote_request_from_message(&vote_request, super::vote(1, 2, true)).is_err());
        let begin = peer::SnapshotBegin {
            membership: Some(peer::SnapshotMembership::default()),
            last_log_id: Some(last),
            ..Default::default()
        };
        assert!(snapshot_meta(&begin).is_err());
    }

    #[test]
    fn transfer_overrides_only_the_lease_of_the_leader_that_requested_it() {
        let overrides = |leadership_transfer, own| {
            let vote = Some(peer::Vote { term: 5, voted_for: 2, committed: false });
            let message = peer::VoteRequest { vote, leadership_transfer, ..Default::default() };
            vote_request_from_message(&message, own).expect("valid").leadership_transfer_from
        };
        assert_eq!(overrides(true, vote(4, 1, true)), Some(vote(4, 1, true)));
        assert_eq!(overrides(false, vote(4, 1, true)), None);
        assert_eq!(overrides(true, vote(3, 1, true)), None);
        assert_eq!(overrides(true, vote(5, 3, true)), None);
    }

    #[test]
    fn appended_entries_must_have_consecutive_indexes() {
        let prev = peer::LogId { term: 1, index: 4 };
        assert!(append_from_message(append(Some(prev), &[5, 6])).is_ok());
        assert!(append_from_message(append(None, &[0, 1])).is_ok());
        for indexes in [&[6, 7][..], &[5, 7], &[5, 5], &[u64::MAX]] {
            assert!(
                rejection_message(append(Some(prev), indexes)).contains("non-consecutive"),
                "{indexes:?}"
            );
        }
    }
}
