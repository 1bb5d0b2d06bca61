//! Tracks when each lease expires on the leader's clock. The code is pure: the time is passed as an
//! argument.
//!
//! Invariants: deadlines exist only while this member is the leader (`term` is set). The store
//! decides whether a lease exists: a deadline without a lease is dropped when it is found, and a
//! lease without a deadline gets one when it is granted or when this member becomes the leader.
//! Checkpoints are issued in numbered rounds, and a round is settled before the next is issued.
//! Must not know: the log, sockets, which lease has which keys.

use std::collections::{BTreeSet, HashMap};
use std::hash::{Hash, Hasher};
use std::time::Duration;

use store::LeaseId;

use crate::clock::Moment;
use crate::limits::LEASE_REVOKE_RETRY;

/// A lease as stored when a leader's term starts.
#[derive(Debug, Clone, Copy)]
pub struct KnownLease {
    /// The lease ID.
    pub id: LeaseId,
    /// The TTL that the lease was granted with, in seconds.
    pub granted_ttl_s: i64,
    /// The checkpointed remaining time in seconds; 0 when there is none.
    pub remaining_ttl_s: i64,
}

/// The result of trying to renew a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Renewal {
    /// This member is not the leader.
    NotLeading,
    /// There is no deadline for this lease (yet).
    Unknown,
    /// The lease has expired and is being revoked.
    Expired,
    /// The deadline was extended, but an earlier checkpoint is still being written. The renewal
    /// must try again once that round is settled.
    Checkpointing,
    /// The deadline was extended, but the log may hold an earlier checkpoint. The renewal must
    /// clear it before it is acknowledged, or a new leader would expire the lease early.
    Checkpointed {
        /// The term in which the checkpoint must be cleared.
        term: u64,
        /// The round that issued the checkpoint.
        round: u64,
    },
    /// The deadline was extended, and the renewal may be acknowledged.
    Renewed,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Deadline {
    at: Moment,
    ttl: Duration,
    /// When the expiry scan next checks this lease: at the deadline `at`, or later once a revoke
    /// was attempted.
    scan_at: Moment,
    checkpoint_at: Option<Moment>,
    /// The round of the latest checkpoint, unless a renewal has cleared it.
    uncleared_round: Option<u64>,
}

impl Deadline {
    /// Records that a checkpoint is issued, and returns the remaining TTL in seconds for the log. A
    /// later renewal must clear the checkpoint.
    fn issue_checkpoint(&mut self, round: u64, remaining: Duration) -> i64 {
        self.uncleared_round = Some(round);
        remaining.as_millis().div_ceil(1000) as i64
    }
}

/// The deadlines of all leases, kept by the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Deadlines {
    checkpoint_interval: Duration,
    term: Option<u64>,
    by_id: HashMap<LeaseId, Deadline>,
    scans: BTreeSet<(Moment, LeaseId)>,
    checkpoints: BTreeSet<(Moment, LeaseId)>,
    /// The number of the round of checkpoints that is being issued or written, or comes next. It
    /// never repeats, also across terms.
    round: u64,
}

impl Hash for Deadlines {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let Self { checkpoint_interval, term, by_id, scans, checkpoints, round } = self;
        (checkpoint_interval, term, scans, checkpoints, round).hash(hasher);
        scans.iter().for_each(|(_, id)| by_id.get(id).hash(hasher));
    }
}

fn seconds(seconds: i64) -> Duration {
    Duration::from_secs(u64::try_from(seconds).unwrap_or(0))
}

impl Deadlines {
    /// Creates an empty set of deadlines. Leases that are not renewed are checkpointed every
    /// `checkpoint_interval`, and short leases more often.
    pub fn new(checkpoint_interval: Duration) -> Self {
        Deadlines {
            checkpoint_interval,
            term: None,
            by_id: HashMap::new(),
            scans: BTreeSet::new(),
            checkpoints: BTreeSet::new(),
            round: 0,
        }
    }

    /// Returns the term in which this member is the leader and tracks deadlines, if any.
    pub fn term(&self) -> Option<u64> {
        self.term
    }

