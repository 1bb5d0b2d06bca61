//! Derives shapes from OpenAPI schemas, including the schemas of custom resources.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::{Value as Json, json};

use super::{Fit, ListKind, ObjectShape, Shape, ShapeField, ShapeKind};
use crate::limits::REQUEST_BYTES_MAX;

/// The maximum and minimum sizes of durations and timestamps in JSON, in bytes.
const TIME_BYTES_MAX: u64 = 32;
const DURATION_BYTES_MIN: u64 = 3;
const DATE_BYTES: u64 = 12;
const TIME_BYTES_MIN: u64 = 21;

/// The maximum length of an object's name, in characters.
const NAME_MAX: u64 = 253;

/// A string may be as long as a request, less its quotes.
const TEXT_MAX: u64 = REQUEST_BYTES_MAX - 2;

impl Shape {
    /// Returns the shape that a schema describes, or `None` if expressions cannot access the value.
    /// `type_name` is the type's name in messages; `is_resource` adds the fields that every
    /// resource has.
    ///
    /// *Shape*: the recursion follows the schema, so the caller must limit the schema's depth.
    #[must_use]
    pub fn from_schema(schema: &Json, type_name: &str, is_resource: bool) -> Option<Arc<Shape>> {
        shape(schema, type_name, is_resource).map(Arc::new)
    }
}

fn number(schema: &Json, key: &str) -> Option<u64> {
    let number = schema.get(key)?;
    number.as_u64().or_else(|| number.as_i64().map(|_| 0))
}

fn flag(schema: &Json, key: &str) -> bool {
    schema.get(key) == Some(&Json::Bool(true))
}

fn shape(schema: &Json, name: &str, is_resource: bool) -> Option<Shape> {
    let fit = if flag(schema, "nullable") { Fit::Nullable } else { Fit::Exact };
    Some(Shape { fit, ..by_type(schema, name, is_resource)? })
}

fn by_type(schema: &Json, name: &str, is_resource: bool) -> Option<Shape> {
    let simple = |kind, elements_max, bytes_min| {
        Some(Shape { kind, elements_max, bytes_min, fit: Fit::Unchecked })
    };
    if flag(schema, "x-kubernetes-int-or-string") {
        let longest = number(schema, "maxLength").map_or(TEXT_MAX, |max| max.saturating_mul(4));
        return simple(ShapeKind::Any, longest, 1);
    }
    let is_resource = is_resource || flag(schema, "x-kubernetes-embedded-resource");
    match schema.get("type").and_then(Json::as_str) {
        Some("array") => list(schema, name),
        Some("string") => Some(text(schema)),
        Some("boolean") => simple(ShapeKind::Bool, 0, 4),
        Some("number") => simple(ShapeKind::Double, 0, 1),
        Some("integer") => simple(ShapeKind::Int, 0, 1),
        Some("object") => object(schema, name, is_resource),
        // A resource without a type still has the fields of every resource.
        _ if is_resource => object(schema, name, is_resource),
        _ => None,
    }
}

fn list(schema: &Json, name: &str) -> Option<Shape> {
    let element = shape(schema.get("items")?, &format!("{name}.@idx"), false)?;
    let most = (REQUEST_BYTES_MAX - 2) / (element.bytes_min + 1);
    let elements_max = number(schema, "maxItems").unwrap_or(most);
    let kind = match schema.get("x-kubernetes-list-type").and_then(Json::as_str) {
        Some("set") => ListKind::Set,
        Some("map") => {
            let keys = schema.get("x-kubernetes-list-map-keys").and_then(Json::as_array);
            let keys = keys.into_iter().flatten().filter_map(Json::as_str).map(str::to_owned);
            ListKind::Map(keys.collect())
        }
        _ => ListKind::Atomic,
    };
    Some(Shape {
        kind: ShapeKind::List(Arc::new(element), kind),
        elements_max,
        bytes_min: 2,
        fit: Fit::Unchecked,
    })
}

fn text(schema: &Json) -> Shape {
    let length = number(schema, "maxLength");
    let (kind, elements_max, bytes_min) = match schema.get("format").and_then(Json::as_str) {
        Some("byte") => (ShapeKind::Bytes, length.unwrap_or(TEXT_MAX), 2),
        Some("duration") => (ShapeKind::Duration, TIME_BYTES_MAX, DURATION_BYTES_MIN),
        Some("date") => (ShapeKind::Timestamp, DATE_BYTES, DATE_BYTES),
        Some("date-time") => (ShapeKind::Timestamp, TIME_BYTES_MAX, TIME_BYTES_MIN),
        _ => (ShapeKind::String, text_max(schema, length), 2),
    };
    Shape { kind, elements_max, bytes_min, fit: Fit::Unchecked }
}

