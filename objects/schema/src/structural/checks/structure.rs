//! Checks that a schema is structural: every value has exactly one type, declared in one place.

use serde_json::{Map, json};
use values::regex::Regex;

use super::{child_schema, is_true, list, members, properties, text};
use crate::Value;
use crate::structural::faults::Faults;
use crate::structural::{Fault, SchemaPath};

/// The position of a schema node: the root, a list item or an object field.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SchemaLevel {
    Root,
    Item,
    Field,
}

/// Returns the violations of the structural schema rules, sorted by path.
pub(super) fn check(at: &SchemaPath<'_>, schema: &Value) -> Vec<Fault> {
    let mut faults = Faults::default();
    check_node(at, members(schema), SchemaLevel::Root, &mut faults);
    check_completeness(at, at, members(schema), Some(members(schema)), &mut faults);
    let mut faults = faults.into_vec();
    faults
        .sort_by_cached_key(|fault| format!("{}: {:?}: {}", fault.path, fault.kind, fault.detail));
    faults
}

fn check_node(
    at: &SchemaPath<'_>,
    map: &Map<String, Value>,
    level: SchemaLevel,
    faults: &mut Faults,
) {
    if faults.is_full() {
        return;
    }
    let kind = text(map, "type");
    let is_resource = is_true(map, "x-kubernetes-embedded-resource");
    let keeps_unknown = is_true(map, "x-kubernetes-preserve-unknown-fields");
    let int_or_string = is_true(map, "x-kubernetes-int-or-string");
    match child_schema(map, "items") {
        Some(items) => check_node(&at.field("items"), members(items), SchemaLevel::Item, faults),
        None if kind == "array" => {
            faults.push(Fault::required(&at.field("items"), "must be specified"));
        }
        None => {}
    }
    let all = at.field("properties");
    for (name, schema) in properties(map) {
        check_node(&all.key(name), members(schema), SchemaLevel::Field, faults);
    }
    let additional = at.field("additionalProperties");
    if map.contains_key("additionalProperties") {
        if level == SchemaLevel::Root {
            faults.push(Fault::forbidden(&additional, "must not be used at the root"));
        }
        if let Some(schema) = child_schema(map, "additionalProperties") {
            check_node(&additional, members(schema), SchemaLevel::Field, faults);
        }
        if is_resource {
            let message = "must not be used if x-kubernetes-embedded-resource is set";
            faults.push(Fault::forbidden(&additional, message));
        }
    }
    for (name, is_set) in [
        ("x-kubernetes-preserve-unknown-fields", keeps_unknown),
        ("x-kubernetes-embedded-resource", is_resource),
    ] {
        if int_or_string && is_set {
            let message = "must be false if x-kubernetes-int-or-string is true";
            faults.push(Fault::invalid(&at.field(name), true, message));
        }
    }
    let skips_first =
        list(map, "allOf").first().is_some_and(|first| is_int_or_string(members(first)));
    check_constraints(at, map, is_int_or_string(map), skips_first, level, faults);
    check_type(at, map, level, faults);
    check_metadata(at, map, level, faults);
    if is_resource && !keeps_unknown && properties(map).is_empty() {
        let message = "must not be empty if x-kubernetes-embedded-resource is true without \
                     x-kubernetes-preserve-unknown-fields";
        faults.push(Fault::required(&all, message));
    }
}

fn check_type(
    at: &SchemaPath<'_>,
    map: &Map<String, Value>,
    level: SchemaLevel,
    faults: &mut Faults,
) {
    let (place, kind) = (at.field("type"), text(map, "type"));
    let is_untyped = is_true(map, "x-kubernetes-int-or-string")
        || is_true(map, "x-kubernetes-preserve-unknown-fields");
    if is_true(map, "x-kubernetes-embedded-resource") && kind != "object" {
        let message = "must be object if x-kubernetes-embedded-resource is true";
        faults.push(match kind {
            "" => Fault::required(&place, message),
            kind => Fault::invalid(&place, kind, message),
        });
    } else if kind.is_empty() && !is_untyped {
        faults.push(Fault::required(
            &place,
            match level {
                SchemaLevel::Root => "must not be empty at the root",
                SchemaLevel::Item => "must not be empty for specified array items",
                SchemaLevel::Field => "must not be empty for specified object fields",
            },
        ));
    }
    if level == SchemaLevel::Root && !kind.is_empty() && kind != "object" {
        faults.push(Fault::invalid(&place, kind, "must be object at the root"));
    }
}

/// Checks that the schema does not redefine `kind`, `apiVersion` or `metadata`, which every
/// object has.
fn check_metadata(
    at: &SchemaPath<'_>,
    map: &Map<String, Value>,
    level: SchemaLevel,
    faults: &mut Faults,
) {
    let is_object = level == SchemaLevel::Root || is_true(map, "x-kubernetes-embedded-resource");
    let all = at.field("properties");
    let wrong = |name: &str, wanted: &str| {
        let kind = text(members(properties(map).get(name)?), "type");
        let place = all.key(name);
        let message = format!("must be {wanted}");
        (kind != wanted).then(|| Fault::invalid(&place.field("type"), kind, message))
    };
    if is_object {
        faults.extend(wrong("kind", "string"));
        faults.extend(wrong("apiVersion", "string"));
        faults.extend(wrong("metadata", "object"));
    }
    let Some(schema) = properties(map).get("metadata").filter(|_| level == SchemaLevel::Root)
    else {
        return;
    };
    let is_name = |name: &String| name == "name" || name == "generateName";
    let has_other_keywords = members(schema).iter().any(|(name, value)| match name.as_str() {
        "type" | "default" => false,
        "properties" => !members(value).keys().all(is_name),
        _ => true,
    });
    if has_other_keywords {
        let message = "must not specify anything other than name and generateName, but metadata is \
                     implicitly specified";
        faults.push(Fault::forbidden(&all.key("metadata"), message));
    }
}

