//! The annotation in which client-side apply records the last applied configuration. Server-side
//! apply by kubectl keeps the annotation up to date, so that users can switch back to client-side
//! apply.

use api_base::status::json_html;
use schema::Value;

/// The field manager name of `kubectl apply --server-side`.
pub(super) const MANAGER: &str = "kubectl";
const ANNOTATION: &str = "kubectl.kubernetes.io/last-applied-configuration";
const ANNOTATIONS: &str = "/metadata/annotations";
/// The maximum total size of an object's annotations, in bytes.
const ANNOTATIONS_BYTES_MAX: usize = 256 << 10;

fn annotation(object: &Value) -> Option<&str> {
    object["metadata"]["annotations"][ANNOTATION].as_str().filter(|text| !text.is_empty())
}

/// Returns the last applied configuration, or `None` if the annotation is missing or cannot be
/// parsed.
pub(super) fn read(object: &Value) -> Option<Value> {
    serde_json::from_str(annotation(object)?).ok()
}

/// Sets the last-applied annotation to `applied`, if the object already has that annotation.
/// Removes the annotation instead if the new value would exceed the size limit for annotations.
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
