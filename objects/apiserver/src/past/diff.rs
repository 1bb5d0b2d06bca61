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

/// The size of the changes at which a comparison stops. Their values do not count, because each
/// part of an object is in at most one change, while a key is in the paths of all changes below it.
const CHANGES_BYTES_MAX: usize = 1 << 20;
/// The size that a change counts in addition to its path.
const CHANGE_BYTES: usize = 100;

/// The differences between two objects.
#[derive(Default)]
pub(super) struct ObjectDiff {
    pub(super) changes: Vec<FieldChange>,
    /// Whether further changes were left out.
    pub(super) is_truncated: bool,
    bytes: usize,
    /// The path of the field that is being compared.
    path: String,
}

/// A changed field. A value is null if the field is absent.
#[derive(Debug, Serialize)]
pub(super) struct FieldChange {
    path: String,
    old: Value,
    new: Value,
}

impl ObjectDiff {
    /// Compares two objects. With `hides_values`, only the paths of the changed data and
    /// annotations are revealed.
    pub(super) fn compare(old: &Value, new: &Value, hides_values: bool) -> Self {
        let mut diff = Self::default();
        diff.collect_below("", old, new);
        let is_secret =
            |path: &str| path.starts_with("data") || path.starts_with("metadata.annotations");
        for change in diff.changes.iter_mut().filter(|it| hides_values && is_secret(&it.path)) {
            for value in [&mut change.old, &mut change.new].into_iter().filter(|it| !it.is_null()) {
                *value = "(hidden)".into();
            }
        }
        diff
    }

    fn collect_below(&mut self, step: &str, old: &Value, new: &Value) {
        let length = self.path.len();
        self.path.push_str(step);
        if !self.is_truncated && old != new && !IGNORED.contains(&self.path.as_str()) {
            self.collect(old, new);
        }
        self.path.truncate(length);
    }

    fn collect(&mut self, old: &Value, new: &Value) {
        let maps = [old, new].into_iter().filter_map(Value::as_object);
        let names = BTreeSet::from_iter(maps.flat_map(|map| map.keys()));
        let is_item = self.path.ends_with(']') && (old.is_null() || new.is_null());
        match (old, new) {
            (Value::Object(_) | Value::Null, Value::Object(_) | Value::Null)
                if !names.is_empty() && !is_item =>
            {
                for name in names {
                    let is_plain = |it: char| it.is_ascii_alphanumeric() || "-_".contains(it);
                    let step = match name.chars().all(is_plain) {
                        true if self.path.is_empty() => name.clone(),
                        true => format!(".{name}"),
                        false => format!("[{name:?}]"),
                    };
                    self.collect_below(&step, &old[name], &new[name]);
                }
            }
            (Value::Array(one), Value::Array(other)) => {
                // An item that is inserted or removed must not show all later items as changed.
                let equal =
                    one.iter().rev().zip(other.iter().rev()).take_while(|(a, b)| a == b).count();
                let (one, other) = (&one[..one.len() - equal], &other[..other.len() - equal]);
                for at in 0..one.len().max(other.len()) {
                    let [old, new] =
                        [one, other].map(|items| items.get(at).unwrap_or(&Value::Null));
                    self.collect_below(&format!("[{at}]"), old, new);
                }
            }
            _ if self.bytes >= CHANGES_BYTES_MAX => self.is_truncated = true,
            _ => {
                self.bytes += self.path.len() + CHANGE_BYTES;
                let path = self.path.clone();
                self.changes.push(FieldChange { path, old: old.clone(), new: new.clone() });
            }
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
        assert_eq!(json!(ObjectDiff::compare(&old, &new, true).changes), expected);
    }
}
