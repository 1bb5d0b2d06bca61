//! Lists and maps that were sent, and are empty.
//!
//! Go distinguishes an empty list from a missing one until it has stored the object, and so do
//! Kubernetes' messages and a few of its comparisons.

use crate::Value;
use crate::types::{Schema, Shape, TypeId};

/// An empty list or map of an object. Normalising removes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EmptyPart {
    /// Its path as messages have it: `spec.rules[0].verbs`.
    pub path: String,
    /// `[]` or `{}`.
    pub value: Value,
}

/// The empty lists and maps of a value that is not normalised yet.
pub fn empty_parts(schema: &Schema, id: TypeId, value: &Value) -> Vec<EmptyPart> {
    let mut found = Vec::new();
    collect(schema, &Shape::Object(id), value, &mut found);
    for part in &mut found {
        part.path = part.path.trim_start_matches('.').to_owned();
    }
    found
}

fn collect(schema: &Schema, shape: &Shape, value: &Value, found: &mut Vec<EmptyPart>) {
    // Paths are built on the way back, so that an object without empty parts allocates nothing.
    let mut below = |shape: &Shape, inner: &Value, step: std::fmt::Arguments<'_>| {
        let known = found.len();
        collect(schema, shape, inner, found);
        found[known..].iter_mut().for_each(|part| part.path = format!("{step}{}", part.path));
    };
    let is_empty = match (shape, value) {
        (Shape::Object(id), Value::Object(members)) => {
            let nested = members.iter().filter(|(_, inner)| inner.is_object() || inner.is_array());
            for (name, inner) in nested {
                if let Some(field) = schema.get(*id).field(name) {
                    below(&field.shape, inner, format_args!(".{name}"));
                }
            }
            false
        }
        (Shape::List(element) | Shape::WrappedList(element), Value::Array(items)) => {
            for (index, item) in items.iter().enumerate() {
                below(element, item, format_args!("[{index}]"));
            }
            items.is_empty()
        }
        (Shape::Map(element), Value::Object(entries)) => {
            for (key, entry) in entries {
                below(element, entry, format_args!("[{key}]"));
            }
            entries.is_empty()
        }
        _ => false,
    };
    if is_empty {
        found.push(EmptyPart { path: String::new(), value: value.clone() });
    }
}
