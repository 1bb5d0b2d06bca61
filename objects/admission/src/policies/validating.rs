//! The ValidatingAdmissionPolicy plugin, which denies, warns about or audits violations according
//! to each binding's actions.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::{Duration, Instant};

use api_base::metrics::MetricFamily;
use api_base::status::{Reason, Status};
use async_trait::async_trait;
use cel_rules::admission::RequestValues;
use registry::admission::{AdmissionAttributes, ClusterView, Phase, Plugin};
use schema::Value;
use serde_json::json;

use super::metrics::{CheckFailure, PolicyMetrics, check_labels};
use super::selection::{Invocation, PolicyDenial, PolicySelection, PolicySource, StaticPolicy};
use super::validation::{KEPT_BYTES_MAX, PolicyFindings, PolicyViolation, validate};
use crate::request::view::RequestView;
use crate::request::{AdmissionRequest, truncate_warnings};
use crate::static_manifests::StaticSource;

/// The key of the audit annotation that lists violations, and the maximum number of violations in
/// that list.
const VIOLATIONS: &str = "validation.policy.admission.k8s.io/validation_failure";
const VIOLATIONS_MAX: usize = 50;

/// The ValidatingAdmissionPolicy admission plugin.
#[derive(Debug)]
pub(crate) struct ValidatingAdmissionPolicy {
    source: PolicySource,
    metrics: PolicyMetrics<4>,
}

/// The combined denials, warnings and audit annotations of all policies for one request.
#[derive(Default)]
struct Enforcement {
    denials: Vec<PolicyDenial>,
    warnings: Vec<String>,
    warning_bytes: usize,
    /// Violations for the audit log, as JSON.
    audited: Vec<String>,
    /// The distinct values of each audit annotation.
    annotations: BTreeMap<String, Vec<String>>,
}

#[async_trait]
#[outline::bodies]
impl Plugin for ValidatingAdmissionPolicy {
    fn handles(
        &self,
        cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        phase: Phase,
    ) -> bool {
        phase == Phase::Validating && self.source.may_match(request, cluster)
    }

    async fn validate(
        &self,
        cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        object: &Value,
    ) -> Result<(), Status> {
        let request = AdmissionRequest::new(cluster, request, object, Phase::Validating);
        let PolicySelection { invocations, denials } = self.source.select(&request).await?;
        let mut enforcement = Enforcement { denials, ..Enforcement::default() };
        if invocations.is_empty() {
            return enforcement.finish(&request);
        }
        let namespace = &request.namespace_object().await?;
        let mut versions = BTreeMap::new();
        for invocation in &invocations {
            let Invocation { policy, resource, params, .. } = invocation;
            let (objects, view) = match versions.entry(resource.facts.api_version()) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => new.insert((
                    request.versioned_objects(resource).await?,
                    RequestView::new(&request, resource),
                )),
            };
            let start = Instant::now();
            let values = RequestValues { params, namespace, ..view.values(objects) };
            let findings = validate(policy, view, values);
            self.enforce(invocation, findings, start.elapsed(), &mut enforcement);
            super::yield_if_slow(start).await;
        }
        enforcement.finish(&request)
    }

    fn metrics(&self) -> Vec<MetricFamily> {
        self.metrics.collect()
    }
}

impl ValidatingAdmissionPolicy {
    pub(crate) fn new(manifests: StaticSource<StaticPolicy>) -> Self {
        Self {
            source: PolicySource::new(
                "validatingadmissionpolicies",
                "validatingadmissionpolicybindings",
                manifests,
            ),
            metrics: PolicyMetrics::new(
                "apiserver_validating_admission_policy",
                ["enforcement_action", "error_type", "policy", "policy_binding"],
            ),
        }
    }

    fn enforce(
        &self,
        invocation: &Invocation,
        findings: PolicyFindings,
        elapsed: Duration,
        enforcement: &mut Enforcement,
    ) {
        let Invocation { policy, binding, .. } = invocation;
        let count = |action: &str, failure: CheckFailure| {
            let [error, policy, binding] = check_labels(invocation, Some(failure));
            self.metrics.record_check([&action.to_lowercase(), error, policy, binding], elapsed);
        };
        for violation in &findings.violations {
            let failure = violation.error.unwrap_or(CheckFailure::Invalid);
            if violation.error.is_some() && policy.ignores_errors {
                count("Allow", failure);
                continue;
            }
            for action in &binding.actions {
                count(action, failure);
                enforcement.add(action, invocation, violation);
            }
        }
        for (key, value) in findings.annotations {
            match value {
                Ok(value) => {
                    let values = enforcement.annotations.entry(key).or_default();
                    if !values.contains(&value) {
                        values.push(value);
                    }
                }
                Err(_) if policy.ignores_errors => {}
                // Compat: a failing audit annotation expression denies the request regardless of
                // the binding's actions.
                Err(error) => {
                    count("Deny", CheckFailure::from(&error));
                    enforcement.denials.push(invocation.denial(error.to_string(), Reason::Invalid));
                }
            }
        }
    }
}

