//! Tracks the health of the controllers, for health checks and metrics.
//!
//! Invariants: a process that waits for the leader lease is healthy. A reconciliation that fails or
//! panics does not make the controller unhealthy, because a restart would not fix its object.
//!
//! Must not know: how checks and metrics are served.

pub mod progress;
pub mod supervise;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;

use instrumentation::{Family, MetricFamily};
use parking_lot::Mutex;
use progress::{BusyTask, TaskProgress};
use tokio::time::Instant;

/// Workers are stuck if all of them are busy, and none has taken new work for this long.
const STUCK_AFTER: Duration = Duration::from_secs(300);
/// A watch counts as unhealthy after it has been failing for this long. Its retries are at most a
/// minute apart.
pub(crate) const WATCH_FAILS_AFTER: Duration = Duration::from_secs(120);

/// The health of all controllers in one process. It is cheap to clone, and all clones share the
/// same state.
#[derive(Debug, Clone, Default)]
pub struct Health(Arc<ProcessHealth>);

#[derive(Debug, Default)]
struct ProcessHealth {
    is_leading: AtomicBool,
    heartbeat: TaskProgress,
    controllers: Mutex<TaskTable>,
    /// The health of the shared informers, keyed by resource.
    watches: Mutex<TaskTable>,
    /// The watches that single controllers keep on discovered resources.
    private_watches: Mutex<Vec<Weak<TaskHealth>>>,
}

type TaskTable = BTreeMap<String, Arc<TaskHealth>>;

/// The health and counters of one controller or one shared informer.
#[derive(Debug, Default)]
pub struct TaskHealth {
    pub(crate) name: String,
    pub(crate) panics: AtomicU64,
    pub(crate) reconciles: AtomicU64,
    pub(crate) failures: AtomicU64,
    pub(crate) unreadable_objects: AtomicU64,
    pub(crate) has_stopped: AtomicBool,
    pub(crate) watch_failing_since: Mutex<Option<Instant>>,
    throttled_at: Mutex<Option<Instant>>,
    tasks: Mutex<Vec<Weak<TaskProgress>>>,
    pools: Mutex<Vec<Weak<WorkerPool>>>,
}

/// The time since which each worker of one queue has been busy.
#[derive(Debug)]
pub struct WorkerPool(Mutex<Vec<Option<Instant>>>);

/// A guard that marks a worker as busy until it is dropped.
pub struct BusyWorker<'a> {
    pool: &'a WorkerPool,
    worker: usize,
    _task: BusyTask,
}

impl Health {
    /// Returns the name of each controller that was started, and its fault if it has one.
    pub fn controller_faults(&self) -> Vec<(String, Option<&'static str>)> {
        self.faults_in(&self.0.controllers, TaskHealth::fault)
    }

    /// Returns each resource that is watched, and the fault of its watch if it has one.
    pub fn watch_faults(&self) -> Vec<(String, Option<&'static str>)> {
        let mut faults = BTreeMap::from_iter(self.informer_faults());
        let private = self.0.private_watches.lock();
        for watch in private.iter().filter_map(Weak::upgrade) {
            let fault = faults.entry(watch.name.clone()).or_default();
            *fault = fault.or(watch.watch_fault());
        }
        faults.into_iter().collect()
    }

    /// Returns the part of [`Self::watch_faults`] that concerns the shared informers. One broken
    /// custom resource must not make the controllers unready.
    pub fn informer_faults(&self) -> Vec<(String, Option<&'static str>)> {
        self.faults_in(&self.0.watches, |task| task.fault().or(task.watch_fault()))
    }

    fn faults_in(
        &self,
        table: &Mutex<TaskTable>,
        fault: fn(&TaskHealth) -> Option<&'static str>,
    ) -> Vec<(String, Option<&'static str>)> {
        let is_leading = self.0.is_leading.load(Relaxed);
        let table = table.lock();
        table
            .iter()
            .map(|(name, task)| (name.clone(), fault(task).filter(|_| is_leading)))
            .collect()
    }

    /// Returns the `engram_controllers_*` metrics.
    pub fn metrics(&self) -> Vec<MetricFamily> {
        let (controllers, watches) = (&self.0.controllers, &self.0.watches);
        let up = |faults: Vec<(String, Option<&str>)>| {
            Vec::from_iter(faults.into_iter().map(|(name, it)| (name, u64::from(it.is_none()))))
        };
        let count = |table: &Mutex<TaskTable>, counter: fn(&TaskHealth) -> &AtomicU64| {
            let table = table.lock();
            Vec::from_iter(table.iter().map(|(name, it)| (name.clone(), counter(it).load(Relaxed))))
        };
        let help = "1 while this process runs the controllers.";
        let leading = Family::gauge("engram_controllers_leading", help, []);
        leading.series([]).set(self.0.is_leading.load(Relaxed).into());
        let families = [
            ("up", "0 if the controller has stopped or is stuck.", up(self.controller_faults())),
            ("reconciles_total", "Reconciles.", count(controllers, |it| &it.reconciles)),
            ("failures_total", "Reconciles that failed.", count(controllers, |it| &it.failures)),
            ("panics_total", "Panics that were caught.", count(controllers, |it| &it.panics)),
            ("watch_up", "0 if the watch has stopped or keeps failing.", up(self.watch_faults())),
            ("watch_panics_total", "Panics that were caught.", count(watches, |it| &it.panics)),
            (
                "watch_unreadable_objects_total",
                "Versions of objects that could not be read.",
                count(watches, |it| &it.unreadable_objects),
            ),
        ];
        families
            .into_iter()
            .map(|(name, help, samples)| build_family(name, help, &samples))
            .chain([leading.collect()])
            .collect()
    }

