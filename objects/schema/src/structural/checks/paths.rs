//! Resolves field paths such as `.spec.parts['a.b']` in a schema.

use crate::structural::StructuralSchema;

/// The reason why a path names no field. The messages are those of kube-apiserver.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FieldPathError {
    /// The path has brackets where only dots are allowed.
    #[error("array notation is not allowed")]
    Brackets,
    /// This text follows a bracket in place of a quoted name.
    #[error("expected single quoted string but got {0}")]
    Unquoted(String),
    /// This name does not follow a separator.
    #[error("expected [ or . but got: {0}")]
    MissingSeparator(String),
    /// A name is empty.
    #[error("unexpected end of JSON path")]
    UnexpectedEnd,
    /// The schema has no such field.
    #[error("does not refer to a valid field")]
    UnknownField,
}

impl StructuralSchema {
    /// Returns the first segment of a path and the schema of the field that the path refers to.
    ///
    /// *Errors*: Kubernetes' message for a path that is malformed or refers to no field.
    pub fn at_path<'a>(
        &self,
        path: &'a str,
        allows_brackets: bool,
    ) -> Result<(&'a str, &Self), FieldPathError> {
        let (mut schema, mut rest, mut first) = (self, path, None);
        while let Some(separator) = rest.chars().next() {
            let name = match separator {
                '.' => {
                    let end = rest[1..].find(['.', '[', ']']).map_or(rest.len(), |end| end + 1);
                    let name = &rest[1..end];
                    rest = &rest[end..];
                    name
                }
                '[' if !allows_brackets => return Err(FieldPathError::Brackets),
                '[' => {
                    let Some(end) = rest.find("']").filter(|_| rest.starts_with("['")) else {
                        return Err(FieldPathError::Unquoted(rest[1..].to_owned()));
                    };
                    let name = rest.get(2..end).unwrap_or_default();
                    rest = &rest[end + 2..];
                    name
                }
                _ => {
                    let end = rest.find(['.', '[', ']']).unwrap_or(rest.len());
                    return Err(FieldPathError::MissingSeparator(rest[..end].to_owned()));
                }
            };
            if name.is_empty() {
                return Err(FieldPathError::UnexpectedEnd);
            }
            let found = if schema.properties.is_empty() {
                schema.additional_properties()
            } else {
                schema.properties.get(name)
            };
            schema = found.ok_or(FieldPathError::UnknownField)?;
            first.get_or_insert(name);
        }
        Ok((first.unwrap_or_default(), schema))
    }
}