    /// Starts a term as leader. Every lease gets its checkpointed remaining TTL (or its full TTL)
    /// plus `extend`, because its holder could not reach a leader for that long.
    pub fn start_term(
        &mut self,
        term: u64,
        leases: impl Iterator<Item = KnownLease>,
        extend: Duration,
        now: Moment,
    ) {
        self.end_term();
        self.term = Some(term);
        for lease in leases {
            let remaining = match lease.remaining_ttl_s {
                0 => lease.granted_ttl_s,
                remaining => remaining,
            };
            let at = now.plus(seconds(remaining)).plus(extend);
            self.set(lease.id, at, seconds(lease.granted_ttl_s), now);
            if let Some(deadline) = self.by_id.get_mut(&lease.id) {
                deadline.uncleared_round = (lease.remaining_ttl_s > 0).then_some(self.round);
            }
        }
        self.settle_checkpoints();
    }

    /// Drops all deadlines: the next leader tracks them from now on.
    pub fn end_term(&mut self) {
        *self = Deadlines { round: self.round, ..Deadlines::new(self.checkpoint_interval) };
    }

    /// Sets the deadline of a newly granted lease. Does nothing if this member is not the leader.
    pub fn on_grant(&mut self, id: LeaseId, ttl_s: i64, now: Moment) {
        if self.term.is_some() {
            let ttl = seconds(ttl_s);
            self.set(id, now.plus(ttl), ttl, now);
        }
    }

    /// Resets the deadline of a lease that has not expired to its full TTL from `now`.
    pub fn renew(&mut self, id: LeaseId, now: Moment) -> Renewal {
        let Some(term) = self.term else { return Renewal::NotLeading };
        let Some(deadline) = self.by_id.get(&id).copied() else { return Renewal::Unknown };
        if deadline.at <= now {
            return Renewal::Expired;
        }
        // The extension of a new term covers renewals that the previous leader still acknowledges.
        self.set(id, deadline.at.max(now.plus(deadline.ttl)), deadline.ttl, now);
        match deadline.uncleared_round {
            Some(round) if round == self.round => Renewal::Checkpointing,
            Some(round) => Renewal::Checkpointed { term, round },
            None => Renewal::Renewed,
        }
    }

    /// Renews a lease for an acknowledgement in `term`. A member that leads again may still have
    /// the deadlines of its earlier term, which lack the checkpoints of the leaders in between.
    pub fn renew_in_term(&mut self, term: u64, id: LeaseId, now: Moment) -> Renewal {
        if self.term == Some(term) { self.renew(id, now) } else { Renewal::NotLeading }
    }

    /// Records that the log has cleared a lease's checkpoint of this round.
    pub fn on_cleared(&mut self, id: LeaseId, round: u64) {
        if let Some(deadline) = self.by_id.get_mut(&id) {
            deadline.uncleared_round.take_if(|uncleared| *uncleared == round);
        }
    }

    /// Ends the current round: each of its checkpoints is in the log, will never be, or is ordered
    /// before any later proposal.
    pub fn settle_checkpoints(&mut self) {
        self.round += 1;
    }

    /// Returns the time until a lease expires, or zero if it has expired.
    pub(crate) fn remaining(&self, id: LeaseId, now: Moment) -> Option<Duration> {
        self.by_id.get(&id).map(|deadline| now.until(deadline.at))
    }

    /// Returns the time at which a lease expires.
    pub fn deadline(&self, id: LeaseId) -> Option<Moment> {
        self.by_id.get(&id).map(|deadline| deadline.at)
    }

    /// Returns at most `limit` expired leases. Each is returned again after a delay, in case its
    /// revoke failed.
    pub fn expired(&mut self, now: Moment, limit: usize) -> Vec<LeaseId> {
        let mut expired_ids = Vec::new();
        while expired_ids.len() < limit {
            let Some(&(at, id)) = self.scans.first() else { break };
            if at > now {
                break;
            }
            self.scans.pop_first();
            if let Some(deadline) = self.by_id.get_mut(&id) {
                deadline.scan_at = now.plus(LEASE_REVOKE_RETRY);
                self.scans.insert((deadline.scan_at, id));
                expired_ids.push(id);
            }
        }
        expired_ids
    }

