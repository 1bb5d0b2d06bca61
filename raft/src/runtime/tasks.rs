//! The seam through which the simulation schedules a member's tasks.
//!
//! Invariant: without a [`SCHEDULER`], which only the simulation sets, a task is an ordinary tokio
//! task, and no step waits.
//!
//! Must not know: how a scheduler decides.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, Either, FutureExt as _};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

tokio::task_local! {
    /// The scheduler of the member whose code is running.
    pub static SCHEDULER: Arc<dyn Scheduler>;
}

/// Decides when the tasks of one member run.
pub trait Scheduler: Send + Sync {
    /// Returns a future that runs `task` to its end, in a scope of this scheduler.
    fn adopt(self: Arc<Self>, task: BoxFuture<'static, ()>) -> BoxFuture<'static, ()>;

    /// Returns the time that passes before a step, if any.
    fn delay(&self, step: ThreadStep) -> Option<Duration>;
}

/// Work that a real member does on another thread, while its tasks keep running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ThreadStep {
    /// The log writes the records that it has taken from its queue.
    Write,
    /// The log syncs the written records.
    Sync,
    /// The log releases purged segments.
    Recycle,
    /// The log reports the synced records as durable.
    Acknowledge,
    /// The log, which has found its queue empty, records its last sync and commit.
    Mark,
    /// The store applies an entry, or installs a snapshot.
    Apply,
    /// The store removes some compacted rows.
    Compact,
    /// A blocking thread reads, flushes or copies data.
    Blocking,
}

impl ThreadStep {
    /// Waits until the scheduler lets this step run.
    pub async fn wait_for_turn(self) {
        if let Some(delay) = self.delay() {
            tokio::time::sleep(delay).await;
        }
    }

    pub(crate) fn delay(self) -> Option<Duration> {
        SCHEDULER.try_with(|scheduler| scheduler.delay(self)).ok().flatten()
    }
}

/// Spawns a task of the current member on the current runtime.
#[track_caller]
pub fn spawn<F>(task: F) -> JoinHandle<F::Output>
where
    F: Future<Output: Send> + Send + 'static,
{
    tokio::spawn(adopt(task))
}

/// Makes a future a task of the current member, for a caller that spawns it in another way.
pub fn adopt<F>(task: F) -> Either<F, BoxFuture<'static, F::Output>>
where
    F: Future<Output: Send> + Send + 'static,
{
    match SCHEDULER.try_with(Arc::clone) {
        Ok(scheduler) => Either::Right(pass_to(scheduler, task.boxed())),
        Err(_) => Either::Left(task),
    }
}

fn pass_to<T: Send + 'static>(
    scheduler: Arc<dyn Scheduler>,
    task: BoxFuture<'static, T>,
) -> BoxFuture<'static, T> {
    let (sender, mut output) = oneshot::channel();
    let task = scheduler.adopt(Box::pin(async move { drop(sender.send(task.await)) }));
    Box::pin(async move {
        task.await;
        output.try_recv().expect("a scheduler runs its task to the end")
    })
}
