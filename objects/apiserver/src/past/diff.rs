//! Lists the fields in which two versions of an object differ.

use std::collections::BTreeSet;

use schema::Value;
use serde::Serialize;

/// The fields that repeat other changes.
const IGNORED: [&str; 3] = [
    "metadata.generation",
    "metadata.managedFields",
    r#"metadata.annotations["kubectl.kubernetes.io/last-applied-configuration"]"#,
];

/// A changed field. A value is null if the field is absent.
#[derive(Debug, Serialize)]
pub(super) struct FieldChange {
    path: String,
    old: Value,
    new: Value,
}

/// Compares two objects. With `hides_values`, only the paths of the changed data and annotations
/// are revealed.
pub(super) fn compare(old: &Value, new: &Value, hides_values: bool) -> Vec<FieldChange> {
    let mut changes = Vec::new();
    collect("", old, new, &mut changes);
    let is_secret =
        |path: &str| path.starts_with("data") || path.starts_with("metadata.annotations");
    for change in changes.iter_mut().filter(|it| hides_values && is_secret(&it.path)) {
        for value in [&mut change.old, &mut change.new].into_iter().filter(|it| !it.is_null()) {
            *value = "(hidden)".into();
        }
    }
    changes
}

fn collect(path: &str, old: &Value, new: &Value, changes: &mut Vec<FieldChange>) {
    if old == new || IGNORED.contains(&path) {
        return;
    }
    let maps = [old, new].into_iter().filter_map(Value::as_object);
    let names = BTreeSet::from_iter(maps.flat_map(|map| map.keys()));
    let is_item = path.ends_with(']') && (old.is_null() || new.is_null());
    match (old, new) {
        (Value::Object(_) | Value::Null, Value::Object(_) | Value::Null)
            if !names.is_empty() && !is_item =>
        {
            for name in names {
                let path =
                    match name.chars().all(|it| it.is_ascii_alphanumeric() || "-_".contains(it)) {
                        true if path.is_empty() => name.clone(),
                        true => format!("{path}.{name}"),
                        false => format!("{path}[{name:?}]"),
                    };
                collect(&path, &old[name], &new[name], changes);
            }
        }
        (Value::Array(one), Value::Array(other)) => {
            // An item that is inserted or removed must not show all later items as changed.
            let equal =
                one.iter().rev().zip(other.iter().rev()).take_while(|(a, b)| a == b).count();
            let (one, other) = (&one[..one.len() - equal], &other[..other.len() - equal]);
            for at in 0..one.len().max(other.len()) {
                let [old, new] = [one, other].map(|items| items.get(at).unwrap_or(&Value::Null));
                collect(&format!("{path}[{at}]"), old, new, changes);
            }
        }
        _ => {
            changes.push(FieldChange { path: path.to_owned(), old: old.clone(), new: new.clone() })
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_inserted_item_is_one_change_and_secret_values_are_hidden() {
        let (old, new) =
            (json!({"list": [1, 3, 4]}), json!({"list": [1, 2, 3, 4], "data": {"a.b": "x"}}));
        let expected = json!([
            {"path": "data[\"a.b\"]", "old": null, "new": "(hidden)"},
            {"path": "list[1]", "old": null, "new": 2},
        ]);
        assert_eq!(json!(compare(&old, &new, true)), expected);
    }
}
