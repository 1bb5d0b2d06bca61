//! Counts the open client connections, so that a stopping member can wait for them.

use tokio::sync::watch;
use tokio::time::timeout;

use crate::limits::DRAIN_MAX;

/// The client connections that a member serves.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    /// Counts the open connections, each of which holds a receiver of this channel.
    connections: watch::Sender<()>,
}

impl Traffic {
    /// Counts a connection until the returned value is dropped.
    pub(crate) fn register(&self) -> watch::Receiver<()> {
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