    /// Returns the remaining TTL (in seconds, rounded up) of every lease that has used up at least
    /// a second. The caller writes these checkpoints to the log because another leader will soon
    /// take over.
    pub fn all_checkpoints(&mut self, now: Moment) -> Vec<(LeaseId, i64)> {
        let mut all = Vec::new();
        for (id, deadline) in &mut self.by_id {
            let remaining = now.until(deadline.at);
            if !remaining.is_zero() && remaining + Duration::from_secs(1) <= deadline.ttl {
                all.push((*id, deadline.issue_checkpoint(self.round, remaining)));
            }
        }
        all.sort_unstable();
        all
    }

    /// Returns at most `limit` leases that are due for a checkpoint, each with its remaining TTL
    /// (in seconds, rounded up).
    pub fn due_checkpoints(&mut self, now: Moment, limit: usize) -> Vec<(LeaseId, i64)> {
        let mut due = Vec::new();
        while due.len() < limit {
            let Some(&(at, id)) = self.checkpoints.first() else { break };
            if at > now {
                break;
            }
            self.checkpoints.pop_first();
            let Some(deadline) = self.by_id.get_mut(&id) else { continue };
            deadline.checkpoint_at = None;
            let remaining = now.until(deadline.at);
            if remaining.is_zero() {
                continue;
            }
            if remaining < deadline.ttl {
                due.push((id, deadline.issue_checkpoint(self.round, remaining)));
            }
            self.schedule_checkpoint(id, now);
        }
        due
    }

    /// Drops the deadline of a lease that was revoked.
    pub fn forget(&mut self, id: LeaseId) {
        if let Some(deadline) = self.by_id.remove(&id) {
            self.scans.remove(&(deadline.scan_at, id));
            if let Some(at) = deadline.checkpoint_at {
                self.checkpoints.remove(&(at, id));
            }
        }
    }

    /// Drops the deadlines of all leases that do not exist any more.
    pub(crate) fn retain(&mut self, exists: impl Fn(LeaseId) -> bool) {
        let gone: Vec<LeaseId> = self.by_id.keys().copied().filter(|id| !exists(*id)).collect();
        for id in gone {
            self.forget(id);
        }
    }

    /// Returns the number of tracked deadlines.
    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    fn set(&mut self, id: LeaseId, at: Moment, ttl: Duration, now: Moment) {
        assert!(self.term.is_some(), "lease {id} gets a deadline on a member that does not lead");
        let old = self.by_id.get(&id).copied();
        if let Some(old) = old {
            self.scans.remove(&(old.scan_at, id));
            if let Some(at) = old.checkpoint_at {
                self.checkpoints.remove(&(at, id));
            }
        }
        let uncleared_round = old.and_then(|old| old.uncleared_round);
        let deadline = Deadline { at, ttl, scan_at: at, checkpoint_at: None, uncleared_round };
        self.by_id.insert(id, deadline);
        self.scans.insert((at, id));
        assert_eq!(self.scans.len(), self.by_id.len(), "scans and deadlines after lease {id}");
        self.schedule_checkpoint(id, now);
    }

    /// Schedules a checkpoint after half of the remaining TTL. A client that renews after a third
    /// of the TTL causes no checkpoints, and a leader crash at most doubles the remaining TTL.
    fn schedule_checkpoint(&mut self, id: LeaseId, now: Moment) {
        let Some(deadline) = self.by_id.get_mut(&id) else { return };
        let remaining = now.until(deadline.at);
        let wait = (remaining / 2).max(CHECKPOINT_WAIT_MIN).min(self.checkpoint_interval);
        if wait < remaining {
            let at = now.plus(wait);
            deadline.checkpoint_at = Some(at);
            self.checkpoints.insert((at, id));
        }
    }
}