impl Enforcement {
    fn add(&mut self, action: &str, invocation: &Invocation, violation: &PolicyViolation) {
        let (policy, binding) = (&invocation.policy.name, &invocation.binding.name);
        let PolicyViolation { index, message, reason, .. } = violation;
        match action {
            // The response has only the first denial and the first warnings.
            "Deny" if !self.denials.is_empty() => {}
            "Warn" if self.warning_bytes >= KEPT_BYTES_MAX => {}
            "Deny" => self.denials.push(invocation.denial(message.clone(), *reason)),
            "Warn" => {
                let warning = format!(
                    "Validation failed for ValidatingAdmissionPolicy '{policy}' with binding \
                     '{binding}': {message}"
                );
                self.warning_bytes += warning.len();
                self.warnings.push(warning);
            }
            _ if self.audited.len() < VIOLATIONS_MAX => {
                let (message, actions) = (json!(message), json!(invocation.binding.actions));
                self.audited.push(format!(
                    "{{\"message\":{message},\"policy\":\"{policy}\",\"binding\":\"{binding}\",\
                     \"expressionIndex\":{index},\"validationActions\":{actions}}}"
                ));
            }
            _ => {}
        }
    }

    /// Adds the warnings and audit annotations to the request. *Errors*: the first denial, if there
    /// is any.
    fn finish(self, request: &AdmissionRequest<'_>) -> Result<(), Status> {
        request
            .context()
            .warnings
            .add(&truncate_warnings(self.warnings.iter().map(String::as_str)));
        if let Some(annotations) = &request.context().annotations {
            for (key, values) in self.annotations {
                annotations.add(key, values.join(", "));
            }
            if !self.audited.is_empty() {
                annotations.add(VIOLATIONS.to_owned(), format!("[{}]", self.audited.join(",")));
            }
        }
        let Some(PolicyDenial { policy, binding, message, reason }) = self.denials.first() else {
            return Ok(());
        };
        let with = binding.as_ref().map(|it| format!(" with binding '{it}'")).unwrap_or_default();
        let denial_message =
            format!("ValidatingAdmissionPolicy '{policy}'{with} denied request: {message}");
        let reason = reason.unwrap_or(Reason::Invalid);
        let code = match reason {
            Reason::Forbidden => 403,
            Reason::RequestEntityTooLarge => 413,
            _ => 422,
        };
        Err(Status { code, reason, ..request.forbidden(&denial_message) }.with_cause(
            "",
            denial_message,
            "",
        ))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use api_storage::storage::MemoryStorage;
    use registry::{Registry, RegistryOptions};

    use super::*;
    use crate::policies::policy::{AdmissionPolicy, PolicyBinding};

    #[tokio::test]
    async fn violations_are_not_collected_beyond_the_limit_of_their_action() {
        let (storage, options) = (Arc::new(MemoryStorage::new()), RegistryOptions::default());
        let registry = Registry::new(resources::KINDS, storage, options).expect("valid");
        let invocation = Invocation {
            policy: Arc::new(AdmissionPolicy::read(&Value::Null)),
            binding: Arc::new(PolicyBinding::read(&Value::Null)),
            resource: registry.resource("", "v1", "pods").expect("served"),
            params: Value::Null,
        };
        let message = "x".repeat(KEPT_BYTES_MAX / 16);
        let violation = PolicyViolation { index: 0, message, reason: Reason::Invalid, error: None };
        let mut enforcement = Enforcement::default();
        for action in ["Deny", "Warn", "Audit"].repeat(100) {
            enforcement.add(action, &invocation, &violation);
        }
        let Enforcement { denials, warnings, audited, .. } = enforcement;
        assert_eq!((denials.len(), warnings.len(), audited.len()), (1, 16, VIOLATIONS_MAX));
    }
}
