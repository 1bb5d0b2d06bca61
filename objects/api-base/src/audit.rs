//! The annotations that request handling adds to the audit events of a request.

use std::sync::Arc;

use parking_lot::Mutex;
use schema::Value;
use serde_json::Map;

/// The audit annotations of one request, by key. Clones share the same annotations.
#[derive(Debug, Clone, Default)]
pub struct Annotations {
    texts: Arc<Mutex<Map<String, Value>>>,
    /// Whether the audit events include the request body.
    has_bodies: bool,
}

impl Annotations {
    /// Creates an empty set of annotations. `has_bodies` states whether the audit events may
    /// include the request body.
    pub fn new(has_bodies: bool) -> Self {
        Self { has_bodies, ..Self::default() }
    }

    /// Adds an annotation that reveals part of the request body, but only if the audit events
    /// include request bodies.
    pub fn add_body(&self, name: String, text: String) {
        if self.has_bodies {
            self.add(name, text);
        }
    }

    /// Adds an annotation, replacing any earlier annotation with the same key.
    pub fn add(&self, name: String, text: String) {
        self.texts.lock().insert(name, text.into());
    }

    /// Returns the annotations as a JSON object, or null if there are none.
    pub fn to_json(&self) -> Value {
        let all = self.texts.lock();
        if all.is_empty() { Value::Null } else { Value::Object(all.clone()) }
    }
}
