//! Runs the controllers on their own threads, in a process that also has the API server.
//!
//! A watch passes its data from task to task in small pieces. On the API server's threads, each
//! piece would wait behind hundreds of requests, and the informers would never catch up.

use anyhow::{Context as _, Result};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;

const THREADS_MAX: usize = 4;

/// A runtime that can safely be dropped inside an async task, which happens when Ctrl-C interrupts
/// the startup or the shutdown.
pub(crate) struct NestedRuntime(pub(crate) Option<Runtime>);

impl Drop for NestedRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// Runs the controllers on new threads, which end with the returned task. The controllers need a
/// client of their own, because a connection stays on the threads that have opened it.
pub(crate) fn spawn(
    controllers: impl Future<Output = ()> + Send + 'static,
) -> Result<JoinHandle<()>> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let runtime = Builder::new_multi_thread()
        .worker_threads(cores.clamp(2, THREADS_MAX))
        .thread_name("controllers")
        .enable_all()
        .build()
        .context("cannot start the threads of the controllers")?;
    let running = runtime.spawn(controllers);
    let threads = NestedRuntime(Some(runtime));
    Ok(tokio::spawn(async move {
        drop(running.await);
        drop(threads);
    }))
}
