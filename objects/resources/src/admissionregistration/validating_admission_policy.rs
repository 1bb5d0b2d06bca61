//! ValidatingAdmissionPolicy: CEL expressions that reject writes during admission.

use api_base::status::FieldErrors;
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::{at, count, text};
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::conditions::conditions;
use api_base::validation::edit::{fill, with};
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
    checks::required_one_of(&spec.at("failurePolicy"), errors, &["Fail", "Ignore"]);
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
    const VALUE_BYTES_MAX: usize = 5 * 1024;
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
        annotations.invalid(errors, "must not have more than 20 auditAnnotations");
    }
    for annotation in annotations.items() {
        let key = annotation.at("key");
        let name = format!("{}/{}", policy.text_of("metadata.name"), key.text());
        for fault in formats::qualified_name(&name) {
            key.invalid_as(errors, name.as_str(), fault);
        }
        let value = annotation.at("valueExpression");
        match value.text().trim() {
            "" => value.required(errors, "valueExpression is not specified"),
            text if text.len() > VALUE_BYTES_MAX => {
                value
                    .required(errors, format!("must not exceed {VALUE_BYTES_MAX} bytes in length"));
            }
            text => {
                report_compile_error(&value, &compiler.compile(text, Purpose::Annotation), errors)
            }
        }
    }
    let keys = annotations.items().map(|it| it.text_of("key"));
    checks::unique(keys, errors, |index, errors, key| {
        annotations.index(index).at("key").duplicate_as(errors, key);
    });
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
    checks::optional_one_of(&rule.at("reason"), errors, &reasons);
}

fn validate_status(status: &At, errors: &mut FieldErrors) {
    for warning in status.at("typeChecking.expressionWarnings").items() {
        checks::required(&warning.at("warning"), errors);
        checks::required(&warning.at("fieldRef"), errors);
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
