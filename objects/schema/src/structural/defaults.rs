//! Applies a schema's defaults to the omitted fields of an object.

use super::{AdditionalProperties, StructuralSchema};
use crate::Value;

impl StructuralSchema {
    /// Sets the default of every member that is absent, or null but not nullable; then recurses,
    /// also into the defaults.
    pub fn add_defaults(&self, value: &mut Value) {
        match value {
            Value::Object(map) => {
                for (name, schema) in &self.properties {
                    let Some(default) = &schema.default else { continue };
                    let found = map.get(name.as_str());
                    if found.is_none_or(|found| found.is_null() && !schema.is_nullable) {
                        map.insert(name.to_string(), default.clone());
                    }
                }
                for (name, value) in map {
                    match (self.properties.get(name.as_str()), &self.additional) {
                        (Some(schema), _) => schema.add_defaults(value),
                        (None, AdditionalProperties::Of(schema)) => schema.default_element(value),
                        _ => {}
                    }
                }
            }
            Value::Array(items) => {
                if let Some(schema) = self.items() {
                    items.iter_mut().for_each(|item| schema.default_element(item));
                }
            }
            _ => {}
        }
    }

    fn default_element(&self, value: &mut Value) {
        if value.is_null()
            && !self.is_nullable
            && let Some(default) = &self.default
        {
            *value = default.clone();
        }
        self.add_defaults(value);
    }

    /// Returns whether the schema has a default at any depth.
    #[must_use]
    pub fn has_defaults(&self) -> bool {
        self.default.is_some()
            || self.items().is_some_and(Self::has_defaults)
            || self.additional_properties().is_some_and(Self::has_defaults)
            || self.properties.values().any(Self::has_defaults)
    }
}
