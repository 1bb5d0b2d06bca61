//! The async runtime of the Raft core: a dedicated thread, separate from the threads that serve
//! clients.
//!
//! Must not know: which tasks run on it.

use std::io;

use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// A single-threaded runtime on a dedicated OS thread. It runs until [`RaftThread::stop`].
pub(crate) struct RaftThread {
    handle: Handle,
    stop: Option<oneshot::Sender<()>>,
    ended: Option<oneshot::Receiver<()>>,
}

impl RaftThread {
    /// Starts the thread.
    pub(crate) fn start() -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        let (stop, stopped) = oneshot::channel();
        let (end, ended) = oneshot::channel();
        std::thread::Builder::new().name("engram-raft".to_owned()).spawn(move || {
            // An error means that the owner was dropped, which also stops the thread.
            drop(runtime.block_on(stopped));
            // Drop the remaining tasks, such as peer connections, without waiting for blocked disk
            // I/O.
            runtime.shutdown_background();
            let _owner_is_gone = end.send(());
        })?;
        Ok(Self { handle, stop: Some(stop), ended: Some(ended) })
    }

    pub(crate) fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Stops the thread and waits for it to exit.
    pub(crate) async fn stop(mut self) {
        drop(self.stop.take());
        if let Some(ended) = self.ended.take() {
            drop(ended.await);
        }
    }
}
