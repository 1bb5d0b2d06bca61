//! The leader's task for leases: sets deadlines for a new term, expires leases, writes checkpoints.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use proto::etcdserverpb::{LeaseCheckpoint, LeaseCheckpointRequest, LeaseRevokeRequest};
use proto::log::command;
use store::LeaseId;
use tokio::time::MissedTickBehavior;

use super::LeaseExpiry;
use super::deadlines::KnownLease;
use crate::limits::{
    LEASE_CHECKPOINTS_PER_COMMAND_MAX, LEASE_HANDOVER_TIMEOUT, LEASE_REVOKES_IN_FLIGHT_MAX,
    LEASE_SCAN_INTERVAL,
};
use crate::member::Member;

/// Deadlines of revoked leases are removed once the deadlines outnumber the leases by this many.
const SWEEP_SLACK: usize = 1024;

/// Expires and checkpoints leases whenever this member is the leader. Runs until the member stops.
pub(crate) async fn run_expiry(member: Arc<Member>) {
    let mut changes = member.consensus().leadership_changes();
    let mut ticks = tokio::time::interval(LEASE_SCAN_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut stopped = member.stopped();
    let (mut state_changes, mut phase_sequence) = (member.auth_changes(), 0);
    loop {
        tokio::select! {
            _ = stopped.wait_for(|stopped| *stopped) => return,
            changed = changes.changed() => if changed.is_err() { return },
            _ = ticks.tick() => {}
            _ = state_changes.changed(), if member.follower.is_active() => {}
        }
        // The deadlines of an earlier phase lack the renewals that went to the source.
        let state = member.reader().follow_state();
        if std::mem::replace(&mut phase_sequence, state.phase_sequence) != phase_sequence {
            member.leases().end_term();
        }
        let now = member.leadership();
        let term = member.leases().deadlines.lock().term();
        match ((now.is_leader && state.phase().is_writable()).then_some(now.term), term) {
            (None, None) => {}
            (None, Some(_)) => member.leases().end_term(),
            (Some(current), term) if term != Some(current) => {
                member.leases().end_term();
                member.leases().start_term(&member, current).await;
            }
            (Some(term), _) => member.leases().scan(&member, term).await,
        }
    }
}

impl LeaseExpiry {
    fn end_term(&self) {
        self.deadlines.lock().end_term();
        self.changed.notify_waiters();
    }

    /// Sets the deadlines of all leases at the start of a term as leader.
    ///
    /// Order: all entries of earlier terms are applied first. Otherwise an in-flight entry that
    /// clears a checkpoint would be missed, and a renewed lease would expire early.
    ///
    /// Each lease gets an extra election timeout. This covers the time without a leader, and
    /// renewals that the previous leader accepted until its leader lease ran out.
    async fn start_term(&self, member: &Member, term: u64) {
        // A leader that lost its quorum may resume in the same term while an earlier revoke is
        // still in flight: a new command is ordered after that revoke.
        let barrier = LeaseCheckpointRequest { checkpoints: Vec::new() };
        let barrier = command::Request::LeaseCheckpoint(barrier);
        if member.propose_fenced(barrier, term).await.is_err() {
            return;
        }
        let now = member.leadership();
        if (now.is_leader, now.term) != (true, term) {
            return;
        }
        // A grant applied meanwhile waits for this lock and is then given its own deadline.
        let mut deadlines = self.deadlines.lock();
        let leases = member.reader().leases();
        let known = leases.iter().map(|lease| KnownLease {
            id: lease.id,
            granted_ttl_s: lease.granted_ttl_s,
            remaining_ttl_s: lease.remaining_ttl_s,
        });
        deadlines.start_term(term, known, member.config().election_timeout, self.clock.now());
        drop(deadlines);
        tracing::info!(term, leases = leases.len(), "this leader now expires leases");
    }

    async fn scan(&self, member: &Member, term: u64) {
        self.sweep(member);
        self.revoke_expired(member, term).await;
        self.write_checkpoints(member, term).await;
    }

    /// Revokes expired leases as fast as the log accepts the commands. Starts no further revokes
    /// after one scan interval, so that checkpoints and leadership changes are still handled.
    async fn revoke_expired(&self, member: &Member, term: u64) {
        // Revokes count as pending writes, and must leave most of that limit to clients.
        let window = LEASE_REVOKES_IN_FLIGHT_MAX.min(member.config().limits.pending_writes / 4);
        let window = window.max(1);
        let end = self.clock.now().plus(LEASE_SCAN_INTERVAL);
        let mut revokes = FuturesUnordered::new();
        let mut has_more = true;
        loop {
            if has_more && revokes.len() <= window / 2 {
                let (now, free) = (self.clock.now(), window - revokes.len());
                let expired = self.deadlines.lock().expired(now, free);
                has_more = expired.len() == free && now < end;
                revokes.extend(expired.into_iter().map(|id| self.revoke(member, id, term)));
            }
            // A revoke without a response must not block the task: it is tried again later.
            let finished = tokio::time::timeout(LEASE_SCAN_INTERVAL, revokes.next()).await;
            if !matches!(finished, Ok(Some(()))) {
                return;
            }
        }
    }

    async fn revoke(&self, member: &Member, id: LeaseId, term: u64) {
        if member.reader().lease(id).is_some() {
            let request = LeaseRevokeRequest { id: id.0 };
            let request = command::Request::LeaseRevoke(request);
            match member.propose_fenced(request, term).await {
                Ok(_) => drop(self.expired.fetch_add(1, Ordering::Relaxed)),
                Err(error) => {
                    tracing::debug!(lease_id = %id, %error, "revoke of an expired lease failed");
                }
            }
        }
        // Order: a new grant of this id sets its deadline under the lock, after the store shows it.
        let mut deadlines = self.deadlines.lock();
        if member.reader().lease(id).is_none() {
            deadlines.forget(id);
        }
    }

    async fn write_checkpoints(&self, member: &Member, term: u64) {
        let now = self.clock.now();
        let due = self.deadlines.lock().due_checkpoints(now, LEASE_CHECKPOINTS_PER_COMMAND_MAX);
        self.write(member, term, &due).await;
    }

    /// Writes the remaining time of every lease to the log, for the next leader. Does nothing on a
    /// follower.
    pub(crate) async fn hand_over(&self, member: &Member) {
        let (term, all) = {
            let mut deadlines = self.deadlines.lock();
            let Some(term) = deadlines.term() else { return };
            (term, deadlines.all_checkpoints(self.clock.now()))
        };
        let writing = async {
            for chunk in all.chunks(LEASE_CHECKPOINTS_PER_COMMAND_MAX) {
                self.write(member, term, chunk).await;
            }
        };
        // A member without a quorum must still be able to stop. Its leases then restart without
        // these checkpoints.
        if tokio::time::timeout(LEASE_HANDOVER_TIMEOUT, writing).await.is_err() {
            tracing::warn!(leases = all.len(), "failed to checkpoint some leases");
        }
    }

    async fn write(&self, member: &Member, term: u64, due: &[(LeaseId, i64)]) {
        if due.is_empty() {
            return;
        }
        let ids: Vec<LeaseId> = due.iter().map(|(id, _)| *id).collect();
        let checkpoints = due
            .iter()
            .map(|(id, remaining_ttl)| LeaseCheckpoint { id: id.0, remaining_ttl: *remaining_ttl })
            .collect();
        let request = command::Request::LeaseCheckpoint(LeaseCheckpointRequest { checkpoints });
        if let Err(error) = member.propose_fenced(request, term).await {
            tracing::debug!(%error, "checkpoint of leases failed");
        }
        self.deadlines.lock().settle_checkpoints(term, &ids);
        self.changed.notify_waiters();
    }

    /// Bounds the number of stale deadlines. A revoked lease otherwise leaves its deadline behind
    /// until it would have expired.
    fn sweep(&self, member: &Member) {
        let kept = self.deadlines.lock().len();
        if kept <= SWEEP_SLACK {
            return;
        }
        let ids: HashSet<LeaseId> = member.reader().leases().iter().map(|lease| lease.id).collect();
        if kept > ids.len() + SWEEP_SLACK {
            // A lease granted after the list was taken is missing from it, so check the store
            // again.
            let exists = |id| ids.contains(&id) || member.reader().lease(id).is_some();
            self.deadlines.lock().retain(exists);
        }
    }
}
