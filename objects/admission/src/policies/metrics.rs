//! Metrics of admission policies. Compat: the names, labels and buckets are kube-apiserver's.

use std::time::Duration;

use api_base::metrics::{Family, Histogram, IntCounter, MetricFamily};
use cel_rules::admission::ExpressionError;

use super::selection::Invocation;
use crate::request::SERIES_MAX;
use crate::request::view::ConditionError;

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

/// The reason why a check failed, as the label `error_type` reports it.
#[derive(Debug, Clone, Copy)]
pub(super) enum CheckFailure {
    Compilation,
    Budget,
    Invalid,
}

impl From<&ExpressionError> for CheckFailure {
    fn from(error: &ExpressionError) -> Self {
        match error {
            ExpressionError::Compilation(_) => Self::Compilation,
            ExpressionError::Evaluation { .. } => Self::Invalid,
        }
    }
}

impl From<&ConditionError> for CheckFailure {
    fn from(error: &ConditionError) -> Self {
        match error {
            ConditionError::Budget(_) => Self::Budget,
            ConditionError::Evaluation(errors) => errors.first().map_or(Self::Invalid, Self::from),
        }
    }
}

/// Returns the labels `error_type`, `policy` and `policy_binding` of a check.
pub(super) fn check_labels(invocation: &Invocation, failure: Option<CheckFailure>) -> [&str; 3] {
    let error = match failure {
        None => "no_error",
        Some(CheckFailure::Compilation) => "compile_error",
        Some(CheckFailure::Budget) => "out_of_budget",
        Some(CheckFailure::Invalid) => "invalid_error",
    };
    [error, &invocation.policy.name, &invocation.binding.name]
}
