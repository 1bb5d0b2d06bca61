//! Validates the `openAPIV3Schema` of a CRD.
//!
//! The schema is validated as raw JSON, because a structural schema cannot represent many of the
//! constructs that are rejected. CEL rules are only checked for their form; the CEL crate compiles
//! them. The caller checks the defaults, because they must also pass the rules for metadata.
//!
//! Must not know: the other parts of a CRD.
//!
//! *Source*: `validateCustomResourceDefinitionValidation` of apiextensions-apiserver 1.37.

mod openapi;
mod paths;
mod rules;
mod structure;

use serde_json::Map;

use super::read::check_supported;
use super::{Fault, SchemaPath};
use crate::Value;

static NULL: Value = Value::Null;

/// The result of checking a schema.
#[derive(Debug)]
pub struct SchemaCheck {
    /// The validation errors.
    pub faults: Vec<Fault>,
    /// Whether the schema is structural, so that values can be validated against it.
    pub is_structural: bool,
}

/// Validates one version's schema.
#[must_use]
pub fn check(at: &SchemaPath<'_>, schema: &Value) -> SchemaCheck {
    let (mut faults, mut is_structural) = (Vec::new(), false);
    if is_true(members(schema), "nullable") {
        let message = "nullable cannot be true at the root";
        faults.push(Fault::forbidden(&at.field("nullable"), message));
    }
    let (supported, keyword_faults) = (check_supported(schema), openapi::check(at, schema));
    // Compat: kube-apiserver cannot read a schema with this error either.
    if supported.is_ok() && keyword_faults.iter().all(|it| it.detail != openapi::TRUE_OR_UNDEFINED)
    {
        let structure_faults = structure::check(at, schema);
        is_structural = structure_faults.is_empty();
        faults.extend(structure_faults);
    }
    faults.extend(keyword_faults);
    if let (true, Err(reason)) = (faults.is_empty(), supported) {
        faults.push(Fault::invalid(at, "", reason.to_string()));
    }
    SchemaCheck { faults, is_structural }
}

/// Returns the reasons why a schema is not structural; the list is empty if it is.
#[must_use]
pub fn check_structure(at: &SchemaPath<'_>, schema: &Value) -> Vec<Fault> {
    structure::check(at, schema)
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
