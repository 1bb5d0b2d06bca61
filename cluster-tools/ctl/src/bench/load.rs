//! Runs a closed-loop benchmark: opens connections, starts workers, warms up and measures.
//!
//! Must not know: which requests a worker sends.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tonic::transport::Channel;

use super::connection::Connection;
use super::watchers::Watchers;
use super::workload::Worker;
use super::{BenchReport, LoadOptions, Workload, cpu};
use crate::ToolError;

/// The highest latency that is recorded. A longer one is counted as one minute.
const LATENCY_NS_MAX: u64 = 60_000_000_000;

/// The maximum number of load threads. More would take CPU from the server on a small machine.
const LOAD_THREADS_MAX: usize = 2;

const WARMING: u8 = 0;
const MEASURING: u8 = 1;
const FINISHED: u8 = 2;

/// The operation counts and latencies of one worker, or their sum over several workers.
struct Tally {
    operations: u64,
    errors: u64,
    first_error: Option<String>,
    latencies: Histogram<u64>,
}

/// Runs the workload until the measurement window ends. `fill` runs until every key is written.
pub(crate) async fn run(load: &LoadOptions, workload: Workload) -> Result<BenchReport, ToolError> {
    let watchers = Watchers::open(load).await?;
    let phase = Arc::new(AtomicU8::new(WARMING));
    let mut threads = Vec::new();
    for number in 0..thread_count(load) {
        threads.push(LoadThread::start(load, workload, number, Arc::clone(&phase)).await?);
    }
    if workload != Workload::Fill {
        tokio::time::sleep(load.warmup()).await;
    }
    let (server_before, client_before) =
        (cpu::time_of_processes(&load.server_pids), cpu::time_of_self());
    let events_before = watchers.events();
    let started = Instant::now();
    phase.store(MEASURING, Ordering::Release);
    if workload != Workload::Fill {
        tokio::time::sleep(load.window()).await;
        phase.store(FINISHED, Ordering::Release);
    }
    let mut elapsed = started.elapsed();
    let (mut server, mut client) = cpu_time_since(load, server_before, client_before);
    let events = watchers.events() - events_before;
    let mut total = Tally::new();
    for load_thread in threads {
        total.add(load_thread.join().await?);
    }
    if workload == Workload::Fill {
        elapsed = started.elapsed();
        (server, client) = cpu_time_since(load, server_before, client_before);
    }
    let mut report = total.report(load, workload, elapsed, server, client);
    report.events_per_second = events as f64 / elapsed.as_secs_f64().max(f64::MIN_POSITIVE);
    Ok(report)
}

/// Returns the number of load threads. There are never more threads than clients: a client has one
/// request in flight at a time, so a second thread would only add wakeups.
fn thread_count(load: &LoadOptions) -> usize {
    load.clients.min(load.connections).min(LOAD_THREADS_MAX)
}

/// A thread that runs some of the connections and their clients. Responses that arrive together are
/// handled together, and no client moves between threads.
struct LoadThread {
    tally: oneshot::Receiver<Result<Tally, ToolError>>,
}

impl LoadThread {
    /// Starts a load thread. It opens each connection whose index modulo the thread count is
    /// `number`, and starts the clients of those connections.
    async fn start(
        load: &LoadOptions,
        workload: Workload,
        number: usize,
        phase: Arc<AtomicU8>,
    ) -> Result<Self, ToolError> {
        let (ready, is_ready) = oneshot::channel();
        let (done, tally) = oneshot::channel();
        let load = load.clone();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        std::thread::Builder::new().name("load".to_owned()).spawn(move || {
            let work = run_load_thread(&load, workload, number, phase, ready);
            // The receiver is gone if the command has already failed.
            let _ = done.send(runtime.block_on(work));
        })?;
        // If no ready signal comes, the thread has ended and its result holds the error.
        if is_ready.await.is_err() {
            return match tally.await {
                Ok(Err(error)) => Err(error),
                _ => Err(client_stopped_error()),
            };
        }
        Ok(Self { tally })
    }

    async fn join(self) -> Result<Tally, ToolError> {
        self.tally.await.map_err(|_| client_stopped_error())?
    }
}

fn client_stopped_error() -> ToolError {
    ToolError::Unhealthy("a client stopped unexpectedly".to_owned())
}