/// Returns whether the schema has `anyOf: [{type: integer}, {type: string}]`, which is allowed with
/// `x-kubernetes-int-or-string`.
fn is_int_or_string(map: &Map<String, Value>) -> bool {
    map.get("anyOf").is_some_and(|any| *any == json!([{"type": "integer"}, {"type": "string"}]))
}

fn check_constraints(
    at: &SchemaPath<'_>,
    map: &Map<String, Value>,
    skips_any_of: bool,
    skips_first: bool,
    level: SchemaLevel,
    faults: &mut Faults,
) {
    for name in ["anyOf", "allOf", "oneOf"] {
        if name == "anyOf" && skips_any_of {
            continue;
        }
        let all = at.field(name);
        for (index, schema) in list(map, name).iter().enumerate() {
            let skips = name == "allOf" && index == 0 && skips_first;
            check_nested(&all.index(index), members(schema), skips, level, faults);
        }
    }
    if let Some(schema) = child_schema(map, "not") {
        check_nested(&at.field("not"), members(schema), false, level, faults);
    }
    let pattern = text(map, "pattern");
    if !pattern.is_empty()
        && let Err(reason) = Regex::new(pattern)
    {
        let message = format!("must be a valid regular expression, but isn't: {reason}");
        faults.push(Fault::invalid(&at.field("pattern"), pattern, message));
    }
}

/// Keywords that do more than constrain a value.
const ONLY_IN_STRUCTURE: [(&str, &str); 12] = [
    ("type", "must be empty to be structural"),
    ("additionalProperties", "must be undefined to be structural"),
    ("default", "must be undefined to be structural"),
    ("title", "must be empty to be structural"),
    ("description", "must be empty to be structural"),
    ("nullable", "must be false to be structural"),
    ("x-kubernetes-preserve-unknown-fields", "must be false to be structural"),
    ("x-kubernetes-embedded-resource", "must be false to be structural"),
    ("x-kubernetes-int-or-string", "must be false to be structural"),
    ("x-kubernetes-list-map-keys", "must be empty to be structural"),
    ("x-kubernetes-list-type", "must be undefined to be structural"),
    ("x-kubernetes-map-type", "must be undefined to be structural"),
];

fn check_nested(
    at: &SchemaPath<'_>,
    map: &Map<String, Value>,
    skips_any_of: bool,
    level: SchemaLevel,
    faults: &mut Faults,
) {
    if faults.is_full() {
        return;
    }
    check_constraints(at, map, skips_any_of, false, level, faults);
    if let Some(schema) = child_schema(map, "items") {
        check_nested(&at.field("items"), members(schema), false, level, faults);
    }
    let all = at.field("properties");
    for (name, schema) in properties(map) {
        check_nested(&all.key(name), members(schema), false, SchemaLevel::Field, faults);
    }
    for (name, message) in ONLY_IN_STRUCTURE {
        if map.get(name).is_some_and(|value| *value != false || name == "default") {
            faults.push(Fault::forbidden(&at.field(name), message));
        }
    }
    if !list(map, "x-kubernetes-validations").is_empty() {
        let message = "must be empty to be structural";
        faults.push(Fault::forbidden(&at.field("x-kubernetes-validations"), message));
    }
    if properties(map).contains_key("metadata") {
        let message = "must not be specified in a nested context";
        faults.push(Fault::forbidden(&all.key("metadata"), message));
    }
}

/// Checks that every field constrained under `not`, `allOf`, `anyOf` or `oneOf` is also declared
/// outside of them.
fn check_completeness(
    at: &SchemaPath<'_>,
    from: &SchemaPath<'_>,
    map: &Map<String, Value>,
    structure: Option<&Map<String, Value>>,
    faults: &mut Faults,
) {
    let below_here = |place: &SchemaPath<'_>, schema: &Value, faults: &mut Faults| {
        check_nested_completeness(at, place, members(schema), structure, faults);
    };
    if let Some(schema) = child_schema(map, "not") {
        below_here(&from.field("not"), schema, faults);
    }
    for name in ["allOf", "anyOf", "oneOf"] {
        let all = from.field(name);
        for (index, schema) in list(map, name).iter().enumerate() {
            below_here(&all.index(index), schema, faults);
        }
    }
}

fn check_nested_completeness(
    at: &SchemaPath<'_>,
    from: &SchemaPath<'_>,
    map: &Map<String, Value>,
    structure: Option<&Map<String, Value>>,
    faults: &mut Faults,
) {
    if faults.is_full() {
        return;
    }
    let Some(structure) = structure else {
        let message = format!("because it is defined in {}", from.text());
        faults.push(Fault::required(at, message));
        return;
    };
    check_completeness(at, from, map, Some(structure), faults);
    if let Some(schema) = child_schema(map, "items") {
        let (at, from) = (at.field("items"), from.field("items"));
        let structure = child_schema(structure, "items").map(members);
        check_nested_completeness(&at, &from, members(schema), structure, faults);
    }
    let (all, all_from) = (at.field("properties"), from.field("properties"));
    for (name, schema) in properties(map) {
        let structure = properties(structure).get(name).map(members);
        let (at, from) = (all.key(name), all_from.key(name));
        check_nested_completeness(&at, &from, members(schema), structure, faults);
    }
}
