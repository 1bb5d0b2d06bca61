//! The rules for updates that the workloads of the groups `apps` and `batch` share.

use api_base::status::FieldErrors;
use api_base::validation::at::At;
use api_base::validation::go_value;
use schema::Value;

use crate::core::pod;

/// Returns whether an object is new, or an update has increased its generation.
pub(crate) fn is_new_generation(new: &Value, old: Option<&Value>) -> bool {
    old.is_none_or(|old| old["metadata"]["generation"] != new["metadata"]["generation"])
}

/// Returns the warnings for a workload whose pods are named after it. Each new generation repeats
/// the warnings for the template.
pub(crate) fn warnings(new: &Value, old: Option<&Value>) -> Vec<String> {
    match old {
        None => pod::named_template_warnings(new, None, "spec.template"),
        Some(_) if is_new_generation(new, old) => {
            pod::template_warnings(new, None, "spec.template")
        }
        Some(_) => Vec::new(),
    }
}

/// Rejects a change of the selector.
pub(crate) fn validate_selector_update(new: &At, old: &At, errors: &mut FieldErrors) {
    let (new, old) = (new.at("spec.selector"), old.at("spec.selector"));
    go_value::immutable(&new, &old, "meta/v1.LabelSelector", errors);
}
