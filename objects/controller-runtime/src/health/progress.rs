//! Detects a task of the controllers that has stopped making progress.
//!
//! Invariant: a slow or unreachable API server causes no stall. Every request has a timeout, so its
//! task is polled at least once a minute, and each poll counts as progress.
//!
//! Must not know: the time. The observer decides how much of it counts against the tasks.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::error::Elapsed;

use super::{Health, TaskHealth};

/// How long one poll may block its thread, and how long the heartbeat may be missing.
const BLOCKED_MAX: Duration = Duration::from_secs(20);
/// How long a busy worker may wait without being woken.
const WAIT_MAX: Duration = Duration::from_secs(180);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);

tokio::task_local! {
    static CURRENT: Arc<TaskProgress>;
}

#[derive(Debug, Default)]
pub(super) struct TaskProgress {
    is_polled: AtomicBool,
    busy_guards: AtomicU64,
    /// The time that the observer has counted since the task's last progress.
    stalled_ms: AtomicU64,
}

/// The guard of [`mark_busy`].
pub struct BusyTask(Arc<TaskProgress>);

/// Reports that the calling task makes progress within a long computation.
pub fn report() {
    let _ = CURRENT.try_with(|task| task.stalled_ms.store(0, SeqCst));
}

/// Marks the calling task as busy until the result is dropped. A busy task has stalled if it is not
/// woken for three minutes.
pub fn mark_busy() -> BusyTask {
    let task = CURRENT.try_with(Arc::clone).unwrap_or_default();
    task.busy_guards.fetch_add(1, SeqCst);
    BusyTask(task)
}

/// Like [`tokio::time::timeout`], but the wait does not count as a stall, however long it is.
pub async fn timeout<T>(limit: Duration, work: impl Future<Output = T>) -> Result<T, Elapsed> {
    let mut work = pin!(tokio::time::timeout(limit, work));
    loop {
        if let Ok(result) = tokio::time::timeout(HEARTBEAT_INTERVAL, &mut work).await {
            return result;
        }
    }
}

impl Drop for BusyTask {
    fn drop(&mut self) {
        self.0.busy_guards.fetch_sub(1, SeqCst);
    }
}

impl Health {
    /// Runs the task that renews the leases and starts the controllers. Its heartbeat shows that
    /// neither this task nor the whole runtime is blocked.
    pub async fn run_with_heartbeat<T>(&self, task: impl Future<Output = T>) -> T {
        let mut task = pin!(task);
        loop {
            if let Ok(result) = tokio::time::timeout(HEARTBEAT_INTERVAL, &mut task).await {
                return result;
            }
            self.0.heartbeat.stalled_ms.store(0, SeqCst);
        }
    }

    /// Counts `elapsed` against every task, and describes a task that has stalled. Call this from
    /// outside the controllers' threads, with the time in which they could have made progress.
    pub fn find_stall(&self, elapsed: Duration) -> Option<String> {
        let mut all = Vec::from_iter(self.0.controllers.lock().values().cloned());
        all.extend(self.0.watches.lock().values().cloned());
        let is_silent = self.0.heartbeat.add_time(elapsed) >= BLOCKED_MAX;
        let mut stall = is_silent.then(|| "the leader election does not run".to_owned());
        for health in all {
            if let Some(cause) = health.find_stall(elapsed) {
                stall = Some(format!("a task of {} {cause}", health.name));
            }
        }
        stall
    }
}

impl TaskHealth {
    /// Runs a task, and records its polls.
    pub(super) async fn track<T>(&self, mut task: Pin<&mut impl Future<Output = T>>) -> T {
        let progress = self.add_task();
        let polls = poll_fn(|context| {
            progress.stalled_ms.store(0, SeqCst);
            progress.is_polled.store(true, SeqCst);
            let result = task.as_mut().poll(context);
            progress.is_polled.store(false, SeqCst);
            result
        });
        CURRENT.scope(progress.clone(), polls).await
    }

    fn add_task(&self) -> Arc<TaskProgress> {
        let progress = Arc::default();
        let mut tasks = self.tasks.lock();
        if tasks.len() == tasks.capacity() {
            tasks.retain(|other| other.strong_count() > 0);
            let running = tasks.len();
            tasks.reserve(running);
        }
        tasks.push(Arc::downgrade(&progress));
        progress
    }

    fn find_stall(&self, elapsed: Duration) -> Option<&'static str> {
        let tasks = Vec::from_iter(self.tasks.lock().iter().filter_map(Weak::upgrade));
        let mut stall = self.has_stopped.load(SeqCst).then_some("has ended with a panic");
        for task in tasks {
            // Order: the state is read first, so that a task that has just been woken is not
            // charged for its wait.
            let (limit, cause) = match (task.is_polled.load(SeqCst), task.busy_guards.load(SeqCst))
            {
                (true, _) => (BLOCKED_MAX, "blocks its thread"),
                (false, 1..) => (WAIT_MAX, "is never woken"),
                (false, 0) => continue,
            };
            if task.add_time(elapsed) >= limit {
                stall = Some(cause);
            }
        }
        stall
    }
}

impl TaskProgress {
    /// Adds to the time since the last progress, and returns the sum.
    fn add_time(&self, elapsed: Duration) -> Duration {
        Duration::from_millis(self.stalled_ms.fetch_add(elapsed.as_millis() as u64, SeqCst))
            + elapsed
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Observes a busy worker for ten minutes, in which it repeats `request`.
    async fn observe_worker<F: Future + Send + 'static>(request: fn() -> F) -> Option<String> {
        let health = Health::default();
        let pool = health.controller("test").add_pool(2);
        tokio::spawn(health.controller("idle").supervise(pending()));
        tokio::spawn(health.controller("test").supervise(async move {
            let _busy = pool.mark_busy(0);
            loop {
                drop(mark_busy());
                request().await;
            }
        }));
        let mut stall = None;
        let observer = async {
            for _ in 0..600 {
                tokio::time::advance(SECOND).await;
                stall = stall.take().or(health.find_stall(SECOND));
            }
        };
        health.run_with_heartbeat(observer).await;
        stall
    }

    #[tokio::test(start_paused = true)]
    async fn worker_that_is_never_woken_has_stalled_unlike_one_whose_requests_time_out() {
        assert_eq!(
            observe_worker(|| tokio::time::timeout(60 * SECOND, pending::<()>())).await,
            None
        );
        assert_eq!(observe_worker(|| timeout(3600 * SECOND, pending::<()>())).await, None);
        assert_eq!(observe_worker(pending::<()>).await.unwrap(), "a task of test is never woken");
    }

    #[test]
    fn missing_heartbeat_is_a_stall() {
        let health = Health::default();
        assert_eq!(health.find_stall(BLOCKED_MAX - SECOND), None);
        assert_eq!(health.find_stall(SECOND).unwrap(), "the leader election does not run");
    }
}
