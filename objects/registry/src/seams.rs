//! The registry's injectable dependencies: the clock and the random source.
//!
//! Invariant: no other file of the registry reads a clock or a random source.

use std::sync::Arc;

use jiff::Timestamp;
use rand::Rng as _;

/// A source of wall-clock time.
pub trait Clock: Send + Sync + 'static {
    /// Returns the current time.
    fn now(&self) -> Timestamp;
}

/// A source of randomness for UIDs, name suffixes and allocations.
pub trait Entropy: Send + Sync + 'static {
    /// Returns 64 random bits.
    fn next(&self) -> u64;
}

/// The system's wall clock.
#[derive(Debug, Default, Clone, Copy)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> Timestamp {
        Timestamp::now()
    }
}

/// The system's random number generator.
#[derive(Debug, Default, Clone, Copy)]
pub struct SystemEntropy;

impl Entropy for SystemEntropy {
    fn next(&self) -> u64 {
        rand::rng().next_u64()
    }
}

/// The clock and the random source of a registry, which tests can replace.
#[derive(Clone)]
pub struct Seams {
    /// The source of wall-clock time.
    pub clock: Arc<dyn Clock>,
    /// The source of randomness.
    pub entropy: Arc<dyn Entropy>,
}

impl Default for Seams {
    /// Returns the system's clock and random number generator.
    fn default() -> Self {
        Self { clock: Arc::new(SystemClock), entropy: Arc::new(SystemEntropy) }
    }
}

impl std::fmt::Debug for Seams {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Seams").finish_non_exhaustive()
    }
}
