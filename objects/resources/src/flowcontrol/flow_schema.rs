//! FlowSchema: assigns requests to a priority level.

use std::cmp::Ordering;

use api_base::status::{BadValue, FieldErrors};
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::{at, condition, integer, items, text};
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::edit::{ensure_object, fill_zero};
use api_base::validation::metadata::NameRule;
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::{Generation, ResourceRule, StatusMetadata};
use schema::Value;
use serde_json::json;
use values::formats;

use super::defaults::{EXEMPT, SCHEMAS};
use super::validation;

/// The defaults, validation, storage rules and table columns of FlowSchema.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Subdomain,
        default: |schema| {
            if let Some(spec) = ensure_object(schema, "spec") {
                fill_zero(spec, "matchingPrecedence", 1000);
            }
        },
        prepare_status: |new, old| registry::object::keep(new, old, "generateName"),
        create: validate_schema,
        update: |it, _, errors| validate_schema(it, errors),
        status: validation::validate_status,
        ..GENERIC
    },
    rule: ResourceRule {
        generation: Generation::Spec,
        status_metadata: StatusMetadata::KeepAll,
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    ..Kind::of("flowcontrol.apiserver.k8s.io", "FlowSchema")
};

fn validate_schema(object: &At, errors: &mut FieldErrors) {
    let spec = object.at("spec");
    let precedence = spec.at("matchingPrecedence");
    if precedence.int() <= 0 {
        precedence.invalid(errors, "must be a positive value");
    }
    if precedence.int() > 10_000 {
        precedence.invalid(errors, "must not be greater than 10000");
    }
    if precedence.int() == 1 && object.text_of("metadata.name") != EXEMPT {
        precedence.invalid(errors, "only the schema named 'exempt' may have matchingPrecedence 1");
    }
    let method = spec.at("distinguisherMethod.type");
    if spec.has("distinguisherMethod") && !matches!(method.text(), "ByNamespace" | "ByUser") {
        let bad_value = BadValue::Raw(format!("{{\"Type\":{}}}", Value::from(method.text())));
        method.not_supported_as(errors, bad_value, &["ByNamespace", "ByUser"]);
    }
    let level = spec.at("priorityLevelConfiguration.name");
    if level.is_empty() {
        level.required(errors, "must reference a priority level");
    }
    checks::optional_format(&level, errors, formats::dns_subdomain);
    for rule in spec.at("rules").items() {
        if rule.at("subjects").is_empty() {
            let message = "subjects must contain at least one value";
            rule.at("subjects").required(errors, message);
        }
        if rule.at("resourceRules").is_empty() && rule.at("nonResourceRules").is_empty() {
            let message = "at least one of resourceRules and nonResourceRules has to be non-empty";
            rule.required(errors, message);
        }
        validation::validate_rule(&rule, errors);
    }
    validation::validate_mandatory(object, &SCHEMAS, "flowcontrol/v1.FlowSchemaSpec", errors);
}

const COLUMNS: Printer =
    Printer {
        order: Some(by_precedence),
        ..Printer::of(&[
            NAME,
            Column::string("PriorityLevel", "The priority level of its requests.", |object, _| {
                json!(text(object, "spec.priorityLevelConfiguration.name"))
            }),
            Column::string("MatchingPrecedence", "Lower values are matched first.", |object, _| {
                json!(integer(object, "spec.matchingPrecedence"))
            }),
            Column::string("DistinguisherMethod", "How flows are distinguished.", |object, _| {
                match at(object, "spec.distinguisherMethod") {
                    Value::Null => json!("<none>"),
                    method => json!(text(method, "type")),
                }
            }),
            AGE,
            Column::string("MissingPL", "Whether the priority level is missing.", |object, _| {
                let dangling = condition(items(object, "status.conditions"), "Dangling");
                json!(dangling.map_or("?", |condition| text(condition, "status")))
            }),
        ])
    };

fn by_precedence(a: &Value, b: &Value) -> Ordering {
    let precedence = |schema: &Value| integer(schema, "spec.matchingPrecedence");
    let name = |schema: &Value| text(schema, "metadata.name").to_owned();
    precedence(a).cmp(&precedence(b)).then_with(|| name(a).cmp(&name(b)))
}
