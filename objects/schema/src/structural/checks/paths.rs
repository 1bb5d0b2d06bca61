//! Resolves field paths such as `.spec.parts['a.b']` in a schema.

use values::field_path::{self, FieldPathError};

use crate::structural::{AdditionalProperties, StructuralSchema};

impl StructuralSchema {
    /// Returns the `type` of the field that a path refers to, or "" if the field has none.
    ///
    /// *Errors*: the path is malformed or refers to no field.
    pub fn find_type(&self, path: &str, allows_brackets: bool) -> Result<&str, FieldPathError> {
        let mut found = Some(self);
        for name in field_path::parse(path, allows_brackets) {
            let (name, schema) = (name?, found.ok_or(FieldPathError::UnknownField)?);
            found = match (schema.member(&name), &schema.additional) {
                (Some(member), _) => Some(member),
                (None, AdditionalProperties::Any(_)) if schema.properties.is_empty() => None,
                (None, _) => return Err(FieldPathError::UnknownField),
            };
        }
        Ok(found.map_or("", Self::kind))
    }
}
