//! Field errors from validation, with their paths and Kubernetes' messages.
//!
//! Invariant: errors stay in the order in which they were found. The aggregate message lists equal
//! errors once, while the causes list each. A collection keeps a limited number of errors, and then
//! reports that there were more.
//!
//! *Source*: apimachinery `pkg/util/validation/field`.

use std::collections::HashSet;

use schema::size::memory_bytes;
use serde_json::Value;

use super::quote::{json_html, quoted};

/// The maximum number of errors that one response reports.
const ERRORS_MAX: usize = 1000;

/// The total size in bytes after which no more errors are added. A single error can contain a whole
/// list.
const ERROR_BYTES_MAX: usize = 1 << 20;

/// The path of a field: `spec.containers[0].name`, `metadata.labels[app]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FieldPath(String);

impl FieldPath {
    /// Returns the path of a top-level field.
    #[must_use]
    pub fn new(name: &str) -> Self {
        Self(name.to_owned())
    }

    /// Returns the path for no field, which kube-apiserver prints as `<nil>`.
    #[must_use]
    pub fn none() -> Self {
        Self("<nil>".to_owned())
    }

    /// Returns the path of a child field. `name` may hold several levels, joined by dots.
    #[must_use]
    pub fn child(&self, name: &str) -> Self {
        if self.0.is_empty() { Self(name.to_owned()) } else { Self(format!("{}.{name}", self.0)) }
    }

    /// Returns the path of a list element.
    #[must_use]
    pub fn index(&self, index: usize) -> Self {
        Self(format!("{}[{index}]", self.0))
    }

    /// Returns the path of a map entry.
    #[must_use]
    pub fn key(&self, key: &str) -> Self {
        Self(format!("{}[{key}]", self.0))
    }

    /// Returns the path as a string.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl std::fmt::Display for FieldPath {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

/// The type of a field error.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[allow(missing_docs, reason = "the variant names are self-explanatory")]
pub enum FieldErrorKind {
    NotFound,
    Required,
    Duplicate,
    Invalid,
    NotSupported,
    Forbidden,
    TooLong,
    TooShort,
    TooMany,
    TooFew,
    TypeInvalid,
    Internal,
}

impl FieldErrorKind {
    /// Returns the `reason` of the corresponding cause in a `Status`, such as `FieldValueInvalid`.
    #[must_use]
    pub fn cause_reason(self) -> &'static str {
        match self {
            Self::NotFound => "FieldValueNotFound",
            Self::Required => "FieldValueRequired",
            Self::Duplicate => "FieldValueDuplicate",
            Self::Invalid => "FieldValueInvalid",
            Self::NotSupported => "FieldValueNotSupported",
            Self::Forbidden => "FieldValueForbidden",
            Self::TooLong => "FieldValueTooLong",
            Self::TooShort => "FieldValueTooShort",
            Self::TooMany => "FieldValueTooMany",
            Self::TooFew => "FieldValueTooFew",
            Self::TypeInvalid => "FieldValueTypeInvalid",
            Self::Internal => "InternalError",
        }
    }

    fn sentence(self) -> &'static str {
        match self {
            Self::NotFound => "Not found",
            Self::Required => "Required value",
            Self::Duplicate => "Duplicate value",
            Self::Invalid | Self::TypeInvalid => "Invalid value",
            Self::NotSupported => "Unsupported value",
            Self::Forbidden => "Forbidden",
            Self::TooLong => "Too long",
            Self::TooShort => "Too short",
            Self::TooMany => "Too many",
            Self::TooFew => "Too few",
            Self::Internal => "Internal error",
        }
    }

    /// Returns whether the error message includes the value.
    fn shows_value(self) -> bool {
        !matches!(
            self,
            Self::Required | Self::Forbidden | Self::TooLong | Self::TooShort | Self::Internal
        )
    }
}

/// The offending value of a field error, in the form in which it is displayed.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum BadValue {
    /// The value is left out of the message.
    Omitted,
    /// A JSON value. Strings are quoted, numbers and booleans are bare, and the rest is JSON with
    /// sorted keys.
    Value(Value),
    /// Text that is displayed unchanged, for values whose JSON must have the field order of the Go
    /// struct.
    Raw(String),
}

