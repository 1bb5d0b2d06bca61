//! What a write keeps of the empty lists and maps that a client sent.
//!
//! Compat: the stored form has none of them. Kubernetes still shows them in messages, and some
//! kinds count one as a change.

use std::collections::HashMap;

use parking_lot::Mutex;
use schema::Value;
use schema::typed::EmptyPart;

use crate::status::{BadValue, FieldErrors, FieldPath};

/// The empty parts of the new object. A patch sets them again in each attempt.
#[derive(Default)]
pub(crate) struct SentEmptyParts(Mutex<Vec<EmptyPart>>);

impl SentEmptyParts {
    pub(crate) fn new(parts: Vec<EmptyPart>) -> Self {
        Self(Mutex::new(parts))
    }

    pub(crate) fn set(&self, parts: Vec<EmptyPart>) {
        *self.0.lock() = parts;
    }

    /// Whether one lies outside the metadata and the status.
    pub(crate) fn has_one_in_spec(&self) -> bool {
        let is_outside = |path: &str| path.starts_with("metadata.") || path.starts_with("status.");
        self.0.lock().iter().any(|part| !is_outside(&part.path))
    }

    /// Adds an error for each of these paths that was sent empty, with its message.
    pub(crate) fn refuse(&self, lists: &[(&str, &str)], errors: &mut FieldErrors) {
        for (path, message) in lists {
            if self.0.lock().iter().any(|part| part.path == *path) {
                errors.required(&FieldPath::new(path), *message);
            }
        }
    }

    /// Lets errors about an empty part show `[]` or `{}` instead of `null`.
    pub(crate) fn show_in(&self, errors: &mut FieldErrors) {
        let parts = self.0.lock();
        let by_path: HashMap<&str, &Value> =
            parts.iter().map(|part| (part.path.as_str(), &part.value)).collect();
        for error in errors.iter_mut().filter(|it| it.value == BadValue::Value(Value::Null)) {
            if let Some(value) = by_path.get(error.path.as_str()) {
                error.value = BadValue::from(*value);
            }
        }
    }
}
