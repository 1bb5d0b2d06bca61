//! Membership changes: one step at a time, each a single entry.
//!
//! Invariants: one voter more or less per entry, and only on top of a committed membership and a
//! committed entry of the leader's own term; a voter that is added waits for its vote until it has
//! caught up (`pending_voters`); ids are never used twice (the caller makes them with
//! `added_member_id`).
//! Must not know: names and client URLs, which are a command of the store.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::FutureExt as _;
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::raft::ClientWriteResponse;
use openraft::{ChangeMembers, Precondition};
use store::{LogId, MemberId};
use tokio::time::Instant;

use super::draft::MembershipDraft;
use super::rules::VoterReach;
use super::survey::MemberSurvey;
use crate::consensus::Consensus;
use crate::errors::MembershipError;
use crate::types::membership::PENDING_VOTERS_VERSION;
use crate::types::{Payload, PeerNode, RaftLogId, TypeConfig, to_store};

/// One step of the membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// A voter. The leader gives it its vote as soon as it runs and has caught up.
    AddVoter {
        /// Its id, never used before.
        id: MemberId,
        /// Where its peers reach it.
        peer_urls: Vec<String>,
    },
    /// A member that only receives the log.
    AddLearner {
        /// Its id, never used before.
        id: MemberId,
        /// Where its peers reach it.
        peer_urls: Vec<String>,
    },
    /// A learner that caught up votes from now on.
    Promote {
        /// The learner.
        id: MemberId,
    },
    /// A pending voter that caught up votes from now on.
    GiveVote {
        /// The pending voter.
        id: MemberId,
    },
    /// A member leaves for ever.
    Remove {
        /// The member.
        id: MemberId,
    },
    /// A member is reached elsewhere.
    UpdatePeerUrls {
        /// The member.
        id: MemberId,
        /// Where its peers reach it.
        peer_urls: Vec<String>,
    },
}

impl Consensus {
    /// Makes one change, on the leader, after those that were asked for before. Returns when it is
    /// committed and applied here, and where.
    ///
    /// *Errors*: [`MembershipError`]; only `TimedOut` leaves the outcome open.
    pub async fn change_members(&self, change: MemberChange) -> Result<LogId, MembershipError> {
        let deadline = Instant::now() + self.core.config.timing.request_timeout();
        let changing = tokio::time::timeout_at(deadline, self.core.changing.lock()).await;
        let _one = changing.map_err(|_| MembershipError::Busy)?;
        // Right after an election, no follower has answered the new leader yet.
        let patience = Instant::now() + self.core.config.timing.lease();
        loop {
            let refusal = match self.plan(&change).await {
                Ok(entry) => match tokio::time::timeout_at(deadline, self.write(entry)).await {
                    Ok(Ok(written)) => return Ok(self.changed(&change, &written).await),
                    Ok(Err(refusal)) => refusal,
                    Err(_) => return Err(MembershipError::TimedOut),
                },
                Err(refusal) => refusal,
            };
            let until = match refusal {
                MembershipError::Busy => deadline,
                MembershipError::OutOfReach => patience,
                other => return Err(other),
            };
            if Instant::now() >= until {
                return Err(refusal);
            }
            self.wait_for_report().await;
        }
    }

    /// Says whether [`Consensus::change_members`] would be refused now.
    ///
    /// *Errors*: [`MembershipError`]; nothing was changed.
    pub async fn check_change(&self, change: &MemberChange) -> Result<(), MembershipError> {
        self.plan(change).await.map(drop)
    }

    async fn plan(&self, change: &MemberChange) -> Result<MembershipEntry, MembershipError> {
        if !self.leadership().is_leader {
            return Err(MembershipError::NoLeader);
        }
        let survey = MemberSurvey::take(&self.core).await;
        let config = &self.core.config;
        let metrics = &self.core.metrics.borrow_watched();
        let (rules, lease) = (config.rules, config.timing.lease());
        let reach = VoterReach { metrics, survey: &survey, rules, lease };
        let mut draft = MembershipDraft::of(metrics);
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
                let node = draft.moved(*id, peer_urls)?;
                return Ok(MembershipEntry::Node(id.0, node));
            }
        }
        Ok(MembershipEntry::Members {
            since: *metrics.membership_config.log_id(),
            draft,
            new_voter,
        })
    }

    /// Waits for news of the core, but not longer than a heartbeat.
    async fn wait_for_report(&self) {
        let interval = Duration::from_millis(self.core.config.timing.heartbeat_ms);
        let mut metrics = self.core.metrics.clone();
        // A clone starts with the current value unseen; ignore earlier reports.
        let _ = metrics.changed().now_or_never();
        drop(tokio::time::timeout(interval, metrics.changed()).await);
    }

    /// Ends a change: what is asked after it sees it.
    async fn changed(&self, change: &MemberChange, written: &ChangeResponse) -> LogId {
        if let MemberChange::UpdatePeerUrls { id, peer_urls } = change {
            self.core.addresses.set(id.0, peer_urls);
        }
        let is_reported = || {
            *self.core.metrics.borrow_watched().membership_config.log_id() >= Some(written.log_id)
        };
        let deadline = Instant::now() + self.core.config.timing.lease();
        while !is_reported() && Instant::now() < deadline {
            self.wait_for_report().await;
        }
        tracing::info!(?change, "the membership changed");
        to_store(&written.log_id)
    }

    async fn write(&self, entry: MembershipEntry) -> Result<ChangeResponse, MembershipError> {
        let raft = &self.core.raft;
        let written = match entry {
            MembershipEntry::Node(id, node) => {
                let nodes = BTreeMap::from([(id, node)]);
                raft.change_membership(ChangeMembers::SetNodes(nodes), true).await
            }
            MembershipEntry::Members { since, mut draft, new_voter } => {
                if let Some(id) = new_voter
                    && !self.has_state_machine_version(PENDING_VOTERS_VERSION).await?
                {
                    let lease = self.core.config.timing.lease();
                    draft.let_vote_at_once(id, &self.core.metrics.borrow_watched(), lease)?;
                }
                let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: since };
                raft.append_membership(draft.finish()?, Payload::Blank, [unchanged]).await
            }
        };
        written.map_err(refused)
    }
}

type ChangeResponse = ClientWriteResponse<TypeConfig>;

/// What is written to the log for a change.
enum MembershipEntry {
    /// New addresses for a member; the voters stay the same.
    Node(u64, PeerNode),
    /// A new membership, based on the one at `since`.
    Members { since: Option<RaftLogId>, draft: MembershipDraft, new_voter: Option<MemberId> },
}

fn refused(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> MembershipError {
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
            ChangeMembershipError::InProgress(_)
            | ChangeMembershipError::UnsupportedMembershipTransition(_)
            | ChangeMembershipError::UncommittedLeaderLog(_)
            | ChangeMembershipError::NodeMetadataChanged(_) => MembershipError::Busy,
        },
    }
}
