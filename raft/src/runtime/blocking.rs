//! Runs work that blocks on a disk, either on the blocking threads or inline.
//!
//! Must not know: what the work is.

use std::io;

use futures::future::BoxFuture;

use super::tasks::{self, ThreadStep};

/// Runs blocking work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BlockingRunner {
    /// Runs the work on tokio's blocking threads, off the async runtime.
    Threads,
    /// Runs the work on the runtime. The simulation has no threads, and its files do not block.
    Inline,
}

impl BlockingRunner {
    /// Runs `work` to completion, even if the returned future is dropped.
    ///
    /// *Errors*: the runtime is shutting down, or the work panicked.
    pub(crate) async fn run<T: Send + 'static>(
        self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        match self {
            Self::Inline => {
                let Some(delay) = ThreadStep::Blocking.delay() else { return Ok(work()) };
                let task: BoxFuture<'static, T> = Box::pin(async move {
                    tokio::time::sleep(delay / 2).await;
                    let result = work();
                    tokio::time::sleep(delay / 2).await;
                    result
                });
                tasks::spawn(task).await.map_err(io::Error::other)
            }
            Self::Threads => tokio::task::spawn_blocking(work).await.map_err(io::Error::other),
        }
    }
}

/// A value whose drop frees files, which may be gigabytes. The drop runs on a thread that may
/// block, and the owner does not wait for it.
pub(crate) struct BackgroundDrop<T: Send + 'static> {
    value: Option<T>,
    blocking: BlockingRunner,
}

impl<T: Send + 'static> BackgroundDrop<T> {
    pub(crate) fn new(value: T, blocking: BlockingRunner) -> Self {
        Self { value: Some(value), blocking }
    }

    /// Unwraps the value, for use on a blocking thread.
    pub(crate) fn into_inner(mut self) -> T {
        self.value.take().expect("the value is taken only once")
    }
}

impl<T: Send + 'static> std::ops::Deref for BackgroundDrop<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.value.as_ref().expect("the value is present until it is taken")
    }
}

impl<T: Send + 'static> Drop for BackgroundDrop<T> {
    fn drop(&mut self) {
        let Some(value) = self.value.take() else { return };
        match tokio::runtime::Handle::try_current() {
            Ok(runtime) if self.blocking == BlockingRunner::Threads => {
                drop(runtime.spawn_blocking(move || drop(value)));
            }
            // Outside of a runtime, the drop blocks no other task.
            _ => drop(value),
        }
    }
}
