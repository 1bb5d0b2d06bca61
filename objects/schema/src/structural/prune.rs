//! Removes unknown fields from an object, and nulls that are not allowed.

use serde_json::Map;

use super::{AdditionalProperties, SchemaPath, StructuralSchema};
use crate::Value;
use crate::decode::FINDINGS_BYTES_MAX;

/// The fields that every resource has, regardless of its schema.
const META_FIELDS: [&str; 3] = ["apiVersion", "kind", "metadata"];

impl StructuralSchema {
    /// Turns pruning off at every level, as a CRD's `spec.preserveUnknownFields` does. The schema
    /// still validates.
    pub fn stop_pruning(&mut self) {
        (self.is_unpruned, self.keeps_unknown) = (true, true);
        self.properties.values_mut().for_each(Self::stop_pruning);
        if let Some(items) = &mut self.items {
            items.stop_pruning();
        }
        if let AdditionalProperties::Of(additional) = &mut self.additional {
            additional.stop_pruning();
        }
    }

    /// Removes unknown fields from a whole object, and returns their sorted paths. The list is cut
    /// off after about 1 MiB of text.
    pub fn prune(&self, object: &mut Value) -> Vec<String> {
        if self.is_unpruned {
            return Vec::new();
        }
        let mut pruning = Pruning { dropped: Vec::new(), bytes_left: FINDINGS_BYTES_MAX };
        if let Value::Object(map) = object {
            pruning.members(self, true, self.keeps_unknown, map, &SchemaPath::Root(""));
        }
        let mut dropped = pruning.dropped;
        dropped.sort_unstable();
        dropped
    }

    /// Removes unknown fields from a part of an object, without recording their paths.
    pub fn prune_part(&self, value: &mut Value) {
        Pruning { dropped: Vec::new(), bytes_left: 0 }.value(
            Some(self),
            false,
            value,
            &SchemaPath::Root(""),
        );
    }

    /// Removes nulls from non-nullable fields, except where a default will replace the null.
    pub fn drop_nulls(&self, value: &mut Value) {
        if self.is_unpruned {
            return;
        }
        match value {
            Value::Object(map) => map.retain(|name, value| {
                let Some(schema) = self.member(name) else { return true };
                if value.is_null() {
                    return schema.is_nullable || schema.default.is_some();
                }
                schema.drop_nulls(value);
                true
            }),
            Value::Array(items) => {
                if let Some(schema) = self.items() {
                    items.iter_mut().for_each(|item| schema.drop_nulls(item));
                }
            }
            _ => {}
        }
    }
}

struct Pruning {
    /// The paths of the dropped fields.
    dropped: Vec<String>,
    /// The number of bytes that may still be added to `dropped`.
    bytes_left: usize,
}

impl Pruning {
    fn note_dropped(&mut self, at: &SchemaPath<'_>) {
        if self.bytes_left > 0 {
            let path = at.text();
            self.bytes_left = self.bytes_left.saturating_sub(path.len());
            self.dropped.push(path);
        }
    }

    /// Prunes a value. Without a schema all fields are unknown. `keeps` is set inside a list that
    /// preserves unknown fields.
    fn value(
        &mut self,
        schema: Option<&StructuralSchema>,
        keeps: bool,
        value: &mut Value,
        at: &SchemaPath<'_>,
    ) {
        let keeps = keeps || schema.is_some_and(|schema| schema.keeps_unknown);
        match (value, schema) {
            (Value::Object(map), Some(schema)) => {
                self.members(schema, schema.is_resource, keeps, map, at);
            }
            (Value::Object(map), None) if !keeps => {
                map.keys().for_each(|name| self.note_dropped(&at.field(name)));
                map.clear();
            }
            (Value::Array(items), _) => {
                let schema = schema.and_then(StructuralSchema::items);
                for (index, item) in items.iter_mut().enumerate() {
                    self.value(schema, keeps, item, &at.index(index));
                }
            }
            _ => {}
        }
    }

    fn members(
        &mut self,
        schema: &StructuralSchema,
        is_resource: bool,
        keeps: bool,
        map: &mut Map<String, Value>,
        at: &SchemaPath<'_>,
    ) {
        map.retain(|name, value| {
            if is_resource && META_FIELDS.contains(&name.as_str()) {
                return true;
            }
            let place = at.field(name);
            match (schema.properties.get(name.as_str()), &schema.additional) {
                (Some(schema), _) => self.value(Some(schema), false, value, &place),
                (None, AdditionalProperties::Of(schema)) => {
                    self.value(Some(schema), false, value, &place);
                }
                // Compat: a boolean `additionalProperties` keeps the member, but the fields inside
                // the member are pruned.
                (None, AdditionalProperties::Any(_)) => self.value(None, false, value, &place),
                (None, AdditionalProperties::Unstated) if keeps => {}
                (None, AdditionalProperties::Unstated) => {
                    self.note_dropped(&place);
                    return false;
                }
            }
            true
        });
    }
}
