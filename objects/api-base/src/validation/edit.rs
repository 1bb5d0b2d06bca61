//! Small edits of JSON objects, used to set defaults and to restore fields that a write may not
//! change.
//!
//! Invariant: a value of an unexpected shape is left unchanged and never causes a panic; validation
//! reports it. Must not know: any kind.

use schema::Value;
use serde_json::{Map, json};

use super::field_check;

/// Sets a field that is absent.
pub fn fill(object: &mut Value, field: &str, value: impl Into<Value>) {
    if let Value::Object(map) = object {
        match map.get_mut(field) {
            None => {
                map.insert(field.to_owned(), value.into());
            }
            Some(there) if there.is_null() => *there = value.into(),
            Some(_) => {}
        }
    }
}

/// Sets a field that is absent or has its type's zero value.
pub fn fill_zero(object: &mut Value, field: &str, value: impl Into<Value>) {
    if is_zero(object.get(field)) {
        set(object, field, value);
    }
}

/// Sets a field.
pub fn set(object: &mut Value, field: &str, value: impl Into<Value>) {
    if let Value::Object(map) = object {
        map.insert(field.to_owned(), value.into());
    }
}

/// Copies a field from `old`, or removes the field if `old` does not have it.
pub fn take_from(object: &mut Value, old: &Value, field: &str) {
    match (object, old.get(field)) {
        (Value::Object(map), Some(value)) => {
            map.insert(field.to_owned(), value.clone());
        }
        (Value::Object(map), None) => {
            map.remove(field);
        }
        _ => {}
    }
}

/// Removes a field.
pub fn remove(object: &mut Value, field: &str) {
    if let Value::Object(map) = object {
        map.remove(field);
    }
}

/// Removes fields whose feature gate is off in Kubernetes. `paths` belong to one gate, start below
/// `parent`, and pass through lists. Nothing is removed if `old` already uses one of the fields.
pub fn drop_disabled(new: &mut Value, old: &Value, parent: &'static str, paths: &[&'static str]) {
    let Some(new) = (if parent.is_empty() { Some(new) } else { find(new, parent) }) else { return };
    let old = parent.split_terminator('.').fold(old, |value, name| &value[name]);
    if has_any(new, paths) && !has_any(old, paths) {
        paths.iter().for_each(|path| remove_path(new, path));
    }
}

/// Returns whether an object has a value at one of the dotted paths, which pass through lists.
pub fn has_any(object: &Value, paths: &[&str]) -> bool {
    paths.iter().any(|path| has_path(object, path))
}

fn has_path(value: &Value, path: &str) -> bool {
    match (value, path.split_once('.')) {
        (Value::Array(items), _) => items.iter().any(|item| has_path(item, path)),
        (_, Some((name, rest))) => value.get(name).is_some_and(|inner| has_path(inner, rest)),
        (_, None) => !value[path].is_null(),
    }
}

fn remove_path(value: &mut Value, path: &str) {
    match (value, path.split_once('.')) {
        (Value::Array(items), _) => items.iter_mut().for_each(|item| remove_path(item, path)),
        (value, Some((name, rest))) => {
            if let Some(inner) = value.get_mut(name) {
                remove_path(inner, rest);
            }
        }
        (value, None) => remove(value, path),
    }
}

/// Returns whether a field is absent, null, "", 0, false, or an empty list.
pub fn is_zero(value: Option<&Value>) -> bool {
    match value {
        None | Some(Value::Null | Value::Bool(false)) => true,
        Some(Value::String(text)) => text.is_empty(),
        Some(Value::Number(number)) => number.as_i64() == Some(0),
        Some(Value::Array(list)) => list.is_empty(),
        Some(Value::Object(_) | Value::Bool(true)) => false,
    }
}

/// Returns the value at a dotted path, if it exists.
pub fn find<'v>(object: &'v mut Value, fields: &'static str) -> Option<&'v mut Value> {
    field_check::split(fields).try_fold(object, |at, field| at.get_mut(field))
}

/// Returns the object in a field, creating it if it is absent. Returns `None` if the field or its
/// parent is not an object.
pub fn ensure_object<'v>(object: &'v mut Value, field: &str) -> Option<&'v mut Value> {
    let map = object.as_object_mut()?;
    let there = map.entry(field).or_insert(Value::Null);
    if there.is_null() {
        *there = Value::Object(Map::new());
    }
    there.is_object().then_some(there)
}

/// Applies `edit` to every element of the list at a dotted path.
pub fn each(object: &mut Value, fields: &'static str, edit: impl FnMut(&mut Value)) {
    if let Some(Value::Array(list)) = find(object, fields) {
        list.iter_mut().for_each(edit);
    }
}

/// Applies `edit` to the value at a dotted path, if it is set.
pub fn with(object: &mut Value, fields: &'static str, edit: impl FnOnce(&mut Value)) {
    if let Some(value) = find(object, fields)
        && !value.is_null()
    {
        edit(value);
    }
}

/// Returns the string at a dotted path, or "".
pub fn text<'v>(object: &'v Value, fields: &'static str) -> &'v str {
    let found = field_check::split(fields).try_fold(object, |at, field| at.get(field));
    found.and_then(Value::as_str).unwrap_or("")
}

/// Restores the old object's labels, which an update of the status subresource must not change.
pub fn keep_labels(new: &mut Value, old: &Value) {
    if let (Some(metadata), Some(was)) = (new.get_mut("metadata"), old.get("metadata")) {
        take_from(metadata, was, "labels");
    }
}

/// Adds a finalizer, as the admission plugin StorageObjectInUseProtection does.
pub fn add_finalizer(object: &mut Value, finalizer: &str) {
    let Some(metadata) = ensure_object(object, "metadata") else { return };
    let mut list =
        metadata.get("finalizers").and_then(Value::as_array).cloned().unwrap_or_default();
    if !list.iter().any(|name| name == finalizer) {
        list.push(json!(finalizer));
        set(metadata, "finalizers", list);
    }
}
