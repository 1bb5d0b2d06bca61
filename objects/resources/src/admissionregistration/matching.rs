//! Defaulting and validation of the rules that select requests for a webhook or a policy.

use std::collections::HashSet;

use api_base::status::FieldErrors;
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::edit::{each, fill, with};
use schema::Value;
use serde_json::json;
use values::formats;

/// The operations whose requests carry an object. Compat: kube-apiserver includes CONNECT.
const WRITE_OPERATIONS: [&str; 4] = ["*", "CONNECT", "CREATE", "UPDATE"];

/// Sets the defaults of `matchConstraints` or `matchResources`.
pub(super) fn default_match_resources(object: &mut Value, field: &'static str) {
    with(object, field, |resources| {
        fill(resources, "matchPolicy", "Equivalent");
        fill(resources, "namespaceSelector", json!({}));
        fill(resources, "objectSelector", json!({}));
        for rules in ["resourceRules", "excludeResourceRules"] {
            each(resources, rules, |rule| fill(rule, "scope", "*"));
        }
    });
}

/// Validates `matchConstraints` or `matchResources`.
pub(super) fn validate_match_resources(at: &At, errors: &mut FieldErrors) {
    checks::one_of(&at.at("matchPolicy"), errors, &["Equivalent", "Exact"]);
    checks::label_selector(&at.at("namespaceSelector"), errors);
    checks::label_selector(&at.at("objectSelector"), errors);
    for rules in ["resourceRules", "excludeResourceRules"] {
        for rule in at.at(rules).items() {
            let mut seen = HashSet::new();
            for name in rule.at("resourceNames").items() {
                checks::format(&name, errors, formats::path_segment);
                if !seen.insert(name.text()) {
                    name.duplicate(errors);
                }
            }
            self::validate_rule(&rule, errors);
        }
    }
}

/// Validates that the rules match only operations that carry an object, because only such requests
/// can be mutated.
pub(super) fn validate_write_operations_only(at: &At, errors: &mut FieldErrors) {
    let place = at.reported_as("resourceRules.operations");
    for rule in at.at("resourceRules").items() {
        for operation in rule.at("operations").items() {
            if !WRITE_OPERATIONS.contains(&operation.text()) {
                place.not_supported_as(errors, operation.text().into(), &WRITE_OPERATIONS);
            }
        }
    }
}

/// Validates a rule that matches operations on resources.
pub(super) fn validate_rule(rule: &At, errors: &mut FieldErrors) {
    const OPERATIONS: [&str; 5] = ["*", "CONNECT", "CREATE", "DELETE", "UPDATE"];
    let operations = rule.at("operations");
    validate_wildcard_list(&operations, "operations", errors);
    for operation in operations.items() {
        checks::one_of(&operation, errors, &OPERATIONS);
    }
    validate_wildcard_list(&rule.at("apiGroups"), "API groups", errors);
    let versions = rule.at("apiVersions");
    validate_wildcard_list(&versions, "API versions", errors);
    for version in versions.items() {
        checks::required(&version, errors);
    }
    validate_resources(&rule.at("resources"), errors);
    checks::one_of_if_set(&rule.at("scope"), errors, &["*", "Cluster", "Namespaced"]);
}

/// Validates that a list is not empty, and that `*`, if present, is its only entry.
fn validate_wildcard_list(list: &At, description: &str, errors: &mut FieldErrors) {
    if list.is_empty() {
        list.required(errors, "");
    }
    if list.len() > 1 && list.items().any(|it| it.text() == "*") {
        list.invalid(errors, format!("if '*' is present, must not specify other {description}"));
    }
}

/// Validates a list of resources and subresources, such as `pods`, `pods/status`, `pods/*`,
/// `*/scale`, `*` or `*/*`.
fn validate_resources(list: &At, errors: &mut FieldErrors) {
    if list.is_empty() {
        list.required(errors, "");
    }
    let (mut wildcard_subresources, mut wildcard_resources) = (HashSet::new(), HashSet::new());
    // Compat: if several entries have no subresource, only the last is checked for a conflict with
    // `*`.
    let mut has_plain_resource = false;
    for item in list.items() {
        let text = item.text();
        if text.is_empty() {
            item.required(errors, "");
            continue;
        }
        let Some((resource, subresource)) = text.split_once('/') else {
            has_plain_resource = text != "*";
            continue;
        };
        if wildcard_subresources.contains(resource) {
            let message = format!("if '{resource}/*' is present, must not specify {text}");
            item.invalid(errors, message);
        }
        if wildcard_resources.contains(subresource) {
            let message = format!("if '*/{subresource}' is present, must not specify {text}");
            item.invalid(errors, message);
        }
        if subresource == "*" {
            wildcard_subresources.insert(resource);
        }
        if resource == "*" {
            wildcard_resources.insert(subresource);
        }
    }
    let has = |wanted: &str| list.items().any(|it| it.text() == wanted);
    if list.len() > 1 && has("*/*") {
        list.invalid(errors, "if '*/*' is present, must not specify other resources");
    }
    if has("*") && has_plain_resource {
        let message = "if '*' is present, must not specify other resources without subresources";
        list.invalid(errors, message);
    }
}
