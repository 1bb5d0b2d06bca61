//! Counts the recent load of a server in several dimensions, such as user and key prefix.
//!
//! Invariant: memory does not depend on the number of names. Must not know: gRPC, HTTP, or the
//! meaning of a dimension.

mod report;
mod table;
mod watch;

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use parking_lot::{Mutex, MutexGuard};
use proto::admin::{LoadResponse, SlowRequest};
use tokio::time::Instant;

pub use report::merge;
pub use table::Usage;
use table::UsageTable;
pub use watch::WatchMeter;

/// A report covers the current window and the one before it.
const LOAD_WINDOW_MS: u64 = 10_000;
const SLOWEST_WINDOW_MS: u64 = 150_000;
const SLOWEST_MAX: usize = 20;
/// Threads count in separate shards, so that they rarely wait for each other.
const SHARDS: usize = 8;

/// The recent load of one server.
#[derive(Debug)]
pub struct UsageTracker {
    dimensions: &'static [&'static str],
    began: Instant,
    shards: [Mutex<UsageShard>; SHARDS],
    watches: Mutex<watch::OpenWatches>,
}

#[derive(Debug, Default)]
struct UsageShard {
    tables: TwoWindows<UsageTable>,
    /// The slowest requests in descending order, each with the time at which it ended.
    slowest: TwoWindows<(u64, SlowRequest)>,
}

impl UsageTracker {
    /// Creates a tracker with one table for each dimension.
    pub fn new(dimensions: &'static [&'static str]) -> Self {
        Self {
            dimensions,
            began: Instant::now(),
            shards: Default::default(),
            watches: Mutex::default(),
        }
    }

    /// Adds load. `names` has one name for each dimension, which is empty if it does not apply.
    pub fn record(&self, names: &[impl AsRef<[u8]>], usage: Usage) {
        self.shard().add(self.now_ms(), names, usage);
    }

    /// Adds the load of a call that has ended. `describe` returns the client and the request, and
    /// runs only if the call is among the slowest.
    pub fn record_call(
        &self,
        names: &[impl AsRef<[u8]>],
        usage: Usage,
        describe: impl FnOnce() -> (String, String),
    ) {
        let (now_ms, mut shard) = (self.now_ms(), self.shard());
        shard.add(now_ms, names, usage);
        let [slowest, _] = shard.slowest.advance(now_ms / SLOWEST_WINDOW_MS);
        let at = slowest.partition_point(|(_, slower)| slower.duration_us >= usage.time_us);
        if at < SLOWEST_MAX {
            let (client, request) = describe();
            slowest.truncate(SLOWEST_MAX - 1);
            let slow = SlowRequest { duration_us: usage.time_us, age_ms: 0, client, request };
            slowest.insert(at, (now_ms, slow));
        }
    }

    /// Returns the rates of the last 10 to 20 seconds, and the slowest calls of the last minutes.
    pub fn report(&self) -> LoadResponse {
        let tables = self.dimensions.iter().map(|by| ((*by).to_owned(), UsageTable::default()));
        let (mut tables, mut slowest, now_ms) = (Vec::from_iter(tables), Vec::new(), self.now_ms());
        for shard in &self.shards {
            let mut shard = shard.lock();
            for window in shard.tables.advance(now_ms / LOAD_WINDOW_MS) {
                for ((_, sum), table) in tables.iter_mut().zip(window) {
                    table.rows.iter().for_each(|(name, usage)| sum.add(name, *usage));
                }
            }
            for (ended_ms, slow) in
                shard.slowest.advance(now_ms / SLOWEST_WINDOW_MS).iter().flatten()
            {
                slowest
                    .push(SlowRequest { age_ms: now_ms.saturating_sub(*ended_ms), ..slow.clone() });
            }
        }
        for watch in self.watches.lock().values() {
            for ((_, sum), name) in tables.iter_mut().zip(&watch.names) {
                sum.add(name, watch.usage(now_ms));
            }
        }
        let covered_ms = now_ms.clamp(1000, LOAD_WINDOW_MS + now_ms % LOAD_WINDOW_MS);
        report::build(tables, covered_ms as f64 / 60e3, slowest)
    }

    fn now_ms(&self) -> u64 {
        self.began.elapsed().as_millis() as u64
    }

    fn shard(&self) -> MutexGuard<'_, UsageShard> {
        static THREADS: AtomicUsize = AtomicUsize::new(0);
        thread_local!(static SHARD: usize = THREADS.fetch_add(1, Relaxed) % SHARDS);
        SHARD.with(|shard| self.shards[*shard].lock())
    }
}

