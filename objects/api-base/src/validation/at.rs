//! A position in an object under validation: the value there, and its field path.
//!
//! Invariant: traversal does not allocate; the path is formatted only when an error is reported.
//! Absent fields read as null, empty string, zero, false or empty list, like Go's zero values in
//! Kubernetes. `field_check` finds misspelt paths.
//!
//! Must not know: any kind, or which values are valid.

use std::collections::{HashMap, HashSet};
use std::fmt::Write;

use schema::Value;

use super::field_check::FieldCheck;
use crate::status::{BadValue, FieldError, FieldErrorKind, FieldErrors};

static NULL: Value = Value::Null;

#[derive(Clone, Copy)]
enum FieldStep<'a> {
    /// A field name, or several field names joined by dots.
    Field(&'a str),
    Index(usize),
    Key(&'a str),
}

/// A cursor at one field of an object, linked by reference to its parent.
#[derive(Clone, Copy)]
pub struct At<'p, 'v> {
    /// The value of the field; null if it is absent.
    pub value: &'v Value,
    parent: Option<&'p At<'p, 'v>>,
    step: FieldStep<'p>,
    check: FieldCheck,
}

impl std::fmt::Debug for At<'_, '_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("At").field(&self.path()).finish()
    }
}

impl<'p, 'v> At<'p, 'v> {
    /// Returns a cursor at the root of an object.
    pub fn root(value: &'v Value) -> Self {
        At { value, parent: None, step: FieldStep::Field(""), check: FieldCheck::BUILT_IN }
    }

    /// Returns the root of an object of a built-in type, whose paths must exist in that type.
    #[cfg(any(test, feature = "testing"))]
    pub fn of_type(value: &'v Value, type_id: schema::types::TypeId) -> Self {
        At { check: FieldCheck::of_type(type_id), ..Self::root(value) }
    }

    /// Returns the root of a document that the schema does not describe, such as a file.
    pub fn without_schema(value: &'v Value) -> Self {
        At { check: FieldCheck::NONE, ..Self::root(value) }
    }

