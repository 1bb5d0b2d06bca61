//! Applies a schema's defaults to the omitted fields of an object.

use super::{AdditionalProperties, StructuralSchema};
use crate::Value;

/// The size that all defaults of a schema may have together, with the defaults inside them applied.
const DEFAULTS_BYTES_MAX: usize = 16 << 20;
/// The size that is counted for each object with members. 131,072 objects reach the limit.
const OBJECT_BYTES: usize = 128;
const VALUE_BYTES: usize = 8;

impl StructuralSchema {
    /// Returns whether the defaults stay within 16 MiB. A default for a list can
    /// have several items that each get another list, so a small schema can multiply them.
    #[must_use]
    pub fn has_bounded_defaults(&self) -> bool {
        self.spend_on_defaults(DEFAULTS_BYTES_MAX).is_some()
    }

    /// Subtracts the size of each default in the schema from `budget`.
    fn spend_on_defaults(&self, budget: usize) -> Option<usize> {
        let budget =
            self.default.iter().try_fold(budget, |left, it| spend(Some(self), it, left))?;
        let mut inner =
            self.properties.values().chain(self.items()).chain(self.additional_properties());
        inner.try_fold(budget, |left, schema| schema.spend_on_defaults(left))
    }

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

/// Subtracts from `budget` the size that a value has after [`StructuralSchema::add_defaults`].
fn spend(schema: Option<&StructuralSchema>, value: &Value, budget: usize) -> Option<usize> {
    let default =
        schema.filter(|it| value.is_null() && !it.is_nullable).and_then(|it| it.default.as_ref());
    let mut budget = budget.checked_sub(VALUE_BYTES)?;
    match default.unwrap_or(value) {
        Value::String(text) => budget.checked_sub(text.len()),
        Value::Array(items) => {
            let schema = schema.and_then(StructuralSchema::items);
            items.iter().try_fold(budget, |left, item| spend(schema, item, left))
        }
        Value::Object(map) => {
            let mut has_members = !map.is_empty();
            for (name, value) in map {
                let member = schema
                    .and_then(|it| it.properties.get(name.as_str()).or(it.additional_properties()));
                budget = spend(member, value, budget.checked_sub(name.len())?)?;
            }
            for (name, member) in schema.iter().flat_map(|it| &it.properties) {
                budget = budget.checked_sub(1)?;
                if let Some(default) =
                    member.default.as_ref().filter(|_| !map.contains_key(name.as_str()))
                {
                    has_members = true;
                    budget = spend(Some(member), default, budget.checked_sub(name.len())?)?;
                }
            }
            budget.checked_sub(if has_members { OBJECT_BYTES } else { 0 })
        }
        _ => Some(budget),
    }
}
