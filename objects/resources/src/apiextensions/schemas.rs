//! Validation of the schemas of a CRD, and warnings about the keywords that have no effect.

use std::collections::HashSet;

use api_base::status::FieldErrors;
use api_base::tables::read::{items, text};
use api_base::validation::at::At;
use cel_rules::definition::check_rules;
use schema::Value;
use schema::structural::{SchemaPath, checks, is_known_format};
use values::quote::quoted;

use super::{defaults, internal_form};

/// The Go names of the keywords that the root of a schema may have with the status subresource.
const ROOT_KEYWORDS_WITH_STATUS: &str = "Description Type Format Title Maximum ExclusiveMaximum \
    Minimum ExclusiveMinimum MaxLength MinLength Pattern MaxItems MinItems UniqueItems MultipleOf \
    Required Items Properties ExternalDocs Example XPreserveUnknownFields XValidations";

/// Validates a schema, its defaults and its CEL rules.
pub(super) fn validate(schema: &At, errors: &mut FieldErrors) {
    let path = schema.path();
    let found = checks::check(&SchemaPath::Root(&path), schema.value);
    // The check of the defaults copies every `enum`, so it runs only if there are defaults.
    let default_errors = match found.is_structural && has_default(schema.value) {
        true => defaults::check(&path, schema.value),
        false => FieldErrors::new(),
    };
    // CEL rules get their types from the schema, so they are checked only if the schema is valid.
    if found.faults.is_empty() && default_errors.is_empty() {
        check_rules(schema.value, &path).into_iter().for_each(|fault| errors.push(fault.into()));
    }
    errors.append(default_errors);
    found.faults.into_iter().for_each(|fault| errors.push(fault.into()));
}

/// Validates the root of a schema whose status is validated apart from the rest of the object.
pub(super) fn validate_root_with_status(schema: &At, errors: &mut FieldErrors) {
    const WHERE: &str = "at the root of the schema if the status subresource is enabled";
    let kind = schema.at("type");
    for keyword in internal_form::list_keywords(schema.value) {
        if keyword == "Type" && kind.text() != "object" {
            return kind.invalid(errors, format!("only \"object\" is allowed as the type {WHERE}"));
        }
        if !ROOT_KEYWORDS_WITH_STATUS.split(' ').any(|allowed| allowed == keyword) {
            let message = format!("only [{ROOT_KEYWORDS_WITH_STATUS}] fields are allowed {WHERE}");
            return schema.invalid_as(errors, internal_form::format_schema(schema.value), message);
        }
    }
}

/// Returns whether any schema of a CRD has a default.
pub(super) fn has_defaults(definition: &Value) -> bool {
    let versions = items(definition, "spec.versions");
    versions.iter().any(|version| has_default(&version["schema"]["openAPIV3Schema"]))
}

fn has_default(schema: &Value) -> bool {
    let mut is_found = false;
    visit_nodes(schema, &mut |node| is_found |= !node["default"].is_null());
    is_found
}

/// Returns warnings about newly added parts of a CRD that have no effect.
pub(super) fn warnings(new: &Value, old: Option<&Value>) -> Vec<String> {
    let mut found = list_warnings(new);
    let before: HashSet<String> = old.into_iter().flat_map(list_warnings).collect();
    found.retain(|warning| !before.contains(warning));
    found
}

fn list_warnings(definition: &Value) -> Vec<String> {
    let (mut formats, mut sets) = (Vec::new(), Vec::new());
    visit_schemas(definition, &mut |schema| {
        let (kind, format) = (text(schema, "type"), text(schema, "format"));
        if !format.is_empty() && !is_known_format(kind, format) {
            formats.push(format!("unrecognized format {}", quoted(format)));
        }
        let kind = text(schema, "items.type");
        if schema["x-kubernetes-list-type"] == "set" && ["object", "array"].contains(&kind) {
            sets.push(format!(
                "x-kubernetes-list-type: set for items of type {} is not supported by \
                 server-side apply or CEL validation rules",
                quoted(kind)
            ));
        }
    });
    sets.sort_unstable();
    sets.dedup();
    formats.extend(sets);
    formats
}

/// Visits every node of every schema of a CRD.
fn visit_schemas(definition: &Value, visit: &mut dyn FnMut(&Value)) {
    for version in items(definition, "spec.versions") {
        visit_nodes(&version["schema"]["openAPIV3Schema"], visit);
    }
}

fn visit_nodes(schema: &Value, visit: &mut dyn FnMut(&Value)) {
    if !schema.is_object() {
        return;
    }
    visit(schema);
    for name in ["items", "not", "additionalProperties"] {
        visit_nodes(&schema[name], visit);
    }
    for name in ["allOf", "anyOf", "oneOf"] {
        schema[name].as_array().into_iter().flatten().for_each(|one| visit_nodes(one, visit));
    }
    for (_, property) in schema["properties"].as_object().into_iter().flatten() {
        visit_nodes(property, visit);
    }
}