impl From<Value> for BadValue {
    fn from(value: Value) -> Self {
        Self::Value(value)
    }
}

impl From<&Value> for BadValue {
    fn from(value: &Value) -> Self {
        Self::Value(value.clone())
    }
}

impl From<&str> for BadValue {
    fn from(value: &str) -> Self {
        Self::Value(Value::String(value.to_owned()))
    }
}

impl From<String> for BadValue {
    fn from(value: String) -> Self {
        Self::Value(Value::String(value))
    }
}

impl From<&String> for BadValue {
    fn from(value: &String) -> Self {
        Self::Value(Value::String(value.clone()))
    }
}

impl From<i64> for BadValue {
    fn from(value: i64) -> Self {
        Self::Value(Value::from(value))
    }
}

impl From<bool> for BadValue {
    fn from(value: bool) -> Self {
        Self::Value(Value::Bool(value))
    }
}

/// A validation error of a single field.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct FieldError {
    /// The path of the field.
    pub path: String,
    /// The kind of error.
    pub kind: FieldErrorKind,
    /// The offending value.
    pub value: BadValue,
    /// The explanation at the end of the message; may be empty.
    pub detail: String,
}

impl FieldError {
    fn memory_bytes(&self) -> usize {
        let value = match &self.value {
            BadValue::Omitted => 0,
            BadValue::Value(value) => memory_bytes(value),
            BadValue::Raw(text) => text.len(),
        };
        self.path.len() + value + self.detail.len()
    }

    /// Returns the error message without the path.
    #[must_use]
    pub fn body(&self) -> String {
        let mut text = self.kind.sentence().to_owned();
        if self.kind.shows_value() {
            match &self.value {
                BadValue::Omitted => {}
                BadValue::Value(Value::String(value)) => {
                    text.push_str(": ");
                    text.push_str(&quoted(value));
                }
                BadValue::Value(value) => {
                    text.push_str(": ");
                    text.push_str(&json_html(value));
                }
                BadValue::Raw(raw) => {
                    text.push_str(": ");
                    text.push_str(raw);
                }
            }
        }
        if !self.detail.is_empty() {
            text.push_str(": ");
            text.push_str(&self.detail);
        }
        text
    }
}

impl std::error::Error for FieldError {}

impl std::fmt::Display for FieldError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.path, self.body())
    }
}

/// A list of field errors, in the order in which they were found.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct FieldErrors {
    errors: Vec<FieldError>,
    bytes: usize,
    is_full: bool,
}

