//! Reads and writes the metadata that every object has.
//!
//! Invariant: absent, null and empty values read the same, like Go's zero values.

use std::io;

use api_storage::storage::Revision;
use bytes::Bytes;
use schema::Value;
use serde_json::Map;

/// The size from which JSON gets a buffer of the right size at once. The allocator keeps each
/// buffer that a growing vector leaves behind for seconds, which would more than double the memory.
const LARGE_JSON_BYTES: usize = 1 << 20;

/// Returns the metadata of an object, creating it if it is missing.
pub fn metadata_mut(object: &mut Value) -> &mut Map<String, Value> {
    if !object.is_object() {
        *object = Value::Object(Map::new());
    }
    let top = object.as_object_mut().expect("made an object just above");
    if !top.get("metadata").is_some_and(Value::is_object) {
        top.insert("metadata".to_owned(), Value::Object(Map::new()));
    }
    top.get_mut("metadata").and_then(Value::as_object_mut).expect("made an object just above")
}

/// Returns a string field of the metadata, or an empty string if the field is absent.
pub fn text<'a>(object: &'a Value, field: &str) -> &'a str {
    object["metadata"][field].as_str().unwrap_or_default()
}

/// Returns an integer field of the metadata.
pub fn integer(object: &Value, field: &str) -> Option<i64> {
    object["metadata"][field].as_i64()
}

/// Sets a field of the metadata. A null value removes the field.
pub fn set(object: &mut Value, field: &str, value: Value) {
    let metadata = metadata_mut(object);
    if value.is_null() {
        metadata.remove(field);
    } else {
        metadata.insert(field.to_owned(), value);
    }
}

/// Copies a metadata field from `old` to `object`.
pub fn keep(object: &mut Value, old: &Value, field: &str) {
    set(object, field, old["metadata"][field].clone());
}

/// Copies a top-level field from `old` to `object`, or removes the field if `old` lacks it.
pub fn keep_top(object: &mut Value, old: &Value, field: &str) {
    if !object.is_object() {
        return;
    }
    let top = object.as_object_mut().expect("checked just above");
    match old.get(field) {
        Some(value) => top.insert(field.to_owned(), value.clone()),
        None => top.remove(field),
    };
}

/// Removes `managedFields`, and returns whether the object had that field.
pub(crate) fn drop_managed_fields(object: &mut Value) -> bool {
    metadata_mut(object).remove("managedFields").is_some()
}

/// Returns whether the object has a deletion timestamp.
pub fn is_deleting(object: &Value) -> bool {
    !text(object, "deletionTimestamp").is_empty()
}

/// Returns the finalizers, in order.
pub fn finalizers(object: &Value) -> Vec<&str> {
    let list = object["metadata"]["finalizers"].as_array();
    list.into_iter().flatten().filter_map(Value::as_str).collect()
}

/// Replaces the finalizers.
pub fn set_finalizers(object: &mut Value, finalizers: Vec<String>) {
    let value = if finalizers.is_empty() { Value::Null } else { Value::from(finalizers) };
    set(object, "finalizers", value);
}

/// Replaces the condition of the same type, or appends the condition. If the condition's status is
/// unchanged, the transition time is kept.
pub fn set_condition(object: &mut Value, condition: Value) {
    let mut conditions = object["status"]["conditions"].as_array().cloned().unwrap_or_default();
    match conditions.iter_mut().find(|known| known["type"] == condition["type"]) {
        Some(known) => {
            let since = known["lastTransitionTime"].clone();
            let same = known["status"] == condition["status"] && !since.is_null();
            *known = condition;
            if same {
                known["lastTransitionTime"] = since;
            }
        }
        None => conditions.push(condition),
    }
    object["status"]["conditions"] = Value::from(conditions);
}

/// Removes the metadata fields that are never stored: `resourceVersion` and `selfLink`.
pub(crate) fn to_stored(object: &mut Value) {
    let metadata = metadata_mut(object);
    metadata.remove("resourceVersion");
    metadata.remove("selfLink");
}

/// Turns numbers such as `3.0` into integers, as Go does when it encodes a custom object. A typed
/// client cannot read `3.0` into an integer field, so one such object would fail all of its lists.
pub(crate) fn convert_whole_floats(value: &mut Value) {
    match value {
        Value::Object(members) => members.values_mut().for_each(convert_whole_floats),
        Value::Array(items) => items.iter_mut().for_each(convert_whole_floats),
        Value::Number(number) if number.is_f64() => {
            if let Some(whole) = number.as_f64().and_then(|it| it.to_string().parse::<i64>().ok()) {
                *number = whole.into();
            }
        }
        _ => {}
    }
}

