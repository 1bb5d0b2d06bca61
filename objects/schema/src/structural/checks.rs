//! Whether an `openAPIV3Schema` may stand in a definition.
//!
//! It is judged as it was written, since much of what is refused has no place in a structural
//! schema. Rules in CEL are checked for their form alone; the room of CEL compiles them. Must not
//! know: what else a definition has.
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

/// What may stand beside the properties of an object whose status is a part of its own, in the
/// order and the words of Go's fields.
const AT_ROOT: [&str; 22] = [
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

/// What is wrong with the schema of one version. `has_status` says that its objects have the
/// subresource.
#[must_use]
pub fn check(at: &SchemaPath<'_>, schema: &Value, has_status: bool) -> Vec<Fault> {
    let mut faults = Vec::new();
    let map = members(schema);
    if has_status {
        faults.extend(beside_status(at, schema, map));
    }
    if is_true(map, "nullable") {
        let words = "nullable cannot be true at the root";
        faults.push(Fault::forbidden(&at.field("nullable"), words));
    }
    let read = StructuralSchema::read(schema);
    if let Ok(read) = &read {
        let of_structure = structure::check(at, schema);
        if of_structure.is_empty() {
            faults.extend(defaults::check(at, schema, read));
        }
        faults.extend(of_structure);
    }
    faults.extend(openapi::check(at, schema));
    if let (true, Err(why)) = (faults.is_empty(), read) {
        faults.push(Fault::invalid(at, "", why.to_string()));
    }
    faults
}

/// Whether a schema is structural: what is wrong with it otherwise.
#[must_use]
pub fn check_structure(at: &SchemaPath<'_>, schema: &Value) -> Vec<Fault> {
    structure::check(at, schema)
}

fn beside_status(at: &SchemaPath<'_>, schema: &Value, map: &Map<String, Value>) -> Option<Fault> {
    let kind = map.get("type").and_then(Value::as_str).unwrap_or_default();
    if !kind.is_empty() && kind != "object" {
        let words = "only \"object\" is allowed as the type at the root of the schema if the \
                     status subresource is enabled";
        return Some(Fault::invalid(&at.field("type"), kind, words));
    }
    let is_allowed = |name: &String| {
        let name = name.replace("x-kubernetes-", "x-").replace('-', "");
        AT_ROOT.iter().any(|known| known.eq_ignore_ascii_case(&name))
    };
    if map.keys().all(is_allowed) {
        return None;
    }
    let allowed = AT_ROOT.join(" ");
    let words = format!(
        "only [{allowed}] fields are allowed at the root of the schema if the status subresource \
         is enabled"
    );
    Some(Fault::invalid(at, schema.clone(), words))
}

/// The members of a schema; empty if it is not an object.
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

/// A schema below; none for a boolean or a list.
fn below<'a>(map: &'a Map<String, Value>, name: &str) -> Option<&'a Value> {
    map.get(name).filter(|value| value.is_object())
}