/// The minimum delay between checkpoints of a lease, so that its last seconds do not each cost a
/// log entry.
const CHECKPOINT_WAIT_MIN: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::LEASE_CHECKPOINT_INTERVAL;

    fn at(s: u64) -> Moment {
        Moment(Duration::from_secs(s))
    }

    fn known(id: i64, granted_ttl_s: i64, remaining_ttl_s: i64) -> KnownLease {
        KnownLease { id: LeaseId(id), granted_ttl_s, remaining_ttl_s }
    }

    fn leader_deadlines() -> Deadlines {
        let mut deadlines = Deadlines::new(LEASE_CHECKPOINT_INTERVAL);
        deadlines.start_term(3, std::iter::empty(), Duration::ZERO, at(0));
        deadlines
    }

    #[test]
    fn only_the_leader_tracks_lease_deadlines() {
        let mut deadlines = Deadlines::new(LEASE_CHECKPOINT_INTERVAL);
        deadlines.on_grant(LeaseId(1), 10, at(0));
        assert_eq!(deadlines.len(), 0);
        assert_eq!(deadlines.renew(LeaseId(1), at(0)), Renewal::NotLeading);
        assert!(deadlines.expired(at(100), 10).is_empty());
    }

    #[test]
    fn a_lease_expires_at_its_deadline_and_renewal_extends_it() {
        let mut deadlines = leader_deadlines();
        deadlines.on_grant(LeaseId(1), 10, at(0));
        assert!(deadlines.expired(at(9), 10).is_empty());
        assert_eq!(deadlines.renew(LeaseId(1), at(9)), Renewal::Renewed);
        assert!(deadlines.expired(at(18), 10).is_empty());
        assert_eq!(deadlines.expired(at(19), 10), [LeaseId(1)]);
        assert_eq!(deadlines.renew(LeaseId(1), at(19)), Renewal::Expired);
        assert_eq!(deadlines.renew(LeaseId(2), at(19)), Renewal::Unknown);
    }

    #[test]
    fn a_failed_revoke_is_retried_and_a_successful_one_is_not() {
        let mut deadlines = leader_deadlines();
        deadlines.on_grant(LeaseId(1), 2, at(0));
        assert_eq!(deadlines.expired(at(2), 10), [LeaseId(1)]);
        assert!(deadlines.expired(at(4), 10).is_empty());
        assert_eq!(deadlines.expired(at(5), 10), [LeaseId(1)]);
        deadlines.forget(LeaseId(1));
        assert!(deadlines.expired(at(100), 10).is_empty());
        assert_eq!(deadlines.len(), 0);
    }

    #[test]
    fn an_expiry_scan_returns_at_most_its_limit() {
        let mut deadlines = leader_deadlines();
        for id in 1..=10 {
            deadlines.on_grant(LeaseId(id), 2, at(0));
        }
        assert_eq!(deadlines.expired(at(2), 4).len(), 4);
        assert_eq!(deadlines.expired(at(2), 100).len(), 6);
    }

    #[test]
    fn a_new_leader_uses_the_checkpointed_ttl_plus_an_election_timeout() {
        let mut deadlines = Deadlines::new(LEASE_CHECKPOINT_INTERVAL);
        let leases = [known(1, 1000, 400), known(2, 1000, 0)];
        deadlines.start_term(4, leases.into_iter(), Duration::from_secs(1), at(50));
        assert_eq!(deadlines.remaining(LeaseId(1), at(50)), Some(Duration::from_secs(401)));
        assert_eq!(deadlines.remaining(LeaseId(2), at(50)), Some(Duration::from_secs(1001)));
        deadlines.end_term();
        assert_eq!(deadlines.remaining(LeaseId(1), at(50)), None);
    }

    #[test]
    fn long_leases_are_checkpointed_every_interval_and_more_often_near_expiry() {
        let mut deadlines = leader_deadlines();
        deadlines.on_grant(LeaseId(1), 1000, at(0));
        assert!(deadlines.due_checkpoints(at(299), 10).is_empty());
        assert_eq!(deadlines.due_checkpoints(at(300), 10), [(LeaseId(1), 700)]);
        assert_eq!(deadlines.due_checkpoints(at(600), 10), [(LeaseId(1), 400)]);
        assert_eq!(deadlines.due_checkpoints(at(800), 10), [(LeaseId(1), 200)]);
        assert_eq!(deadlines.due_checkpoints(at(900), 10), [(LeaseId(1), 100)]);
        assert!(deadlines.due_checkpoints(at(2000), 10).is_empty());
    }

    #[test]
    fn a_short_lease_is_checkpointed_at_half_its_ttl_unless_renewed() {
        let mut deadlines = leader_deadlines();
        deadlines.on_grant(LeaseId(1), 30, at(0));
        deadlines.on_grant(LeaseId(2), 30, at(0));
        for s in [10, 20] {
            assert_eq!(deadlines.renew(LeaseId(2), at(s)), Renewal::Renewed);
        }
        assert!(deadlines.due_checkpoints(at(14), 10).is_empty());
        assert_eq!(deadlines.due_checkpoints(at(15), 10), [(LeaseId(1), 15)]);
        assert_eq!(deadlines.due_checkpoints(at(23), 10), [(LeaseId(1), 7)]);
        assert_eq!(deadlines.due_checkpoints(at(28), 10), [(LeaseId(1), 2)]);
        assert!(deadlines.due_checkpoints(at(30), 10).is_empty());
    }

    #[test]
    fn an_outgoing_leader_checkpoints_the_remaining_ttl_of_every_lease() {
        let mut deadlines = leader_deadlines();
        deadlines.on_grant(LeaseId(1), 30, at(0));
        deadlines.on_grant(LeaseId(2), 10, at(0));
        deadlines.on_grant(LeaseId(3), 30, at(5));
        assert_eq!(deadlines.all_checkpoints(at(5)), [(LeaseId(1), 25), (LeaseId(2), 5)]);
        assert_eq!(deadlines.renew(LeaseId(1), at(5)), Renewal::Checkpointing);
        deadlines.settle_checkpoints();
        assert_eq!(deadlines.renew(LeaseId(1), at(5)), Renewal::Checkpointed { term: 3, round: 1 });
        assert_eq!(deadlines.all_checkpoints(at(10)).len(), 2, "lease 2 has expired");
    }

    #[test]
    fn a_renewal_waits_for_an_in_flight_checkpoint_and_clears_it() {
        let (mut deadlines, id) = (leader_deadlines(), LeaseId(1));
        deadlines.on_grant(id, 1000, at(0));
        assert_eq!(deadlines.due_checkpoints(at(300), 10), [(id, 700)]);
        assert_eq!(deadlines.renew(id, at(301)), Renewal::Checkpointing);
        assert_eq!(deadlines.remaining(id, at(301)), Some(Duration::from_secs(1000)));
        deadlines.settle_checkpoints();
        assert_eq!(deadlines.renew(id, at(301)), Renewal::Checkpointed { term: 3, round: 1 });
        // A renewal that began before the next checkpoint has not cleared that checkpoint.
        assert_eq!(deadlines.due_checkpoints(at(601), 10), [(id, 700)]);
        deadlines.settle_checkpoints();
        deadlines.on_cleared(id, 1);
        assert_eq!(deadlines.renew(id, at(602)), Renewal::Checkpointed { term: 3, round: 2 });
        deadlines.on_cleared(id, 2);
        assert_eq!(deadlines.renew(id, at(602)), Renewal::Renewed);
    }

    #[test]
    fn a_renewal_from_an_earlier_term_does_not_clear_the_checkpoint_of_another_leader() {
        let (mut deadlines, id) = (leader_deadlines(), LeaseId(1));
        deadlines.start_term(4, [known(1, 60, 30)].into_iter(), Duration::ZERO, at(0));
        assert_eq!(deadlines.renew(id, at(1)), Renewal::Checkpointed { term: 4, round: 1 });
        deadlines.start_term(6, [known(1, 60, 20)].into_iter(), Duration::ZERO, at(50));
        deadlines.on_cleared(id, 1);
        assert_eq!(deadlines.renew(id, at(51)), Renewal::Checkpointed { term: 6, round: 2 });
    }

    #[test]
    fn deadlines_of_revoked_leases_are_removed() {
        let mut deadlines = leader_deadlines();
        for id in 1..=5 {
            deadlines.on_grant(LeaseId(id), 5000, at(0));
        }
        deadlines.retain(|id| id == LeaseId(3));
        assert_eq!(deadlines.len(), 1);
        assert_eq!(deadlines.due_checkpoints(at(300), 10), [(LeaseId(3), 4700)]);
    }
}