/// Serializes an object.
pub(crate) fn to_json(object: &Value) -> Bytes {
    serialize(|out| put(out, object))
}

/// Returns the JSON that `write` produces. Large JSON is first only measured, and written again.
fn serialize(write: impl Fn(&mut JsonMeter)) -> Bytes {
    let run = |capacity, kept_max| {
        let mut meter = JsonMeter { json: Vec::with_capacity(capacity), bytes: 0, kept_max };
        write(&mut meter);
        meter
    };
    let first = run(1024, LARGE_JSON_BYTES);
    let is_complete = first.bytes == first.json.len();
    if is_complete { first.json.into() } else { run(first.bytes, usize::MAX).json.into() }
}

/// A writer that counts the bytes of JSON, and keeps up to `kept_max` of them.
struct JsonMeter {
    json: Vec<u8>,
    bytes: usize,
    kept_max: usize,
}

impl JsonMeter {
    fn push(&mut self, bytes: &[u8]) {
        self.bytes += bytes.len();
        if self.bytes <= self.kept_max {
            self.json.extend_from_slice(bytes);
        }
    }
}

impl io::Write for JsonMeter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.push(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns the bytes to store for an object's JSON.
pub(crate) fn escape_for_storage(rule: &super::rules::ResourceRule, json: Bytes) -> Bytes {
    if !rule.needs_go_escapes {
        return json;
    }
    values::quote::html_safe(&String::from_utf8_lossy(&json)).into()
}

/// Serializes an object for a response, with `kind` and `apiVersion` first, as kube-apiserver does.
pub fn to_response_json(
    object: &Value,
    kind: &str,
    api_version: &str,
    revision: Revision,
) -> Bytes {
    serialize(|out| {
        out.push(b"{\"kind\":");
        put(out, kind);
        out.push(b",\"apiVersion\":");
        put(out, api_version);
        out.push(b",\"metadata\":{");
        let mut first = true;
        if revision != Revision::NONE {
            out.push(format!("\"resourceVersion\":\"{revision}\"").as_bytes());
            first = false;
        }
        if let Some(metadata) = object["metadata"].as_object() {
            let rest = metadata.iter().filter(|(key, _)| *key != "resourceVersion");
            put_members(out, rest, first);
        }
        out.push(b"}");
        if let Some(top) = object.as_object() {
            let known = ["kind", "apiVersion", "metadata"];
            let rest = top.iter().filter(|(key, _)| !known.contains(&key.as_str()));
            put_members(out, rest, false);
        }
        out.push(b"}");
    })
}

fn put_members<'a>(
    out: &mut JsonMeter,
    members: impl Iterator<Item = (&'a String, &'a Value)>,
    mut first: bool,
) {
    for (key, value) in members {
        if !first {
            out.push(b",");
        }
        first = false;
        put(out, key);
        out.push(b":");
        put(out, value);
    }
}

fn put(out: &mut JsonMeter, value: &(impl serde::Serialize + ?Sized)) {
    serde_json::to_writer(out, value).expect("a value tree always serialises");
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn json_is_complete_on_both_sides_of_the_size_that_counts_as_large() {
        let frame = json!({"a": "", "b": 1}).to_string().len();
        for size in [frame, LARGE_JSON_BYTES - 1, LARGE_JSON_BYTES, LARGE_JSON_BYTES + 1] {
            let object = json!({"a": "x".repeat(size - frame), "b": 1});
            assert!(to_json(&object) == object.to_string(), "{size} bytes");
        }
    }

    #[test]
    fn large_json_gets_a_buffer_of_its_own_size() {
        let object = json!({"apiVersion": "v1", "kind": "List", "metadata": {},
            "items": vec!["item"; LARGE_JSON_BYTES / 2]});
        for json in [to_json(&object), to_response_json(&object, "List", "v1", Revision::NONE)] {
            assert!(serde_json::from_slice::<Value>(&json).is_ok_and(|read| read == object));
            let buffer = json.try_into_mut().expect("nothing shares it");
            assert_eq!(buffer.capacity(), buffer.len());
        }
    }
}
