//! What is wrong with an object or with a schema, in Kubernetes' words.
//!
//! Must not know: how a refusal is answered.

use super::SchemaPath;
use crate::Value;
use crate::size::memory_bytes;

/// A search of an object stops after so many faults. The object is rejected in any case.
pub(super) const FAULTS_MAX: usize = 2000;
/// A search also stops after faults of so many bytes: each can repeat a long path or `enum`.
const FAULT_BYTES_MAX: usize = 4 << 20;

/// The sort of a fault, as the causes of a refusal name it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FaultKind {
    /// A value that must be unique is there twice.
    Duplicate,
    /// Nothing may stand here.
    Forbidden,
    /// A malformed value.
    Invalid,
    /// A value of the wrong type.
    InvalidType,
    /// Something must stand here.
    Required,
    /// More characters than allowed.
    TooLong,
    /// More elements or members than allowed.
    TooMany,
    /// A value that is not one of those allowed.
    Unsupported,
}

/// One fault.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Fault {
    /// The path of the field; empty where no field is to blame.
    pub path: String,
    /// Its sort.
    pub kind: FaultKind,
    /// The value that is shown, if any.
    pub value: Option<Value>,
    /// What ends the sentence; may be empty.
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

    /// Returns about how many bytes the fault takes.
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

/// The faults that a search has found. Those beyond the limits are dropped.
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
