//! The next membership, worked out from the present one and a change.
//!
//! Invariants: at most one voter more or less than now; a voter that is added has no vote yet. The
//! refusals come in etcd's order.
//! Must not know: the log, who asked for the change.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use store::MemberId;

use super::rules::{VoterReach, can_decide};
use crate::errors::MembershipError;
use crate::types::membership::is_pending;
use crate::types::{CoreMetrics, Membership, PeerNode, RaftLogId};

/// Part of the leader's log that a learner must have before it votes, in percent.
///
/// *Source*: etcd, the rule for promoting a learner.
const LEARNER_READY_PERCENT: u64 = 90;

/// A membership in the making.
pub(crate) struct MembershipDraft {
    /// The voting members.
    voters: BTreeSet<u64>,
    nodes: BTreeMap<u64, PeerNode>,
    /// The voters as clients see them: also those that have no vote yet.
    listed_voters: BTreeSet<u64>,
}

impl MembershipDraft {
    /// Begins with the present membership.
    pub(crate) fn of(metrics: &CoreMetrics) -> Self {
        let membership = metrics.membership_config.membership();
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        let nodes: BTreeMap<u64, PeerNode> =
            membership.nodes().map(|(id, node)| (*id, node.clone())).collect();
        let pending = nodes.keys().copied().filter(|id| is_pending(membership, *id));
        let listed_voters = voters.iter().copied().chain(pending).collect();
        Self { voters, nodes, listed_voters }
    }

    /// Adds a learner, or a voter that has no vote yet.
    pub(crate) fn add(
        &mut self,
        reach: &VoterReach<'_>,
        id: MemberId,
        peer_urls: &[String],
        as_voter: bool,
    ) -> Result<(), MembershipError> {
        reach.check_added(&self.listed_voters)?;
        if self.nodes.contains_key(&id.0) {
            return Err(MembershipError::IdExists);
        }
        self.check_peer_urls(id, peer_urls)?;
        let learners = self.nodes.len() - self.listed_voters.len();
        if !as_voter && learners >= reach.rules.learners_max {
            return Err(MembershipError::TooManyLearners);
        }
        let node = PeerNode { peer_urls: peer_urls.to_vec(), added_as_voter: as_voter };
        self.nodes.insert(id.0, node);
        Ok(())
    }

    /// Gives a member that was just added its vote at once, for a cluster with members of a release
    /// that knows no pending voters.
    ///
    /// It cannot answer yet, and its own vote counts for the entry that adds it: unless the others
    /// decide without it, nothing could be written any more, not even its removal.
    pub(crate) fn let_vote_at_once(
        &mut self,
        id: MemberId,
        metrics: &CoreMetrics,
        lease: Duration,
    ) -> Result<(), MembershipError> {
        if let Some(node) = self.nodes.get_mut(&id.0) {
            node.added_as_voter = false;
            self.voters.insert(id.0);
        }
        if can_decide(metrics, &self.voters, lease) {
            Ok(())
        } else {
            Err(MembershipError::OutOfReach)
        }
    }

    /// Makes a learner a voter.
    ///
    /// Compat: how far the member is comes before whether it is a learner.
    pub(crate) fn promote(
        &mut self,
        reach: &VoterReach<'_>,
        id: MemberId,
    ) -> Result<(), MembershipError> {
        if !self.nodes.contains_key(&id.0) {
            return Err(MembershipError::NotFound);
        }
        check_caught_up(reach.metrics, id.0)?;
        if self.listed_voters.contains(&id.0) {
            return Err(MembershipError::NotLearner);
        }
        self.voters.insert(id.0);
        reach.check_deciding(&self.voters)
    }

    /// Gives a pending voter its vote, unless the voters could then not decide.
    pub(crate) fn give_vote(
        &mut self,
        reach: &VoterReach<'_>,
        id: MemberId,
    ) -> Result<(), MembershipError> {
        if !self.listed_voters.contains(&id.0) || !self.voters.insert(id.0) {
            return Err(MembershipError::NotFound);
        }
        if reach.can_decide(&self.voters) { Ok(()) } else { Err(MembershipError::OutOfReach) }
    }

    /// Removes a member. One without a vote, also a pending voter, may always go.
    pub(crate) fn remove(
        &mut self,
        reach: &VoterReach<'_>,
        id: MemberId,
    ) -> Result<(), MembershipError> {
        if self.nodes.remove(&id.0).is_none() {
            return Err(MembershipError::NotFound);
        }
        if !self.voters.remove(&id.0) {
            return Ok(());
        }
        if self.voters.is_empty() {
            return Err(MembershipError::NotEnoughStarted);
        }
        reach.check_removed(&self.listed_voters, id.0)?;
        reach.check_deciding(&self.voters)
    }

    /// The node of a member that is reached elsewhere from now on.
    pub(crate) fn moved(
        &self,
        id: MemberId,
        peer_urls: &[String],
    ) -> Result<PeerNode, MembershipError> {
        let node = self.nodes.get(&id.0).ok_or(MembershipError::NotFound)?;
        self.check_peer_urls(id, peer_urls)?;
        Ok(PeerNode { peer_urls: peer_urls.to_vec(), ..node.clone() })
    }

    /// The finished membership.
    pub(crate) fn finish(self) -> Result<Membership, MembershipError> {
        Membership::new(vec![self.voters], self.nodes)
            .map_err(|_| MembershipError::NotEnoughStarted)
    }

    /// No two members share a peer URL.
    fn check_peer_urls(&self, id: MemberId, peer_urls: &[String]) -> Result<(), MembershipError> {
        let mut others = self.nodes.iter().filter(|(other, _)| **other != id.0);
        let taken =
            others.any(|(_, node)| node.peer_urls.iter().any(|url| peer_urls.contains(url)));
        if taken { Err(MembershipError::PeerUrlsExist) } else { Ok(()) }
    }
}

fn check_caught_up(metrics: &CoreMetrics, member: u64) -> Result<(), MembershipError> {
    if member == metrics.id {
        return Ok(());
    }
    let replication = metrics.replication.as_ref().ok_or(MembershipError::NoLeader)?;
    let matched: Option<RaftLogId> = replication.get(&member).copied().flatten();
    let matched = matched.map_or(0, |matched| matched.index + 1);
    let last = metrics.last_log_index.map_or(0, |last| last + 1);
    let ready = matched * 100 >= last * LEARNER_READY_PERCENT;
    if ready { Ok(()) } else { Err(MembershipError::LearnerNotReady) }
}
