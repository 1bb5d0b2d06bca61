//! Divides the Raft terms into epochs, which distinguish a forced cluster from its former one.
//!
//! Both clusters have the same ID and know the forced member with the same data directory, but
//! their logs differ. A forced cluster therefore starts in the next epoch, and its members reject
//! the leaders and candidates of earlier epochs.
//!
//! Invariant: no term has a leader in both clusters. Must not know: who calls.

/// The number of terms in an epoch. With an election every second, they last for thirty years.
const TERMS_PER_EPOCH: u64 = 1_000_000_000;

/// Returns the first term of the epoch that follows the epoch of `term`.
pub fn start_next(term: u64) -> u64 {
    (term / TERMS_PER_EPOCH + 1) * TERMS_PER_EPOCH
}

/// Returns whether `term` belongs to an earlier epoch than `other`.
pub fn is_earlier(term: u64, other: u64) -> bool {
    term / TERMS_PER_EPOCH < other / TERMS_PER_EPOCH
}
