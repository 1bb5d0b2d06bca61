//! Field errors from validation, with their paths and Kubernetes' messages.
//!
//! Invariant: the order of finding is kept; the aggregate names equal errors once, the causes
//! name each. A collection keeps a limited number of errors, and then says that there were more.
//!
//! *Source*: apimachinery `pkg/util/validation/field`.

use std::collections::HashSet;

use schema::size::memory_bytes;
use serde_json::Value;

use super::quote::{json_html, quoted};

/// The most errors that one response reports.
const ERRORS_MAX: usize = 1000;

/// No error is added once those before it take so many bytes. Each one can show a whole list.
const ERROR_BYTES_MAX: usize = 1 << 20;

/// The path of a field: `spec.containers[0].name`, `metadata.labels[app]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FieldPath(String);

impl FieldPath {
    /// The path of a top field.
    #[must_use]
    pub fn new(name: &str) -> Self {
        Self(name.to_owned())
    }

    /// No field at all, as the real one prints it.
    #[must_use]
    pub fn none() -> Self {
        Self("<nil>".to_owned())
    }

    /// A field below; several may be given at once, joined by dots.
    #[must_use]
    pub fn child(&self, name: &str) -> Self {
        if self.0.is_empty() { Self(name.to_owned()) } else { Self(format!("{}.{name}", self.0)) }
    }

    /// An element of a list.
    #[must_use]
    pub fn index(&self, index: usize) -> Self {
        Self(format!("{}[{index}]", self.0))
    }

    /// An entry of a map.
    #[must_use]
    pub fn key(&self, key: &str) -> Self {
        Self(format!("{}[{key}]", self.0))
    }

    /// The text.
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

/// What kind of error a field has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[allow(missing_docs, reason = "the words are the documentation")]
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
    /// The word of the cause.
    #[must_use]
    pub fn word(self) -> &'static str {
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

    /// Whether the sentence names the value.
    fn shows_value(self) -> bool {
        !matches!(
            self,
            Self::Required | Self::Forbidden | Self::TooLong | Self::TooShort | Self::Internal
        )
    }
}

/// The value an error is about, as it is shown.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum BadValue {
    /// Not shown.
    Omitted,
    /// Strings are quoted, numbers and booleans bare, the rest as JSON (keys sorted).
    Value(Value),
    /// Text shown as it is, for values whose JSON has the order of the Go fields.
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

/// One error of one field.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct FieldError {
    /// The path's text.
    pub path: String,
    /// The kind of error.
    pub kind: FieldErrorKind,
    /// The value.
    pub value: BadValue,
    /// What ends the sentence; may be empty.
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

    /// The sentence without the path.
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

/// The errors found, in the order of finding.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct FieldErrors {
    errors: Vec<FieldError>,
    bytes: usize,
    is_full: bool,
}

impl FieldErrors {
    /// None yet.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Whether none was found.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.errors.is_empty()
    }

    /// Whether further errors are dropped. A check whose errors are costly to build can stop then.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.is_full
    }

    /// How many were kept.
    #[must_use]
    pub fn len(&self) -> usize {
        self.errors.len()
    }

    /// The errors.
    pub fn iter(&self) -> std::slice::Iter<'_, FieldError> {
        self.errors.iter()
    }

    /// The errors, to be changed.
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

    /// Adds all of another collection.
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

    /// A value that must be given is not.
    pub fn required(&mut self, path: &FieldPath, detail: impl Into<String>) {
        self.add(FieldErrorKind::Required, path, BadValue::Omitted, detail);
    }

    /// A malformed value.
    pub fn invalid(
        &mut self,
        path: &FieldPath,
        value: impl Into<BadValue>,
        detail: impl Into<String>,
    ) {
        self.add(FieldErrorKind::Invalid, path, value, detail);
    }

    /// A value outside an enumeration; the supported ones are listed in the order given.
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

    /// A value that must be unique and is not.
    pub fn duplicate(&mut self, path: &FieldPath, value: impl Into<BadValue>) {
        self.add(FieldErrorKind::Duplicate, path, value, "");
    }

    /// A value that names nothing.
    pub fn not_found(&mut self, path: &FieldPath, value: impl Into<BadValue>) {
        self.add(FieldErrorKind::NotFound, path, value, "");
    }

    /// A value that may not stand here.
    pub fn forbidden(&mut self, path: &FieldPath, detail: impl Into<String>) {
        self.add(FieldErrorKind::Forbidden, path, BadValue::Omitted, detail);
    }

    /// More bytes than allowed.
    pub fn too_long(&mut self, path: &FieldPath, bytes_max: usize) {
        let detail = format!("may not be more than {}", counted(bytes_max, "byte"));
        self.add(FieldErrorKind::TooLong, path, BadValue::Omitted, detail);
    }

    /// More items than allowed.
    pub fn too_many(&mut self, path: &FieldPath, count: usize, items_max: usize) {
        let detail = format!("must have at most {}", counted(items_max, "item"));
        self.add(FieldErrorKind::TooMany, path, Value::from(count), detail);
    }

    /// An error that is not the client's.
    pub fn internal(&mut self, path: &FieldPath, detail: impl Into<String>) {
        self.add(FieldErrorKind::Internal, path, BadValue::Omitted, detail);
    }

    /// The sentence of all: `None` of none, one plain, several in brackets and each once.
    #[must_use]
    pub fn aggregate(&self) -> Option<String> {
        let more = self.is_full.then(|| "further errors are not shown".to_owned());
        aggregated(self.errors.iter().map(ToString::to_string).chain(more))
    }
}

/// Several texts as one, each once; none for none.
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

fn counted(count: usize, noun: &str) -> String {
    if count == 1 { format!("1 {noun}") } else { format!("{count} {noun}s") }
}
