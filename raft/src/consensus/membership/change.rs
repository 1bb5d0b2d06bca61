//! Applies membership changes one at a time, each as a single log entry.
//!
//! Invariants: an entry adds or removes at most one voter, and is written only after the previous
//! membership and an entry of the leader's own term are committed; an added voter cannot vote until
//! it has caught up (`pending_voters`); member IDs are never reused (the caller generates them with
//! `added_member_id`). Must not know: member names and client URLs, which a store command sets.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::FutureExt as _;
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::raft::ClientWriteResponse;
use openraft::{ChangeMembers, Precondition};
use proto::admin::repair::State;
use store::{LogId, MemberId};
use tokio::time::Instant;

use super::draft::MembershipDraft;
use super::marks::has_marks;
use super::rules::VoterReach;
use super::survey::MemberSurvey;
use crate::consensus::Consensus;
use crate::errors::MembershipError;
use crate::types::membership::PENDING_VOTERS_VERSION;
use crate::types::{Payload, PeerNode, RaftLogId, TypeConfig, to_store};

/// A single membership change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// Adds a voter. The leader lets the member vote once it is running and has caught up.
    AddVoter {
        /// The new member's ID, which must never have been used before.
        id: MemberId,
        /// The URLs at which peers reach the new member.
        peer_urls: Vec<String>,
    },
    /// Adds a learner, which receives the log but does not vote.
    AddLearner {
        /// The new member's ID, which must never have been used before.
        id: MemberId,
        /// The URLs at which peers reach the new member.
        peer_urls: Vec<String>,
    },
    /// Promotes a learner that has caught up to a voter.
    Promote {
        /// The ID of the learner to promote.
        id: MemberId,
    },
    /// Lets a pending voter that has caught up start voting.
    GiveVote {
        /// The ID of the pending voter.
        id: MemberId,
    },
    /// Removes a member permanently.
    Remove {
        /// The ID of the member to remove.
        id: MemberId,
    },
    /// Changes a member's peer URLs.
    UpdatePeerUrls {
        /// The ID of the member to update.
        id: MemberId,
        /// The member's new peer URLs.
        peer_urls: Vec<String>,
    },
}

impl Consensus {
    /// Performs one membership change on the leader, after any changes requested earlier. Returns
    /// the change's log ID once it is committed and applied locally.
    ///
    /// *Errors*: [`MembershipError`]; only `TimedOut` leaves the outcome unknown.
    pub async fn change_members(&self, change: MemberChange) -> Result<LogId, MembershipError> {
        let deadline = Instant::now() + self.core.config.timing.request_timeout();
        let changing = tokio::time::timeout_at(deadline, self.core.changing.lock()).await;
        let _one = changing.map_err(|_| MembershipError::Busy)?;
        // Retry for one leader lease, because right after an election no follower has responded to
        // the new leader yet.
        let reach_deadline = Instant::now() + self.core.config.timing.lease();
        loop {
            let rejection = match self.plan(&change).await {
                Ok(entry) => match tokio::time::timeout_at(deadline, self.write(entry)).await {
                    Ok(Ok(written)) => return Ok(self.finish_change(&change, &written).await),
                    Ok(Err(rejection)) => rejection,
                    Err(_) => return Err(MembershipError::TimedOut),
                },
                Err(rejection) => rejection,
            };
            let until = match rejection {
                MembershipError::Busy => deadline,
                MembershipError::QuorumUnreachable => reach_deadline,
                other => return Err(other),
            };
            if Instant::now() >= until {
                return Err(rejection);
            }
            self.wait_for_metrics().await;
        }
    }

    /// Checks whether [`Consensus::change_members`] would currently accept the change, without
    /// applying it.
    ///
    /// *Errors*: the [`MembershipError`] that the change would be rejected with.
    pub async fn check_change(&self, change: &MemberChange) -> Result<(), MembershipError> {
        self.plan(change).await.map(drop)
    }

