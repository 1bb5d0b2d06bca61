//! Tracks when each lease expires on the leader's clock. The code is pure: the time is passed as an
//! argument.
//!
//! Invariants: deadlines exist only while this member is the leader (`term` is set). The store
//! decides whether a lease exists: a deadline without a lease is dropped when it is found, and a
//! lease without a deadline gets one when it is granted or when this member becomes the leader.
//! Must not know: the log, sockets, which lease has which keys.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use store::LeaseId;

use crate::clock::Moment;
use crate::limits::LEASE_REVOKE_RETRY;

/// A lease as stored when a leader's term starts.
#[derive(Debug, Clone, Copy)]
pub(crate) struct KnownLease {
    /// The lease ID.
    pub(crate) id: LeaseId,
    /// The TTL that the lease was granted with, in seconds.
    pub(crate) granted_ttl_s: i64,
    /// The checkpointed remaining time in seconds; 0 when there is none.
    pub(crate) remaining_ttl_s: i64,
}

/// The result of trying to renew a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Renewal {
    /// This member is not the leader.
    NotLeading,
    /// There is no deadline for this lease (yet).
    Unknown,
    /// The lease has expired and is being revoked.
    Expired,
    /// A checkpoint of the remaining TTL is being written to the log, or was written since the
    /// caller last checked. The renewal must clear that checkpoint afterwards, or a new leader
    /// would expire the renewed lease early.
    Checkpointing,
    /// The lease was renewed and its deadline extended.
    Renewed,
}

#[derive(Debug, Clone, Copy)]
struct Deadline {
    at: Moment,
    ttl: Duration,
    /// When the expiry scan next checks this lease: at the deadline `at`, or later once a revoke
    /// was attempted.
    scan_at: Moment,
    checkpoint_at: Option<Moment>,
    checkpoints: Checkpoints,
}

impl Deadline {
    /// Records that a checkpoint is issued, and returns the remaining TTL in seconds for the log. A
    /// later renewal must clear the checkpoint.
    fn issue_checkpoint(&mut self, remaining: Duration) -> i64 {
        self.checkpoints.issued += 1;
        self.checkpoints.in_flight = true;
        remaining.as_millis().div_ceil(1000) as i64
    }
}

/// Counts the checkpoints of a lease that were issued and cleared.
#[derive(Debug, Clone, Copy, Default)]
struct Checkpoints {
    issued: u32,
    /// The number of the latest checkpoint that a renewal has cleared.
    cleared: u32,
    /// Whether the latest checkpoint is still in flight, so that it may or may not be in the log.
    in_flight: bool,
}

/// The deadlines of all leases, kept by the leader.
#[derive(Debug)]
pub(crate) struct Deadlines {
    checkpoint_interval: Duration,
    term: Option<u64>,
    by_id: HashMap<LeaseId, Deadline>,
    scans: BTreeSet<(Moment, LeaseId)>,
    checkpoints: BTreeSet<(Moment, LeaseId)>,
}

fn seconds(seconds: i64) -> Duration {
    Duration::from_secs(u64::try_from(seconds).unwrap_or(0))
}

impl Deadlines {
    /// Creates an empty set of deadlines. Leases that are not renewed are checkpointed every
    /// `checkpoint_interval`, and short leases more often.
    pub(crate) fn new(checkpoint_interval: Duration) -> Self {
        Deadlines {
            checkpoint_interval,
            term: None,
            by_id: HashMap::new(),
            scans: BTreeSet::new(),
            checkpoints: BTreeSet::new(),
        }
    }

    /// Returns the term in which this member is the leader and tracks deadlines, if any.
    pub(crate) fn term(&self) -> Option<u64> {
        self.term
    }

