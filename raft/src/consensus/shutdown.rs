//! Stops a member.
//!
//! Invariants: a clean stop transfers the leadership first, so that clients need not wait for an
//! election; it never takes longer than its deadlines, whatever the peers do.
//! Must not know: the caller's reason.

use std::sync::atomic::Ordering;

use openraft::async_runtime::WatchReceiver as _;

use super::Consensus;
use crate::leadership;
use crate::limits;

impl Consensus {
    /// Stops the member: transfers the leadership, flushes the state and closes the log. Later
    /// calls return immediately, and later proposals fail as stopped.
    pub async fn shutdown(&self) {
        if self.core.stopping.swap(true, Ordering::AcqRel) {
            return;
        }
        if self.is_alone() {
            tracing::info!("skipped leadership transfer for single voting member cluster");
        } else if !self.leadership().is_leader {
            tracing::info!("skipped leadership transfer; local server is not leader");
        } else {
            let handed = self.transfer_within(None, limits::TRANSFER_ON_SHUTDOWN).await;
            if let Err(error) = handed {
                tracing::warn!(%error, "stopping without transferring the leadership");
            }
        }
        // Stop only after the transfer: the next leader needs this member's vote and must be able
        // to reach it.
        self.core.stop.send_replace(true);
        self.core.batcher.close();
        if let Err(error) = self.core.flusher.flush().await {
            tracing::warn!(%error, "stopping without a final flush; the log will be replayed");
        }
        self.close().await;
    }

    /// Stops the member as a crash would, without transferring the leadership or flushing. For
    /// simulation and tests.
    pub async fn kill(&self) {
        self.core.stopping.store(true, Ordering::Release);
        self.core.stop.send_replace(true);
        self.core.batcher.close();
        self.close().await;
    }

    async fn close(&self) {
        drop(self.core.raft.shutdown().await);
        let log = std::sync::Arc::clone(&self.core.log);
        drop(self.core.blocking.run(move || log.close()).await);
        self.core.log.wait_until_stopped().await;
        self.core.apply.stop().await;
        let thread = self.core.thread.lock().take();
        if let Some(thread) = thread {
            thread.stop().await;
        }
    }

    fn is_alone(&self) -> bool {
        leadership::is_sole_voter(&self.core.metrics.borrow_watched())
    }
}
