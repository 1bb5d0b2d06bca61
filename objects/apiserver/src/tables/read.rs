//! Reading cells from stored objects: what is absent reads as its zero value.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::age::since;
use crate::selector::LabelSelector;
use crate::validation::field_check;

/// How many ports, addresses or hosts stand in one cell.
pub(crate) const SHOWN_MAX: usize = 3;

static NULL: Value = Value::Null;

/// The value at a path of names with dots between them; `null` where there is none.
pub(crate) fn at<'a>(object: &'a Value, path: &'static str) -> &'a Value {
    let mut value = object;
    for name in field_check::split(path) {
        value = value.get(name).unwrap_or(&NULL);
    }
    value
}

/// The first of several paths that has a value.
pub(crate) fn first<'a>(object: &'a Value, paths: &[&'static str]) -> &'a Value {
    paths.iter().map(|path| at(object, path)).find(|value| !value.is_null()).unwrap_or(&NULL)
}

pub(crate) fn text<'a>(object: &'a Value, path: &'static str) -> &'a str {
    at(object, path).as_str().unwrap_or_default()
}

/// The text at a path, or another where it is absent or empty.
pub(crate) fn text_or<'a>(object: &'a Value, path: &'static str, otherwise: &'a str) -> &'a str {
    Some(text(object, path)).filter(|text| !text.is_empty()).unwrap_or(otherwise)
}

/// The text at a path, or another where it is absent; the empty text is there.
pub(crate) fn present_or<'a>(object: &'a Value, path: &'static str, otherwise: &'a str) -> &'a str {
    at(object, path).as_str().unwrap_or(otherwise)
}

pub(crate) fn integer(object: &Value, path: &'static str) -> i64 {
    at(object, path).as_i64().unwrap_or_default()
}

pub(crate) fn boolean_or(object: &Value, path: &'static str, otherwise: bool) -> bool {
    at(object, path).as_bool().unwrap_or(otherwise)
}

pub(crate) fn items<'a>(object: &'a Value, path: &'static str) -> &'a [Value] {
    at(object, path).as_array().map_or(&[], Vec::as_slice)
}

/// How many elements or members there are.
pub(crate) fn count(object: &Value, path: &'static str) -> usize {
    match at(object, path) {
        Value::Array(items) => items.len(),
        Value::Object(members) => members.len(),
        _ => 0,
    }
}

/// The texts of a list.
pub(crate) fn texts<'a>(object: &'a Value, path: &'static str) -> Vec<&'a str> {
    items(object, path).iter().filter_map(Value::as_str).collect()
}

/// The condition of a type.
pub(crate) fn condition<'a>(conditions: &'a [Value], kind: &str) -> Option<&'a Value> {
    conditions.iter().find(|condition| text(condition, "type") == kind)
}

/// Whether the first condition of a type is true.
pub(crate) fn holds(object: &Value, kind: &str) -> bool {
    condition(items(object, "status.conditions"), kind)
        .is_some_and(|condition| text(condition, "status") == "True")
}

/// A scalar as text: quantities and the two forms of `IntOrString`.
pub(crate) fn scalar_or(value: &Value, otherwise: &str) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Number(number) => number.to_string(),
        _ => otherwise.to_owned(),
    }
}

/// The name.
pub(crate) fn name(object: &Value, _: Timestamp) -> Value {
    json!(text(object, "metadata.name"))
}

/// The time since creation.
pub(crate) fn age(object: &Value, now: Timestamp) -> Value {
    json!(since(at(object, "metadata.creationTimestamp"), now))
}

/// The time of creation.
pub(crate) fn created_at(object: &Value, _: Timestamp) -> Value {
    at(object, "metadata.creationTimestamp").clone()
}

pub(crate) fn is_being_deleted(object: &Value) -> bool {
    !at(object, "metadata.deletionTimestamp").is_null()
}

/// One member of all containers of a pod template, with commas between them.
pub(crate) fn of_containers(object: &Value, template: &'static str, member: &'static str) -> Value {
    let containers = items(at(object, template), "spec.containers");
    let members: Vec<_> = containers.iter().map(|container| text(container, member)).collect();
    json!(members.join(","))
}

/// Labels as `a=b,c=d`, or `<none>`.
pub(crate) fn labels(object: &Value, path: &'static str) -> String {
    let members = at(object, path).as_object().into_iter().flatten();
    let mut pairs: Vec<_> =
        members.map(|(name, value)| format!("{name}={}", value.as_str().unwrap_or(""))).collect();
    // Compat: in the order of the whole pairs, not of the names.
    pairs.sort();
    if pairs.is_empty() { "<none>".to_owned() } else { pairs.join(",") }
}

/// A label selector in its text form, `<none>` for the empty and the absent one.
pub(crate) fn selector(object: &Value, path: &'static str) -> String {
    match LabelSelector::from_object(at(object, path)).map(|selector| selector.to_string()) {
        Err(_) => "<error>".to_owned(),
        Ok(text) if text.is_empty() => "<none>".to_owned(),
        Ok(text) => text,
    }
}

/// The first texts of a list, and how many more there are.
pub(crate) fn with_more(list: &[String], shown_max: usize, separator: &str) -> String {
    match list.get(..shown_max) {
        Some(shown) if list.len() > shown_max => {
            format!("{} + {} more...", shown.join(separator), list.len() - shown_max)
        }
        _ => list.join(separator),
    }
}
