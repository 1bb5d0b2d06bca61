//! Metrics of admission policies. Compat: the names, labels and buckets are kube-apiserver's.

use std::time::Duration;

use api_base::metrics::{Family, Histogram, IntCounter, MetricFamily};
use cel_rules::admission::BudgetExceeded;

use super::selection::Invocation;
use crate::request::SERIES_MAX;

const BUCKETS_SECONDS: [f64; 5] = [0.000_000_5, 0.001, 0.01, 0.1, 1.0];

/// The metrics of one admission policy plugin.
#[derive(Debug)]
pub(super) struct PolicyMetrics<const N: usize> {
    checks: Family<IntCounter, N>,
    durations: Family<Histogram, N>,
}

impl<const N: usize> PolicyMetrics<N> {
    pub(super) fn new(prefix: &str, labels: [&'static str; N]) -> Self {
        let checks =
            Family::counter(&format!("{prefix}_check_total"), "Checks of policies.", labels);
        let name = format!("{prefix}_check_duration_seconds");
        let durations =
            Family::histogram(&name, "Duration of checks of policies.", labels, &BUCKETS_SECONDS);
        Self { checks: checks.limit(SERIES_MAX), durations: durations.limit(SERIES_MAX) }
    }

    /// Records one policy check with the given label values.
    pub(super) fn record_check(&self, labels: [&str; N], elapsed: Duration) {
        self.checks.series(labels).inc();
        self.durations.series(labels).observe(elapsed.as_secs_f64());
    }

    pub(super) fn collect(&self) -> Vec<MetricFamily> {
        self.checks.collect_if_used().into_iter().chain(self.durations.collect_if_used()).collect()
    }
}

/// Returns the labels `error_type`, `policy` and `policy_binding` of a check, from its message if
/// it failed. Compat: Kubernetes also derives `error_type` from the message.
pub(super) fn check_labels<'a>(invocation: &'a Invocation, failure: Option<&str>) -> [&'a str; 3] {
    let error = match failure {
        None => "no_error",
        Some(message) if message.starts_with("compilation") => "compile_error",
        Some(message) if message == BudgetExceeded.to_string() => "out_of_budget",
        Some(_) => "invalid_error",
    };
    [error, &invocation.policy.name, &invocation.binding.name]
}
