//! Checks which keywords a schema may use, and in which combinations.

use std::collections::HashSet;

use serde_json::Map;

use super::{child_schema, is_true, list, members, properties, rules, text};
use crate::Value;
use crate::structural::faults::Faults;
use crate::structural::{Fault, SchemaPath};

const TYPES: [&str; 6] = ["array", "boolean", "integer", "number", "object", "string"];
const META_FIELDS: [&str; 3] = ["metadata", "kind", "apiVersion"];
/// The message for `x-kubernetes-preserve-unknown-fields: false`.
pub(super) const TRUE_OR_UNDEFINED: &str = "must be true or undefined";

/// Returns the keyword errors of a schema, from the root downwards.
pub(super) fn check(at: &SchemaPath<'_>, schema: &Value) -> Vec<Fault> {
    let mut faults = Faults::default();
    let root = SchemaContext { is_root: true, ..SchemaContext::default() };
    check_node(at, members(schema), &root, &mut faults);
    faults.into_vec()
}

/// The context that a schema node passes down to its children during validation.
#[derive(Clone, Default)]
struct SchemaContext {
    is_root: bool,
    is_in_metadata: bool,
    /// The reason why defaults are forbidden in this part of the schema, if they are.
    no_defaults: Option<String>,
}

fn check_node(
    at: &SchemaPath<'_>,
    map: &Map<String, Value>,
    context: &SchemaContext,
    faults: &mut Faults,
) {
    if faults.is_full() {
        return;
    }
    check_standard_keywords(at, map, context, faults);
    if is_true(map, "uniqueItems") {
        let detail = "uniqueItems cannot be set to true since the runtime complexity becomes \
                     quadratic";
        faults.push(Fault::forbidden(&at.field("uniqueItems"), detail));
    }
    check_children(at, map, context, faults);
    if map.get("x-kubernetes-preserve-unknown-fields") == Some(&Value::Bool(false)) {
        let place = at.field("x-kubernetes-preserve-unknown-fields");
        faults.push(Fault::invalid(&place, false, TRUE_OR_UNDEFINED));
    }
    check_collection_types(at, map, faults);
    check_list_map_keys(at, map, faults);
    check_elements(at, map, faults);
    rules::check(at, map, faults);
}

/// Checks all child schemas of a node. The order of the checks determines the order of the errors.
fn check_children(
    at: &SchemaPath<'_>,
    map: &Map<String, Value>,
    context: &SchemaContext,
    faults: &mut Faults,
) {
    let inner = SchemaContext { is_root: false, ..context.clone() };
    if let Some(additional) = map.get("additionalProperties") {
        let place = at.field("additionalProperties");
        if !properties(map).is_empty() && *additional != true {
            let detail = "additionalProperties and properties are mutual exclusive";
            faults.push(Fault::forbidden(&place, detail));
        }
        let mut context = inner.clone();
        if context.is_in_metadata {
            let reason = "inside additionalProperties applying to object metadata".to_owned();
            context.no_defaults = Some(reason);
        }
        if additional.is_object() {
            check_node(&place, members(additional), &context, faults);
        }
    }
    let all = at.field("properties");
    let is_root = context.is_root;
    let is_object = is_root || is_true(map, "x-kubernetes-embedded-resource");
    for (name, schema) in properties(map) {
        let mut context = inner.clone();
        if is_object && META_FIELDS.contains(&name.as_str()) {
            context.is_in_metadata = true;
            if is_root {
                context.no_defaults = Some(format!("in top-level {name}"));
            }
        }
        check_node(&all.key(name), members(schema), &context, faults);
    }
    if let Some(schema) = child_schema(map, "not") {
        check_node(&at.field("not"), members(schema), &inner, faults);
    }
    for name in ["allOf", "oneOf", "anyOf", "items"] {
        let all = at.field(name);
        for (index, schema) in list(map, name).iter().enumerate() {
            check_node(&all.index(index), members(schema), &inner, faults);
        }
    }
    if let Some(schema) = child_schema(map, "items") {
        check_node(&at.field("items"), members(schema), &inner, faults);
    }
    for keyword in ["definitions", "dependencies"] {
        for (name, schema) in map.get(keyword).into_iter().flat_map(members) {
            check_node(&at.field(keyword).key(name), members(schema), &inner, faults);
        }
    }
}

