//! The accept loop of Engram's servers, with its limit on open connections.
//!
//! Invariants: no connection is accepted without a permit, so clients beyond the limit wait in the
//! kernel's queue; a failed accept does not stop the listener.
//! Must not know: the kind of socket, TLS, or any protocol.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep};

/// The pause after a failed accept. The usual cause is a lack of file descriptors, and the pause
/// lets other connections close.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// The minimum interval between log warnings that the connection limit is reached.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Accepts the connections of one listener, up to a limit. Clones share that limit, and each keeps
/// one permit while it waits for a client.
#[derive(Debug, Clone)]
pub struct AcceptLoop {
    permits: Arc<Semaphore>,
    connections_max: usize,
    warned_at: Option<Instant>,
}

impl AcceptLoop {
    /// Creates a loop that keeps at most `connections_max` connections open.
    pub fn new(connections_max: usize) -> Self {
        let permits = Arc::new(Semaphore::new(connections_max.min(Semaphore::MAX_PERMITS)));
        Self { permits, connections_max, warned_at: None }
    }

    /// Waits until the limit allows another connection, then calls `accept` until it succeeds. The
    /// connection counts against the limit until its permit is dropped.
    ///
    /// *Cancellation*: loses no connection, unless cancelling `accept` does.
    pub async fn next<S, F>(&mut self, accept: impl Fn() -> F) -> (S, OwnedSemaphorePermit)
    where
        F: Future<Output = io::Result<S>>,
    {
        self.warn_if_full();
        let permit = Arc::clone(&self.permits).acquire_owned().await;
        let permit = permit.expect("the semaphore is never closed");
        loop {
            match accept().await {
                Ok(socket) => return (socket, permit),
                Err(error) => tracing::warn!(%error, "a connection could not be accepted"),
            }
            sleep(RETRY_DELAY).await;
        }
    }

    fn warn_if_full(&mut self) {
        if self.permits.available_permits() == 0
            && self.warned_at.is_none_or(|at| at.elapsed() > WARNING_INTERVAL)
        {
            self.warned_at = Some(Instant::now());
            tracing::warn!(
                limit = self.connections_max,
                "the limit on connections is reached; new clients wait"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::ready;

    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_client_beyond_the_limit_is_accepted_only_after_a_connection_closes() {
        let calls = Cell::new(0);
        let accept = || ready(Ok(calls.replace(calls.get() + 1)));
        let mut connections = AcceptLoop::new(2);
        let first = connections.next(accept).await;
        let _second = connections.next(accept).await;
        assert!(connections.next(accept).now_or_never().is_none());
        assert_eq!(calls.get(), 2);
        drop(first);
        assert!(connections.next(accept).now_or_never().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_accept_is_retried_after_a_pause() {
        let failures = Cell::new(3);
        let accept = || match failures.replace(failures.get() - 1) {
            0 => ready(Ok(())),
            _ => ready(Err(io::Error::other("too many open files"))),
        };
        let began = Instant::now();
        let _accepted = AcceptLoop::new(1).next(accept).await;
        assert!(began.elapsed() >= 3 * RETRY_DELAY);
    }
}