    /// Returns a cursor at a field, which may be nested (`"spec.template"`).
    #[track_caller]
    pub fn at<'b>(&'b self, fields: &'static str) -> At<'b, 'v> {
        let (value, check) = (reach(self.value, fields), self.check.field(fields));
        At { value, parent: Some(self), step: FieldStep::Field(fields), check }
    }

    /// Returns a field path that is used only in error messages, and has no value. Compat:
    /// Kubernetes reports some errors under Go's spelling (`status.Phase`), or under the path of an
    /// internal type.
    pub fn reported_as<'b>(&'b self, fields: &'b str) -> At<'b, 'v> {
        let step = FieldStep::Field(fields);
        At { value: &NULL, parent: Some(self), step, check: FieldCheck::BUILT_IN }
    }

    /// Returns a cursor at a list element, which need not exist.
    pub fn index<'b>(&'b self, index: usize) -> At<'b, 'v> {
        let value = self.value.get(index).unwrap_or(&NULL);
        At { value, parent: Some(self), step: FieldStep::Index(index), check: self.check.element() }
    }

    /// Returns a cursor at a map entry. The path shows its key in brackets.
    pub fn key<'b>(&'b self, key: &'b str) -> At<'b, 'v> {
        let value = self.value.get(key).unwrap_or(&NULL);
        At { value, parent: Some(self), step: FieldStep::Key(key), check: self.check.element() }
    }

    /// Returns a cursor with the same path and another value, for validating a computed value.
    pub fn with<'b>(&self, value: &'b Value) -> At<'p, 'b>
    where
        'v: 'b,
    {
        At { value, parent: self.parent, step: self.step, check: FieldCheck::BUILT_IN }
    }

    /// Returns this position without the check against its own type. Used by rules that several
    /// types share, although only some of the types have the fields.
    pub fn of_any_type(&self) -> Self {
        self.with(self.value)
    }

    /// Iterates over the elements of this list. An absent list has none.
    pub fn items<'b>(&'b self) -> impl Iterator<Item = At<'b, 'v>> {
        (0..self.len()).map(|index| self.index(index))
    }

    /// Iterates over the entries of this map. An absent map has none.
    pub fn entries<'b>(&'b self) -> impl Iterator<Item = (&'v str, At<'b, 'v>)> + use<'b, 'p, 'v> {
        let map = self.value.as_object();
        map.into_iter().flatten().map(|(key, value)| {
            (
                key.as_str(),
                At {
                    value,
                    parent: Some(self),
                    step: FieldStep::Key(key),
                    check: self.check.element(),
                },
            )
        })
    }

    /// Returns the number of elements in this list or map.
    pub fn len(&self) -> usize {
        match self.value {
            Value::Array(list) => list.len(),
            Value::Object(map) => map.len(),
            _ => 0,
        }
    }

    /// Returns whether the value is present and not null.
    pub fn is_set(&self) -> bool {
        !self.value.is_null()
    }

    /// Returns whether the value is a zero value: absent, "", 0, false, or an empty list or map.
    pub fn is_empty(&self) -> bool {
        match self.value {
            Value::Null | Value::Bool(false) => true,
            Value::String(text) => text.is_empty(),
            Value::Number(number) => number.as_i64() == Some(0),
            Value::Array(_) | Value::Object(_) => self.len() == 0,
            Value::Bool(true) => false,
        }
    }

    /// Returns the value as a string, or "".
    pub fn text(&self) -> &'v str {
        self.value.as_str().unwrap_or("")
    }

    /// Returns the value as an integer, or 0.
    pub fn int(&self) -> i64 {
        self.value.as_i64().unwrap_or(0)
    }

    /// Returns the value as a boolean, or false.
    pub fn flag(&self) -> bool {
        self.value.as_bool().unwrap_or(false)
    }

    /// Returns the string in a child field, or "".
    #[track_caller]
    pub fn text_of(&self, fields: &'static str) -> &'v str {
        self.at(fields).text()
    }

    /// Returns the set of strings that the elements of this list have in the given field.
    #[track_caller]
    pub fn texts_of(&self, fields: &'static str) -> HashSet<&'v str> {
        self.items().map(|item| item.text_of(fields)).collect()
    }

    /// Indexes the elements of this list by `name`. If names repeat, the first element wins.
    pub fn by_name<'b>(&'b self) -> HashMap<&'v str, At<'b, 'v>> {
        let last_first = (0..self.len()).rev().map(|index| self.index(index));
        last_first.map(|item| (item.text_of("name"), item)).collect()
    }

    /// Returns whether a child field is present and not null.
    #[track_caller]
    pub fn has(&self, fields: &'static str) -> bool {
        self.at(fields).is_set()
    }

    /// Formats the path as Kubernetes does: `spec.containers[0].name`, `metadata.labels[a/b]`.
    pub fn path(&self) -> String {
        let mut text = String::new();
        self.write_path(&mut text);
        text
    }

    fn write_path(&self, text: &mut String) {
        if let Some(parent) = self.parent {
            parent.write_path(text);
        }
        match self.step {
            FieldStep::Field(field) => {
                if !text.is_empty() && !field.is_empty() {
                    text.push('.');
                }
                text.push_str(field);
            }
            FieldStep::Index(index) => write!(text, "[{index}]").expect("a string takes any text"),
            FieldStep::Key(key) => write!(text, "[{key}]").expect("a string takes any text"),
        }
    }
}

/// Methods that report a validation error at the cursor's path.
impl At<'_, '_> {
    fn report(
        &self,
        errors: &mut FieldErrors,
        kind: FieldErrorKind,
        value: impl Into<BadValue>,
        detail: impl Into<String>,
    ) {
        // Order: the path and the value are copied only for an error that is kept.
        if !errors.is_full() {
            let (path, value, detail) = (self.path(), value.into(), detail.into());
            errors.push(FieldError { path, kind, value, detail });
        }
    }

    /// Reports that this field is required.
    pub fn required(&self, errors: &mut FieldErrors, detail: impl Into<String>) {
        self.report(errors, FieldErrorKind::Required, BadValue::Omitted, detail);
    }

    /// Reports that the value of this field is invalid.
    pub fn invalid(&self, errors: &mut FieldErrors, detail: impl Into<String>) {
        self.invalid_as(errors, self.value, detail);
    }