impl UsageShard {
    fn add(&mut self, now_ms: u64, names: &[impl AsRef<[u8]>], usage: Usage) {
        let [tables, _] = self.tables.advance(now_ms / LOAD_WINDOW_MS);
        tables.resize_with(names.len(), UsageTable::default);
        tables.iter_mut().zip(names).for_each(|(table, name)| table.add(name.as_ref(), usage));
    }
}

#[derive(Debug, Default)]
struct TwoWindows<T> {
    number: u64,
    windows: [Vec<T>; 2],
}

impl<T> TwoWindows<T> {
    /// Returns the window with this number and the one before it, and forgets older ones.
    fn advance(&mut self, number: u64) -> &mut [Vec<T>; 2] {
        for _ in (self.number..number).take(2) {
            self.windows[1] = std::mem::take(&mut self.windows[0]);
            self.number = number;
        }
        &mut self.windows
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn heavy_names_stand_out_among_any_number_of_names_in_bounded_memory() {
        let tracker = UsageTracker::new(&["key"]);
        for number in 0..100_000 {
            let (name, sent_bytes) = match number {
                77 => ("large".to_owned(), 10_000_000),
                _ if number % 100 == 0 => ("hot".to_owned(), 10),
                _ => (format!("{number:<300}"), 10),
            };
            tracker.record(&[name], Usage { calls: 1, sent_bytes, ..Usage::default() });
        }
        let kept = tracker.shard().tables.windows[0][0].rows.clone();
        assert!(kept.len() < table::ROWS_MAX);
        assert!(kept.keys().all(|name| name.len() <= table::NAME_BYTES_MAX));
        advance(Duration::from_secs(15)).await;
        let rows = merge([tracker.report(), tracker.report()]).tables.remove(0).rows;
        assert_eq!([&rows[0].name, &rows[1].name], ["large", "hot"]);
        assert_eq!(rows[1].calls_per_minute, 2 * 4 * 1000);
        assert_eq!(rows.iter().map(|row| row.calls_per_minute).sum::<u64>(), 2 * 4 * 100_000);
        advance(Duration::from_secs(5)).await;
        assert_eq!(tracker.report().tables[0].rows, []);
    }

    #[tokio::test(start_paused = true)]
    async fn watch_lags_until_it_has_nothing_left_to_send() {
        let tracker = Arc::new(UsageTracker::new(&["user"]));
        let row = || tracker.report().tables.remove(0).rows.remove(0);
        let watch = WatchMeter::new(&tracker, &["app"]);
        for _ in 0..3 {
            watch.record_sent(1);
            advance(Duration::from_secs(1)).await;
        }
        assert_eq!(row().watch_lag_ms, 3000);
        watch.record_caught_up();
        assert_eq!((row().watch_streams, row().watch_lag_ms), (1, 0));
        drop(watch);
        assert_eq!(row().watch_streams, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn slowest_requests_are_kept_for_some_minutes() {
        let tracker = UsageTracker::new(&["user"]);
        for time_us in (0..100).map(|number| number * 37 % 100) {
            tracker.record_call(&["app"], Usage { time_us, ..Usage::default() }, Default::default);
        }
        advance(Duration::from_secs(200)).await;
        assert!(tracker.report().slowest.iter().map(|it| it.duration_us).eq((80..100).rev()));
        advance(Duration::from_secs(100)).await;
        assert_eq!(tracker.report().slowest, []);
    }
}
