//! Metrics of webhooks.
//!
//! Compat: names, labels and buckets are kube-apiserver's.

use std::time::Duration;

use parking_lot::Mutex;

use super::call::CallOutcome;
use crate::resources::admission_request::series::AdmissionSeries;

const PREFIX: &str = "apiserver_admission_webhook";
/// Upper bounds of the duration buckets, in seconds.
const BUCKETS_SECONDS: [f64; 8] = [0.005, 0.025, 0.1, 0.5, 1.0, 2.5, 10.0, 25.0];
/// Compat: larger codes are counted as this one.
const CODE_MAX: u16 = 600;

/// The counters of both plugins.
#[derive(Debug, Default)]
pub(super) struct WebhookMetrics {
    series: Mutex<AdmissionSeries>,
}

/// Which call is counted.
#[derive(Debug, Clone, Copy)]
pub(super) struct CallLabels<'a> {
    pub(super) name: &'a str,
    /// `admit` or `validating`.
    pub(super) phase: &'a str,
    pub(super) operation: &'a str,
}

impl WebhookMetrics {
    /// Counts a call by its result.
    pub(super) fn called(&self, labels: CallLabels<'_>, took: Duration, outcome: CallOutcome) {
        let CallLabels { name, phase, operation } = labels;
        let CallOutcome { code, rejected, error, failed_open } = outcome;
        let code = code.min(CODE_MAX);
        let labels = format!("name=\"{name}\",operation=\"{operation}\"");
        let mut series = self.series.lock();
        series.count(format!(
            "{PREFIX}_request_total{{code=\"{code}\",{labels},rejected=\"{rejected}\",\
             type=\"{phase}\"}}"
        ));
        if rejected {
            series.count(format!(
                "{PREFIX}_rejection_count{{error_type=\"{error}\",{labels},\
                 rejection_code=\"{code}\",type=\"{phase}\"}}"
            ));
        }
        if failed_open {
            series.count(format!("{PREFIX}_fail_open_count{{name=\"{name}\",type=\"{phase}\"}}"));
        }
        let labels = format!("{labels},rejected=\"{rejected}\",type=\"{phase}\"");
        series.observe(labels, &BUCKETS_SECONDS, took);
    }

    /// Counts a request that match conditions kept from a webhook, or for which they failed.
    pub(super) fn not_matched(&self, labels: CallLabels<'_>, has_failed: bool) {
        let CallLabels { name, phase, operation } = labels;
        let what = if has_failed { "evaluation_errors" } else { "exclusions" };
        self.series.lock().count(format!(
            "apiserver_admission_match_condition_{what}_total{{kind=\"webhook\",name=\"{name}\",\
             operation=\"{operation}\",type=\"{phase}\"}}"
        ));
    }

    /// The part of the page; empty until a webhook is called.
    pub(super) fn page(&self) -> String {
        self.series.lock().page(&format!("{PREFIX}_admission_duration_seconds"))
    }
}
