//! Lets in-flight calls finish when the member shuts down.
//!
//! Invariant: no client can delay the shutdown by more than [`DRAIN_MAX`]. Must not know:
//! protocols, or the behavior of a call.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::api::connection_info::LongResponses;
use crate::limits::DRAIN_MAX;

/// The interval between idle checks of a draining connection. The connection is closed after two
/// consecutive idle checks.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The time that a slow client needs to receive one byte. HTTP/2's default window of 64 KiB takes
/// it about four seconds.
const SLOW_CLIENT_BYTE_TIME: Duration = Duration::from_micros(60);

/// Estimates whether a client may still be receiving the output of its connection.
///
/// Written bytes can wait in the kernel or in a proxy for seconds. If the socket is closed
/// meanwhile, the client's next frame makes TCP drop them.
#[derive(Debug, Clone)]
pub(super) struct OutputBacklog {
    received_at: Arc<Mutex<Instant>>,
}

impl OutputBacklog {
    pub(super) fn new() -> Self {
        OutputBacklog { received_at: Arc::new(Mutex::new(Instant::now())) }
    }

    /// Records bytes that were just written.
    pub(super) fn add(&self, bytes: usize) {
        let needed = SLOW_CLIENT_BYTE_TIME * u32::try_from(bytes).unwrap_or(u32::MAX);
        let (now, mut received_at) = (Instant::now(), self.received_at.lock());
        *received_at = (now.max(*received_at) + needed).min(now + DRAIN_MAX);
    }

    fn is_empty(&self) -> bool {
        *self.received_at.lock() <= Instant::now()
    }
}

/// Counts the calls on one connection that have no response yet. Each such call holds a clone.
#[derive(Debug, Clone, Default)]
pub(super) struct RunningCalls(Arc<()>);

impl RunningCalls {
    /// Waits until the connection has been idle for a while, which means that its client is
    /// ignoring GOAWAY.
    pub(super) async fn wait_until_idle(
        &self,
        long_responses: &LongResponses,
        output: &OutputBacklog,
    ) {
        let mut idle_checks = 0;
        while idle_checks < 2 {
            sleep(IDLE_CHECK_INTERVAL).await;
            let is_idle =
                Arc::strong_count(&self.0) == 1 && !long_responses.any() && output.is_empty();
            idle_checks = if is_idle { idle_checks + 1 } else { 0 };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns how long a draining connection without calls stays open, when draining starts
    /// `pause` after it wrote `bytes`.
    async fn time_until_cut(bytes: usize, pause: Duration) -> Duration {
        let output = OutputBacklog::new();
        output.add(bytes);
        tokio::time::advance(pause).await;
        let began = Instant::now();
        RunningCalls::default().wait_until_idle(&LongResponses::default(), &output).await;
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn draining_connection_stays_open_while_the_client_may_be_receiving() {
        assert!(time_until_cut(200_000, Duration::ZERO).await >= DRAIN_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn small_or_old_responses_do_not_delay_the_stop() {
        assert_eq!(time_until_cut(1000, Duration::ZERO).await, 2 * IDLE_CHECK_INTERVAL);
        assert_eq!(time_until_cut(1 << 30, DRAIN_MAX).await, 2 * IDLE_CHECK_INTERVAL);
    }
}
