//! Moves the leadership to a voter with a higher priority, away from a slow disk, and away from a
//! member that cannot reach the cluster's source.
//!
//! Invariant: the leadership moves only to a voter that has been strictly better for a while, so it
//! cannot alternate between equal members. All times count election timeouts.

use std::time::Duration;

use proto::admin::MemberHealth;
use raft_proto::peer::Inquiry;
use store::MemberId;

use super::observe::health_of;
use crate::member::Member;
use crate::member::membership::voter_ids;

/// The time between two surveys of the members.
const SURVEY_INTERVAL: u32 = 3;
/// The number of surveys in a row in which a voter must be the best.
const SURVEYS_BEFORE_MOVE: u32 = 5;
/// The number by which slow intervals must outnumber fast ones before a disk counts as slow.
const SLOW_INTERVALS: u32 = 15;
/// The time for which a disk first counts as slow. It doubles each time, because a disk may be slow
/// only while its member leads.
const PENALTY_MIN: u32 = 300;
const PENALTY_MAX: u32 = 86_400;

/// The observations of one leader in one term.
#[derive(Default)]
pub(super) struct LeaderPlacement {
    steps: u32,
    /// The applied index at the previous survey, which a successor must have reached.
    index: u64,
    successor: Option<u64>,
    surveys_won: u32,
}

impl LeaderPlacement {
    pub(super) async fn step(&mut self, leader: &Member) {
        self.steps = (self.steps + 1) % SURVEY_INTERVAL;
        let voters = voter_ids(leader);
        if (self.steps != 0 && !leader.follower.lacks_source()) || voters.len() < 2 {
            return;
        }
        let reports = leader.collect_reports(Inquiry::default()).await;
        let index = std::mem::replace(&mut self.index, leader.reader.applied_index());
        let current = voters.into_iter().filter(|id| leader.consensus.agrees(MemberId(*id), index));
        let current = current.filter(|id| leader.consensus.has_space_to_lead(MemberId(*id)));
        let candidates = current.filter_map(|id| Some((id, health_of(&reports, id)?)));
        let Some(successor) = self.choose(&leader.health_report(), candidates).map(MemberId) else {
            return;
        };
        tracing::info!(%successor, "another member has a higher leader priority, a faster disk or the source");
        leader.leases().hand_over(leader).await;
        if let Err(error) = leader.consensus.transfer_leader(Some(successor)).await {
            tracing::warn!(%successor, %error, "failed to transfer the leadership");
        }
    }

    /// Evaluates one survey, and returns the member to which the leadership should move now.
    fn choose<'a>(
        &mut self,
        own: &MemberHealth,
        candidates: impl Iterator<Item = (u64, &'a MemberHealth)>,
    ) -> Option<u64> {
        let rank = |it: &MemberHealth| (!it.lacks_source, !it.disk_is_slow, it.leader_priority);
        let better = candidates
            .filter(|(_, it)| it.damage.is_empty() && !it.disk_hangs && rank(it) > rank(own));
        let best = better.max_by_key(|(id, it)| (rank(it), Some(*id) == self.successor));
        // The leader has lacked the source for a while already, and no member can serve meanwhile.
        let is_urgent = best.is_some_and(|(_, it)| own.lacks_source && !it.lacks_source);
        let best = best.map(|it| it.0);
        self.surveys_won =
            if best.is_some() && best == self.successor { self.surveys_won + 1 } else { 1 };
        self.successor = best;
        self.successor.take_if(|_| is_urgent || self.surveys_won >= SURVEYS_BEFORE_MOVE)
    }
}

/// Decides from the durations of syncs whether a disk is persistently slow.
pub(super) struct SlowDiskDetector {
    threshold: Duration,
    /// The number of syncs and their total duration at the previous observation.
    previous: (u64, u64),
    score: u32,
    penalty: u32,
    penalty_left: u32,
}

impl SlowDiskDetector {
    pub(super) fn new(threshold: Duration) -> Self {
        Self { threshold, previous: (0, 0), score: 0, penalty: PENALTY_MIN / 2, penalty_left: 0 }
    }

    /// Takes the totals at the end of an interval, and returns whether the disk counts as slow.
    pub(super) fn observe(&mut self, syncs: u64, total_ns: u64) -> bool {
        let (syncs_before, ns_before) = std::mem::replace(&mut self.previous, (syncs, total_ns));
        match (total_ns - ns_before).checked_div(syncs - syncs_before).map(Duration::from_nanos) {
            Some(mean) if mean > self.threshold => {
                self.score = (self.score + 1).min(SLOW_INTERVALS)
            }
            Some(_) => self.score = self.score.saturating_sub(1),
            None => {}
        }
        if self.score == SLOW_INTERVALS {
            if self.penalty_left == 0 {
                self.penalty = (self.penalty * 2).min(PENALTY_MAX);
            }
            self.penalty_left = self.penalty;
        } else {
            self.penalty_left = self.penalty_left.saturating_sub(1);
        }
        self.penalty_left > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leadership_moves_only_to_a_voter_that_stays_strictly_better() {
        let health = |leader_priority, disk_is_slow| MemberHealth {
            leader_priority,
            disk_is_slow,
            ..Default::default()
        };
        let first_move = |own, other: MemberHealth, is_up: fn(u32) -> bool| {
            let mut placement = LeaderPlacement::default();
            (1..100).find(|at| {
                placement.choose(&own, is_up(*at).then_some((7, &other)).into_iter()).is_some()
            })
        };
        assert_eq!(first_move(health(0, false), health(1, false), |_| true), Some(5));
        assert_eq!(first_move(health(9, true), health(-1, false), |_| true), Some(5));
        assert_eq!(first_move(health(0, false), health(1, false), |at| at % 5 > 0), None);
        assert_eq!(first_move(health(0, false), health(9, true), |_| true), None);
        assert_eq!(first_move(health(0, true), health(0, true), |_| true), None);
        let cut_off = |priority| MemberHealth { lacks_source: true, ..health(priority, false) };
        assert_eq!(first_move(cut_off(9), health(0, true), |_| true), Some(1));
        assert_eq!(first_move(health(0, true), cut_off(9), |_| true), None);
        assert_eq!(first_move(cut_off(0), cut_off(0), |_| true), None);
    }

    #[test]
    fn disk_is_slow_only_if_that_persists_and_for_twice_as_long_the_next_time() {
        let (mut detector, mut totals) = (SlowDiskDetector::new(Duration::from_nanos(100)), (0, 0));
        let mut count_slow = |intervals: u32, sync_ns: u64| {
            let observe = |_: &u32| {
                totals = (totals.0 + 1, totals.1 + sync_ns);
                detector.observe(totals.0, totals.1)
            };
            (0..intervals).filter(observe).count()
        };
        assert_eq!(count_slow(14, 9000) + count_slow(100, 1), 0);
        assert_eq!(count_slow(15, 101) + count_slow(1000, 1), 300);
        assert_eq!(count_slow(15, 101) + count_slow(1000, 1), 600);
    }
}
