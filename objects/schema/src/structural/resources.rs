//! Handles resources embedded in an object (`x-kubernetes-embedded-resource`).

use serde_json::json;
use values::formats;

use super::faults::FAULTS_MAX;
use super::{AdditionalProperties, Fault, SchemaPath, StructuralSchema};
use crate::Value;
use crate::decode::FINDINGS_BYTES_MAX;
use crate::typed;
use crate::types::Schema;

impl StructuralSchema {
    /// Normalizes the metadata of all embedded resources, and returns the paths of the unknown
    /// metadata fields that were dropped. The list is cut off after about 1 MiB of text.
    ///
    /// *Errors*: the metadata contains a value of the wrong type.
    pub fn normalize_resources(&self, object: &mut Value) -> Result<Vec<String>, Fault> {
        let mut dropped = Vec::new();
        let mut bytes = 0;
        self.each_resource(&SchemaPath::Root(""), object, &mut |at, resource| {
            normalize(at, resource, &mut |place, path| {
                if bytes < FINDINGS_BYTES_MAX {
                    let path = format!("{}.{path}", place.text());
                    bytes += path.len();
                    dropped.push(path);
                }
            })
        })?;
        dropped.sort_unstable();
        Ok(dropped)
    }

    /// Normalizes the embedded resources of a stored object. Fields of the wrong type, which an
    /// earlier schema may have allowed, are dropped, so that the object can still be updated.
    pub fn repair_resources(&self, object: &mut Value) {
        let repaired = self.each_resource(&SchemaPath::Root(""), object, &mut |at, resource| {
            let is_valid = |mut part: Value| normalize(at, &mut part, &mut |_, _| {}).is_ok();
            let Value::Object(fields) = resource else { return Ok(()) };
            fields.retain(|name, value| match (name.as_str(), value) {
                ("apiVersion" | "kind", value) => value.is_string(),
                ("metadata", Value::Object(metadata)) => {
                    metadata.retain(|name, value| {
                        is_valid(json!({"metadata": {name.as_str(): *value}}))
                    });
                    true
                }
                _ => true,
            });
            // Compat: metadata that is not an object is kept.
            let has_metadata = resource["metadata"].is_object();
            if has_metadata { normalize(at, resource, &mut |_, _| {}) } else { Ok(()) }
        });
        debug_assert!(repaired.is_ok(), "only valid fields remain");
    }

    /// Validates `apiVersion` and `kind` of all embedded resources, and calls `look` with the
    /// metadata of each.
    pub fn check_resources(
        &self,
        object: &mut Value,
        look: &mut dyn FnMut(&SchemaPath<'_>, &Value),
    ) -> Vec<Fault> {
        let mut faults = Vec::new();
        let visited = self.each_resource(&SchemaPath::Root(""), object, &mut |at, resource| {
            if faults.len() < FAULTS_MAX {
                check_type(at, resource, &mut faults);
            }
            if let Some(metadata) = resource.get("metadata") {
                look(&at.field("metadata"), metadata);
            }
            Ok(())
        });
        faults.extend(visited.err());
        faults
    }

    /// Returns whether the schema contains an embedded resource at any depth.
    #[must_use]
    pub fn has_resources(&self) -> bool {
        self.is_resource
            || self.items().is_some_and(Self::has_resources)
            || self.additional_properties().is_some_and(Self::has_resources)
            || self.properties.values().any(Self::has_resources)
    }

    fn each_resource(
        &self,
        at: &SchemaPath<'_>,
        value: &mut Value,
        visit: &mut dyn FnMut(&SchemaPath<'_>, &mut Value) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        if self.is_resource && value.is_object() {
            visit(at, value)?;
        }
        match value {
            Value::Object(map) => {
                for (name, value) in map {
                    match (self.properties.get(name.as_str()), &self.additional) {
                        (Some(schema), _) => schema.each_resource(&at.field(name), value, visit)?,
                        (None, AdditionalProperties::Of(schema)) => {
                            schema.each_resource(&at.key(name), value, visit)?;
                        }
                        _ => {}
                    }
                }
            }
            Value::Array(items) => {
                if let Some(schema) = self.items() {
                    for (index, item) in items.iter_mut().enumerate() {
                        schema.each_resource(&at.index(index), item, visit)?;
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }
}

fn normalize(
    at: &SchemaPath<'_>,
    resource: &mut Value,
    note_dropped: &mut dyn FnMut(&SchemaPath<'_>, &str),
) -> Result<(), Fault> {
    for name in ["apiVersion", "kind"] {
        if let Some(value) = resource.get(name).filter(|value| !value.is_string()) {
            return Err(Fault::invalid(&at.field(name), value.clone(), "must be a string"));
        }
    }
    let Some(metadata) = resource.get_mut("metadata") else { return Ok(()) };
    let schema = Schema::builtin();
    let Some(id) = schema.named("meta/v1.ObjectMeta") else { return Ok(()) };
    let place = at.field("metadata");
    let unknown = typed::unknown_fields(schema, id, metadata).into_iter();
    let path = |finding: String| Some(finding.split_once('"')?.1.trim_end_matches('"').to_owned());
    unknown.filter_map(path).for_each(|path| note_dropped(&place, &path));
    let original = metadata.clone();
    *metadata = typed::normalize(schema, id, metadata.take())
        .map_err(|error| Fault::invalid(&place, original, error.message))?;
    Ok(())
}

/// Checks that an embedded resource has a valid `apiVersion` and `kind`.
fn check_type(at: &SchemaPath<'_>, resource: &Value, faults: &mut Vec<Fault>) {
    for name in ["apiVersion", "kind"] {
        let place = at.field(name);
        let Some(text) = resource.get(name).map(|value| value.as_str().unwrap_or_default()) else {
            faults.push(Fault::required(&place, ""));
            continue;
        };
        if text.is_empty() {
            faults.push(Fault::invalid(&place, text, "must not be empty"));
        } else if name == "kind" {
            let problems = formats::dns_1035_label(&text.to_lowercase());
            if !problems.is_empty() {
                let message = "may have mixed case, but should otherwise match: ";
                faults.push(Fault::invalid(
                    &place,
                    text,
                    format!("{message}{}", problems.join(",")),
                ));
            }
        } else if text.matches('/').count() > 1 {
            let message = format!("unexpected GroupVersion string: {text}");
            faults.push(Fault::invalid(&place, text, message));
        }
    }
}