impl FieldErrors {
    /// Creates an empty list.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns whether the list has no errors.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.errors.is_empty()
    }

    /// Returns whether further errors are dropped. A check whose errors are costly to build can
    /// then stop.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.is_full
    }

    /// Returns the number of errors that were kept.
    #[must_use]
    pub fn len(&self) -> usize {
        self.errors.len()
    }

    /// Returns an iterator over the errors.
    pub fn iter(&self) -> std::slice::Iter<'_, FieldError> {
        self.errors.iter()
    }

    /// Returns a mutable iterator over the errors.
    pub fn iter_mut(&mut self) -> std::slice::IterMut<'_, FieldError> {
        self.errors.iter_mut()
    }

    /// Adds an error, unless the collection is full.
    pub fn push(&mut self, error: FieldError) {
        self.is_full |= self.errors.len() >= ERRORS_MAX || self.bytes >= ERROR_BYTES_MAX;
        if !self.is_full {
            self.bytes += error.memory_bytes();
            self.errors.push(error);
        }
    }

    /// Removes errors that equal an earlier one.
    pub fn dedup(&mut self) {
        if self.errors.len() > 1 {
            let mut seen = HashSet::new();
            self.errors.retain(|error| seen.insert(error.clone()));
        }
    }

    /// Removes the errors that `known` has too. A full collection is left as it is, because it may
    /// have dropped other errors.
    pub fn remove_known<'a>(&mut self, known: impl Iterator<Item = &'a FieldError>) {
        if !self.is_full {
            let known: HashSet<&FieldError> = known.collect();
            self.errors.retain(|error| !known.contains(error));
        }
    }

    /// Adds all errors of another list.
    pub fn append(&mut self, other: Self) {
        other.errors.into_iter().for_each(|error| self.push(error));
        self.is_full |= other.is_full;
    }

    fn add(
        &mut self,
        kind: FieldErrorKind,
        path: &FieldPath,
        value: impl Into<BadValue>,
        detail: impl Into<String>,
    ) {
        if self.is_full {
            return;
        }
        self.push(FieldError {
            path: path.as_str().to_owned(),
            kind,
            value: value.into(),
            detail: detail.into(),
        });
    }

    /// Adds an error for a required value that is missing.
    pub fn required(&mut self, path: &FieldPath, detail: impl Into<String>) {
        self.add(FieldErrorKind::Required, path, BadValue::Omitted, detail);
    }

    /// Adds an error for an invalid value.
    pub fn invalid(
        &mut self,
        path: &FieldPath,
        value: impl Into<BadValue>,
        detail: impl Into<String>,
    ) {
        self.add(FieldErrorKind::Invalid, path, value, detail);
    }

    /// Adds an error for a value outside an enumeration. The supported values are listed in the
    /// given order.
    pub fn not_supported<S: AsRef<str>>(
        &mut self,
        path: &FieldPath,
        value: impl Into<BadValue>,
        supported: &[S],
    ) {
        let listed: Vec<String> = supported.iter().map(|s| quoted(s.as_ref())).collect();
        let detail = if listed.is_empty() {
            String::new()
        } else {
            format!("supported values: {}", listed.join(", "))
        };
        self.add(FieldErrorKind::NotSupported, path, value, detail);
    }

    /// Adds an error for a duplicate of a value that must be unique.
    pub fn duplicate(&mut self, path: &FieldPath, value: impl Into<BadValue>) {
        self.add(FieldErrorKind::Duplicate, path, value, "");
    }

    /// Adds an error for a value that refers to something that does not exist.
    pub fn not_found(&mut self, path: &FieldPath, value: impl Into<BadValue>) {
        self.add(FieldErrorKind::NotFound, path, value, "");
    }

    /// Adds an error for a value that is not allowed in this field.
    pub fn forbidden(&mut self, path: &FieldPath, detail: impl Into<String>) {
        self.add(FieldErrorKind::Forbidden, path, BadValue::Omitted, detail);
    }

    /// Adds an error for a value that has too many bytes.
    pub fn too_long(&mut self, path: &FieldPath, bytes_max: usize) {
        let detail = format!("may not be more than {}", format_count(bytes_max, "byte"));
        self.add(FieldErrorKind::TooLong, path, BadValue::Omitted, detail);
    }

    /// Adds an error for a list that has too many items.
    pub fn too_many(&mut self, path: &FieldPath, count: usize, items_max: usize) {
        let detail = format!("must have at most {}", format_count(items_max, "item"));
        self.add(FieldErrorKind::TooMany, path, Value::from(count), detail);
    }

    /// Adds an internal error, which is not the client's fault.
    pub fn internal(&mut self, path: &FieldPath, detail: impl Into<String>) {
        self.add(FieldErrorKind::Internal, path, BadValue::Omitted, detail);
    }

    /// Combines all errors into one message, or returns `None` if there are none. Several distinct
    /// errors are listed in brackets.
    #[must_use]
    pub fn aggregate(&self) -> Option<String> {
        let more = self.is_full.then(|| "further errors are not shown".to_owned());
        aggregated(self.errors.iter().map(ToString::to_string).chain(more))
    }
}

/// Joins the distinct messages into one, in brackets if there are several. Returns `None` if there
/// are none.
pub fn aggregated(texts: impl IntoIterator<Item = String>) -> Option<String> {
    let mut seen = HashSet::new();
    let mut distinct: Vec<String> =
        texts.into_iter().filter(|text| seen.insert(text.clone())).collect();
    match distinct.len() {
        0 => None,
        1 => distinct.pop(),
        _ => Some(format!("[{}]", distinct.join(", "))),
    }
}

impl IntoIterator for FieldErrors {
    type Item = FieldError;
    type IntoIter = std::vec::IntoIter<FieldError>;

    fn into_iter(self) -> Self::IntoIter {
        self.errors.into_iter()
    }
}

fn format_count(count: usize, noun: &str) -> String {
    if count == 1 { format!("1 {noun}") } else { format!("{count} {noun}s") }
}
