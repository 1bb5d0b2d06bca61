//! The `scheduler_*` metrics. Compat: the names, labels and buckets are kube-scheduler's.

use std::sync::LazyLock;
use std::time::Instant;

use controller_runtime::metrics::{
    Family, GaugeGuard, Histogram, IntCounter, IntGauge, exponential_buckets,
};

/// One attempt to schedule a pod, from the search for a node to the end of the binding.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SchedulingAttempt {
    /// *Units*: 1 for the pod's first attempt.
    number: u32,
    began: Instant,
    first_began: Instant,
}

/// The reason why a pod is pending.
#[derive(Debug, Clone, Copy)]
pub(crate) enum PendingState {
    Active,
    Backoff,
    Unschedulable,
    Gated,
}

/// The values of the label `queue`, in the order of the variants of [`PendingState`].
const QUEUES: [&str; 4] = ["active", "backoff", "unschedulable", "gated"];

struct SchedulerMetrics {
    pending: [IntGauge; 4],
    attempts: &'static Family<IntCounter, 2>,
    attempt_durations: &'static Family<Histogram, 2>,
    pod_durations: &'static Family<Histogram, 1>,
    search_durations: Histogram,
    attempts_per_pod: Histogram,
}

static METRICS: LazyLock<SchedulerMetrics> = LazyLock::new(|| {
    let (labels, bounds) = (["result", "profile"], exponential_buckets(0.001, 2.0, 15));
    let pending = Family::gauge("scheduler_pending_pods", "Pending pods.", ["queue"]).register();
    let unlabelled = |name, help, bounds: &[f64]| {
        Family::histogram(name, help, [], bounds).register().series([])
    };
    SchedulerMetrics {
        pending: QUEUES.map(|queue| pending.series([queue])),
        attempts: Family::counter("scheduler_schedule_attempts_total", "Attempts.", labels)
            .register(),
        attempt_durations: Family::histogram(
            "scheduler_scheduling_attempt_duration_seconds",
            "Duration of an attempt, including the binding.",
            labels,
            &bounds,
        )
        .register(),
        pod_durations: Family::histogram(
            "scheduler_pod_scheduling_sli_duration_seconds",
            "Time from a pod's first attempt until it is bound.",
            ["attempts"],
            &exponential_buckets(0.01, 2.0, 20),
        )
        .register(),
        search_durations: unlabelled(
            "scheduler_scheduling_algorithm_duration_seconds",
            "Duration of the search for a node.",
            &bounds,
        ),
        attempts_per_pod: unlabelled(
            "scheduler_pod_scheduling_attempts",
            "Attempts that a bound pod needed.",
            &exponential_buckets(1.0, 2.0, 5),
        ),
    }
});

/// Makes the series that start at zero visible before the first pod arrives.
pub(crate) fn register() {
    LazyLock::force(&METRICS);
}

impl PendingState {
    /// Counts a pod in this state until the guard is dropped.
    pub(crate) fn count(self) -> GaugeGuard {
        GaugeGuard::new(&METRICS.pending[self as usize])
    }
}

impl SchedulingAttempt {
    pub(crate) fn begin(previous: Option<Self>) -> Self {
        let began = Instant::now();
        let previous = previous.unwrap_or(Self { number: 0, began, first_began: began });
        Self { number: previous.number.saturating_add(1), began, ..previous }
    }

    pub(crate) fn record_search(&self) {
        METRICS.search_durations.observe(self.began.elapsed().as_secs_f64());
    }

    pub(crate) fn record_failure(&self, profile: &str, is_error: bool) {
        self.record_result(if is_error { "error" } else { "unschedulable" }, profile);
    }

    pub(crate) fn record_binding(&self, profile: &str) {
        self.record_result("scheduled", profile);
        METRICS.attempts_per_pod.observe(self.number.into());
        let attempts = if self.number < 15 { self.number.to_string() } else { "15+".to_owned() };
        METRICS.pod_durations.series([&attempts]).observe(self.first_began.elapsed().as_secs_f64());
    }

    fn record_result(&self, result: &str, profile: &str) {
        METRICS.attempts.series([result, profile]).inc();
        let seconds = self.began.elapsed().as_secs_f64();
        METRICS.attempt_durations.series([result, profile]).observe(seconds);
    }
}