/// Runs one load thread: opens its connections and drives their clients until the measurement
/// window ends.
async fn run_load_thread(
    load: &LoadOptions,
    workload: Workload,
    thread_index: usize,
    phase: Arc<AtomicU8>,
    ready: oneshot::Sender<()>,
) -> Result<Tally, ToolError> {
    let mut workers = JoinSet::new();
    for connection in (thread_index..load.connections).step_by(thread_count(load)) {
        let opened = Connection::open(endpoint(load, connection)).await?;
        for client in (connection..load.clients).step_by(load.connections) {
            let worker = Worker::new(opened.clone(), load, workload, client);
            workers.spawn(drive(worker, Arc::clone(&phase), workload == Workload::Fill));
        }
    }
    // The receiver is gone if the command has failed in the meantime.
    let _ = ready.send(());
    let mut total = Tally::new();
    while let Some(tally) = workers.join_next().await {
        total.add(tally.map_err(|_| client_stopped_error())?);
    }
    Ok(total)
}

fn cpu_time_since(load: &LoadOptions, server: Duration, client: Duration) -> (Duration, Duration) {
    (
        cpu::time_of_processes(&load.server_pids).saturating_sub(server),
        cpu::time_of_self().saturating_sub(client),
    )
}

pub(super) async fn open(load: &LoadOptions) -> Result<Vec<Channel>, ToolError> {
    let mut channels = Vec::with_capacity(load.connections);
    for number in 0..load.connections {
        channels.push(crate::connect(&[endpoint(load, number).to_owned()]).await?);
    }
    Ok(channels)
}

/// Returns the endpoint for a connection. Connections are assigned to endpoints round-robin.
fn endpoint(load: &LoadOptions, number: usize) -> &str {
    &load.endpoints[number % load.endpoints.len()]
}

/// Sends a worker's requests until the measurement window ends. Only operations that start and
/// finish inside the window are counted.
async fn drive(mut worker: Worker, phase: Arc<AtomicU8>, until_done: bool) -> Tally {
    let mut tally = Tally::new();
    while phase.load(Ordering::Acquire) != FINISHED && !worker.is_done() {
        let counted = until_done || phase.load(Ordering::Acquire) == MEASURING;
        let started = Instant::now();
        let outcome = worker.step().await;
        let inside = until_done || phase.load(Ordering::Acquire) == MEASURING;
        let failed = outcome.is_err();
        if counted && inside {
            tally.count(outcome, started.elapsed());
        }
        if failed {
            // A rejected request returns almost at once. Without a pause after a failure, the
            // benchmark would measure its own busy loop.
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        if until_done && tally.errors > 100 {
            break;
        }
    }
    tally
}

impl Tally {
    fn new() -> Self {
        let latencies = Histogram::new_with_bounds(1, LATENCY_NS_MAX, 3)
            .expect("the histogram's bounds and precision are valid");
        Self { operations: 0, errors: 0, first_error: None, latencies }
    }

    fn count(&mut self, outcome: Result<u64, tonic::Status>, took: Duration) {
        match outcome {
            Ok(operations) => {
                self.operations += operations;
                let nanoseconds = u64::try_from(took.as_nanos()).unwrap_or(LATENCY_NS_MAX);
                self.latencies.saturating_record(nanoseconds);
            }
            Err(status) => {
                self.errors += 1;
                self.first_error.get_or_insert_with(|| status.to_string());
            }
        }
    }

    fn add(&mut self, other: Self) {
        self.operations += other.operations;
        self.errors += other.errors;
        self.first_error = self.first_error.take().or(other.first_error);
        self.latencies.add(&other.latencies).expect("both have the same bounds");
    }

    fn report(
        &self,
        load: &LoadOptions,
        workload: Workload,
        elapsed: Duration,
        server: Duration,
        client: Duration,
    ) -> BenchReport {
        let per_operation =
            |used: Duration| used.as_secs_f64() * 1e6 / self.operations.max(1) as f64;
        let seconds = elapsed.as_secs_f64();
        let mut report = BenchReport {
            workload: format!("{workload:?}").to_lowercase(),
            clients: load.clients,
            connections: load.connections,
            seconds,
            operations: self.operations,
            errors: self.errors,
            first_error: self.first_error.clone(),
            operations_per_second: self.operations as f64 / seconds.max(f64::MIN_POSITIVE),
            events_per_second: 0.0,
            p50_us: 0,
            p99_us: 0,
            max_us: 0,
            server_cpu_us_per_operation: per_operation(server),
            client_cpu_us_per_operation: per_operation(client),
        };
        report.set_latencies(&self.latencies);
        report
    }
}