    /// Starts a term as leader. Every lease gets its checkpointed remaining TTL (or its full TTL)
    /// plus `extend`, because its holder could not reach a leader for that long.
    pub(crate) fn start_term(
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
        }
    }

    /// Drops all deadlines: the next leader tracks them from now on.
    pub(crate) fn end_term(&mut self) {
        *self = Deadlines::new(self.checkpoint_interval);
    }

    /// Sets the deadline of a newly granted lease. Does nothing if this member is not the leader.
    pub(crate) fn on_grant(&mut self, id: LeaseId, ttl_s: i64, now: Moment) {
        if self.term.is_some() {
            let ttl = seconds(ttl_s);
            self.set(id, now.plus(ttl), ttl, now);
        }
    }

    /// Returns the result that renewing the lease would have, without renewing it.
    pub(crate) fn may_renew(&self, id: LeaseId, now: Moment) -> Renewal {
        match (self.term, self.by_id.get(&id)) {
            (None, _) => Renewal::NotLeading,
            (_, None) => Renewal::Unknown,
            (_, Some(deadline)) if deadline.at <= now => Renewal::Expired,
            (_, Some(deadline)) if deadline.checkpoints.in_flight => Renewal::Checkpointing,
            _ => Renewal::Renewed,
        }
    }

    /// Returns the number of checkpoints issued for a lease, and whether the log may contain one
    /// that no renewal has cleared.
    pub(crate) fn checkpoint_status(&self, id: LeaseId) -> (u32, bool) {
        let checkpoints = self.by_id.get(&id).map(|deadline| deadline.checkpoints);
        let Checkpoints { issued, cleared, .. } = checkpoints.unwrap_or_default();
        (issued, issued != cleared)
    }

    /// Resets the deadline of a lease to its full TTL from `now`. The caller must already have
    /// cleared the first `cleared` checkpoints in the log.
    pub(crate) fn renew(&mut self, id: LeaseId, cleared: u32, now: Moment) -> Renewal {
        let result = self.may_renew(id, now);
        let (Renewal::Renewed, Some(deadline)) = (result, self.by_id.get_mut(&id)) else {
            return result;
        };
        if deadline.checkpoints.issued != cleared {
            return Renewal::Checkpointing;
        }
        deadline.checkpoints.cleared = cleared;
        let ttl = deadline.ttl;
        self.set(id, now.plus(ttl), ttl, now);
        result
    }

    /// Marks the checkpoints issued for these leases in `term` as settled: each is in the log, will
    /// never be, or is ordered before any later proposal.
    pub(crate) fn settle_checkpoints(&mut self, term: u64, ids: &[LeaseId]) {
        if self.term == Some(term) {
            for id in ids {
                if let Some(deadline) = self.by_id.get_mut(id) {
                    deadline.checkpoints.in_flight = false;
                }
            }
        }
    }

    /// Returns the time until a lease expires, or zero if it has expired.
    pub(crate) fn remaining(&self, id: LeaseId, now: Moment) -> Option<Duration> {
        self.by_id.get(&id).map(|deadline| now.until(deadline.at))
    }

    /// Returns the time at which a lease expires.
    pub(crate) fn deadline(&self, id: LeaseId) -> Option<Moment> {
        self.by_id.get(&id).map(|deadline| deadline.at)
    }

    /// Returns at most `limit` expired leases. Each is returned again after a delay, in case its
    /// revoke failed.
    pub(crate) fn expired(&mut self, now: Moment, limit: usize) -> Vec<LeaseId> {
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
    pub(crate) fn all_checkpoints(&mut self, now: Moment) -> Vec<(LeaseId, i64)> {
        let mut all = Vec::new();
        for (id, deadline) in &mut self.by_id {
            let remaining = now.until(deadline.at);
            if !remaining.is_zero() && remaining + Duration::from_secs(1) <= deadline.ttl {
                all.push((*id, deadline.issue_checkpoint(remaining)));
            }
        }
        all.sort_unstable();
        all
    }

    /// Returns at most `limit` leases that are due for a checkpoint, each with its remaining TTL
    /// (in seconds, rounded up).
    pub(crate) fn due_checkpoints(&mut self, now: Moment, limit: usize) -> Vec<(LeaseId, i64)> {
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
                due.push((id, deadline.issue_checkpoint(remaining)));
            }
            self.schedule_checkpoint(id, now);
        }
        due
    }

    /// Drops the deadline of a lease that was revoked.
    pub(crate) fn forget(&mut self, id: LeaseId) {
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
        let checkpoints = old.map(|old| old.checkpoints).unwrap_or_default();
        let deadline = Deadline { at, ttl, scan_at: at, checkpoint_at: None, checkpoints };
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
        assert_eq!(deadlines.renew(LeaseId(1), 0, at(0)), Renewal::NotLeading);
        assert!(deadlines.expired(at(100), 10).is_empty());
    }

    #[test]
    fn a_lease_expires_at_its_deadline_and_renewal_extends_it() {
        let mut deadlines = leader_deadlines();
        deadlines.on_grant(LeaseId(1), 10, at(0));
        assert!(deadlines.expired(at(9), 10).is_empty());
        assert_eq!(deadlines.renew(LeaseId(1), 0, at(9)), Renewal::Renewed);
        assert!(deadlines.expired(at(18), 10).is_empty());
        assert_eq!(deadlines.expired(at(19), 10), [LeaseId(1)]);
        assert_eq!(deadlines.renew(LeaseId(1), 0, at(19)), Renewal::Expired);
        assert_eq!(deadlines.renew(LeaseId(2), 0, at(19)), Renewal::Unknown);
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
            assert_eq!(deadlines.renew(LeaseId(2), 0, at(s)), Renewal::Renewed);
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
        assert_eq!(deadlines.may_renew(LeaseId(1), at(5)), Renewal::Checkpointing);
        deadlines.settle_checkpoints(3, &[LeaseId(1)]);
        assert_eq!(deadlines.checkpoint_status(LeaseId(1)), (1, true), "a renewal clears it");
        assert_eq!(deadlines.all_checkpoints(at(10)).len(), 2, "lease 2 has expired");
    }

    #[test]
    fn a_renewal_waits_for_an_in_flight_checkpoint_and_clears_it() {
        let mut deadlines = leader_deadlines();
        deadlines.on_grant(LeaseId(1), 1000, at(0));
        assert_eq!(deadlines.checkpoint_status(LeaseId(1)), (0, false));
        assert_eq!(deadlines.due_checkpoints(at(300), 10), [(LeaseId(1), 700)]);
        assert_eq!(deadlines.may_renew(LeaseId(1), at(301)), Renewal::Checkpointing);
        assert_eq!(deadlines.renew(LeaseId(1), 0, at(301)), Renewal::Checkpointing);
        deadlines.settle_checkpoints(2, &[LeaseId(1)]);
        assert_eq!(deadlines.may_renew(LeaseId(1), at(301)), Renewal::Checkpointing);
        deadlines.settle_checkpoints(3, &[LeaseId(1)]);
        assert_eq!(deadlines.may_renew(LeaseId(1), at(301)), Renewal::Renewed);
        assert_eq!(deadlines.checkpoint_status(LeaseId(1)), (1, true));
        // A renewal that began before this checkpoint has not cleared it.
        assert_eq!(deadlines.renew(LeaseId(1), 0, at(301)), Renewal::Checkpointing);
        assert_eq!(deadlines.renew(LeaseId(1), 1, at(301)), Renewal::Renewed);
        assert_eq!(deadlines.checkpoint_status(LeaseId(1)), (1, false));
        assert_eq!(deadlines.remaining(LeaseId(1), at(301)), Some(Duration::from_secs(1000)));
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
