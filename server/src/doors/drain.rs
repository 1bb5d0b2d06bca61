//! Lets the calls in flight finish when the member stops.
//!
//! Invariant: no client can delay the stop by more than [`DRAIN_MAX`].
//! Must not know: protocols, and what a call does.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::buffered_socket::LongAnswers;

/// How long calls may take to finish once the member stops.
const DRAIN_MAX: Duration = Duration::from_secs(5);
/// A draining connection is cut when two checks at this interval find no running call.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The client connections that a member serves.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    /// Each connection holds a receiver.
    connections: watch::Sender<()>,
}

impl Traffic {
    /// Counts a connection until the returned value is dropped.
    pub(super) fn register(&self) -> watch::Receiver<()> {
        self.connections.subscribe()
    }

    /// Waits until all connections have closed, or for [`DRAIN_MAX`].
    pub(crate) async fn drained(&self) {
        if timeout(DRAIN_MAX, self.connections.closed()).await.is_err() {
            tracing::debug!(
                connections = self.connections.receiver_count(),
                "calls did not finish in time"
            );
        }
    }
}

/// Counts the calls of one connection that have no response yet. Each holds a clone.
#[derive(Debug, Clone, Default)]
pub(super) struct RunningCalls(Arc<()>);

impl RunningCalls {
    /// Waits until the connection has had no work for a while. Its client ignores GOAWAY then.
    pub(super) async fn wait_until_idle(&self, long_responses: &LongAnswers) {
        let mut idle_checks = 0;
        while idle_checks < 2 {
            sleep(IDLE_CHECK_INTERVAL).await;
            let is_idle = Arc::strong_count(&self.0) == 1 && !long_responses.any();
            idle_checks = if is_idle { idle_checks + 1 } else { 0 };
        }
    }
}
