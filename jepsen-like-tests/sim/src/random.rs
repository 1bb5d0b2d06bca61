//! The simulation's only source of randomness: number streams derived from the run's seed and a
//! name.
//!
//! Invariant: each component draws from its own stream, so an extra draw in one component does not
//! change the numbers that the other components get.

use std::time::Duration;

use rand::{Rng as _, RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use crate::trace::fnv;

/// A deterministic stream of random numbers.
pub(crate) struct Dice(ChaCha8Rng);

impl Dice {
    /// Creates the random stream for the given seed and name.
    pub(crate) fn new(seed: u64, name: &str) -> Self {
        Self(ChaCha8Rng::seed_from_u64(fnv(seed, name.as_bytes())))
    }

    /// Returns true with a probability of `per_mille` in 1000.
    pub(crate) fn chance(&mut self, per_mille: u32) -> bool {
        per_mille > 0 && self.0.random_range(0..1000) < per_mille
    }

    /// Returns a random number below `end`, which must not be 0.
    pub(crate) fn below(&mut self, end: usize) -> usize {
        self.0.random_range(0..end)
    }

    /// Returns a random number from `low` to `high`, inclusive.
    pub(crate) fn between(&mut self, low: u64, high: u64) -> u64 {
        self.0.random_range(low..=high)
    }

    /// Returns a random duration from `low` to `high` milliseconds, inclusive.
    pub(crate) fn millis(&mut self, low: u64, high: u64) -> Duration {
        Duration::from_millis(self.between(low, high))
    }

    /// Returns a random element of the slice.
    pub(crate) fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        &items[self.below(items.len())]
    }

    /// Returns an arbitrary number for seeding another generator.
    pub(crate) fn seed(&mut self) -> u64 {
        self.0.next_u64()
    }
}
