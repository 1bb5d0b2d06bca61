//! Metrics of Pod Security. Compat: the names and labels are kube-apiserver's.

use api_base::metrics::{Family, IntCounter, MetricFamily};
use registry::admission::AdmissionAttributes;

use super::policy::{PolicyVersion, SecurityLevel, Standard};

#[derive(Debug)]
pub(super) struct PodSecurityMetrics {
    evaluations: Family<IntCounter, 7>,
    exemptions: Family<IntCounter, 3>,
    errors: Family<IntCounter, 4>,
}

impl PodSecurityMetrics {
    pub(super) fn new() -> Self {
        let request @ [operation, kind, part] = ["request_operation", "resource", "subresource"];
        Self {
            evaluations: Family::counter(
                "pod_security_evaluations_total",
                "Decisions about pods and pod templates.",
                ["decision", "policy_level", "policy_version", "mode", operation, kind, part],
            ),
            exemptions: Family::counter(
                "pod_security_exemptions_total",
                "Exempt requests.",
                request,
            ),
            errors: Family::counter(
                "pod_security_errors_total",
                "Requests whose namespace is missing, or has invalid labels.",
                ["fatal", operation, kind, part],
            ),
        }
    }

    pub(super) fn record_decision(
        &self,
        request: &AdmissionAttributes<'_>,
        mode: &str,
        standard: Standard,
        decision: &str,
    ) {
        let [operation, kind, part] = list_labels(request);
        let version = match (standard.level, standard.version) {
            (SecurityLevel::Privileged, _) | (_, PolicyVersion::Latest) => "latest",
            (_, PolicyVersion::Minor(minor)) if minor > values::release::MINOR => "future",
            (_, PolicyVersion::Minor(minor)) => &format!("v1.{minor}"),
        };
        let level = standard.level.name();
        self.evaluations.series([decision, level, version, mode, operation, kind, part]).inc();
    }

    pub(super) fn record_exemption(&self, request: &AdmissionAttributes<'_>) {
        self.exemptions.series(list_labels(request)).inc();
    }

    pub(super) fn record_error(&self, request: &AdmissionAttributes<'_>, is_fatal: bool) {
        let [operation, kind, part] = list_labels(request);
        self.errors.series([&is_fatal.to_string(), operation, kind, part]).inc();
    }

    pub(super) fn collect(&self) -> Vec<MetricFamily> {
        vec![self.evaluations.collect(), self.exemptions.collect(), self.errors.collect()]
    }
}

fn list_labels<'a>(request: &AdmissionAttributes<'a>) -> [&'a str; 3] {
    [
        if request.old.is_some() { "update" } else { "create" },
        if request.target.resource.plural() == "pods" { "pod" } else { "controller" },
        request.target.subresource.as_deref().unwrap_or_default(),
    ]
}
