//! Helpers that read table cells from stored objects. An absent field reads as its zero value.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::age::since;
use crate::selector::LabelSelector;
use crate::validation::field_check;

/// The maximum number of ports, addresses or hosts shown in one cell.
pub const SHOWN_MAX: usize = 3;

static NULL: Value = Value::Null;

/// Returns the value at a dotted path, or `null` if it is absent.
pub fn at<'a>(object: &'a Value, path: &'static str) -> &'a Value {
    let mut value = object;
    for name in field_check::split(path) {
        value = value.get(name).unwrap_or(&NULL);
    }
    value
}

/// Returns the value at the first of `paths` that is set.
pub fn first<'a>(object: &'a Value, paths: &[&'static str]) -> &'a Value {
    paths.iter().map(|path| at(object, path)).find(|value| !value.is_null()).unwrap_or(&NULL)
}

/// Returns the string at a path, or an empty string if it is absent.
pub fn text<'a>(object: &'a Value, path: &'static str) -> &'a str {
    at(object, path).as_str().unwrap_or_default()
}

/// Returns the string at a path, or `otherwise` if it is absent or empty.
pub fn text_or<'a>(object: &'a Value, path: &'static str, otherwise: &'a str) -> &'a str {
    Some(text(object, path)).filter(|text| !text.is_empty()).unwrap_or(otherwise)
}

/// Returns the string at a path, or `otherwise` if it is absent. An empty string counts as present.
pub fn present_or<'a>(object: &'a Value, path: &'static str, otherwise: &'a str) -> &'a str {
    at(object, path).as_str().unwrap_or(otherwise)
}

/// Returns the integer at a path, or 0 if it is absent.
pub fn integer(object: &Value, path: &'static str) -> i64 {
    at(object, path).as_i64().unwrap_or_default()
}

/// Returns the boolean at a path, or `otherwise` if it is absent.
pub fn boolean_or(object: &Value, path: &'static str, otherwise: bool) -> bool {
    at(object, path).as_bool().unwrap_or(otherwise)
}

/// Returns the elements of the list at a path. An absent list has none.
pub fn items<'a>(object: &'a Value, path: &'static str) -> &'a [Value] {
    at(object, path).as_array().map_or(&[], Vec::as_slice)
}

/// Returns the number of elements in the list or map at a path.
pub fn count(object: &Value, path: &'static str) -> usize {
    match at(object, path) {
        Value::Array(items) => items.len(),
        Value::Object(members) => members.len(),
        _ => 0,
    }
}

/// Returns the strings of the list at a path.
pub fn texts<'a>(object: &'a Value, path: &'static str) -> Vec<&'a str> {
    items(object, path).iter().filter_map(Value::as_str).collect()
}

/// Returns the first condition of the given type.
pub fn condition<'a>(conditions: &'a [Value], kind: &str) -> Option<&'a Value> {
    conditions.iter().find(|condition| text(condition, "type") == kind)
}

/// Returns whether the object's first condition of the given type has the status `True`.
pub fn is_condition_true(object: &Value, kind: &str) -> bool {
    condition(items(object, "status.conditions"), kind)
        .is_some_and(|condition| text(condition, "status") == "True")
}

/// Formats a string or number, such as a quantity or an `IntOrString`. Returns `otherwise` for
/// other values.
pub fn scalar_or(value: &Value, otherwise: &str) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Number(number) => number.to_string(),
        _ => otherwise.to_owned(),
    }
}

/// Returns the cell with the object's name.
pub(crate) fn name(object: &Value, _: Timestamp) -> Value {
    json!(text(object, "metadata.name"))
}

/// Returns the cell with the object's age.
pub(crate) fn age(object: &Value, now: Timestamp) -> Value {
    json!(since(at(object, "metadata.creationTimestamp"), now))
}

/// Returns the cell with the object's creation time.
pub(crate) fn created_at(object: &Value, _: Timestamp) -> Value {
    at(object, "metadata.creationTimestamp").clone()
}

/// Returns whether an object has a deletion timestamp.
pub fn is_being_deleted(object: &Value) -> bool {
    !at(object, "metadata.deletionTimestamp").is_null()
}

/// Joins one field of all containers of a pod template with commas.
pub fn join_container_field(object: &Value, template: &'static str, member: &'static str) -> Value {
    let containers = items(at(object, template), "spec.containers");
    let members: Vec<_> = containers.iter().map(|container| text(container, member)).collect();
    json!(members.join(","))
}

/// Formats labels as `a=b,c=d`, or `<none>`.
pub fn labels(object: &Value, path: &'static str) -> String {
    let members = at(object, path).as_object().into_iter().flatten();
    let mut pairs: Vec<_> =
        members.map(|(name, value)| format!("{name}={}", value.as_str().unwrap_or(""))).collect();
    // Compat: sort by the whole `key=value` pairs, not by the keys.
    pairs.sort();
    if pairs.is_empty() { "<none>".to_owned() } else { pairs.join(",") }
}

/// Formats a label selector; `<none>` if it is empty or absent.
pub fn selector(object: &Value, path: &'static str) -> String {
    match LabelSelector::from_object(at(object, path)).map(|selector| selector.to_string()) {
        Err(_) => "<error>".to_owned(),
        Ok(text) if text.is_empty() => "<none>".to_owned(),
        Ok(text) => text,
    }
}

/// Joins the first `shown_max` strings of a list and appends the number of omitted strings.
pub fn with_more(list: &[String], shown_max: usize, separator: &str) -> String {
    match list.get(..shown_max) {
        Some(shown) if list.len() > shown_max => {
            format!("{} + {} more...", shown.join(separator), list.len() - shown_max)
        }
        _ => list.join(separator),
    }
}
