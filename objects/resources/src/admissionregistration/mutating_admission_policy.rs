//! MutatingAdmissionPolicy: CEL expressions that mutate objects during admission.

use api_base::status::FieldErrors;
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::count;
use api_base::validation::at::At;
use api_base::validation::checks;
use cel_rules::admission::{AdmissionCompiler, Purpose};
use registry::kind::{Hooks, Kind, NAMED};
use registry::rules::{Generation, ResourceRule};
use serde_json::json;

use super::expressions::validate_trimmed_expression;
use super::matching::validate_write_operations_only;
use super::validating_admission_policy::{PARAM_KIND, default_policy, validate_common_spec};

/// The definition of the MutatingAdmissionPolicy kind.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        known_finalizers: false,
        warnings: super::warn_reserved_name,
        default: default_policy,
        create: |new, errors| {
            validate_policy(&new.at("spec"), None, errors);
            super::reject_reserved_name(new, errors);
        },
        update: |new, old, errors| validate_policy(&new.at("spec"), Some(old), errors),
        ..NAMED
    },
    rule: ResourceRule {
        unconditional_update: false,
        generation: Generation::Content,
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    behaviour: &super::parameter_access::PolicyAccess,
    ..Kind::of("admissionregistration.k8s.io", "MutatingAdmissionPolicy")
};

fn validate_policy(spec: &At, old: Option<&At>, errors: &mut FieldErrors) {
    let mut compiler = validate_common_spec(spec, old, errors);
    compiler.declare_variables();
    validate_write_operations_only(&spec.at("matchConstraints"), errors);
    let mutations = spec.at("mutations");
    if mutations.is_empty() {
        mutations.required(errors, "mutations must contain at least one item");
    }
    for mutation in mutations.items() {
        self::validate_mutation(&mutation, &mut compiler, errors);
    }
    checks::required_one_of(&spec.at("reinvocationPolicy"), errors, &["IfNeeded", "Never"]);
}

/// Validates a mutation, which must be either an apply configuration or a JSON patch.
fn validate_mutation(mutation: &At, compiler: &mut AdmissionCompiler, errors: &mut FieldErrors) {
    const TYPES: [(&str, &str); 2] =
        [("ApplyConfiguration", "applyConfiguration"), ("JSONPatch", "jsonPatch")];
    let patch_type = mutation.at("patchType");
    checks::required_one_of(&patch_type, errors, &TYPES.map(|(name, _)| name));
    let selected = patch_type.text();
    if !TYPES.iter().any(|(name, _)| *name == selected) {
        return;
    }
    let purpose =
        if selected == "JSONPatch" { Purpose::JsonPatch } else { Purpose::ApplyConfiguration };
    let mut types = TYPES;
    types.sort_by_key(|(name, _)| *name != selected);
    for (name, field) in types {
        let patch = mutation.at(field);
        match (name == selected, patch.is_set()) {
            (true, true) => {
                validate_trimmed_expression(&patch.at("expression"), purpose, compiler, errors)
            }
            (true, false) => {
                let message = format!("must be specified when patchType is {selected}");
                patch.required(errors, message);
            }
            (false, true) => {
                let message = format!("must not be specified when patchType is {selected}");
                patch.invalid_as(errors, format!("{{{field}}}"), message);
            }
            (false, false) => {}
        }
    }
}

const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::integer("Mutations", "The number of mutations in the policy.", |object, _| {
        json!(count(object, "spec.mutations"))
    }),
    PARAM_KIND,
    AGE,
]);
