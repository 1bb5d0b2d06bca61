//! Checks which keywords a schema may use, and in which combinations.

use std::collections::HashSet;

use serde_json::Map;

use super::{below, is_true, list, members, properties, rules, text};
use crate::Value;
use crate::structural::faults::Faults;
use crate::structural::{Fault, SchemaPath};

const TYPES: [&str; 6] = ["array", "boolean", "integer", "number", "object", "string"];
const OF_EVERY_OBJECT: [&str; 3] = ["metadata", "kind", "apiVersion"];

/// Returns the keyword errors of a schema, from the root downwards.
pub(super) fn check(at: &SchemaPath<'_>, schema: &Value) -> Vec<Fault> {
    let mut faults = Faults::default();
    let root = SchemaContext { is_root: true, ..SchemaContext::default() };
    node(at, members(schema), &root, &mut faults);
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

fn node(
    at: &SchemaPath<'_>,
    map: &Map<String, Value>,
    context: &SchemaContext,
    faults: &mut Faults,
) {
    if faults.is_full() {
        return;
    }
    words_of_standard(at, map, context, faults);
    if is_true(map, "uniqueItems") {
        let words = "uniqueItems cannot be set to true since the runtime complexity becomes \
                     quadratic";
        faults.push(Fault::forbidden(&at.field("uniqueItems"), words));
    }
    below_node(at, map, context, faults);
    if map.get("x-kubernetes-preserve-unknown-fields") == Some(&Value::Bool(false)) {
        let place = at.field("x-kubernetes-preserve-unknown-fields");
        faults.push(Fault::invalid(&place, false, "must be true or undefined"));
    }
    collection_types(at, map, faults);
    list_keys(at, map, faults);
    elements(at, map, faults);
    rules::check(at, map, faults);
}

/// Checks all child schemas of a node. The order of the checks determines the order of the errors.
fn below_node(
    at: &SchemaPath<'_>,
    map: &Map<String, Value>,
    context: &SchemaContext,
    faults: &mut Faults,
) {
    let inner = SchemaContext { is_root: false, ..context.clone() };
    if let Some(additional) = map.get("additionalProperties") {
        let place = at.field("additionalProperties");
        if !properties(map).is_empty() && *additional != true {
            let words = "additionalProperties and properties are mutual exclusive";
            faults.push(Fault::forbidden(&place, words));
        }
        let mut context = inner.clone();
        if context.is_in_metadata {
            let why = "inside additionalProperties applying to object metadata".to_owned();
            context.no_defaults = Some(why);
        }
        if additional.is_object() {
            node(&place, members(additional), &context, faults);
        }
    }
    let all = at.field("properties");
    let is_root = context.is_root;
    let is_object = is_root || is_true(map, "x-kubernetes-embedded-resource");
    for (name, schema) in properties(map) {
        let mut context = inner.clone();
        if is_object && OF_EVERY_OBJECT.contains(&name.as_str()) {
            context.is_in_metadata = true;
            if is_root {
                context.no_defaults = Some(format!("in top-level {name}"));
            }
        }
        node(&all.key(name), members(schema), &context, faults);
    }
    if let Some(schema) = below(map, "not") {
        node(&at.field("not"), members(schema), &inner, faults);
    }
    for name in ["allOf", "oneOf", "anyOf"] {
        let all = at.field(name);
        for (index, schema) in list(map, name).iter().enumerate() {
            node(&all.index(index), members(schema), &inner, faults);
        }
    }
    if let Some(schema) = below(map, "items") {
        node(&at.field("items"), members(schema), &inner, faults);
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

fn words_of_standard(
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
    if let (Some(_), Some(why)) = (default, &context.no_defaults) {
        faults.push(Fault::forbidden(&at.field("default"), format!("must not be set {why}")));
    }
    for (name, words) in UNSUPPORTED {
        if map.contains_key(name) {
            faults.push(Fault::forbidden(&at.field(name), words));
        }
    }
    if kind == "null" {
        let words = "type cannot be set to null, use nullable as an alternative";
        faults.push(Fault::forbidden(&at.field("type"), words));
    }
    if map.get("items").is_some_and(Value::is_array) {
        let words = "items must be a schema object and not an array";
        faults.push(Fault::forbidden(&at.field("items"), words));
    }
    if context.is_in_metadata && is_true(map, "x-kubernetes-embedded-resource") {
        let place = at.field("x-kubernetes-embedded-resource");
        faults.push(Fault::forbidden(&place, "must not be used inside of resource meta"));
    }
}

/// Validates `x-kubernetes-map-type` and `x-kubernetes-list-type`.
fn collection_types(at: &SchemaPath<'_>, map: &Map<String, Value>, faults: &mut Faults) {
    let kind = text(map, "type");
    for (name, wanted, known) in [
        ("x-kubernetes-map-type", "object", &["atomic", "granular"][..]),
        ("x-kubernetes-list-type", "array", &["atomic", "set", "map"][..]),
    ] {
        let Some(said) = map.get(name).and_then(Value::as_str) else { continue };
        if kind != wanted {
            let words = format!("must be {wanted} if {name} is specified");
            let place = at.field("type");
            faults.push(match kind {
                "" => Fault::required(&place, words),
                kind => Fault::invalid(&place, kind, words),
            });
        } else if said == "set" {
            faults.extend(element_of_set(at, map));
        }
        if !known.contains(&said) {
            faults.push(Fault::unsupported(&at.field(name), said.into(), known));
        }
    }
}

/// Checks that the elements of a set are atomic, because they are compared as whole values.
fn element_of_set(at: &SchemaPath<'_>, map: &Map<String, Value>) -> Option<Fault> {
    let items = members(below(map, "items")?);
    let (name, is_atomic) = match text(items, "type") {
        "array" => ("x-kubernetes-list-type", ["", "atomic"].contains(&list_type(items))),
        "object" => ("x-kubernetes-map-type", text(items, "x-kubernetes-map-type") == "atomic"),
        _ => return None,
    };
    let shown = items.get("x-kubernetes-list-type").cloned().unwrap_or_default();
    let words = "must be atomic as item of a list with x-kubernetes-list-type=set";
    let all = at.field("items");
    (!is_atomic).then(|| Fault::invalid(&all.field(name), shown, words))
}

fn list_type(map: &Map<String, Value>) -> &str {
    text(map, "x-kubernetes-list-type")
}

/// Validates `x-kubernetes-list-map-keys`.
fn list_keys(at: &SchemaPath<'_>, map: &Map<String, Value>, faults: &mut Faults) {
    let keys = list(map, "x-kubernetes-list-map-keys");
    let (said, place) = (list_type(map), at.field("x-kubernetes-list-type"));
    if !keys.is_empty() && said != "map" {
        let words = "must be map if x-kubernetes-list-map-keys is non-empty";
        faults.push(match said {
            "" => Fault::required(&place, words),
            said => Fault::invalid(&place, said, words),
        });
    }
    if said != "map" {
        return;
    }
    let place = at.field("x-kubernetes-list-map-keys");
    if keys.is_empty() {
        let words = "must not be empty if x-kubernetes-list-type is map";
        faults.push(Fault::required(&place, words));
    }
    let all = at.field("items");
    let Some(items) = below(map, "items").map(members) else {
        let words = "must have a schema if x-kubernetes-list-type is map";
        faults.push(Fault::required(&all, words));
        return;
    };
    let kind = text(items, "type");
    if kind != "object" {
        let words = "must be object if parent array's x-kubernetes-list-type is map";
        faults.push(Fault::invalid(&all.field("type"), kind, words));
        return;
    }
    let of_items = all.field("properties");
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
                let words = "must be a scalar type if parent array's x-kubernetes-list-type is map";
                faults.push(Fault::invalid(&of_items.key(name).field("type"), kind, words));
            }
            Some(_) => {}
        }
        if !seen.insert(key) {
            faults.extend(once("must not contain duplicate entries"));
        }
    }
}

