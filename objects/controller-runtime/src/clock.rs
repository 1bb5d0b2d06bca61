//! The wall clock of the controllers. `cargo xtask tidy` rejects other calls of `Timestamp::now`.

use jiff::Timestamp;
use tokio::time::Instant;

/// A wall clock: either the system clock, or a clock that a test controls.
#[derive(Debug, Clone, Copy, Default)]
pub struct Clock {
    /// For a test clock, its starting time and the corresponding instant of tokio's clock.
    start: Option<(Timestamp, Instant)>,
}

impl Clock {
    /// The clock of the machine, which is also the default.
    pub const SYSTEM: Self = Self { start: None };

    /// Creates a clock that follows tokio's time from `date` on. A test that pauses and advances
    /// tokio's time then moves the date and the timers of the queues together.
    pub fn starting_at(date: Timestamp) -> Self {
        Self { start: Some((date, Instant::now())) }
    }

    /// Returns the current date and time.
    pub fn now(self) -> Timestamp {
        match self.start {
            None => Timestamp::now(),
            Some((date, at)) => date.checked_add(at.elapsed()).unwrap_or(Timestamp::MAX),
        }
    }
}