/// The OpenAPI keywords that Kubernetes does not support, with their error messages.
const UNSUPPORTED: [(&str, &str); 6] = [
    ("id", "id is not supported"),
    ("additionalItems", "additionalItems is not supported"),
    ("patternProperties", "patternProperties is not supported"),
    ("definitions", "definitions is not supported"),
    ("dependencies", "dependencies is not supported"),
    ("$ref", "$ref is not supported"),
];

fn check_standard_keywords(
    at: &SchemaPath<'_>,
    map: &Map<String, Value>,
    context: &SchemaContext,
    faults: &mut Faults,
) {
    let kind = text(map, "type");
    if !kind.is_empty() && !TYPES.contains(&kind) {
        faults.push(Fault::unsupported(&at.field("type"), kind.into(), TYPES));
    }
    let default = map.get("default").filter(|value| !value.is_null());
    if let (Some(_), Some(reason)) = (default, &context.no_defaults) {
        faults.push(Fault::forbidden(&at.field("default"), format!("must not be set {reason}")));
    }
    for (name, detail) in UNSUPPORTED {
        if map.contains_key(name) {
            faults.push(Fault::forbidden(&at.field(name), detail));
        }
    }
    if kind == "null" {
        let detail = "type cannot be set to null, use nullable as an alternative";
        faults.push(Fault::forbidden(&at.field("type"), detail));
    }
    if !list(map, "items").is_empty() {
        let detail = "items must be a schema object and not an array";
        faults.push(Fault::forbidden(&at.field("items"), detail));
    }
    if context.is_in_metadata && is_true(map, "x-kubernetes-embedded-resource") {
        let place = at.field("x-kubernetes-embedded-resource");
        faults.push(Fault::forbidden(&place, "must not be used inside of resource meta"));
    }
}

/// Validates `x-kubernetes-map-type` and `x-kubernetes-list-type`.
fn check_collection_types(at: &SchemaPath<'_>, map: &Map<String, Value>, faults: &mut Faults) {
    let kind = text(map, "type");
    for (name, wanted, known) in [
        ("x-kubernetes-map-type", "object", &["atomic", "granular"][..]),
        ("x-kubernetes-list-type", "array", &["atomic", "set", "map"][..]),
    ] {
        let Some(declared) = map.get(name).and_then(Value::as_str) else { continue };
        if kind != wanted {
            let detail = format!("must be {wanted} if {name} is specified");
            let place = at.field("type");
            faults.push(match kind {
                "" => Fault::required(&place, detail),
                kind => Fault::invalid(&place, kind, detail),
            });
        } else if declared == "set" {
            faults.extend(check_set_element(at, map));
        }
        if !known.contains(&declared) {
            faults.push(Fault::unsupported(&at.field(name), declared.into(), known));
        }
    }
}

/// Checks that the elements of a set are atomic, because they are compared as whole values.
fn check_set_element(at: &SchemaPath<'_>, map: &Map<String, Value>) -> Option<Fault> {
    let items = members(child_schema(map, "items")?);
    let (name, is_atomic) = match text(items, "type") {
        "array" => {
            let name = "x-kubernetes-list-type";
            (name, items.get(name).is_none_or(|declared| declared == "atomic"))
        }
        "object" => ("x-kubernetes-map-type", text(items, "x-kubernetes-map-type") == "atomic"),
        _ => return None,
    };
    let displayed = items.get("x-kubernetes-list-type").cloned().unwrap_or_default();
    let detail = "must be atomic as item of a list with x-kubernetes-list-type=set";
    let all = at.field("items");
    (!is_atomic).then(|| Fault::invalid(&all.field(name), displayed, detail))
}

