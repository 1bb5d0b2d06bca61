//! Lease expiry on the leader: renewals, deadlines and checkpoints.
//!
//! Invariants: only the leader keeps deadlines. A renewal is acknowledged only by a leader that a
//! quorum followed less than `LEASE_EXTENSION_MIN` ago, and a new leader adds at least that time to
//! every lease, so no renewed lease expires early. For the same reason, a checkpoint of the
//! remaining TTL, even one still in flight, is cleared through the log *before* the next renewal is
//! acknowledged. Only the task in `keeper`, which no caller can cancel, writes checkpoints. Revokes
//! and checkpoints carry the term and the log index at which they were decided, so they affect
//! neither another term nor a later lease with the same ID. Must not know: gRPC.

pub(crate) mod deadlines;
mod forward;
mod keeper;
mod renew;
pub(crate) mod succession;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use store::{AppliedBatch, LeaseId, Reader, Response};
use tokio::sync::{Notify, Semaphore};

use crate::clock::{Clock, Moment};
use deadlines::Deadlines;
pub(crate) use forward::ForwardQueue;
pub(crate) use keeper::run_expiry;
pub(crate) use renew::{LeaderCallHandler, renewal_batch_max};

/// The maximum number of batches of renewals that query the Raft core at a time. The core handles
/// queries before acknowledgements, so thousands of them would cost it the leadership.
const LEADERSHIP_CHECKS_MAX: usize = 16;

/// This member's state for expiring leases.
pub(crate) struct LeaseExpiry {
    deadlines: Mutex<Deadlines>,
    clock: Arc<dyn Clock>,
    /// Wakes waiting renewals when a revoke is applied, a checkpoint is decided or leadership
    /// changes.
    changed: Notify,
    handover_requested: Notify,
    handover_finished: Notify,
    /// The time at which the latest successful confirmation of this member's leadership began.
    confirmed_at: Mutex<Option<Moment>>,
    leadership_checks: Semaphore,
    forwarding_turns: Semaphore,
    /// The queue that all time-to-live requests share.
    queries: ForwardQueue,
    renewed: AtomicU64,
    expired: AtomicU64,
}

impl LeaseExpiry {
    /// Creates the state without any deadlines.
    pub(crate) fn new(clock: Arc<dyn Clock>, checkpoint_interval: Duration) -> Self {
        LeaseExpiry {
            deadlines: Mutex::new(Deadlines::new(checkpoint_interval)),
            clock,
            changed: Notify::new(),
            handover_requested: Notify::new(),
            handover_finished: Notify::new(),
            confirmed_at: Mutex::new(None),
            leadership_checks: Semaphore::new(LEADERSHIP_CHECKS_MAX),
            forwarding_turns: Semaphore::new(forward::TURNS_MAX),
            queries: ForwardQueue::default(),
            renewed: AtomicU64::new(0),
            expired: AtomicU64::new(0),
        }
    }

    /// Returns the number of renewals that this member handled as leader.
    pub(crate) fn renewed_total(&self) -> u64 {
        self.renewed.load(Ordering::Relaxed)
    }

    /// Returns the number of expired leases that this member revoked as leader.
    pub(crate) fn expired_total(&self) -> u64 {
        self.expired.load(Ordering::Relaxed)
    }

    /// Sets the deadlines of the leases that an applied batch granted, and wakes waiting tasks if
    /// the batch revoked a lease. Called in log order, before the proposers get their responses.
    pub(crate) fn on_applied(&self, batch: &AppliedBatch) {
        let mut revoked = false;
        for outcome in &batch.outcomes {
            match &outcome.result {
                Ok(Response::LeaseGrant { id, ttl }) => {
                    self.deadlines.lock().on_grant(*id, *ttl, self.clock.now());
                }
                Ok(Response::LeaseRevoke) => revoked = true,
                _ => {}
            }
        }
        if revoked {
            self.changed.notify_waiters();
        }
    }

    /// Returns all lease IDs, earliest expiry first. On a member that tracks no deadlines, they are
    /// ordered by ID.
    pub(crate) fn in_order_of_expiry(&self, reader: &Reader) -> Vec<LeaseId> {
        let mut ids: Vec<LeaseId> = reader.leases().into_iter().map(|lease| lease.id).collect();
        let deadlines = self.deadlines.lock();
        ids.sort_by_key(|id| (deadlines.deadline(*id), *id));
        ids
    }
}
