//! The worker loop of every controller: takes a key from the queue, reconciles it, marks it done,
//! and requeues it after a failure.
//!
//! Invariant: a failed key is retried with backoff until it succeeds or its object is gone. At
//! shutdown, reconciles in progress finish and no new reconcile starts. A panic counts as a failure
//! of the key.

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::context::Context;
use crate::error::{Error, ReconcileResult};
use crate::health::supervise;
use crate::queue::{Queue, QueueKey};

/// Reconciles the keys of `queue` until shutdown, and returns when all workers are done.
/// One namespace gets at most `workers` workers, and one more is kept for the others. With a single
/// worker there is no spare, so that the keys are reconciled one at a time.
/// `name` is the controller's name in the log.
pub fn reconcile_keys<C, T>(
    context: &Context,
    name: &'static str,
    workers: usize,
    queue: &Queue<T>,
    controller: &Arc<C>,
    reconcile: for<'a> fn(&'a C, &'a T) -> BoxFuture<'a, ReconcileResult>,
) -> BoxFuture<'static, ()>
where
    C: Send + Sync + 'static,
    T: QueueKey + Display + Send + Sync + 'static,
{
    let controller = controller.clone();
    let boxed: BoxedReconciler<T> = Arc::new(move |key| {
        let controller = controller.clone();
        Box::pin(async move { reconcile(&controller, &key).await })
    });
    Box::pin(run_workers(name, workers, queue.clone(), context.shutdown.clone(), boxed))
}

type BoxedReconciler<T> = Arc<dyn Fn(T) -> BoxFuture<'static, ReconcileResult> + Send + Sync>;

/// Runs the workers. The function is generic only over the key type, so that the controllers share
/// its compiled code.
async fn run_workers<T>(
    name: &'static str,
    workers: usize,
    queue: Queue<T>,
    shutdown: CancellationToken,
    reconcile: BoxedReconciler<T>,
) where
    T: QueueKey + Display + Send + Sync + 'static,
{
    queue.report_as(name);
    queue.limit_each_namespace(workers.max(1));
    let workers = if workers > 1 { workers + 1 } else { 1 };
    let (tasks, health) = (TaskTracker::new(), supervise::current());
    let pool = health.add_pool(workers);
    for worker in 0..workers {
        let (queue, shutdown, reconcile) = (queue.clone(), shutdown.clone(), reconcile.clone());
        let (health, pool) = (health.clone(), pool.clone());
        tasks.spawn(health.clone().supervise(async move {
            loop {
                let key = tokio::select! {
                    biased;
                    () = shutdown.cancelled() => return,
                    key = queue.next() => key,
                };
                let _busy = pool.mark_busy(worker);
                let result = health.guard_async(&key, async { reconcile(key.clone()).await }).await;
                if shutdown.is_cancelled() {
                    return;
                }
                let result = result.unwrap_or(Err(Error::Panicked));
                health.reconciles.fetch_add(1, Relaxed);
                health.failures.fetch_add(result.is_err().into(), Relaxed);
                finish_key(name, &queue, key, result);
            }
        }));
    }
    tasks.close();
    tasks.wait().await;
}

fn finish_key<T>(name: &'static str, queue: &Queue<T>, key: T, result: ReconcileResult)
where
    T: QueueKey + Display,
{
    match result {
        Ok(requeue_after) => {
            queue.forget(&key);
            if let Some(delay) = requeue_after {
                queue.revisit(key.clone(), delay);
            }
        }
        Err(error) => {
            if error.is_conflict() {
                tracing::debug!(controller = name, %key, %error, "conflict, requeuing");
            } else {
                tracing::warn!(controller = name, %key, %error, "sync failed, requeuing");
            }
            queue.retry(key.clone());
        }
    }
    queue.done(&key);
}
