//! The schemas of custom kinds: their definition plus the fields that every object has.

use serde_json::{Map, json};

use super::schemas::{describe, group_version_kind, reference, wrap_reference};
use crate::Value;
use crate::types::{CustomVersion, Gvk};

/// Returns the OpenAPI schema of a custom kind. `metadata` is the reference to `ObjectMeta`.
pub(super) fn object(version: &CustomVersion, metadata: &Value) -> Value {
    let declared = serde_json::from_str(&version.schema).unwrap_or_default();
    let mut schema = match declared {
        Value::Object(map) if !map.is_empty() => map,
        _ => return with_kind(json!({"type": "object"}), version, &version.facts.kind),
    };
    let properties = schema.entry("properties").or_insert_with(|| json!({}));
    if let Some(properties) = properties.as_object_mut() {
        complete_embedded_resources(properties, metadata);
        add_common(properties, metadata);
    }
    with_kind(schema.into(), version, &version.facts.kind)
}

/// Returns the OpenAPI schema of a custom kind's list.
pub(super) fn list(version: &CustomVersion, metadata: Value) -> Value {
    let items = reference(&version.openapi_name(&version.facts.kind));
    let mut properties = Map::new();
    add_common(&mut properties, &metadata);
    let description = "The objects of the list.";
    let items = json!({"type": "array", "description": description, "items": items});
    properties.insert("items".to_owned(), items);
    let schema = json!({"type": "object", "required": ["items"], "properties": properties});
    with_kind(schema, version, &version.list_kind)
}

fn with_kind(mut schema: Value, version: &CustomVersion, kind: &str) -> Value {
    let facts = &version.facts;
    let (group, version_name) = (facts.group.to_string(), facts.version.to_string());
    let kind = Gvk { group, version: version_name, kind: kind.to_owned() };
    schema["x-kubernetes-group-version-kind"] = json!([group_version_kind(&kind)]);
    if !version.selectable.is_empty() {
        let fields = version.selectable.iter().map(|path| json!({"fieldPath": path}));
        schema["x-kubernetes-selectable-fields"] = fields.collect();
    }
    schema
}

/// Adds the properties `apiVersion`, `kind` and `metadata`.
fn add_common(properties: &mut Map<String, Value>, metadata: &Value) {
    for name in ["apiVersion", "kind", "metadata"] {
        let mut property = match (name, metadata.as_object()) {
            ("metadata", Some(metadata)) => metadata.clone(),
            _ => Map::from_iter([("type".to_owned(), json!("string"))]),
        };
        describe(name, &mut property);
        properties.insert(name.to_owned(), wrap_reference(property).into());
    }
}

/// Adds `apiVersion`, `kind` and `metadata` to every embedded resource among the properties,
/// recursively.
fn complete_embedded_resources(properties: &mut Map<String, Value>, metadata: &Value) {
    for schema in properties.values_mut() {
        let Some(schema) = schema.as_object_mut() else { continue };
        for name in ["items", "additionalProperties"] {
            if let Some(inner) = schema.remove(name) {
                let mut one = Map::from_iter([(name.to_owned(), inner)]);
                complete_embedded_resources(&mut one, metadata);
                schema.extend(one);
            }
        }
        let is_resource = schema.get("x-kubernetes-embedded-resource") == Some(&json!(true));
        if is_resource {
            schema.entry("properties").or_insert_with(|| json!({}));
        }
        if let Some(properties) = schema.get_mut("properties").and_then(Value::as_object_mut) {
            complete_embedded_resources(properties, metadata);
            if is_resource {
                add_common(properties, metadata);
            }
        }
    }
}
