//! Converts JSON to CEL values according to a shape.

use serde_json::Value as Json;
use values::schema_duration;

use super::list::JsonList;
use super::map::{FieldShapes, JsonMap};
use super::{List, Map, Text, Value, time};
use crate::shape::{ANY, Fit, ListKind, Shape, ShapeKind};

const ATOMIC: &ListKind = &ListKind::Atomic;

/// Converts a JSON value to a CEL value. A value that does not match the shape is converted by its
/// JSON type; see [`schema_mismatch`].
pub(crate) fn read<'a>(json: &'a Json, shape: &'a Shape) -> Value<'a> {
    match (json, &shape.kind) {
        (Json::Null, _) => Value::Null,
        (Json::Bool(value), _) => Value::Bool(*value),
        (Json::Number(number), kind) => number_value(number, kind),
        (Json::String(text), ShapeKind::Bytes) => {
            let bytes = values::base64::decode(text);
            bytes.map_or_else(|_| borrowed(text), |bytes| Value::Bytes(bytes.into()))
        }
        (Json::String(text), ShapeKind::Duration) => {
            schema_duration::parse(text).map_or_else(|| borrowed(text), Value::Duration)
        }
        (Json::String(text), ShapeKind::Timestamp) => {
            time::parse_date_or_moment(text).map_or_else(|| borrowed(text), Value::Timestamp)
        }
        (Json::String(text), _) => borrowed(text),
        (Json::Array(elements), ShapeKind::List(shape, kind)) => {
            Value::List(List::Json(JsonList { elements, shape, kind }))
        }
        (Json::Array(elements), _) => {
            Value::List(List::Json(JsonList { elements, shape: &ANY, kind: ATOMIC }))
        }
        (Json::Object(fields), kind) => {
            let shape = match kind {
                ShapeKind::Map(inner) => FieldShapes::Same(inner),
                ShapeKind::Object(object) => FieldShapes::Named(object),
                _ => FieldShapes::Same(&ANY),
            };
            Value::Map(Map::Json(JsonMap { fields, shape }))
        }
    }
}

/// Returns an error message if the value at a key of a list or map does not match its schema. That
/// happens to objects that were stored before their schema changed.
pub(crate) fn schema_mismatch(
    of: &Value<'_>,
    key: &Value<'_>,
    found: &Value<'_>,
) -> Option<String> {
    let shape = match of {
        Value::List(List::Json(list)) => list.shape,
        Value::Map(Map::Json(map)) => match map.shape {
            FieldShapes::Same(shape) => shape,
            FieldShapes::Named(object) => &object.field(key.as_str()?)?.shape,
        },
        _ => return None,
    };
    let expected = |what: &str| format!("expected {what}, got {}", go_type(found));
    let of_schema =
        |what, name| format!("expected {what} for the provided schema with type={name}");
    Some(match (&shape.kind, found) {
        _ if shape.fit == Fit::Unchecked => return None,
        (_, Value::Null) if shape.fit == Fit::Nullable => return None,
        (_, Value::Null) => "got null for schema with nullable=false".to_owned(),
        (ShapeKind::Any | ShapeKind::Int, Value::Int(_))
        | (ShapeKind::Any | ShapeKind::String, Value::String(_))
        | (ShapeKind::Bool, Value::Bool(_))
        | (ShapeKind::Double, Value::Double(_))
        | (ShapeKind::List(..), Value::List(_))
        | (ShapeKind::Map(_) | ShapeKind::Object(_), Value::Map(_))
        | (ShapeKind::Constructed(_) | ShapeKind::ConstructedMap(..), _)
        | (ShapeKind::Bytes | ShapeKind::Duration | ShapeKind::Timestamp, _) => return None,
        (ShapeKind::Any, _) => {
            "expected XIntOrString value to be either a string or integer".to_owned()
        }
        (ShapeKind::List(..), _) => of_schema("an array", "array"),
        (ShapeKind::Map(_) | ShapeKind::Object(_), _) => of_schema("a map", "object"),
        (ShapeKind::String, _) => expected("string"),
        (ShapeKind::Int, _) => expected("int"),
        (ShapeKind::Double, _) => expected("float"),
        (ShapeKind::Bool, _) => expected("bool"),
    })
}

fn go_type(value: &Value<'_>) -> &'static str {
    match value {
        Value::Bool(_) => "bool",
        Value::Int(_) => "int64",
        Value::Double(_) => "float64",
        Value::List(_) => "[]interface {}",
        Value::Map(_) => "map[string]interface {}",
        _ => "string",
    }
}

fn borrowed(text: &str) -> Value<'_> {
    Value::String(Text::Borrowed(text))
}

fn number_value<'a>(number: &serde_json::Number, kind: &ShapeKind) -> Value<'a> {
    let double = number.as_f64().unwrap_or_default();
    if *kind == ShapeKind::Double {
        return Value::Double(double);
    }
    match number.as_i64() {
        Some(whole) => Value::Int(whole),
        None if *kind == ShapeKind::Int && double.fract() == 0.0 && double.abs() < 9e18 => {
            Value::Int(double as i64)
        }
        None => Value::Double(double),
    }
}
