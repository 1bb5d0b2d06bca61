//! Computes the next membership from the current membership and a change.
//!
//! Invariants: the number of voters changes by at most one; a newly added voter cannot vote yet.
//! Checks run in the same order as in etcd. Must not know: the log, or who requested the change.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use store::MemberId;

use super::rules::{VoterReach, has_reachable_quorum};
use crate::errors::MembershipError;
use crate::types::membership::is_pending;
use crate::types::{CoreMetrics, Membership, PeerNode, RaftLogId};

/// The percentage of the leader's log that a learner must have before it can be promoted.
///
/// *Source*: etcd's rule for promoting a learner.
const LEARNER_READY_PERCENT: u64 = 90;

/// A membership that is being edited.
pub(crate) struct MembershipDraft {
    /// The voting members.
    voters: BTreeSet<u64>,
    nodes: BTreeMap<u64, PeerNode>,
    /// The voters as clients see them, including pending voters that cannot vote yet.
    listed_voters: BTreeSet<u64>,
}

impl MembershipDraft {
    /// Creates a draft from the current membership.
    pub(crate) fn from_metrics(metrics: &CoreMetrics) -> Self {
        let membership = metrics.membership_config.membership();
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        let nodes: BTreeMap<u64, PeerNode> =
            membership.nodes().map(|(id, node)| (*id, node.clone())).collect();
        let pending = nodes.keys().copied().filter(|id| is_pending(membership, *id));
        let listed_voters = voters.iter().copied().chain(pending).collect();
        Self { voters, nodes, listed_voters }
    }

    /// Adds a learner, or a pending voter that cannot vote yet.
    pub(crate) fn add(
        &mut self,
        reach: &VoterReach<'_>,
        id: MemberId,
        peer_urls: &[String],
        as_voter: bool,
    ) -> Result<(), MembershipError> {
        // A repair has removed a voter already, so a pending voter must not keep it from returning.
        let is_repair = reach.repaired_ids.is_some_and(|(_, new)| new == id.0);
        reach.check_added(if is_repair { &self.voters } else { &self.listed_voters })?;
        if self.nodes.contains_key(&id.0) {
            return Err(MembershipError::IdExists);
        }
        self.check_peer_urls(id, peer_urls)?;
        // A spare stays a learner for good, so it would keep every other learner out.
        let counts = |id: &&u64| !self.listed_voters.contains(id) && !reach.survey.is_spare(**id);
        if !as_voter && self.nodes.keys().filter(counts).count() >= reach.rules.learners_max {
            return Err(MembershipError::TooManyLearners);
        }
        let node =
            PeerNode { peer_urls: peer_urls.to_vec(), added_as_voter: as_voter, data_mark: None };
        self.nodes.insert(id.0, node);
        Ok(())
    }

    /// Makes a newly added member a full voter immediately. Used when the cluster has members whose
    /// release does not support pending voters.
    ///
    /// The new member cannot respond yet, but already counts towards the quorum for the entry that
    /// adds it. The other voters must form a quorum on their own, or nothing could be committed any
    /// more, not even the member's removal.
    pub(crate) fn make_voter_immediately(
        &mut self,
        id: MemberId,
        metrics: &CoreMetrics,
        lease: Duration,
    ) -> Result<(), MembershipError> {
        if let Some(node) = self.nodes.get_mut(&id.0) {
            node.added_as_voter = false;
            self.voters.insert(id.0);
        }
        if has_reachable_quorum(metrics, &self.voters, lease) {
            Ok(())
        } else {
            Err(MembershipError::QuorumUnreachable)
        }
    }

    /// Promotes a learner to a voter.
    ///
    /// Compat: as in etcd, the member's progress is checked before checking that it is a learner.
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
        reach.check_quorum(&self.voters)
    }

    /// Makes a pending voter a full voter, unless the resulting voters would lack a reachable
    /// quorum.
    pub(crate) fn give_vote(
        &mut self,
        reach: &VoterReach<'_>,
        id: MemberId,
    ) -> Result<(), MembershipError> {
        if !self.listed_voters.contains(&id.0) || !self.voters.insert(id.0) {
            return Err(MembershipError::NotFound);
        }
        if reach.has_reachable_quorum(&self.voters) {
            Ok(())
        } else {
            Err(MembershipError::QuorumUnreachable)
        }
    }

    /// Postpones a member's vote until the membership has its data mark. Each member that counts
    /// the vote then also knows which data directory may cast it.
    pub(crate) fn check_marked(&self, id: MemberId) -> Result<(), MembershipError> {
        let mark = self.nodes.get(&id.0).and_then(|node| node.data_mark);
        mark.map(drop).ok_or(MembershipError::Busy)
    }

    /// Removes a member. A learner or a pending voter can always be removed.
    pub(crate) fn remove(
        &mut self,
        reach: &VoterReach<'_>,
        id: MemberId,
    ) -> Result<(), MembershipError> {
        if self.nodes.remove(&id.0).is_none() {
            return Err(MembershipError::NotFound);
        }
        if !self.voters.contains(&id.0) {
            return Ok(());
        }
        if self.voters.len() == 1 {
            return Err(MembershipError::NotEnoughStarted);
        }
        let is_repair = reach.repaired_ids.is_some_and(|(old, _)| old == id.0);
        reach.check_removed(if is_repair { &self.voters } else { &self.listed_voters }, id.0)?;
        self.voters.remove(&id.0);
        reach.check_quorum(&self.voters)
    }

    /// Returns the member's node with its peer URLs replaced by `peer_urls`.
    pub(crate) fn node_with_peer_urls(
        &self,
        id: MemberId,
        peer_urls: &[String],
    ) -> Result<PeerNode, MembershipError> {
        let node = self.nodes.get(&id.0).ok_or(MembershipError::NotFound)?;
        self.check_peer_urls(id, peer_urls)?;
        Ok(PeerNode { peer_urls: peer_urls.to_vec(), ..node.clone() })
    }

    /// Returns the finished membership.
    pub(crate) fn finish(self) -> Result<Membership, MembershipError> {
        Membership::new(vec![self.voters], self.nodes)
            .map_err(|_| MembershipError::NotEnoughStarted)
    }

    /// Rejects peer URLs that another member already uses.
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
