//! Merge patches (RFC 7396).

use serde_json::Map;

use crate::Value;

/// Applies a JSON merge patch to a document.
pub(super) fn apply(mut document: Value, patch: Value) -> Value {
    merge(&mut document, patch);
    document
}

fn merge(target: &mut Value, patch: Value) {
    let Value::Object(patch) = patch else {
        *target = without_nulls(patch);
        return;
    };
    if !target.is_object() {
        *target = Value::Object(Map::new());
    }
    let Value::Object(object) = target else { return };
    for (key, value) in patch {
        match (object.get_mut(&key), value) {
            (_, Value::Null) => {
                object.remove(&key);
            }
            (Some(old), value) => merge(old, value),
            (None, value) => {
                object.insert(key, without_nulls(value));
            }
        }
    }
}

/// Returns a patch value without its null members, for insertion where the target has no value.
/// Compat: kube-apiserver's library also removes nulls from objects inside lists, which the RFC
/// does not require; null list elements are kept.
fn without_nulls(mut value: Value) -> Value {
    discard_nulls(&mut value);
    value
}

/// Removes null members from objects at any depth. Null list elements are kept.
pub(super) fn discard_nulls(value: &mut Value) {
    match value {
        Value::Object(object) => {
            object.retain(|_, value| !value.is_null());
            object.values_mut().for_each(discard_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(discard_nulls),
        _ => {}
    }
}
