//! Validates the `openAPIV3Schema` of a CRD.
//!
//! The schema is validated as raw JSON, because a structural schema cannot represent many of the
//! constructs that are rejected. CEL rules are only checked for their form; the CEL crate compiles
//! them.
//!
//! Must not know: the other parts of a CRD.
//!
//! *Source*: `validateCustomResourceDefinitionValidation` of apiextensions-apiserver 1.37.

mod defaults;
mod openapi;
pub(super) mod paths;
mod rules;
mod structure;

use serde_json::Map;

use super::{Fault, SchemaPath, StructuralSchema};
use crate::Value;

static NULL: Value = Value::Null;

/// The keywords allowed at the schema root if the status subresource is enabled, with the names and
/// order of Go's struct fields.
const ROOT_KEYWORDS_WITH_STATUS: [&str; 22] = [
    "Description",
    "Type",
    "Format",
    "Title",
    "Maximum",
    "ExclusiveMaximum",
    "Minimum",
    "ExclusiveMinimum",
    "MaxLength",
    "MinLength",
    "Pattern",
    "MaxItems",
    "MinItems",
    "UniqueItems",
    "MultipleOf",
    "Required",
    "Items",
    "Properties",
    "ExternalDocs",
    "Example",
    "XPreserveUnknownFields",
    "XValidations",
];

/// Returns the validation errors of one version's schema. `has_status` is true if the version has
/// the status subresource.
#[must_use]
pub fn check(at: &SchemaPath<'_>, schema: &Value, has_status: bool) -> Vec<Fault> {
    let mut faults = Vec::new();
    let map = members(schema);
    if has_status {
        faults.extend(check_root_with_status(at, schema, map));
    }
    if is_true(map, "nullable") {
        let message = "nullable cannot be true at the root";
        faults.push(Fault::forbidden(&at.field("nullable"), message));
    }
    let read = StructuralSchema::read(schema);
    if let Ok(read) = &read {
        let structure_faults = structure::check(at, schema);
        if structure_faults.is_empty() {
            faults.extend(defaults::check(at, schema, read));
        }
        faults.extend(structure_faults);
    }
    faults.extend(openapi::check(at, schema));
    if let (true, Err(reason)) = (faults.is_empty(), read) {
        faults.push(Fault::invalid(at, "", reason.to_string()));
    }
    faults
}

/// Returns the reasons why a schema is not structural; the list is empty if it is.
#[must_use]
pub fn check_structure(at: &SchemaPath<'_>, schema: &Value) -> Vec<Fault> {
    structure::check(at, schema)
}

fn check_root_with_status(
    at: &SchemaPath<'_>,
    schema: &Value,
    map: &Map<String, Value>,
) -> Option<Fault> {
    let kind = map.get("type").and_then(Value::as_str).unwrap_or_default();
    if !kind.is_empty() && kind != "object" {
        let message = "only \"object\" is allowed as the type at the root of the schema if the \
                     status subresource is enabled";
        return Some(Fault::invalid(&at.field("type"), kind, message));
    }
    let is_allowed = |name: &String| {
        let name = name.replace("x-kubernetes-", "x-").replace('-', "");
        ROOT_KEYWORDS_WITH_STATUS.iter().any(|known| known.eq_ignore_ascii_case(&name))
    };
    if map.keys().all(is_allowed) {
        return None;
    }
    let allowed = ROOT_KEYWORDS_WITH_STATUS.join(" ");
    let message = format!(
        "only [{allowed}] fields are allowed at the root of the schema if the status subresource \
         is enabled"
    );
    Some(Fault::invalid(at, schema.clone(), message))
}

/// Returns the members of a schema, or an empty map if the schema is not an object.
fn members(schema: &Value) -> &Map<String, Value> {
    static EMPTY: std::sync::LazyLock<Map<String, Value>> = std::sync::LazyLock::new(Map::new);
    schema.as_object().unwrap_or(&EMPTY)
}

fn is_true(map: &Map<String, Value>, name: &str) -> bool {
    map.get(name) == Some(&Value::Bool(true))
}

fn text<'a>(map: &'a Map<String, Value>, name: &str) -> &'a str {
    map.get(name).and_then(Value::as_str).unwrap_or_default()
}

fn list<'a>(map: &'a Map<String, Value>, name: &str) -> &'a [Value] {
    map.get(name).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

fn properties(map: &Map<String, Value>) -> &Map<String, Value> {
    members(map.get("properties").unwrap_or(&NULL))
}

/// Returns the child schema under a keyword, or `None` if the keyword is missing or holds a boolean
/// or a list.
fn child_schema<'a>(map: &'a Map<String, Value>, name: &str) -> Option<&'a Value> {
    map.get(name).filter(|value| value.is_object())
}
