//! The ordered list of the admission plugins that handle objects of several kinds.

use std::sync::Arc;

use super::admission_configuration::AdmissionConfiguration;
use super::admission_policies::{MutatingPolicies, ValidatingPolicies};
use super::admission_webhooks;
use super::core::limit_ranger::LimitRanger;
use super::core::quota_charges::QuotaCharges;
use super::pod_security::{self, PodSecurity};
use crate::registry::Plugin;

/// Returns the enabled admission plugins: all except those named in `disabled`. Order: the same as
/// in Kubernetes.
pub(crate) fn plugins(
    disabled: &[String],
    configuration: &AdmissionConfiguration,
) -> Vec<Arc<dyn Plugin>> {
    let (mutating_webhooks, validating_webhooks) = admission_webhooks::plugins();
    let all: [(&str, Arc<dyn Plugin>); _] = [
        ("LimitRanger", Arc::new(LimitRanger)),
        (pod_security::NAME, Arc::new(PodSecurity(configuration.pod_security.clone()))),
        ("MutatingAdmissionPolicy", Arc::new(MutatingPolicies::new())),
        ("MutatingAdmissionWebhook", Arc::new(mutating_webhooks)),
        ("ValidatingAdmissionPolicy", Arc::new(ValidatingPolicies::new())),
        ("ValidatingAdmissionWebhook", Arc::new(validating_webhooks)),
        ("ResourceQuota", Arc::new(QuotaCharges::new())),
    ];
    let is_enabled = |name: &str| !disabled.iter().any(|disabled| disabled == name);
    all.into_iter().filter(|(name, _)| is_enabled(name)).map(|(_, plugin)| plugin).collect()
}
