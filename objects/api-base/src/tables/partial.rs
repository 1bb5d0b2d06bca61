//! Metadata-only views of objects: `PartialObjectMetadata` and its list.

use serde_json::{Value, json};

/// Converts an object to a `PartialObjectMetadata`.
pub fn partial_object(object: &Value) -> Value {
    json!({
        "kind": "PartialObjectMetadata",
        "apiVersion": "meta.k8s.io/v1",
        "metadata": object["metadata"],
    })
}

/// Builds a `PartialObjectMetadataList` from the objects and the list's own metadata.
pub fn partial_object_list<'a>(
    objects: impl IntoIterator<Item = &'a Value>,
    list_metadata: &Value,
) -> Value {
    let items: Vec<Value> = objects.into_iter().map(partial_object).collect();
    json!({
        "kind": "PartialObjectMetadataList",
        "apiVersion": "meta.k8s.io/v1",
        "metadata": list_metadata,
        // Compat: Go encodes an empty (nil) slice as `null`.
        "items": if items.is_empty() { Value::Null } else { items.into() },
    })
}
