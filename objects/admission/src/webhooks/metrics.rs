//! Metrics of admission webhooks.
//!
//! Compat: the names, labels and buckets are kube-apiserver's.

use std::time::Duration;

use api_base::metrics::{Family, Histogram, IntCounter, MetricFamily};

use super::call::CallOutcome;
use crate::request::SERIES_MAX;

/// Upper bounds of the duration buckets, in seconds.
const BUCKETS_SECONDS: [f64; 8] = [0.005, 0.025, 0.1, 0.5, 1.0, 2.5, 10.0, 25.0];
/// The highest status code used in a metric label. Compat: larger codes are recorded as this value.
const CODE_MAX: u16 = 600;

/// The metrics shared by the mutating and the validating webhook plugin.
#[derive(Debug)]
pub(super) struct WebhookMetrics {
    requests: Family<IntCounter, 5>,
    rejections: Family<IntCounter, 5>,
    failed_open: Family<IntCounter, 2>,
    durations: Family<Histogram, 4>,
    condition_errors: Family<IntCounter, 4>,
    condition_exclusions: Family<IntCounter, 4>,
}

/// The metric labels that identify a webhook call.
#[derive(Debug, Clone, Copy)]
pub(super) struct CallLabels<'a> {
    pub(super) name: &'a str,
    /// The value of the `type` label: `admit` for mutating webhooks, and `validating` for
    /// validating webhooks.
    pub(super) phase: &'a str,
    pub(super) operation: &'a str,
}

impl Default for WebhookMetrics {
    fn default() -> Self {
        let conditions = |name, help| {
            Family::counter(name, help, ["kind", "name", "operation", "type"]).limit(SERIES_MAX)
        };
        Self {
            requests: Family::counter(
                "apiserver_admission_webhook_request_total",
                "Calls to admission webhooks.",
                ["code", "name", "operation", "rejected", "type"],
            )
            .limit(SERIES_MAX),
            rejections: Family::counter(
                "apiserver_admission_webhook_rejection_count",
                "Requests that an admission webhook rejected.",
                ["error_type", "name", "operation", "rejection_code", "type"],
            )
            .limit(SERIES_MAX),
            failed_open: Family::counter(
                "apiserver_admission_webhook_fail_open_count",
                "Failed calls that the failure policy ignored.",
                ["name", "type"],
            )
            .limit(SERIES_MAX),
            durations: Family::histogram(
                "apiserver_admission_webhook_admission_duration_seconds",
                "Duration of calls to admission webhooks.",
                ["name", "operation", "rejected", "type"],
                &BUCKETS_SECONDS,
            )
            .limit(SERIES_MAX),
            condition_errors: conditions(
                "apiserver_admission_match_condition_evaluation_errors_total",
                "Requests for which match conditions could not be evaluated.",
            ),
            condition_exclusions: conditions(
                "apiserver_admission_match_condition_exclusions_total",
                "Requests that match conditions excluded from a webhook.",
            ),
        }
    }
}

impl WebhookMetrics {
    /// Records a webhook call with its outcome and duration.
    pub(super) fn record_call(
        &self,
        labels: CallLabels<'_>,
        elapsed: Duration,
        outcome: CallOutcome,
    ) {
        let CallLabels { name, phase, operation } = labels;
        let CallOutcome { code, rejected, error, failed_open } = outcome;
        let code = code.min(CODE_MAX).to_string();
        if rejected {
            self.rejections.series([error, name, operation, &code, phase]).inc();
        }
        if failed_open {
            self.failed_open.series([name, phase]).inc();
        }
        let rejected = if rejected { "true" } else { "false" };
        self.requests.series([&code, name, operation, rejected, phase]).inc();
        self.durations.series([name, operation, rejected, phase]).observe(elapsed.as_secs_f64());
    }

    /// Records a request that the match conditions excluded from a webhook, or for which their
    /// evaluation failed.
    pub(super) fn record_not_matched(&self, labels: CallLabels<'_>, has_failed: bool) {
        let CallLabels { name, phase, operation } = labels;
        if has_failed {
            return self.condition_errors.series(["webhook", name, operation, phase]).inc();
        }
        // Compat: kube-apiserver spells the label differently in this one metric.
        let phase = if phase == "validating" { "validate" } else { phase };
        self.condition_exclusions.series(["webhook", name, operation, phase]).inc();
    }

    /// Returns the metrics that have at least one series.
    pub(super) fn collect(&self) -> Vec<MetricFamily> {
        let families = [
            self.condition_errors.collect_if_used(),
            self.condition_exclusions.collect_if_used(),
            self.failed_open.collect_if_used(),
            self.rejections.collect_if_used(),
            self.requests.collect_if_used(),
            self.durations.collect_if_used(),
        ];
        families.into_iter().flatten().collect()
    }
}
