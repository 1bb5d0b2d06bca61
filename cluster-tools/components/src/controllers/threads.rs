//! Runs the controllers on their own threads, in a process that also has the API server.
//!
//! A watch passes its data from task to task in small pieces. On the API server's threads, each
//! piece would wait behind hundreds of requests, and the informers would never catch up.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;

/// *Source*: Linux's `USER_HZ`.
const CLOCK_TICK: Duration = Duration::from_millis(10);
/// The factor by which a task may compute for longer than it may block.
const COMPUTING_FACTOR: u32 = 15;

/// A runtime that can safely be dropped inside an async task, which happens when Ctrl-C interrupts
/// the startup or the shutdown.
pub struct NestedRuntime(pub Option<Runtime>);

impl Drop for NestedRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// The threads of one runtime, as the kernel sees them.
#[derive(Default)]
pub(super) struct ControllerThreads {
    /// The folders of the threads, relative to `/proc`.
    folders: watch::Sender<BTreeSet<PathBuf>>,
    processor_ticks: u64,
}

impl ControllerThreads {
    pub(super) fn start() -> Result<(Self, Runtime)> {
        let threads = Self::default();
        let update = |change: fn(&mut BTreeSet<PathBuf>, PathBuf) -> bool| {
            let folders = threads.folders.clone();
            move || {
                if let Ok(own) = std::fs::read_link("/proc/thread-self") {
                    folders.send_if_modified(|all| change(all, own));
                }
            }
        };
        let runtime = Builder::new_multi_thread()
            .worker_threads(crate::count_workers())
            .thread_name("controllers")
            .on_thread_start(update(BTreeSet::insert))
            .on_thread_stop(update(|all, own| all.remove(&own)))
            .enable_all()
            .build()
            .context("cannot start the threads of the controllers")?;
        Ok((threads, runtime))
    }

    pub(super) fn have_ended(&self) -> bool {
        self.folders.borrow().is_empty()
    }

    /// Returns how much of the last `interval` counts against a task that has made no progress.
    ///
    /// All of it counts if all threads sleep. While a thread needs a processor or the disk, only a
    /// fraction of the processor time counts, so an endless loop is noticed and overload is not.
    pub(super) fn measure(&mut self, interval: Duration) -> Duration {
        let folders = self.folders.borrow().clone();
        let read = |folder| std::fs::read_to_string(Path::new("/proc").join(folder).join("stat"));
        let lines: Result<Vec<_>, _> = folders.iter().map(read).collect();
        lines.ok().and_then(|lines| self.weigh(&lines, interval)).unwrap_or_default()
    }

    /// Does the work of [`Self::measure`] for the `stat` files of the threads. *Source*: proc(5).
    fn weigh(&mut self, lines: &[String], interval: Duration) -> Option<Duration> {
        let mut all_sleep = !lines.is_empty();
        let mut ticks = 0;
        for line in lines {
            let mut fields = line.rsplit(')').next()?.split_whitespace();
            all_sleep &= !matches!(fields.next()?, "R" | "D");
            ticks +=
                fields.skip(10).take(2).map(|it| it.parse::<u64>().ok()).sum::<Option<u64>>()?;
        }
        let used = ticks.saturating_sub(std::mem::replace(&mut self.processor_ticks, ticks));
        let computing = interval.min(CLOCK_TICK * u32::try_from(used).ok()?);
        Some(if all_sleep { interval } else { computing / COMPUTING_FACTOR })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_for_a_processor_or_the_disk_does_not_count_as_a_stall() {
        for (state, ticks, counted_ms) in [("S", 0, 1000), ("R", 0, 0), ("D", 0, 0), ("R", 90, 60)]
        {
            let lines = [("S", 0), (state, ticks)].map(|(state, ticks)| {
                format!("7 (controllers) {state} 1 1 1 0 -1 64 99 0 0 0 {ticks} 0 5 5 20")
            });
            let counted = ControllerThreads::default().weigh(&lines, Duration::from_secs(1));
            assert_eq!(counted, Some(Duration::from_millis(counted_ms)), "{state}");
        }
    }
}