/// Checks that list elements and their keys are always present.
fn elements(at: &SchemaPath<'_>, map: &Map<String, Value>, faults: &mut Faults) {
    let said = list_type(map);
    let Some(items) = below(map, "items").map(members).filter(|_| ["set", "map"].contains(&said))
    else {
        return;
    };
    let all = at.field("items");
    if is_true(items, "nullable") {
        let words = format!("cannot be nullable when x-kubernetes-list-type is {said}");
        faults.push(Fault::forbidden(&all.field("nullable"), words));
    }
    if said == "set" {
        return;
    }
    let of_items = all.field("properties");
    let required: HashSet<&Value> = list(items, "required").iter().collect();
    for key in list(map, "x-kubernetes-list-map-keys") {
        let name = key.as_str().unwrap_or_default();
        let Some(schema) = properties(items).get(name).map(members) else { continue };
        let place = of_items.key(name);
        if !required.contains(key) && !schema.contains_key("default") {
            let words = "this property is in x-kubernetes-list-map-keys, so it must have a default \
                         or be a required property";
            faults.push(Fault::required(&place.field("default"), words));
        }
        if is_true(schema, "nullable") {
            let words = "this property is in x-kubernetes-list-map-keys, so it cannot be nullable";
            faults.push(Fault::forbidden(&place.field("nullable"), words));
        }
    }
}
