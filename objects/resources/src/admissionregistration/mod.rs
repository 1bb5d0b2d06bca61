//! The kinds of the API group `admissionregistration.k8s.io`.

mod expressions;
mod matching;
pub(crate) mod mutating_admission_policy;
pub(crate) mod mutating_admission_policy_binding;
pub(crate) mod mutating_webhook_configuration;
mod parameter_access;
pub mod parameter_kind;
mod parameters;
pub(crate) mod validating_admission_policy;
pub(crate) mod validating_admission_policy_binding;
pub(crate) mod validating_webhook_configuration;
pub mod webhook_client;
pub(crate) mod webhooks;

use api_base::status::FieldErrors;
use api_base::validation::at::At;

/// The name of the API group.
pub const GROUP: &str = "admissionregistration.k8s.io";

/// Rejects the names that Kubernetes reserves for configurations loaded from static manifests.
fn reject_reserved_name(object: &At, errors: &mut FieldErrors) {
    let name = object.at("metadata.name");
    if name.text().ends_with(".static.k8s.io") {
        let message = "names ending with \".static.k8s.io\" are reserved for static manifest-based \
                     configurations and cannot be managed via the API";
        name.invalid(errors, message);
    }
}
