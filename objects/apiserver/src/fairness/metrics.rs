//! The metrics of API Priority and Fairness. Compat: the names and labels are those of
//! kube-apiserver.

use std::collections::HashSet;
use std::time::Duration;

use api_base::metrics::{Family, Histogram, IntCounter, IntGauge, MetricFamily};
use schema::types::Name;

use super::{Fairness, FlowTable};

/// The upper bounds of the wait time histogram buckets, in seconds.
const WAIT_BOUNDS: [f64; 13] = [0., 0.005, 0.02, 0.05, 0.1, 0.2, 0.5, 1., 2., 5., 10., 15., 30.];

/// The reason why a request was rejected.
#[derive(Debug, Clone, Copy)]
pub(super) enum RejectReason {
    ConcurrencyLimit,
    QueueFull,
    Timeout,
    Cancellation,
}

/// The metric labels of the rejection reasons, in the order of the enum variants.
const REASONS: [&str; 4] = ["concurrency-limit", "queue-full", "time-out", "cancelled"];

/// The metrics of all FlowSchemas. The first two labels of each metric are the FlowSchema and its
/// priority level.
#[derive(Debug)]
pub(super) struct FlowMetrics {
    waiting: Family<IntGauge, 2>,
    running: Family<IntGauge, 2>,
    seats: Family<IntGauge, 2>,
    started: Family<IntCounter, 2>,
    rejected: Family<IntCounter, 3>,
    waits: Family<Histogram, 3>,
}

/// The counters of one flow schema.
#[derive(Debug)]
pub(super) struct FlowCounters {
    waiting: IntGauge,
    running: IntGauge,
    seats: IntGauge,
    started: IntCounter,
    rejected: [IntCounter; REASONS.len()],
    waits: Histogram,
}

impl FlowMetrics {
    pub(super) fn new() -> Self {
        let labels @ [schema, level] = ["flow_schema", "priority_level"];
        let gauge = |name, help| Family::gauge(&full_name(name), help, labels);
        Self {
            waiting: gauge("current_inqueue_requests", "Requests waiting."),
            running: gauge("current_executing_requests", "Requests running."),
            seats: gauge("current_executing_seats", "Seats taken."),
            started: Family::counter(
                &full_name("dispatched_requests_total"),
                "Requests started.",
                labels,
            ),
            rejected: Family::counter(
                &full_name("rejected_requests_total"),
                "Requests that never started.",
                [schema, level, "reason"],
            ),
            waits: Family::histogram(
                &full_name("request_wait_duration_seconds"),
                "Time in a queue.",
                [schema, level, "execute"],
                &WAIT_BOUNDS,
            ),
        }
    }

    /// Returns the counters of a FlowSchema. They keep their values until its priority level
    /// changes.
    pub(super) fn counters(&self, schema: &str, level: &str) -> FlowCounters {
        FlowCounters {
            waiting: self.waiting.series([schema, level]),
            running: self.running.series([schema, level]),
            seats: self.seats.series([schema, level]),
            started: self.started.series([schema, level]),
            rejected: REASONS.map(|reason| self.rejected.series([schema, level, reason])),
            waits: self.waits.series([schema, level, "true"]),
        }
    }

    /// Removes the series of FlowSchemas that are not in the table, or whose priority level has
    /// changed.
    pub(super) fn retain(&self, table: &FlowTable) {
        let classes = table.classes.iter().map(|class| (&*class.name, &*class.level.name));
        let classes: HashSet<(&str, &str)> = classes.collect();
        let is_configured = |labels: &[Name]| classes.contains(&(&*labels[0], &*labels[1]));
        self.waiting.retain(is_configured);
        self.running.retain(is_configured);
        self.seats.retain(is_configured);
        self.started.retain(is_configured);
        self.rejected.retain(is_configured);
        self.waits.retain(is_configured);
    }
}

impl FlowCounters {
    pub(super) fn add_waiting(&self, requests: i64) {
        self.waiting.add(requests);
    }

    pub(super) fn record_rejected(&self, reason: RejectReason) {
        self.rejected[reason as usize].inc();
    }

    pub(super) fn record_started(&self, seats: u64, waited: Duration) {
        self.started.inc();
        self.waits.observe(waited.as_secs_f64());
        self.running.inc();
        self.seats.add(seats.cast_signed());
    }

    pub(super) fn record_finished(&self, seats: u64) {
        self.running.dec();
        self.seats.sub(seats.cast_signed());
    }
}

impl Fairness {
    /// Returns the Priority and Fairness section of `/metrics`.
    pub(crate) fn metrics(&self) -> Vec<MetricFamily> {
        let limits = [
            ("nominal_limit_seats", "Nominal seats of a priority level."),
            ("lower_limit_seats", "Seats that a priority level never lends."),
            ("upper_limit_seats", "Seat limit of a priority level, with borrowing."),
            ("current_limit_seats", "Current seat limit of a priority level."),
        ];
        let limits =
            limits.map(|(name, help)| Family::gauge(&full_name(name), help, ["priority_level"]));
        for level in self.table.load().levels.values() {
            let (settings, limit) = level.limits();
            let seats = [settings.nominal, settings.lower, settings.upper, limit];
            for (family, seats) in limits.iter().zip(seats) {
                family.series([&level.name]).set(seats.try_into().unwrap_or(i64::MAX));
            }
        }
        let FlowMetrics { waiting, running, seats, started, rejected, waits } = &self.metrics;
        let gauges = limits
            .iter()
            .map(Family::collect)
            .chain([waiting, running, seats].map(Family::collect));
        let counters = [
            started.collect(),
            rejected.collect_if(|counter| counter.get() > 0),
            waits.collect_if(|histogram| histogram.get_sample_count() > 0),
        ];
        gauges.chain(counters).collect()
    }
}

fn full_name(name: &str) -> String {
    format!("apiserver_flowcontrol_{name}")
}
