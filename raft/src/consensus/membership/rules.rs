//! etcd's strict checks before a membership change.
//!
//! A voter *answers* when it acknowledged this leader within the lease. It is *settled* when it has
//! also known a leader for five seconds: what just started may just as well go again.
//!
//! Invariant: two sets of voters are checked. Clients see pending voters as voters, so etcd's rules
//! count them; enough of the actual voters must also be reachable.
//! Must not know: how a change is written.

use std::collections::BTreeSet;
use std::time::Duration;

use super::survey::MemberSurvey;
use crate::config::MembershipRules;
use crate::errors::MembershipError;
use crate::leadership::was_heard;
use crate::types::CoreMetrics;

/// How long a voter has been connected when it counts. *Source*: etcd's `HealthInterval`.
const SETTLED_AFTER: Duration = Duration::from_secs(5);

/// The leader's view of the voters.
pub(crate) struct VoterReach<'a> {
    pub(crate) metrics: &'a CoreMetrics,
    pub(crate) survey: &'a MemberSurvey,
    pub(crate) rules: MembershipRules,
    pub(crate) lease: Duration,
}

/// How many voters a decision takes.
fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

impl VoterReach<'_> {
    fn answers(&self, voter: u64) -> bool {
        answers(self.metrics, voter, self.lease)
    }

    fn is_settled(&self, voter: u64) -> bool {
        let connected = || self.survey.is_connected_for(voter, SETTLED_AFTER);
        voter == self.metrics.id || (self.answers(voter) && connected())
    }

    /// Refuses unless `needed` of the voters are settled, `leaving` of them not counted.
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
        } else if count(&|voter| self.answers(voter)) >= needed {
            Err(MembershipError::NotSettled)
        } else {
            Err(MembershipError::OutOfReach)
        }
    }

    /// One member more, counted as a voter that does not answer. A sole voter may always add one.
    ///
    /// Compat: etcd counts a learner like a voter here.
    pub(crate) fn check_added(&self, listed_voters: &BTreeSet<u64>) -> Result<(), MembershipError> {
        match listed_voters.len() {
            1 => Ok(()),
            voters => self.check_settled(listed_voters, 0, quorum(voters + 1)),
        }
    }

    /// A voter that does not answer may always go, and so may a member without a vote.
    pub(crate) fn check_removed(
        &self,
        listed_voters: &BTreeSet<u64>,
        id: u64,
    ) -> Result<(), MembershipError> {
        if !listed_voters.contains(&id) || !self.answers(id) {
            return Ok(());
        }
        self.check_settled(listed_voters, 1, quorum(listed_voters.len() - 1))
    }

    /// The members that will have a vote can decide now.
    pub(crate) fn check_deciding(&self, voters: &BTreeSet<u64>) -> Result<(), MembershipError> {
        if !self.rules.strict || self.can_decide(voters) {
            Ok(())
        } else {
            Err(MembershipError::OutOfReach)
        }
    }

    /// Whether enough of these voters answer for a decision.
    pub(crate) fn can_decide(&self, voters: &BTreeSet<u64>) -> bool {
        can_decide(self.metrics, voters, self.lease)
    }
}

/// Whether enough of these voters answer the leader for a decision.
pub(crate) fn can_decide(metrics: &CoreMetrics, voters: &BTreeSet<u64>, lease: Duration) -> bool {
    let answering = voters.iter().filter(|voter| answers(metrics, **voter, lease)).count();
    answering >= quorum(voters.len())
}

fn answers(metrics: &CoreMetrics, voter: u64, lease: Duration) -> bool {
    voter == metrics.id || was_heard(metrics, voter, lease)
}
