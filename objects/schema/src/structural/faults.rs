//! Validation errors (faults) of an object or a schema, with Kubernetes' messages.
//!
//! Must not know: how errors become an HTTP response.

use super::SchemaPath;
use crate::Value;
use crate::size::memory_bytes;

/// The number of errors after which validation stops. The object is rejected either way.
pub(super) const FAULTS_MAX: usize = 2000;
/// The total size of errors after which validation stops. Each error can repeat a long path or
/// `enum` list.
const FAULT_BYTES_MAX: usize = 4 << 20;

/// The type of a validation error, as reported in the `causes` of an error response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FaultKind {
    /// A value that must be unique occurs twice.
    Duplicate,
    /// The field must not be set.
    Forbidden,
    /// A malformed value.
    Invalid,
    /// A value of the wrong type.
    InvalidType,
    /// A value whose type `x-kubernetes-int-or-string` does not allow.
    NotIntOrString,
    /// A required field is missing.
    Required,
    /// A string has more characters than allowed.
    TooLong,
    /// A list or object has more elements than allowed.
    TooMany,
    /// The value is not among the allowed values.
    Unsupported,
}

/// A validation error.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Fault {
    /// The path of the field, or empty if the error is not about a specific field.
    pub path: String,
    /// The type of the error.
    pub kind: FaultKind,
    /// The invalid value to display in the message, if any.
    pub value: Option<Value>,
    /// The explanation at the end of the message. May be empty.
    pub detail: String,
}

impl Fault {
    pub(super) fn new(
        at: &SchemaPath<'_>,
        kind: FaultKind,
        value: Option<Value>,
        detail: impl Into<String>,
    ) -> Self {
        Self { path: at.text(), kind, value, detail: detail.into() }
    }

    /// Returns the approximate memory size of the error, in bytes.
    pub(super) fn memory_bytes(&self) -> usize {
        self.path.len() + self.detail.len() + self.value.as_ref().map_or(0, memory_bytes)
    }

    pub(super) fn required(at: &SchemaPath<'_>, detail: impl Into<String>) -> Self {
        Self::new(at, FaultKind::Required, None, detail)
    }

    pub(super) fn forbidden(at: &SchemaPath<'_>, detail: impl Into<String>) -> Self {
        Self::new(at, FaultKind::Forbidden, None, detail)
    }

    pub(super) fn invalid(
        at: &SchemaPath<'_>,
        value: impl Into<Value>,
        detail: impl Into<String>,
    ) -> Self {
        Self::new(at, FaultKind::Invalid, Some(value.into()), detail)
    }

    pub(super) fn unsupported<T: AsRef<str>>(
        at: &SchemaPath<'_>,
        value: Value,
        supported: impl IntoIterator<Item = T>,
    ) -> Self {
        let quoted = |text: T| values::quote::quoted(text.as_ref());
        let supported: Vec<String> = supported.into_iter().map(quoted).collect();
        let detail = format!("supported values: {}", supported.join(", "));
        Self::new(at, FaultKind::Unsupported, Some(value), detail)
    }
}

/// The errors collected during a validation. Errors beyond the count and size limits are dropped.
#[derive(Default)]
pub(super) struct Faults {
    list: Vec<Fault>,
    bytes: usize,
}

impl Faults {
    pub(super) fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.list.len() >= FAULTS_MAX || self.bytes >= FAULT_BYTES_MAX
    }

    pub(super) fn push(&mut self, fault: Fault) {
        if !self.is_full() {
            self.bytes += fault.memory_bytes();
            self.list.push(fault);
        }
    }

    pub(super) fn extend(&mut self, faults: impl IntoIterator<Item = Fault>) {
        faults.into_iter().for_each(|fault| self.push(fault));
    }

    pub(super) fn into_vec(self) -> Vec<Fault> {
        self.list
    }
}
