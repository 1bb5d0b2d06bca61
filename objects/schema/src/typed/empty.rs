//! Lists and maps that were sent, and are empty.
//!
//! Go distinguishes an empty list from a missing one until it has stored the object, and so do a
//! few of Kubernetes' comparisons.

use crate::Value;
use crate::types::{Schema, Shape, TypeId};

/// Whether a value has an empty list or map anywhere but in its metadata and its status.
pub fn has_empty_parts(schema: &Schema, id: TypeId, value: &Value) -> bool {
    let members = value.as_object().into_iter().flatten();
    let mut members = members.filter(|(name, _)| !["metadata", "status"].contains(&name.as_str()));
    let facts = schema.get(id);
    members.any(|(name, inner)| {
        facts.field(name).is_some_and(|field| is_or_has_empty(schema, &field.shape, inner))
    })
}

fn is_or_has_empty(schema: &Schema, shape: &Shape, value: &Value) -> bool {
    match (shape, value) {
        (Shape::Object(id), Value::Object(_)) => has_empty_parts(schema, *id, value),
        (Shape::List(element) | Shape::WrappedList(element), Value::Array(items)) => {
            items.is_empty() || items.iter().any(|item| is_or_has_empty(schema, element, item))
        }
        (Shape::Map(element), Value::Object(entries)) => {
            entries.is_empty() || entries.values().any(|it| is_or_has_empty(schema, element, it))
        }
        _ => false,
    }
}