fn list_type(map: &Map<String, Value>) -> &str {
    text(map, "x-kubernetes-list-type")
}

/// Validates `x-kubernetes-list-map-keys`.
fn check_list_map_keys(at: &SchemaPath<'_>, map: &Map<String, Value>, faults: &mut Faults) {
    let keys = list(map, "x-kubernetes-list-map-keys");
    let (declared, place) = (list_type(map), at.field("x-kubernetes-list-type"));
    if !keys.is_empty() && declared != "map" {
        let detail = "must be map if x-kubernetes-list-map-keys is non-empty";
        faults.push(match map.get("x-kubernetes-list-type") {
            None => Fault::required(&place, detail),
            Some(_) => Fault::invalid(&place, declared, detail),
        });
    }
    if declared != "map" {
        return;
    }
    let place = at.field("x-kubernetes-list-map-keys");
    if keys.is_empty() {
        let detail = "must not be empty if x-kubernetes-list-type is map";
        faults.push(Fault::required(&place, detail));
    }
    let all = at.field("items");
    let Some(items) = child_schema(map, "items").map(members) else {
        let condition = "if x-kubernetes-list-type is map";
        faults.push(match map.get("items") {
            None => Fault::required(&all, format!("must have a schema {condition}")),
            Some(items) => {
                let detail = format!("must only have a single schema {condition}");
                Fault::invalid(&all, items.clone(), detail)
            }
        });
        return;
    };
    let kind = text(items, "type");
    if kind != "object" {
        let detail = "must be object if parent array's x-kubernetes-list-type is map";
        faults.push(Fault::invalid(&all.field("type"), kind, detail));
        return;
    }
    let item_properties = all.field("properties");
    // These errors list all keys, so each is reported once. Reporting one per key, as
    // kube-apiserver does, takes quadratic memory.
    let (mut seen, mut reported) = (HashSet::new(), HashSet::new());
    let mut once =
        |message| reported.insert(message).then(|| Fault::invalid(&place, keys, message));
    for key in keys {
        let name = key.as_str().unwrap_or_default();
        match properties(items).get(name).map(|schema| text(members(schema), "type")) {
            None => faults.extend(once("entries must all be names of item properties")),
            Some("array" | "object") => {
                let detail =
                    "must be a scalar type if parent array's x-kubernetes-list-type is map";
                faults.push(Fault::invalid(&item_properties.key(name).field("type"), kind, detail));
            }
            Some(_) => {}
        }
        if !seen.insert(key) {
            faults.extend(once("must not contain duplicate entries"));
        }
    }
}

/// Checks that list elements and their keys are always present.
fn check_elements(at: &SchemaPath<'_>, map: &Map<String, Value>, faults: &mut Faults) {
    let declared = list_type(map);
    let Some(items) =
        child_schema(map, "items").map(members).filter(|_| ["set", "map"].contains(&declared))
    else {
        return;
    };
    let all = at.field("items");
    if is_true(items, "nullable") {
        let detail = format!("cannot be nullable when x-kubernetes-list-type is {declared}");
        faults.push(Fault::forbidden(&all.field("nullable"), detail));
    }
    if declared == "set" {
        return;
    }
    let item_properties = all.field("properties");
    let required: HashSet<&Value> = list(items, "required").iter().collect();
    for key in list(map, "x-kubernetes-list-map-keys") {
        let name = key.as_str().unwrap_or_default();
        let Some(schema) = properties(items).get(name).map(members) else { continue };
        let place = item_properties.key(name);
        if !required.contains(key) && !schema.contains_key("default") {
            let detail = "this property is in x-kubernetes-list-map-keys, so it must have a default \
                         or be a required property";
            faults.push(Fault::required(&place.field("default"), detail));
        }
        if is_true(schema, "nullable") {
            let detail = "this property is in x-kubernetes-list-map-keys, so it cannot be nullable";
            faults.push(Fault::forbidden(&place.field("nullable"), detail));
        }
    }
}
