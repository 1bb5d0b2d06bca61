//! etcd's strict reconfiguration checks, which run before a membership change.
//!
//! A voter is *reachable* if it acknowledged this leader within the lease. It is *settled* if it
//! has also known a leader for five seconds, because a member that has just started may fail again.
//!
//! Invariant: two sets of voters are checked. Clients see pending voters as voters, so etcd's rules
//! count them; enough of the actual voters must also be reachable. Must not know: how a change is
//! written.

use std::collections::BTreeSet;
use std::time::Duration;

use super::survey::MemberSurvey;
use crate::config::MembershipRules;
use crate::errors::MembershipError;
use crate::leadership::was_heard;
use crate::types::CoreMetrics;

/// How long a voter must have been connected to count as healthy. *Source*: etcd's
/// `HealthInterval`.
const SETTLED_AFTER: Duration = Duration::from_secs(5);

/// The leader's view of the voters.
pub(crate) struct VoterReach<'a> {
    pub(crate) metrics: &'a CoreMetrics,
    pub(crate) survey: &'a MemberSurvey,
    pub(crate) rules: MembershipRules,
    pub(crate) lease: Duration,
    /// The old and the new ID of the member in the running repair.
    pub(crate) repaired_ids: Option<(u64, u64)>,
}

/// Returns the number of voters that form a majority.
fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

impl VoterReach<'_> {
    fn is_reachable(&self, voter: u64) -> bool {
        is_reachable(self.metrics, voter, self.lease)
    }

    fn is_settled(&self, voter: u64) -> bool {
        let connected = || self.survey.is_connected_for(voter, SETTLED_AFTER);
        voter == self.metrics.id || (self.is_reachable(voter) && connected())
    }

    /// Rejects the change unless at least `needed` voters are reachable and have been connected
    /// long enough, after subtracting the `leaving` voters.
    fn check_settled(
        &self,
        voters: &BTreeSet<u64>,
        leaving: usize,
        needed: usize,
    ) -> Result<(), MembershipError> {
        let count = |counts: &dyn Fn(u64) -> bool| {
            voters.iter().filter(|voter| counts(**voter)).count().saturating_sub(leaving)
        };
        if !self.rules.strict || count(&|voter| self.is_settled(voter)) >= needed {
            Ok(())
        } else if count(&|voter| self.is_reachable(voter)) >= needed {
            Err(MembershipError::NotSettled)
        } else {
            Err(MembershipError::QuorumUnreachable)
        }
    }

    /// Checks that a quorum remains after adding a member, which is counted as an unreachable
    /// voter. A single-voter cluster can always add a member.
    ///
    /// Compat: etcd counts a new learner like a voter here.
    pub(crate) fn check_added(&self, listed_voters: &BTreeSet<u64>) -> Result<(), MembershipError> {
        match listed_voters.len() {
            1 => Ok(()),
            voters => self.check_settled(listed_voters, 0, quorum(voters + 1)),
        }
    }

    /// Checks that a quorum remains after removing a member. An unreachable voter or a non-voting
    /// member can always be removed.
    pub(crate) fn check_removed(
        &self,
        listed_voters: &BTreeSet<u64>,
        id: u64,
    ) -> Result<(), MembershipError> {
        if !listed_voters.contains(&id) || !self.is_reachable(id) {
            return Ok(());
        }
        self.check_settled(listed_voters, 1, quorum(listed_voters.len() - 1))
    }

    /// Checks, in strict mode, that a quorum of the future voters is currently reachable.
    pub(crate) fn check_quorum(&self, voters: &BTreeSet<u64>) -> Result<(), MembershipError> {
        if !self.rules.strict || self.has_reachable_quorum(voters) {
            Ok(())
        } else {
            Err(MembershipError::QuorumUnreachable)
        }
    }

    /// Returns whether a quorum of `voters` is reachable.
    pub(crate) fn has_reachable_quorum(&self, voters: &BTreeSet<u64>) -> bool {
        has_reachable_quorum(self.metrics, voters, self.lease)
    }
}

/// Returns whether the leader can reach a quorum of `voters`.
pub(crate) fn has_reachable_quorum(
    metrics: &CoreMetrics,
    voters: &BTreeSet<u64>,
    lease: Duration,
) -> bool {
    let reachable = voters.iter().filter(|voter| is_reachable(metrics, **voter, lease)).count();
    reachable >= quorum(voters.len())
}

fn is_reachable(metrics: &CoreMetrics, voter: u64, lease: Duration) -> bool {
    voter == metrics.id || was_heard(metrics, voter, lease)
}
