//! The server's sources of randomness: a generator seeded by the caller for each member, and a
//! secure generator for secrets.

use std::sync::atomic::{AtomicU64, Ordering};

use sha2::{Digest as _, Sha256};

/// A seeded generator of numbers that are very unlikely to collide with those of other members.
pub(crate) struct SeededNumbers(AtomicU64);

impl SeededNumbers {
    /// Creates a generator whose output is determined by the seed.
    ///
    /// Invariant: the output does not reveal the seed, from which the Raft log derives its salt. A
    /// client can compute the generator's state from one lease ID, so that state is a hash.
    pub(crate) fn new(seed: u64) -> Self {
        let hash = Sha256::new().chain_update(b"numbers").chain_update(seed.to_be_bytes());
        let hash = hash.finalize();
        let state = u64::from_be_bytes(std::array::from_fn(|at| hash[at]));
        SeededNumbers(AtomicU64::new(state))
    }

    /// Returns the next uniformly distributed, non-negative 63-bit number.
    pub(crate) fn next_positive(&self) -> i64 {
        // SplitMix64: a counter with a fixed odd step, its bits mixed.
        let step = 0x9e37_79b9_7f4a_7c15;
        let mut mixed = self.0.fetch_add(step, Ordering::Relaxed).wrapping_add(step);
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^= mixed >> 31;
        (mixed & (i64::MAX as u64)) as i64
    }
}

/// Returns a cryptographically secure generator for secrets, which must not be derivable from the
/// member's seed.
pub(crate) fn secure_rng() -> impl rand::CryptoRng {
    rand::rng()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_of_the_generator_is_not_the_seed_of_the_log_salt() {
        let state = |seed| SeededNumbers::new(seed).0.into_inner();
        assert_ne!(state(7), 7);
        assert_ne!(state(8), state(7).wrapping_add(1));
        assert_eq!(state(7), state(7));
    }

    #[test]
    fn generated_numbers_are_non_negative_and_distinct() {
        let source = SeededNumbers::new(7);
        let drawn: std::collections::BTreeSet<i64> =
            (0..1000).map(|_| source.next_positive()).collect();
        assert_eq!(drawn.len(), 1000);
        assert!(drawn.iter().all(|number| *number >= 0));
    }
}