    /// Reports an invalid value, with the given value in the error message.
    pub fn invalid_as(
        &self,
        errors: &mut FieldErrors,
        bad_value: impl Into<BadValue>,
        detail: impl Into<String>,
    ) {
        self.report(errors, FieldErrorKind::Invalid, bad_value, detail);
    }

    /// Reports that the value is not one of those listed.
    pub fn not_supported(&self, errors: &mut FieldErrors, allowed: &[&str]) {
        let bad_value = if self.value.is_null() { BadValue::from("") } else { self.value.into() };
        self.not_supported_as(errors, bad_value, allowed);
    }

    /// Reports an unsupported value, with the given value in the error message.
    pub fn not_supported_as(
        &self,
        errors: &mut FieldErrors,
        bad_value: BadValue,
        allowed: &[&str],
    ) {
        let quoted: Vec<String> = allowed.iter().map(|word| format!("\"{word}\"")).collect();
        let detail = format!("supported values: {}", quoted.join(", "));
        let detail = if allowed.is_empty() { String::new() } else { detail };
        self.report(errors, FieldErrorKind::NotSupported, bad_value, detail);
    }

    /// Reports that the value duplicates another entry.
    pub fn duplicate(&self, errors: &mut FieldErrors) {
        self.duplicate_as(errors, self.value);
    }

    /// Reports a duplicate, with the given value in the error message.
    pub fn duplicate_as(&self, errors: &mut FieldErrors, bad_value: impl Into<BadValue>) {
        self.report(errors, FieldErrorKind::Duplicate, bad_value, "");
    }

    /// Reports a duplicate, with the given value and a detail in the error message.
    pub fn duplicate_because(
        &self,
        errors: &mut FieldErrors,
        bad_value: impl Into<BadValue>,
        detail: impl Into<String>,
    ) {
        self.report(errors, FieldErrorKind::Duplicate, bad_value, detail);
    }

    /// Reports that the value refers to something that does not exist.
    pub fn not_found(&self, errors: &mut FieldErrors) {
        self.report(errors, FieldErrorKind::NotFound, self.value, "");
    }

    /// Reports a reference that was not found, with the given value and a detail in the error
    /// message.
    pub fn not_found_as(
        &self,
        errors: &mut FieldErrors,
        bad_value: impl Into<BadValue>,
        detail: impl Into<String>,
    ) {
        self.report(errors, FieldErrorKind::NotFound, bad_value, detail);
    }

    /// Reports that this field, or its value, is forbidden.
    pub fn forbidden(&self, errors: &mut FieldErrors, detail: impl Into<String>) {
        self.report(errors, FieldErrorKind::Forbidden, BadValue::Omitted, detail);
    }

    /// Reports that the value is too long. *Units*: bytes.
    pub fn too_long(&self, errors: &mut FieldErrors, bytes_max: usize) {
        let detail = format!("may not be more than {bytes_max} bytes");
        self.report(errors, FieldErrorKind::TooLong, BadValue::Omitted, detail);
    }

    /// Reports that this list or map has more than `items_max` items.
    pub fn too_many(&self, errors: &mut FieldErrors, items_max: usize) {
        let plural = if items_max == 1 { "" } else { "s" };
        let detail = format!("must have at most {items_max} item{plural}");
        let count = Value::from(self.len());
        self.report(errors, FieldErrorKind::TooMany, count, detail);
    }
}

fn reach<'v>(mut value: &'v Value, fields: &str) -> &'v Value {
    for field in fields.split('.') {
        value = value.get(field).unwrap_or(&NULL);
    }
    value
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn paths_are_written_with_dots_indexes_and_keys() {
        let pod = json!({"spec": {"containers": [{"name": "a", "limits": {"x/y": 1}}]}});
        let root = At::root(&pod);
        let containers = root.at("spec.containers");
        let first = containers.index(0);
        let limits = first.at("limits");
        assert_eq!(limits.key("x/y").path(), "spec.containers[0].limits[x/y]");
        assert_eq!(first.text_of("name"), "a");
        assert!(!first.at("ports").is_set());
        assert_eq!(containers.items().count(), 1);
    }
}
