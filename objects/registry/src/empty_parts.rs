//! Tracks the empty lists and maps that a client sent in a write.
//!
//! Compat: the stored form omits empty lists and maps. Kubernetes still shows them in error
//! messages, and some kinds count them as a change.

use std::collections::HashMap;

use api_base::status::{BadValue, FieldErrors, FieldPath};
use parking_lot::Mutex;
use schema::Value;
use schema::typed::EmptyPart;

/// The empty lists and maps in the new object. A patch replaces this set on every attempt.
#[derive(Default)]
pub struct SentEmptyParts(Mutex<Vec<EmptyPart>>);

impl std::fmt::Debug for SentEmptyParts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SentEmptyParts").finish_non_exhaustive()
    }
}

impl SentEmptyParts {
    /// Records the empty parts of a request body.
    pub fn new(parts: Vec<EmptyPart>) -> Self {
        Self(Mutex::new(parts))
    }

    pub(crate) fn set(&self, parts: Vec<EmptyPart>) {
        *self.0.lock() = parts;
    }

    /// Returns whether any empty list or map lies outside the metadata and the status.
    pub(crate) fn has_any_in_spec(&self) -> bool {
        let is_outside = |path: &str| path.starts_with("metadata.") || path.starts_with("status.");
        self.0.lock().iter().any(|part| !is_outside(&part.path))
    }

    /// Removes each of the named lists from the status if the client sent it empty.
    pub(crate) fn clear_status_lists(&self, lists: &[&str], object: &mut Value) {
        let Some(Value::Object(status)) = object.get_mut("status") else { return };
        for part in self.0.lock().iter() {
            if let Some(list) = part.path.strip_prefix("status.").filter(|it| lists.contains(it)) {
                status.remove(list);
            }
        }
    }

    /// Adds an error, with the given message, for each of the listed paths that the client sent
    /// empty.
    pub(crate) fn reject_empty(&self, lists: &[(&str, &str)], errors: &mut FieldErrors) {
        for (path, message) in lists {
            if self.0.lock().iter().any(|part| part.path == *path) {
                errors.required(&FieldPath::new(path), *message);
            }
        }
    }

    /// Rewrites errors about an empty list or map to show `[]` or `{}` instead of `null`.
    pub fn restore_in_errors(&self, errors: &mut FieldErrors) {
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
