//! The `workqueue_*` metrics. Compat: the names, labels and buckets are client-go's.
//!
//! Invariant: an item is counted for as long as its guard lives, so a dropped queue has no depth.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use std::time::Instant;

use parking_lot::Mutex;
use prometheus::{IntCounter, IntGauge};

use crate::family::{Family, GaugeGuard, MetricFamily, register};
use crate::histogram::{Histogram, exponential_buckets};

/// The metrics of the queues with one name.
#[derive(Debug)]
pub struct QueueMetrics {
    depth: IntGauge,
    adds: IntCounter,
    retries: IntCounter,
    waits: Histogram,
    work: Histogram,
    /// The start of each item that is being processed.
    running: Mutex<Vec<Instant>>,
}

/// A guard for an item that waits in a queue.
#[derive(Debug)]
pub struct WaitingItem {
    queue: Arc<QueueMetrics>,
    since: Instant,
    _depth: GaugeGuard,
}

/// A guard for an item that is being processed.
#[derive(Debug)]
pub struct RunningItem {
    queue: Arc<QueueMetrics>,
    since: Instant,
}

struct QueueFamilies {
    depth: &'static Family<IntGauge, 1>,
    adds: &'static Family<IntCounter, 1>,
    retries: &'static Family<IntCounter, 1>,
    waits: &'static Family<Histogram, 1>,
    work: &'static Family<Histogram, 1>,
}

static QUEUES: Mutex<BTreeMap<&str, Arc<QueueMetrics>>> = Mutex::new(BTreeMap::new());
static FAMILIES: LazyLock<QueueFamilies> = LazyLock::new(|| {
    register(collect_running);
    let bounds = exponential_buckets(1e-8, 10.0, 10);
    let counter = |name, help| Family::counter(name, help, ["name"]).register();
    let histogram = |name, help| Family::histogram(name, help, ["name"], &bounds).register();
    QueueFamilies {
        depth: Family::gauge("workqueue_depth", "Items that are waiting.", ["name"]).register(),
        adds: counter("workqueue_adds_total", "Items added."),
        retries: counter("workqueue_retries_total", "Items added with a delay."),
        waits: histogram("workqueue_queue_duration_seconds", "Time that an item waited."),
        work: histogram("workqueue_work_duration_seconds", "Time to process an item."),
    }
});

impl QueueMetrics {
    /// Returns the metrics with this value of the label `name`.
    pub fn named(name: &'static str) -> Arc<Self> {
        let new = Self {
            depth: FAMILIES.depth.series([name]),
            adds: FAMILIES.adds.series([name]),
            retries: FAMILIES.retries.series([name]),
            waits: FAMILIES.waits.series([name]),
            work: FAMILIES.work.series([name]),
            running: Mutex::default(),
        };
        Arc::clone(QUEUES.lock().entry(name).or_insert(Arc::new(new)))
    }

    /// Records that an item enters the queue.
    pub fn record_add(self: &Arc<Self>) -> WaitingItem {
        self.adds.inc();
        WaitingItem {
            queue: Arc::clone(self),
            since: Instant::now(),
            _depth: GaugeGuard::new(&self.depth),
        }
    }

    /// Records that an item will be added after a delay, whether or not it has failed.
    pub fn record_retry(&self) {
        self.retries.inc();
    }
}

impl WaitingItem {
    /// Records that a worker has taken the item.
    pub fn start(self) -> RunningItem {
        let now = Instant::now();
        self.queue.waits.observe((now - self.since).as_secs_f64());
        self.queue.running.lock().push(now);
        RunningItem { queue: self.queue, since: now }
    }
}

impl Drop for RunningItem {
    fn drop(&mut self) {
        self.queue.work.observe(self.since.elapsed().as_secs_f64());
        let mut running = self.queue.running.lock();
        if let Some(index) = running.iter().position(|since| *since == self.since) {
            running.swap_remove(index);
        }
    }
}

fn collect_running() -> Vec<MetricFamily> {
    let gauge = |name, help| Family::float_gauge(name, help, ["name"]);
    let total = gauge("workqueue_unfinished_work_seconds", "Total age of the work in progress.");
    let longest =
        gauge("workqueue_longest_running_processor_seconds", "Age of the oldest work in progress.");
    for (name, queue) in QUEUES.lock().iter() {
        let (total, longest) = (total.series([name]), longest.series([name]));
        for age in queue.running.lock().iter().map(|since| since.elapsed().as_secs_f64()) {
            total.add(age);
            longest.set(longest.get().max(age));
        }
    }
    vec![total.collect(), longest.collect()]
}
