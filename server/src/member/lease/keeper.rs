//! The leader's task for leases: sets deadlines for a new term, expires leases, writes checkpoints.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use proto::etcdserverpb::{LeaseCheckpoint, LeaseCheckpointRequest, LeaseRevokeRequest};
use raft_proto::log::command;
use store::LeaseId;
use tokio::time::MissedTickBehavior;

use super::LeaseExpiry;
use super::deadlines::KnownLease;
use super::succession::{Fence, new_term_extension};
use crate::limits::{LEASE_HANDOVER_TIMEOUT, LEASE_REVOKES_IN_FLIGHT_MAX, LEASE_SCAN_INTERVAL};
use crate::member::Member;
use crate::member::auth::{Caller, CallerIdentity};
use crate::member::error::ServeError;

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
        let mut hands_over = false;
        tokio::select! {
            _ = stopped.wait_for(|stopped| *stopped) => return,
            changed = changes.changed() => if changed.is_err() { return },
            _ = ticks.tick() => {}
            _ = state_changes.changed(), if member.follower.is_active() => {}
            () = member.leases().handover_requested.notified() => hands_over = true,
        }
        if hands_over {
            member.leases().write_all_checkpoints(&member).await;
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
            // Only its successor ends the leases of a former primary, so they start again.
            (Some(_), _) if state.successor_id != 0 => {
                let now = member.leases().clock.now();
                let has_expired = !member.leases().deadlines.lock().expired(now, 1).is_empty();
                if has_expired {
                    member.leases().end_term();
                }
            }
            (Some(term), _) => member.leases().scan(&member, term).await,
        }
    }
}

impl Fence {
    /// Order: the caller reads the deadlines afterwards, when they have all grants up to the index.
    fn now(member: &Member, term: u64) -> Self {
        let version = member.reader().state_machine_version();
        Self::new(term, version, member.consensus().metrics().applied_index)
    }

    async fn propose(self, member: &Member, request: command::Request) -> Result<(), ServeError> {
        let identity = CallerIdentity::default();
        member
            .propose_with_fences(&identity, &Caller::member(), request, self.term, self.index)
            .await
            .map(drop)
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
        let extension = new_term_extension(member.config().election_timeout);
        deadlines.start_term(term, known, extension, self.clock.now());
        drop(deadlines);
        self.changed.notify_waiters();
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
                let fence = Fence::now(member, term);
                let (now, free) = (self.clock.now(), window - revokes.len());
                let expired = self.deadlines.lock().expired(now, free);
                has_more = expired.len() == free && now < end;
                revokes.extend(expired.into_iter().map(|id| self.revoke(member, id, fence)));
            }
            // A revoke without a response must not block the task: it is tried again later.
            let finished = tokio::time::timeout(LEASE_SCAN_INTERVAL, revokes.next()).await;
            if !matches!(finished, Ok(Some(()))) {
                return;
            }
        }
    }

    async fn revoke(&self, member: &Member, id: LeaseId, fence: Fence) {
        if member.reader().lease(id).is_some() {
            let request = LeaseRevokeRequest { id: id.0 };
            let request = command::Request::LeaseRevoke(request);
            match fence.propose(member, request).await {
                Ok(()) => drop(self.expired.fetch_add(1, Ordering::Relaxed)),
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
        let fence = Fence::now(member, term);
        let now = self.clock.now();
        let count_max = member.tuning.lease_checkpoints_per_command_max;
        let due = self.deadlines.lock().due_checkpoints(now, count_max);
        self.write_round(member, fence, &due).await;
    }

    /// Has the remaining time of every lease written to the log, for the next leader. Does nothing
    /// on a follower.
    ///
    /// *Cancellation*: the leader's task still writes the checkpoints, as it does after a timeout.
    pub(crate) async fn hand_over(&self, member: &Member) {
        if !member.leadership().is_leader {
            return;
        }
        let finished = self.handover_finished.notified();
        self.handover_requested.notify_one();
        // A member without a quorum must still be able to stop. Its leases then restart without
        // these checkpoints.
        if tokio::time::timeout(LEASE_HANDOVER_TIMEOUT, finished).await.is_err() {
            let leases = self.deadlines.lock().len();
            tracing::warn!(leases, "failed to checkpoint some leases");
        }
    }

    async fn write_all_checkpoints(&self, member: &Member) {
        let term = self.deadlines.lock().term();
        if let Some(term) = term {
            let fence = Fence::now(member, term);
            let all = self.deadlines.lock().all_checkpoints(self.clock.now());
            self.write_round(member, fence, &all).await;
        }
        self.handover_finished.notify_waiters();
    }

    /// Writes a round of checkpoints, and then lets the renewals of these leases continue.
    async fn write_round(&self, member: &Member, fence: Fence, due: &[(LeaseId, i64)]) {
        if due.is_empty() {
            return;
        }
        for chunk in due.chunks(member.tuning.lease_checkpoints_per_command_max) {
            let checkpoints = chunk
                .iter()
                .map(|&(LeaseId(id), remaining_ttl)| LeaseCheckpoint { id, remaining_ttl })
                .collect();
            let request = command::Request::LeaseCheckpoint(LeaseCheckpointRequest { checkpoints });
            if let Err(error) = fence.propose(member, request).await {
                tracing::debug!(%error, "checkpoint of leases failed");
                break;
            }
        }
        self.deadlines.lock().settle_checkpoints();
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
