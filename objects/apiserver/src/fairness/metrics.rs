//! Metrics of priority and fairness. Compat: names and labels are kube-apiserver's.

use std::fmt::{self, Write as _};
use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::{Fairness, FlowTable, RequestClass};

/// Upper bounds of the buckets of waiting times, in seconds.
const WAIT_BOUNDS: [f64; 13] = [0., 0.005, 0.02, 0.05, 0.1, 0.2, 0.5, 1., 2., 5., 10., 15., 30.];

/// Why a request did not run.
#[derive(Debug, Clone, Copy)]
pub(super) enum RejectReason {
    ConcurrencyLimit,
    QueueFull,
    Timeout,
    Cancellation,
}

/// The labels of the reasons, in their order.
const REASONS: [&str; 4] = ["concurrency-limit", "queue-full", "time-out", "cancelled"];

/// The counters of one schema.
#[derive(Debug, Default)]
pub(super) struct FlowCounters {
    waiting: AtomicI64,
    running: AtomicI64,
    seats: AtomicI64,
    rejected: [AtomicI64; REASONS.len()],
    /// Requests that started, by their waiting time; the last bucket has no bound.
    started: [AtomicI64; WAIT_BOUNDS.len() + 1],
    waited_micros: AtomicI64,
}

impl FlowCounters {
    pub(super) fn add_waiting(&self, requests: i64) {
        self.waiting.fetch_add(requests, Relaxed);
    }

    pub(super) fn rejected(&self, reason: RejectReason) {
        self.rejected[reason as usize].fetch_add(1, Relaxed);
    }

    pub(super) fn started(&self, seats: u64, waited: Duration) {
        let bucket = WAIT_BOUNDS.iter().take_while(|bound| **bound < waited.as_secs_f64()).count();
        self.started[bucket].fetch_add(1, Relaxed);
        self.waited_micros.fetch_add(waited.as_micros() as i64, Relaxed);
        self.running.fetch_add(1, Relaxed);
        self.seats.fetch_add(seats.cast_signed(), Relaxed);
    }

    pub(super) fn ended(&self, seats: u64) {
        self.running.fetch_sub(1, Relaxed);
        self.seats.fetch_sub(seats.cast_signed(), Relaxed);
    }

    /// The requests in the first so many buckets.
    fn started_in(&self, buckets: usize) -> i64 {
        self.started.iter().take(buckets).map(|count| count.load(Relaxed)).sum()
    }
}

impl Fairness {
    /// Its part of `/metrics`.
    pub(crate) fn metrics(&self) -> String {
        let (table, mut page) = (self.table.load(), String::new());
        for write in [write_levels, write_requests, write_waits] {
            write(&table, &mut page).expect("a string takes everything");
        }
        page
    }
}

/// Writes the head of a family, and returns its whole name.
fn family(page: &mut String, name: &str, sort: &str, help: &str) -> String {
    let name = format!("apiserver_flowcontrol_{name}");
    *page += &format!("# HELP {name} {help}\n# TYPE {name} {sort}\n");
    name
}

fn labels(class: &RequestClass) -> String {
    format!("flow_schema=\"{}\",priority_level=\"{}\"", class.name, class.level.name)
}

fn write_levels(table: &FlowTable, page: &mut String) -> fmt::Result {
    let families = [
        ("nominal_limit_seats", "Seats of a level by its shares."),
        ("lower_limit_seats", "Seats that a level never lends."),
        ("upper_limit_seats", "Seats that a level has with all that it may borrow."),
        ("current_limit_seats", "Seats that a level has now."),
    ];
    for (index, (name, help)) in families.into_iter().enumerate() {
        let name = family(page, name, "gauge", help);
        for level in table.levels.values() {
            let (settings, limit) = level.limits();
            let seats = [settings.nominal, settings.lower, settings.upper, limit][index];
            writeln!(page, "{name}{{priority_level=\"{}\"}} {seats}", level.name)?;
        }
    }
    Ok(())
}

fn write_requests(table: &FlowTable, page: &mut String) -> fmt::Result {
    let mut write = |name, sort, help, read: fn(&FlowCounters) -> i64| {
        let name = family(page, name, sort, help);
        let mut classes = table.classes.iter();
        classes.try_for_each(|it| writeln!(page, "{name}{{{}}} {}", labels(it), read(&it.counters)))
    };
    write("current_inqueue_requests", "gauge", "Requests waiting.", |it| it.waiting.load(Relaxed))?;
    write("current_executing_requests", "gauge", "Requests running.", |it| {
        it.running.load(Relaxed)
    })?;
    write("current_executing_seats", "gauge", "Seats taken.", |it| it.seats.load(Relaxed))?;
    write("dispatched_requests_total", "counter", "Requests started.", |it| {
        it.started_in(usize::MAX)
    })?;
    let name = family(page, "rejected_requests_total", "counter", "Requests that never started.");
    for class in &table.classes {
        let counts = class.counters.rejected.iter().map(|count| count.load(Relaxed));
        for (count, reason) in counts.zip(REASONS).filter(|(count, _)| *count > 0) {
            writeln!(page, "{name}{{{},reason=\"{reason}\"}} {count}", labels(class))?;
        }
    }
    Ok(())
}

fn write_waits(table: &FlowTable, page: &mut String) -> fmt::Result {
    let name = family(page, "request_wait_duration_seconds", "histogram", "Time in a queue.");
    for class in table.classes.iter().filter(|it| it.counters.started_in(usize::MAX) > 0) {
        let (counters, labels) = (&class.counters, format!("execute=\"true\",{}", labels(class)));
        for (buckets, bound) in (1..).zip(WAIT_BOUNDS) {
            let count = counters.started_in(buckets);
            writeln!(page, "{name}_bucket{{{labels},le=\"{bound}\"}} {count}")?;
        }
        let count = counters.started_in(usize::MAX);
        let seconds = counters.waited_micros.load(Relaxed) as f64 / 1e6;
        writeln!(page, "{name}_bucket{{{labels},le=\"+Inf\"}} {count}")?;
        writeln!(page, "{name}_sum{{{labels}}} {seconds}\n{name}_count{{{labels}}} {count}")?;
    }
    Ok(())
}
