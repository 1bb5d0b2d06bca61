//! Contains panics, so that a panic stops only the step in which it happened.
//!
//! Each task knows which controller it belongs to, so panics are logged and counted under that
//! controller's name. All locks in this crate are from parking_lot, so a panic does not poison
//! them.

use std::any::Any;
use std::fmt::Display;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use futures::FutureExt as _;

use crate::health::{TaskHealth, progress};

tokio::task_local! {
    static CURRENT: Arc<TaskHealth>;
}

/// Returns the health state of the controller that the calling task belongs to.
pub fn current() -> Arc<TaskHealth> {
    CURRENT.try_with(Arc::clone).unwrap_or_default()
}

impl TaskHealth {
    /// Runs a task that this controller depends on. A panic ends the task, and the controller then
    /// counts as stopped.
    pub async fn supervise(self: Arc<Self>, task: impl Future<Output = ()>) {
        let task = pin!(self.guard_async(&"the whole task", task));
        if CURRENT.scope(self.clone(), self.track(task)).await.is_none() {
            self.has_stopped.store(true, Relaxed);
        }
    }

    /// Runs one step. Returns `None` if it panics; `subject` names the step in the log.
    pub fn guard<T>(&self, subject: &dyn Display, step: impl FnOnce() -> T) -> Option<T> {
        progress::report();
        catch_unwind(AssertUnwindSafe(step)).map_err(|panic| self.report(subject, &*panic)).ok()
    }

    /// Like [`Self::guard`], but for an async step.
    pub async fn guard_async<T>(
        &self,
        subject: &(dyn Display + Sync),
        step: impl Future<Output = T>,
    ) -> Option<T> {
        let result = AssertUnwindSafe(step).catch_unwind().await;
        result.map_err(|panic| self.report(subject, &*panic)).ok()
    }

    fn report(&self, subject: &dyn Display, panic: &(dyn Any + Send)) {
        let formatted = panic.downcast_ref::<String>().map(String::as_str);
        let error = formatted.or(panic.downcast_ref::<&str>().copied()).unwrap_or_default();
        self.panics.fetch_add(1, Relaxed);
        tracing::error!(controller = self.name, key = %subject, error, "panicked");
    }
}

#[cfg(test)]
#[path = "supervise_tests.rs"]
mod tests;
