//! Measures the longest time without an acknowledged write during a drill.
//!
//! Must not know: which drill is running.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::rounds::load::RoundLoad;

/// The polling interval for the load's write counter, which determines the measurement's precision.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A running measurement of the longest gap between acknowledged writes.
pub(super) struct GapMeter {
    stop: watch::Sender<bool>,
    task: JoinHandle<Duration>,
}

impl GapMeter {
    /// Starts monitoring the load's acknowledged writes.
    pub(super) fn start(load: &Arc<RoundLoad>) -> Self {
        let (stop, stopped) = watch::channel(false);
        Self { stop, task: tokio::spawn(measure(Arc::clone(load), stopped)) }
    }

    /// Stops the measurement and returns the longest gap.
    pub(super) async fn stop(self) -> Result<Duration> {
        self.stop.send_replace(true);
        Ok(self.task.await?)
    }
}

async fn measure(load: Arc<RoundLoad>, stopped: watch::Receiver<bool>) -> Duration {
    let (mut longest, mut last, mut since) = (Duration::ZERO, load.acknowledged(), Instant::now());
    while !*stopped.borrow() {
        crate::pause::pause(POLL_INTERVAL).await;
        let now = load.acknowledged();
        // The time before the first acknowledged write does not count as a gap.
        if now != last || last == 0 {
            longest = if last == 0 { Duration::ZERO } else { longest.max(since.elapsed()) };
            (last, since) = (now, Instant::now());
        }
    }
    longest.max(since.elapsed())
}
