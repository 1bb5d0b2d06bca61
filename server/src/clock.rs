//! The clock interface, which is the only place where the server's services read the time.
//! Invariant: monotonic times never decrease and are meaningless outside the process.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

/// A monotonic point in time. *Units*: the duration since an arbitrary origin that is fixed for the
/// process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Moment(pub Duration);

impl Moment {
    /// Returns this time plus `after`.
    pub(crate) fn plus(self, after: Duration) -> Self {
        Moment(self.0.saturating_add(after))
    }

    /// Returns the time remaining until `later`, or zero if it has passed.
    pub(crate) fn until(self, later: Moment) -> Duration {
        later.0.saturating_sub(self.0)
    }
}

/// A monotonic clock.
pub trait Clock: Send + Sync {
    /// Returns the current time, which is never earlier than a previously returned time.
    fn now(&self) -> Moment;

    /// Returns the date for a command that records it. Unlike [`Clock::now`], it can go back.
    fn unix_time(&self) -> Duration {
        since_1970()
    }
}

/// The operating system's monotonic clock.
#[derive(Debug)]
pub struct SystemClock(Instant);

impl SystemClock {
    /// Creates a shared clock whose origin is the current time.
    pub fn shared() -> Arc<dyn Clock> {
        Arc::new(SystemClock(Instant::now()))
    }
}

/// Returns the wall-clock time, for values that leave or outlive the process, such as tokens and
/// certificates. Replicated state never depends on it.
pub(crate) fn date() -> SystemTime {
    SystemTime::now()
}

/// Returns the wall-clock time since the Unix epoch, or zero if the clock is earlier.
pub(crate) fn since_1970() -> Duration {
    date().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}

impl Clock for SystemClock {
    fn now(&self) -> Moment {
        Moment(self.0.elapsed())
    }
}

/// Measures elapsed time.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Stopwatch(Instant);

impl Stopwatch {
    /// Starts the stopwatch.
    pub(crate) fn start() -> Self {
        Stopwatch(Instant::now())
    }

    /// Returns the time since the stopwatch was started.
    pub(crate) fn elapsed(self) -> Duration {
        self.0.elapsed()
    }
}
