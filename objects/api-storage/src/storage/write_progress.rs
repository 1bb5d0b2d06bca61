//! Lets a request's handler learn whether the request has sent a write to the store.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

tokio::task_local! {
    static CURRENT: WriteProgress;
}

/// Whether a future has sent a write. Clones share the state.
#[derive(Debug, Clone, Default)]
pub struct WriteProgress(Arc<AtomicBool>);

impl WriteProgress {
    /// Follows the writes of a future, but not those of tasks that it spawns.
    pub fn track<F: Future>(self, future: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, future)
    }

    /// Returns the progress of the future that is being polled, if it is tracked.
    pub fn current() -> Option<Self> {
        CURRENT.try_with(Self::clone).ok()
    }

    /// Records that the future that is being polled sends a write.
    pub(super) fn mark_started() {
        Self::current().inspect(|progress| progress.0.store(true, Ordering::Relaxed));
    }

    /// Returns whether the request has sent a write to the store.
    pub fn has_started(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}
