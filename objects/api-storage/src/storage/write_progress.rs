//! Lets a request's handler learn whether the request has sent a write to the store, and
//! name the user who causes its writes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

tokio::task_local! {
    static CURRENT: WriteProgress;
}

/// Whether a future has sent a write. Clones share the state.
#[derive(Debug, Clone, Default)]
pub struct WriteProgress(Arc<SharedProgress>);

#[derive(Debug, Default)]
struct SharedProgress {
    has_started: AtomicBool,
    author: OnceLock<String>,
}

impl WriteProgress {
    /// Follows the writes of a future, but not those of tasks that it spawns.
    pub fn track<F: Future>(self, future: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, future)
    }

    /// Returns the progress of the future that is being polled, if it is tracked.
    pub fn current() -> Option<Self> {
        CURRENT.try_with(Self::clone).ok()
    }

    /// Names the author of the tracked future's writes for the store's archive, unless it has one.
    pub fn set_author(name: impl FnOnce() -> String) {
        if let Some(progress) = Self::current() {
            progress.0.author.get_or_init(name);
        }
    }

    pub(super) fn author(&self) -> Option<&str> {
        self.0.author.get().map(String::as_str)
    }

    /// Records that the future that is being polled sends a write.
    pub fn mark_started() {
        Self::current().inspect(|progress| progress.0.has_started.store(true, Ordering::Relaxed));
    }

    /// Returns whether the request has sent a write to the store.
    pub fn has_started(&self) -> bool {
        self.0.has_started.load(Ordering::Relaxed)
    }
}
