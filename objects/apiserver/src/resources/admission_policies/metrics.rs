//! Metrics of policies. Compat: names, labels and buckets are kube-apiserver's.

use std::time::Duration;

use cel_rules::admission::BudgetExceeded;
use parking_lot::Mutex;

use super::selection::Invocation;
use crate::resources::admission_request::series::AdmissionSeries;

const BUCKETS_SECONDS: [f64; 5] = [0.000_000_5, 0.001, 0.01, 0.1, 1.0];

/// The counters of one plugin.
#[derive(Debug)]
pub(super) struct PolicyMetrics {
    prefix: &'static str,
    series: Mutex<AdmissionSeries>,
}

impl PolicyMetrics {
    pub(super) fn new(prefix: &'static str) -> Self {
        Self { prefix, series: Mutex::default() }
    }

    /// Counts a check, with its message if it failed. Only validating policies have an action.
    pub(super) fn count(
        &self,
        invocation: &Invocation,
        action: Option<&str>,
        failure: Option<&str>,
        took: Duration,
    ) {
        let error = match failure {
            None => "no_error",
            Some(message) if message.starts_with("compilation") => "compile_error",
            Some(message) if message == BudgetExceeded.to_string() => "out_of_budget",
            Some(_) => "invalid_error",
        };
        let action = action.map(|it| format!("enforcement_action=\"{}\",", it.to_lowercase()));
        let labels = format!(
            "{}error_type=\"{error}\",policy=\"{}\",policy_binding=\"{}\"",
            action.unwrap_or_default(),
            invocation.policy.name,
            invocation.binding.name,
        );
        let mut series = self.series.lock();
        series.count(format!("{}_check_total{{{labels}}}", self.prefix));
        series.observe(labels, &BUCKETS_SECONDS, took);
    }

    pub(super) fn page(&self) -> String {
        self.series.lock().page(&format!("{}_check_duration_seconds", self.prefix))
    }
}
