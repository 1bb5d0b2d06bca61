//! The annotation in which client-side apply writes what it applied. Server-side apply by the same
//! program keeps it up to date, so that people can go back.

use schema::Value;

use crate::status::json_html;

/// The manager that `kubectl apply --server-side` is.
pub(super) const MANAGER: &str = "kubectl";
const ANNOTATION: &str = "kubectl.kubernetes.io/last-applied-configuration";
const ANNOTATIONS: &str = "/metadata/annotations";
/// How long all annotations may be together.
const ANNOTATIONS_BYTES_MAX: usize = 256 << 10;

fn annotation(object: &Value) -> Option<&str> {
    object["metadata"]["annotations"][ANNOTATION].as_str().filter(|text| !text.is_empty())
}

/// What was applied last; `None` if nothing was, or it cannot be read.
pub(super) fn read(object: &Value) -> Option<Value> {
    serde_json::from_str(annotation(object)?).ok()
}

/// Updates the last-applied annotation, if the object has one.
pub(super) fn renew(object: &mut Value, applied: &Value) {
    if annotation(object).is_none() {
        return;
    }
    let mut applied = applied.clone();
    if let Some(Value::Object(annotations)) = applied.pointer_mut(ANNOTATIONS) {
        annotations.remove(ANNOTATION);
    }
    let text = format!("{}\n", json_html(&applied));
    let Some(Value::Object(annotations)) = object.pointer_mut(ANNOTATIONS) else { return };
    annotations.remove(ANNOTATION);
    let size = |(name, value): (&String, &Value)| name.len() + value.as_str().map_or(0, str::len);
    let others: usize = annotations.iter().map(size).sum();
    if others + ANNOTATION.len() + text.len() <= ANNOTATIONS_BYTES_MAX {
        annotations.insert(ANNOTATION.to_owned(), text.into());
    }
}
