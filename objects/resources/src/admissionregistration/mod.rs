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
use schema::Value;

/// The name of the API group.
pub const GROUP: &str = "admissionregistration.k8s.io";

/// The end of the name of every object in a static manifest.
pub const RESERVED_SUFFIX: &str = ".static.k8s.io";
/// The detail of the validation error for a name with that suffix.
const RESERVED_MESSAGE: &str = "names ending with \".static.k8s.io\" are reserved for static \
    manifest-based configurations and cannot be managed via the API";

/// Rejects the names that Kubernetes reserves for configurations loaded from static manifests.
pub fn reject_reserved_name(object: &At, errors: &mut FieldErrors) {
    let name = object.at("metadata.name");
    if name.text().ends_with(RESERVED_SUFFIX) {
        name.invalid(errors, RESERVED_MESSAGE);
    }
}

/// Warns about an object that received a reserved name before the name was reserved.
fn warn_reserved_name(new: &Value, _: Option<&Value>) -> Vec<String> {
    let is_reserved = At::root(new).text_of("metadata.name").ends_with(RESERVED_SUFFIX);
    is_reserved.then(|| format!("metadata.name: {RESERVED_MESSAGE}")).into_iter().collect()
}
