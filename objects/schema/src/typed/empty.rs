//! Finds the empty lists and maps in an object that a client sent.
//!
//! Go distinguishes an empty list from a missing one until the object is stored, and so do
//! Kubernetes' error messages and a few of its comparisons.

use std::fmt::{Arguments, Write as _};

use crate::Value;
use crate::types::{Schema, Shape, TypeId};

/// The maximum path length of a reported empty list or map. Without a limit, each would hold its
/// own copy of a client's long key.
const PATH_BYTES_MAX: usize = 256;

/// An empty list or map in an object. Normalization removes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EmptyPart {
    /// The path as written in error messages, such as `spec.rules[0].verbs`.
    pub path: String,
    /// The empty value: `[]` or `{}`.
    pub value: Value,
}

/// Returns the empty lists and maps of a value that has not been normalized yet.
pub fn empty_parts(schema: &Schema, id: TypeId, value: &Value) -> Vec<EmptyPart> {
    let mut search = EmptyPartSearch { schema, path: String::new(), found: Vec::new() };
    search.visit(&Shape::Object(id), value, format_args!(""));
    search.found
}

struct EmptyPartSearch<'a> {
    schema: &'a Schema,
    path: String,
    found: Vec<EmptyPart>,
}

impl EmptyPartSearch<'_> {
    fn visit(&mut self, shape: &Shape, value: &Value, step: Arguments<'_>) {
        let parent_len = self.path.len();
        if self.path.write_fmt(step).is_ok() && self.path.len() <= PATH_BYTES_MAX {
            self.visit_here(shape, value);
        }
        self.path.truncate(parent_len);
    }

    fn visit_here(&mut self, shape: &Shape, value: &Value) {
        let is_nested = |value: &Value| value.is_object() || value.is_array();
        let is_empty = match (shape, value) {
            (Shape::Object(id), Value::Object(members)) => {
                let struct_type = self.schema.get(*id);
                for (name, inner) in members.iter().filter(|(_, inner)| is_nested(inner)) {
                    if let Some(field) = struct_type.field(name) {
                        self.visit(&field.shape, inner, format_args!(".{name}"));
                    }
                }
                false
            }
            (Shape::List(element) | Shape::WrappedList(element), Value::Array(items)) => {
                for (index, item) in items.iter().enumerate().filter(|(_, item)| is_nested(item)) {
                    self.visit(element, item, format_args!("[{index}]"));
                }
                items.is_empty()
            }
            (Shape::Map(element), Value::Object(entries)) => {
                for (key, entry) in entries.iter().filter(|(_, entry)| is_nested(entry)) {
                    self.visit(element, entry, format_args!("[{key}]"));
                }
                entries.is_empty()
            }
            _ => false,
        };
        if is_empty {
            let path = self.path.trim_start_matches('.').to_owned();
            self.found.push(EmptyPart { path, value: value.clone() });
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn empty_lists_and_maps_are_found_unless_their_path_is_too_long() {
        let schema = Schema::builtin();
        let id = schema.kind("authorization.k8s.io", "v1", "SubjectAccessReview").expect("a kind");
        let extra = json!({"a": [], "b": ["x"], "c".repeat(1000): []});
        let sent = json!({"metadata": {"labels": {}}, "spec": {"extra": extra}, "status": {}});
        let parts = empty_parts(schema, id, &sent);
        let found: Vec<_> = parts.iter().map(|it| format!("{} {}", it.path, it.value)).collect();
        assert_eq!(found, ["metadata.labels {}", "spec.extra[a] []"]);
    }
}
