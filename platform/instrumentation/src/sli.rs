//! Measures the part of a request's duration that its service level indicator (SLI) leaves out:
//! the waits for admission webhooks and in the queues of Priority and Fairness.
//!
//! Invariant: waits that overlap are counted once.

use std::cell::RefCell;
use std::time::{Duration, Instant};

tokio::task_local! {
    static CURRENT: RefCell<RequestWaits>;
}

#[derive(Default)]
struct RequestWaits {
    open: usize,
    since: Option<Instant>,
    total: Duration,
}

/// Runs a request, within which [`ExcludedWait`] and [`excluded_time`] work.
pub fn track<F: Future>(request: F) -> impl Future<Output = F::Output> {
    CURRENT.scope(RefCell::default(), request)
}

/// Returns the duration of the finished waits of the current request.
pub fn excluded_time() -> Duration {
    with_waits(|waits| waits.total)
}

/// A guard whose lifetime is left out of the current request's SLI.
#[derive(Debug)]
pub struct ExcludedWait(());

impl ExcludedWait {
    /// Begins a wait. Outside [`track`], it has no effect.
    pub fn begin() -> Self {
        with_waits(|waits| {
            waits.open += 1;
            waits.since.get_or_insert_with(Instant::now);
        });
        Self(())
    }
}

impl Drop for ExcludedWait {
    fn drop(&mut self) {
        with_waits(|waits| {
            waits.open = waits.open.saturating_sub(1);
            if waits.open == 0
                && let Some(since) = waits.since.take()
            {
                waits.total += since.elapsed();
            }
        });
    }
}

fn with_waits<T: Default>(access: impl FnOnce(&mut RequestWaits) -> T) -> T {
    CURRENT.try_with(|waits| access(&mut waits.borrow_mut())).unwrap_or_default()
}
