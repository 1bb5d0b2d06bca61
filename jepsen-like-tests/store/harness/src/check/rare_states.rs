//! Counts the states that a run must reach before its verdict means much.
//!
//! Must not know: which results are correct.

use std::collections::{BTreeMap, HashSet};
use std::fmt;

use super::traffic::Evidence;

/// The number of requests in flight from which a round counts as crowded.
const CROWDED: u64 = 200;

/// A state that a run may miss without failing any check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RareState {
    OverlappingFault,
    MajorityLost,
    PauseAtStart,
    LeaderReplaced,
    SnapshotSent,
    Crowded,
    NotAccepted,
    Rejected,
    UnknownWithEffect,
    UnknownWithoutEffect,
    LargeValue,
    Comparison,
    LeaseExpired,
    LockHeld,
    LockHeldAfterRetry,
}

impl RareState {
    /// Each state, and its name in the plural.
    pub(super) const NAMES: [(Self, &'static str); 15] = [
        (Self::OverlappingFault, "faults during another fault"),
        (Self::MajorityLost, "faults that spared no majority"),
        (Self::PauseAtStart, "pauses of a starting member"),
        (Self::LeaderReplaced, "rounds that replaced the leader"),
        (Self::SnapshotSent, "snapshots for a lagging member"),
        (Self::Crowded, "rounds with hundreds of requests in flight"),
        (Self::NotAccepted, "writes that were not accepted"),
        (Self::Rejected, "rejected writes"),
        (Self::UnknownWithEffect, "unknown outcomes with an effect"),
        (Self::UnknownWithoutEffect, "unknown outcomes without an effect"),
        (Self::LargeValue, "large values"),
        (Self::Comparison, "transactions that only compare"),
        (Self::LeaseExpired, "expired leases"),
        (Self::LockHeld, "acquired locks"),
        (Self::LockHeldAfterRetry, "locks acquired by a repeated call"),
    ];
}

/// How often each rare state was reached.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(super) struct RareStates {
    counts: BTreeMap<RareState, usize>,
    in_flight_max: u64,
}

impl RareStates {
    pub(super) fn add(&mut self, state: RareState, count: usize) {
        *self.counts.entry(state).or_default() += count;
    }

    pub(super) fn count(&self, state: RareState) -> usize {
        self.counts.get(&state).copied().unwrap_or(0)
    }

    /// Adds the states that the clients of a round have reached.
    pub(super) fn add_evidence(&mut self, evidence: &Evidence) {
        let Evidence { keys, leases, holds, order, in_flight_max, .. } = evidence;
        self.in_flight_max = self.in_flight_max.max(*in_flight_max);
        self.add(RareState::Crowded, usize::from(*in_flight_max >= CROWDED));
        self.add(RareState::NotAccepted, keys.failed.len() - keys.rejected);
        self.add(RareState::Rejected, keys.rejected);
        let stored: HashSet<String> =
            order.changes().into_iter().filter_map(|change| change.value).collect();
        let unknown = keys.operations.iter().filter(|it| it.returned_ns.is_none());
        for value in unknown.filter_map(|operation| operation.written_value()) {
            match stored.contains(value) {
                true => self.add(RareState::UnknownWithEffect, 1),
                false => self.add(RareState::UnknownWithoutEffect, 1),
            }
        }
        self.add(RareState::LargeValue, keys.large_writes);
        self.add(RareState::Comparison, keys.comparisons.len());
        let unrevoked = leases.iter().filter(|lease| lease.revoked_ns.is_none());
        let expired = unrevoked.filter(|lease| order.delete_of(&lease.key).is_some());
        self.add(RareState::LeaseExpired, expired.count());
        self.add(RareState::LockHeld, holds.len());
        let repeated = holds.iter().filter(|hold| hold.failed_calls > 0);
        self.add(RareState::LockHeldAfterRetry, repeated.count());
    }

    /// Returns the name and the count of each state that was reached.
    pub(super) fn reached(&self) -> impl Iterator<Item = (&'static str, usize)> {
        let counted = RareState::NAMES.into_iter().map(|(state, name)| (name, self.count(state)));
        counted.filter(|(_, count)| *count > 0)
    }
}

/// Lists the states that were reached, in a phrase without a final period.
impl fmt::Display for RareStates {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} requests in flight", self.in_flight_max)?;
        self.reached().try_for_each(|(name, count)| write!(out, ", {count} {name}"))
    }
}
