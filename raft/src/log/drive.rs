//! Runs the log's write loop, either on a dedicated thread or as a task on the caller's runtime.
//!
//! Must not know: what is written.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures::FutureExt as _;

use super::entry::LogEntry;
use super::handle::Driver;
use super::writer::PendingRecord;
use crate::runtime::tasks::ThreadStep;

/// How long the log is idle before it records its last sync.
const IDLE_AFTER: Duration = Duration::from_millis(50);

/// The number of sync latency buckets. The upper bounds start at 1 ms and double 13 times, as in
/// etcd's `etcd_disk_wal_fsync_duration_seconds`; the last bucket is unbounded.
pub const SYNC_BUCKETS: usize = 15;

/// A histogram of log sync latencies, as plain counters.
#[derive(Debug, Default)]
pub struct SyncLatency {
    buckets: [AtomicU64; SYNC_BUCKETS],
    total_ns: AtomicU64,
}

impl SyncLatency {
    fn note(&self, took: Duration) {
        let mut bucket = 0;
        while bucket < SYNC_BUCKETS - 1 && took > Duration::from_millis(1 << bucket) {
            bucket += 1;
        }
        self.buckets[bucket].fetch_add(1, Ordering::Relaxed);
        let nanoseconds = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        self.total_ns.fetch_add(nanoseconds, Ordering::Relaxed);
    }

    /// Returns the number of syncs per bucket, not cumulative.
    #[must_use]
    pub fn counts(&self) -> [u64; SYNC_BUCKETS] {
        std::array::from_fn(|bucket| self.buckets[bucket].load(Ordering::Relaxed))
    }

    /// Returns the total duration of all syncs.
    #[must_use]
    pub fn total(&self) -> Duration {
        Duration::from_nanos(self.total_ns.load(Ordering::Relaxed))
    }
}

impl<E: LogEntry> Driver<E> {
    /// Writes and syncs all queued records, then runs their callbacks.
    ///
    /// *Errors*: none; a disk error is passed to all current and later callers.
    pub(crate) fn step(&mut self, sync_timer: impl FnOnce(&mut dyn FnMut())) {
        let round = self.run_round(sync_timer, |_| std::future::ready(()));
        round.now_or_never().expect("a round waits only for its turns");
    }

    /// Does the work of [`Self::step`], and awaits `turn` wherever other threads can get ahead.
    async fn run_round<F: Future<Output = ()>>(
        &mut self,
        sync_timer: impl FnOnce(&mut dyn FnMut()),
        turn: fn(ThreadStep) -> F,
    ) {
        let queue = self.take_queue();
        let has_purge = queue.iter().any(|record| matches!(record, PendingRecord::Purge(_)));
        turn(ThreadStep::Write).await;
        let written = self.write(&queue);
        turn(ThreadStep::Sync).await;
        let mut outcome = written.and_then(|placed| self.sync(&queue, placed, sync_timer));
        if has_purge {
            turn(ThreadStep::Recycle).await;
            outcome = outcome.and_then(|()| self.recycle());
        }
        turn(ThreadStep::Acknowledge).await;
        self.acknowledge(outcome);
    }
}

fn sync_untimed(sync: &mut dyn FnMut()) {
    sync();
}

/// Drives the log from an OS thread, "engram-log", until it is closed or its disk fails.
pub fn on_thread<E: LogEntry>(
    mut driver: Driver<E>,
    latency: Arc<SyncLatency>,
) -> std::io::Result<std::thread::JoinHandle<()>> {
    std::thread::Builder::new().name("engram-log".to_owned()).spawn(move || {
        driver.idle_without_spare();
        while !driver.is_finished() {
            driver.prepare_spare_in_background();
            if driver.has_work() {
                driver.step(|sync| {
                    let started = Instant::now();
                    sync();
                    latency.note(started.elapsed());
                });
            } else if !driver.wake().wait(driver.owes_mark().then_some(IDLE_AFTER)) {
                driver.idle_without_spare();
            }
        }
        driver.finish();
    })
}

/// The simulated duration of a sync on the caller's runtime. It can change while the log runs, to
/// simulate a disk that slows down. Clones share the value.
#[derive(Clone, Debug, Default)]
pub struct SyncTime(Arc<AtomicU64>);

impl From<Duration> for SyncTime {
    fn from(takes: Duration) -> Self {
        let time = Self::default();
        time.set(takes);
        time
    }
}

impl SyncTime {
    /// Sets the duration of all later syncs. *Units*: microsecond precision.
    pub fn set(&self, takes: Duration) {
        let microseconds = u64::try_from(takes.as_micros()).unwrap_or(u64::MAX);
        self.0.store(microseconds, Ordering::Relaxed);
    }

    /// Returns the duration of the next sync.
    #[must_use]
    pub fn get(&self) -> Duration {
        Duration::from_micros(self.0.load(Ordering::Relaxed))
    }
}

/// Drives the log on the caller's runtime. Each sync takes `sync_takes`, during which more records
/// can queue up. This is for simulation, where a thread would make runs nondeterministic.
pub async fn on_runtime<E: LogEntry>(mut driver: Driver<E>, sync_takes: SyncTime) {
    while !driver.is_finished() {
        if driver.has_work() {
            tokio::time::sleep(sync_takes.get()).await;
            driver.run_round(sync_untimed, ThreadStep::wait_for_turn).await;
        } else if driver.owes_mark() {
            let idle = tokio::time::timeout(IDLE_AFTER, driver.wake().notified()).await;
            if idle.is_err() {
                ThreadStep::Mark.wait_for_turn().await;
                driver.idle();
            }
        } else {
            driver.wake().notified().await;
        }
    }
    driver.finish();
}