    /// Starts or ends a term as leader, and clears the faults of the previous term.
    pub fn set_leading(&self, is_leading: bool) {
        for table in [&self.0.controllers, &self.0.watches] {
            for task in table.lock().values() {
                task.has_stopped.store(false, Relaxed);
                task.watch_failing_since.lock().take();
                task.pools.lock().clear();
            }
        }
        self.0.private_watches.lock().clear();
        self.0.is_leading.store(is_leading, Relaxed);
    }

    /// Returns the health record of a controller.
    pub fn controller(&self, name: &str) -> Arc<TaskHealth> {
        entry(&self.0.controllers, name)
    }

    pub(crate) fn add_private_watch(&self, resource: &str) -> Arc<TaskHealth> {
        let name = resource.trim_end_matches('.').to_owned();
        let watch = Arc::new(TaskHealth { name, ..TaskHealth::default() });
        let mut watches = self.0.private_watches.lock();
        watches.retain(|other| other.strong_count() > 0);
        watches.push(Arc::downgrade(&watch));
        watch
    }

    pub(crate) fn watch(&self, resource: &str) -> Arc<TaskHealth> {
        entry(&self.0.watches, resource)
    }
}

fn entry(table: &Mutex<TaskTable>, name: &str) -> Arc<TaskHealth> {
    let new = || Arc::new(TaskHealth { name: name.to_owned(), ..TaskHealth::default() });
    table.lock().entry(name.to_owned()).or_insert_with(new).clone()
}

fn build_family(name: &str, help: &str, samples: &[(String, u64)]) -> MetricFamily {
    let label = if name.starts_with("watch_") { "resource" } else { "controller" };
    let name = format!("engram_controllers_{name}");
    if name.ends_with("_total") {
        let family = Family::counter(&name, help, [label]);
        samples.iter().for_each(|(task, value)| family.series([task]).inc_by(*value));
        return family.collect();
    }
    let family = Family::gauge(&name, help, [label]);
    samples.iter().for_each(|(task, value)| family.series([task]).set(value.cast_signed()));
    family.collect()
}

impl TaskHealth {
    /// Registers a pool of workers that share a queue. The pool stays registered for as long as the
    /// returned value lives.
    pub fn add_pool(&self, workers: usize) -> Arc<WorkerPool> {
        let pool = Arc::new(WorkerPool(Mutex::new(vec![None; workers])));
        let mut pools = self.pools.lock();
        pools.retain(|other| other.strong_count() > 0);
        pools.push(Arc::downgrade(&pool));
        pool
    }

    /// Records that a request waits for its rate limit, which explains why the workers are slow.
    pub(crate) fn record_throttling(&self) {
        *self.throttled_at.lock() = Some(Instant::now());
    }

    fn fault(&self) -> Option<&'static str> {
        if self.has_stopped.load(Relaxed) {
            return Some("it has stopped after a panic");
        }
        if self.throttled_at.lock().is_some_and(|at| at.elapsed() < STUCK_AFTER) {
            return None;
        }
        let is_stuck = self.pools.lock().iter().filter_map(Weak::upgrade).any(|it| it.is_stuck());
        is_stuck.then_some("all its workers are stuck")
    }

    fn watch_fault(&self) -> Option<&'static str> {
        let since = (*self.watch_failing_since.lock())?;
        (since.elapsed() >= WATCH_FAILS_AFTER).then_some("its watch keeps failing")
    }
}

impl WorkerPool {
    /// Marks a worker as busy until the result is dropped.
    pub fn mark_busy(&self, worker: usize) -> BusyWorker<'_> {
        self.0.lock()[worker] = Some(Instant::now());
        BusyWorker { pool: self, worker, _task: progress::mark_busy() }
    }

    fn is_stuck(&self) -> bool {
        self.0.lock().iter().all(|since| since.is_some_and(|it| it.elapsed() >= STUCK_AFTER))
    }
}

impl Drop for BusyWorker<'_> {
    fn drop(&mut self) {
        self.pool.0.lock()[self.worker] = None;
    }
}