/// Returns the maximum size of a string in bytes, counting four bytes per character.
fn text_max(schema: &Json, length: Option<u64>) -> u64 {
    if let Some(length) = length {
        return length.saturating_mul(4);
    }
    match schema.get("enum").and_then(Json::as_array) {
        Some(values) if !values.is_empty() => {
            values.iter().filter_map(Json::as_str).map(|text| text.len() as u64).max().unwrap_or(0)
        }
        _ => TEXT_MAX,
    }
}

fn object(schema: &Json, name: &str, is_resource: bool) -> Option<Shape> {
    if !is_resource
        && let Some(values) = schema.get("additionalProperties").filter(|v| v.is_object())
    {
        let value = shape(values, &format!("{name}.@elem"), false)?;
        let most = (REQUEST_BYTES_MAX - 2) / (value.bytes_min + 6);
        let elements_max = number(schema, "maxProperties").unwrap_or(most);
        return Some(Shape {
            kind: ShapeKind::Map(Arc::new(value)),
            elements_max,
            bytes_min: 2,
            fit: Fit::Unchecked,
        });
    }
    let required = schema.get("required").and_then(Json::as_array);
    let required: BTreeSet<&str> =
        required.into_iter().flatten().filter_map(Json::as_str).collect();
    let is_required = |field: &str| required.contains(field);
    let mut bytes_min = 2;
    let mut fields = BTreeMap::new();
    for (json_name, field) in properties(schema, is_resource) {
        let Some(inner) = shape(&field, &format!("{name}.{json_name}"), false) else { continue };
        if is_required(json_name) && field.get("default").is_none() {
            bytes_min += json_name.len() as u64 + inner.bytes_min + 4;
        }
        if let Some(escaped) = field_name(json_name) {
            let json_name = json_name.to_owned();
            fields.insert(escaped, ShapeField { json_name, shape: Arc::new(inner) });
        }
    }
    let object = ObjectShape { name: name.into(), fields };
    Some(Shape {
        kind: ShapeKind::Object(Arc::new(object)),
        elements_max: 0,
        bytes_min,
        fit: Fit::Unchecked,
    })
}

/// Returns the properties of an object. A resource always has `kind`, `apiVersion` and the names in
/// `metadata`.
fn properties(schema: &Json, is_resource: bool) -> BTreeMap<&str, Cow<'_, Json>> {
    let declared = &schema["properties"];
    let members = declared.as_object().into_iter().flatten();
    let mut properties: BTreeMap<_, _> =
        members.map(|(name, field)| (name.as_str(), Cow::Borrowed(field))).collect();
    let is_text =
        |field: Option<&Json>| field.is_some_and(|f| f.get("type") == Some(&"string".into()));
    let has_name = |metadata: &Json| {
        let fields = metadata.get("properties");
        ["name", "generateName"].iter().all(|name| is_text(fields.and_then(|f| f.get(*name))))
    };
    let complete = is_text(declared.get("kind"))
        && is_text(declared.get("apiVersion"))
        && declared.get("metadata").is_some_and(has_name);
    if is_resource && !complete {
        let name = |field: &str, most: u64| {
            let own = number(&declared["metadata"]["properties"][field], "maxLength");
            json!({"type": "string", "maxLength": own.map_or(most, |own| own.min(most))})
        };
        // A generated name is at least one character longer than its prefix.
        let (name, prefix) = (name("name", NAME_MAX), name("generateName", NAME_MAX - 1));
        let names = json!({"name": name, "generateName": prefix});
        properties.insert("metadata", Cow::Owned(json!({"type": "object", "properties": names})));
        for field in ["kind", "apiVersion"] {
            properties.insert(field, Cow::Owned(json!({"type": "string"})));
        }
    }
    properties
}

/// Returns the escaped name by which expressions refer to a field, or `None` if the name cannot be
/// escaped.
///
/// *Source*: `Escape` in `pkg/cel/escaping.go` of k8s.io/apiserver.
#[must_use]
pub fn field_name(json_name: &str) -> Option<String> {
    if json_name.is_empty() || json_name.starts_with(|c: char| c.is_ascii_digit()) {
        return None;
    }
    if is_reserved(json_name) {
        return Some(format!("__{json_name}__"));
    }
    let mut name = String::with_capacity(json_name.len());
    let mut rest = json_name;
    while let Some(character) = rest.chars().next() {
        let (part, bytes) = match character {
            '_' if rest.starts_with("__") => ("__underscores__", 2),
            '.' => ("__dot__", 1),
            '-' => ("__dash__", 1),
            '/' => ("__slash__", 1),
            c if c.is_ascii_alphanumeric() || c == '_' => (&rest[..1], 1),
            _ => return None,
        };
        name.push_str(part);
        rest = &rest[bytes..];
    }
    Some(name)
}

fn is_reserved(name: &str) -> bool {
    matches!(name, "true" | "false" | "null" | "in") || crate::syntax::is_reserved(name)
}
