//! ValidatingAdmissionPolicy: CEL expressions that reject writes during admission.

use std::collections::HashSet;

use api_base::status::FieldErrors;
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::{at, count, text};
use api_base::validation::at::At;
use api_base::validation::conditions::conditions;
use api_base::validation::edit::{fill, with};
use api_base::validation::{checks, go_value};
use cel_rules::admission::{AdmissionCompiler, Purpose};
use registry::kind::{Hooks, Kind, NAMED};
use registry::rules::{Generation, ResourceRule, StatusMetadata};
use schema::Value;
use serde_json::json;
use values::formats;

use super::expressions::{report_compile_error, validate_match_conditions, validate_variables};
use super::matching::{default_match_resources, validate_match_resources};
use super::parameters;

/// The definition of the ValidatingAdmissionPolicy kind.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        known_finalizers: false,
        warnings: super::warn_reserved_name,
        default: default_policy,
        create: |new, errors| {
            validate_policy(new, None, errors);
            super::reject_reserved_name(new, errors);
        },
        update: |new, old, errors| validate_policy(new, Some(old), errors),
        status: |new, _, errors| validate_status(&new.at("status"), errors),
        ..NAMED
    },
    rule: ResourceRule {
        unconditional_update: false,
        generation: Generation::Content,
        status_metadata: StatusMetadata::KeepAll,
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    behaviour: &super::parameter_access::PolicyAccess,
    ..Kind::of("admissionregistration.k8s.io", "ValidatingAdmissionPolicy")
};

pub(super) fn default_policy(policy: &mut Value) {
    with(policy, "spec", |spec| {
        fill(spec, "failurePolicy", "Fail");
        default_match_resources(spec, "matchConstraints");
    });
}

/// Validates the fields that mutating and validating policies share: the failure policy, the
/// parameter kind, the request matching and the variables. Returns a compiler in which the policy's
/// variables are defined.
pub(super) fn validate_common_spec(
    spec: &At,
    old: Option<&At>,
    errors: &mut FieldErrors,
) -> AdmissionCompiler {
    checks::one_of(&spec.at("failurePolicy"), errors, &["Fail", "Ignore"]);
    if spec.has("paramKind") {
        parameters::validate_param_kind(&spec.at("paramKind"), errors);
    }
    let constraints = spec.at("matchConstraints");
    if constraints.is_set() {
        validate_match_resources(&constraints, errors);
        checks::required(&constraints.at("resourceRules"), errors);
    } else {
        constraints.required(errors, "");
    }
    let is_unchanged = |field| old.is_some_and(|old| old.value["spec"][field] == spec.value[field]);
    if !(is_unchanged("paramKind") && is_unchanged("matchConditions")) {
        validate_match_conditions(&spec.at("matchConditions"), spec.has("paramKind"), errors);
    }
    let mut compiler = AdmissionCompiler::new(spec.has("paramKind"));
    validate_variables(&spec.at("variables"), &mut compiler, errors);
    compiler
}

fn validate_policy(policy: &At, old: Option<&At>, errors: &mut FieldErrors) {
    const ANNOTATIONS_MAX: usize = 20;
    let spec = policy.at("spec");
    let mut compiler = validate_common_spec(&spec, old, errors);
    let (validations, annotations) = (spec.at("validations"), spec.at("auditAnnotations"));
    if validations.is_empty() && annotations.is_empty() {
        let message = "validations or auditAnnotations must contain at least one item";
        validations.required(errors, message);
        annotations.required(errors, message);
    }
    for validation in validations.items() {
        self::validate_rule(&validation, &mut compiler, errors);
    }
    if annotations.len() > ANNOTATIONS_MAX {
        let bad_value =
            go_value::format(annotations.value, "admissionregistration/v1.AuditAnnotation");
        annotations.invalid_as(errors, bad_value, "must not have more than 20 auditAnnotations");
    }
    let mut seen = HashSet::new();
    for annotation in annotations.items() {
        validate_annotation(&annotation, policy.text_of("metadata.name"), &mut compiler, errors);
        let key = annotation.at("key");
        if !seen.insert(key.text()) {
            key.duplicate_as(errors, key.text());
        }
    }
}

fn validate_annotation(
    annotation: &At,
    policy_name: &str,
    compiler: &mut AdmissionCompiler,
    errors: &mut FieldErrors,
) {
    const VALUE_BYTES_MAX: usize = 5 * 1024;
    let (key, value) = (annotation.at("key"), annotation.at("valueExpression"));
    if policy_name.is_empty() {
        key.invalid_as(errors, key.text(), "requires metadata.name be non-empty");
    } else if !errors.is_full() {
        let name = Value::from(format!("{policy_name}/{}", key.text()));
        checks::format(&key.with(&name), errors, formats::qualified_name);
    }
    match value.text().trim() {
        "" => value.required(errors, "valueExpression is not specified"),
        text if text.len() > VALUE_BYTES_MAX => {
            value.required(errors, format!("must not exceed {VALUE_BYTES_MAX} bytes in length"));
        }
        text => {
            let mut expression = compiler.compile(text, Purpose::Annotation);
            // Compat: the error quotes the expression with its surrounding whitespace.
            expression.text = value.text().to_owned();
            report_compile_error(&value, &expression, errors);
        }
    }
}

fn validate_rule(rule: &At, compiler: &mut AdmissionCompiler, errors: &mut FieldErrors) {
    let (expression, message) = (rule.at("expression"), rule.at("messageExpression"));
    report_compile_error(
        &expression,
        &compiler.compile(expression.text(), Purpose::Condition),
        errors,
    );
    if !message.text().trim().is_empty() {
        report_compile_error(&message, &compiler.compile(message.text(), Purpose::Message), errors);
    }
    for text in ["messageExpression", "message"].map(|field| rule.at(field)) {
        if !text.is_empty() && text.text().trim().is_empty() {
            text.invalid(errors, "must be non-empty if specified");
        }
    }
    let message = rule.at("message");
    if message.text().trim().contains(['\n', '\r']) {
        message.invalid(errors, "must not contain line breaks");
    }
    let reasons = ["Forbidden", "Invalid", "RequestEntityTooLarge"];
    checks::one_of_if_set(&rule.at("reason"), errors, &reasons);
}

fn validate_status(status: &At, errors: &mut FieldErrors) {
    for warning in status.at("typeChecking.expressionWarnings").items() {
        checks::required(&warning.at("warning"), errors);
        if warning.text_of("fieldRef").trim().is_empty() {
            warning.at("fieldRef").required(errors, "");
        }
    }
    conditions(&status.at("conditions"), errors);
}

pub(super) const PARAM_KIND: Column =
    Column::string("ParamKind", "The kind of the policy's parameters.", |object, _| {
        match at(object, "spec.paramKind") {
            Value::Null => json!("<unset>"),
            kind => json!(format!("{}/{}", text(kind, "apiVersion"), text(kind, "kind"))),
        }
    });

const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::integer("Validations", "The number of validations in the policy.", |object, _| {
        json!(count(object, "spec.validations"))
    }),
    PARAM_KIND,
    AGE,
]);
