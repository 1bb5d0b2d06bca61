//! ValidatingAdmissionPolicyBinding: selects the resources to which a ValidatingAdmissionPolicy
//! applies.

use std::collections::HashSet;

use api_base::selector::LabelSelector;
use api_base::status::FieldErrors;
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::{at, text};
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::edit::with;
use registry::kind::{Hooks, Kind, NAMED};
use registry::rules::{Generation, ResourceRule};
use schema::Value;
use serde_json::json;
use values::formats;

use super::matching::{default_match_resources, validate_match_resources};
use super::parameters;

/// The definition of the ValidatingAdmissionPolicyBinding kind.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        known_finalizers: false,
        warnings: super::warn_reserved_name,
        default: default_binding,
        create: |binding, errors| {
            self::validate_binding(&binding.at("spec"), errors);
            super::reject_reserved_name(binding, errors);
        },
        update: |binding, _, errors| self::validate_binding(&binding.at("spec"), errors),
        ..NAMED
    },
    rule: ResourceRule {
        unconditional_update: false,
        generation: Generation::Content,
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    behaviour: &super::parameter_access::BindingAccess { policies: "validatingadmissionpolicies" },
    ..Kind::of("admissionregistration.k8s.io", "ValidatingAdmissionPolicyBinding")
};

pub(super) fn default_binding(binding: &mut Value) {
    with(binding, "spec", |spec| default_match_resources(spec, "matchResources"));
}

/// Validates the fields that mutating and validating bindings share: `policyName`, `paramRef` and
/// `matchResources`.
pub(super) fn validate_common_spec(spec: &At, errors: &mut FieldErrors) {
    checks::required_format(&spec.at("policyName"), errors, formats::dns_subdomain);
    parameters::validate_param_ref(&spec.at("paramRef"), errors);
    if spec.has("matchResources") {
        validate_match_resources(&spec.at("matchResources"), errors);
    }
}

fn validate_binding(spec: &At, errors: &mut FieldErrors) {
    validate_common_spec(spec, errors);
    let actions = spec.at("validationActions");
    checks::required(&actions, errors);
    let mut seen = HashSet::new();
    for action in actions.items() {
        checks::one_of(&action, errors, &["Audit", "Deny", "Warn"]);
        if !seen.insert(action.text()) {
            action.duplicate(errors);
        }
    }
    let has = |wanted: &str| actions.items().any(|it| it.text() == wanted);
    if has("Deny") && has("Warn") {
        let message = "must not contain both Deny and Warn (repeating the same validation failure \
             information in the API response and headers serves no purpose)";
        actions.invalid(errors, message);
    }
}

pub(super) const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::string("PolicyName", "The policy that the binding refers to.", |object, _| {
        json!(text(object, "spec.policyName"))
    }),
    Column::string("ParamRef", "The objects that hold the policy's parameters.", |object, _| {
        json!(format_param_ref(at(object, "spec.paramRef")))
    }),
    AGE,
]);

fn format_param_ref(reference: &Value) -> String {
    match (text(reference, "namespace"), text(reference, "name")) {
        ("", "") => match LabelSelector::from_object(at(reference, "selector")) {
            Ok(selector) if !at(reference, "selector").is_null() => selector.to_string(),
            _ => "<unset>".to_owned(),
        },
        (_, "") => "<unset>".to_owned(),
        ("", name) => format!("*/{name}"),
        (namespace, name) => format!("{namespace}/{name}"),
    }
}