    async fn plan(&self, change: &MemberChange) -> Result<MembershipEntry, MembershipError> {
        if !self.leadership().is_leader {
            return Err(MembershipError::NoLeader);
        }
        let survey = MemberSurvey::collect(&self.core).await;
        let config = &self.core.config;
        let metrics = &self.core.metrics.borrow_watched();
        let (rules, lease) = (config.rules, config.timing.lease());
        let repair = self.core.reader.repair().filter(|it| it.state() == State::Running);
        let repaired_ids = repair.map(|it| (it.old_id, it.new_id));
        let reach = VoterReach { metrics, survey: &survey, rules, lease, repaired_ids };
        let mut draft = MembershipDraft::from_metrics(metrics);
        let since = *metrics.membership_config.log_id();
        let mut new_voter = None;
        match change {
            MemberChange::AddVoter { id, peer_urls } => {
                draft.add(&reach, *id, peer_urls, true)?;
                new_voter = Some(*id);
            }
            MemberChange::AddLearner { id, peer_urls } => {
                draft.add(&reach, *id, peer_urls, false)?;
            }
            MemberChange::Promote { id } => draft.promote(&reach, *id)?,
            MemberChange::GiveVote { id } => draft.give_vote(&reach, *id)?,
            MemberChange::Remove { id } => draft.remove(&reach, *id)?,
            MemberChange::UpdatePeerUrls { id, peer_urls } => {
                let node = draft.node_with_peer_urls(*id, peer_urls)?;
                return Ok(MembershipEntry::Node { since, id: id.0, node });
            }
        }
        if let MemberChange::Promote { id } | MemberChange::GiveVote { id } = change
            && has_marks(&self.core)
        {
            draft.check_marked(*id)?;
        }
        Ok(MembershipEntry::Members { since, draft, new_voter })
    }

    /// Waits for the next metrics update from the Raft core, for at most one heartbeat interval.
    async fn wait_for_metrics(&self) {
        let interval = Duration::from_millis(self.core.config.timing.heartbeat_ms);
        let mut metrics = self.core.metrics.clone();
        // A clone starts with the current value unseen; ignore earlier reports.
        let _ = metrics.changed().now_or_never();
        drop(tokio::time::timeout(interval, metrics.changed()).await);
    }

    /// Completes a committed change by waiting until the Raft metrics show it, so that later
    /// requests see the new membership.
    async fn finish_change(&self, change: &MemberChange, written: &ChangeResponse) -> LogId {
        let is_reported = || {
            *self.core.metrics.borrow_watched().membership_config.log_id() >= Some(written.log_id)
        };
        let deadline = Instant::now() + self.core.config.timing.lease();
        while !is_reported() && Instant::now() < deadline {
            self.wait_for_metrics().await;
        }
        tracing::info!(?change, "the membership changed");
        to_store(&written.log_id)
    }

    async fn write(&self, entry: MembershipEntry) -> Result<ChangeResponse, MembershipError> {
        let raft = &self.core.raft;
        // The lock is not enough: a cancelled change releases it while its entry is on the way.
        let unchanged =
            |last_membership_log_id| [Precondition::LastMembershipLogId { last_membership_log_id }];
        let written = match entry {
            MembershipEntry::Node { since, id, node } => {
                let change = ChangeMembers::SetNodes(BTreeMap::from([(id, node)]));
                raft.change_membership_if(change, true, unchanged(since)).await
            }
            MembershipEntry::Members { since, mut draft, new_voter } => {
                if let Some(id) = new_voter
                    && !self.has_state_machine_version(PENDING_VOTERS_VERSION).await?
                {
                    let lease = self.core.config.timing.lease();
                    draft.make_voter_immediately(id, &self.core.metrics.borrow_watched(), lease)?;
                }
                raft.append_membership(draft.finish()?, Payload::Blank, unchanged(since)).await
            }
        };
        written.map_err(to_membership_error)
    }
}

type ChangeResponse = ClientWriteResponse<TypeConfig>;

/// The log entry to write for a membership change, based on the membership at `since`.
enum MembershipEntry {
    /// New addresses for a member; the voters stay the same.
    Node { since: Option<RaftLogId>, id: u64, node: PeerNode },
    /// A new membership.
    Members { since: Option<RaftLogId>, draft: MembershipDraft, new_voter: Option<MemberId> },
}

fn to_membership_error(
    error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>,
) -> MembershipError {
    let error = match error {
        RaftError::APIError(error) => error,
        RaftError::Fatal(_) => return MembershipError::Stopped,
    };
    match error {
        ClientWriteError::ForwardToLeader(_) => MembershipError::NoLeader,
        ClientWriteError::LogEntryDiscarded(_) => MembershipError::TimedOut,
        ClientWriteError::PreconditionFailed(_) => MembershipError::Busy,
        ClientWriteError::ChangeMembershipError(error) => match error {
            ChangeMembershipError::LearnerNotFound(_) => MembershipError::NotFound,
            ChangeMembershipError::EmptyMembership(_) => MembershipError::NotEnoughStarted,
            // Another change, or the first entry of this leader, is not committed yet.
            _ => MembershipError::Busy,
        },
    }
}
