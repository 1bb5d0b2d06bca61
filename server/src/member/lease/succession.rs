//! The rules that keep a lease safe from a previous leader's renewals, and from late commands.
//!
//! Must not know: the member. All inputs are arguments.

use std::time::Duration;

use store::limits::LEASE_FENCE_VERSION;

use crate::clock::Moment;
use crate::limits::LEASE_EXTENSION_MIN;

/// The point in the log at which the leader takes a decision on leases.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Fence {
    /// The only term in which the command takes effect.
    pub term: u64,
    /// The command spares the leases that were granted after this index. 0 spares no lease.
    pub index: u64,
}

impl Fence {
    /// Returns the fence for a decision that is based on the entries up to `applied_index`.
    pub fn new(term: u64, state_machine_version: u32, applied_index: u64) -> Self {
        let index = if state_machine_version >= LEASE_FENCE_VERSION { applied_index } else { 0 };
        Self { term, index }
    }
}

/// Returns the time that a new leader adds to every lease. It covers the time without a leader, and
/// the renewals that the previous leader accepted after it was cut off.
pub fn new_term_extension(election_timeout: Duration) -> Duration {
    election_timeout.max(LEASE_EXTENSION_MIN)
}

/// Returns whether the leader's lease is recent enough for the extension of any next leader. That
/// lease lasts for almost this member's election timeout, which may be the longest.
pub fn may_rely_on_leader_lease(
    election_timeout: Duration,
    confirmed_at: Option<Moment>,
    now: Moment,
) -> bool {
    election_timeout <= LEASE_EXTENSION_MIN
        || confirmed_at.is_some_and(|at| at.until(now) < LEASE_EXTENSION_MIN)
}
