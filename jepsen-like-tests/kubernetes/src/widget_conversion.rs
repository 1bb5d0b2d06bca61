//! Converts widgets, the custom resource of the tests, between their two versions.

use serde_json::{Value, json};

/// The versions, each with the name of its replicas field. The first is the storage version.
pub(crate) const VERSIONS: [(&str, &str); 2] = [("v1", "size"), ("v2", "count")];

/// Returns the response to a ConversionReview request. `edits` maps dotted paths to values, which
/// are then written into the response; the path segment `object` stands for the first converted
/// object.
pub(crate) fn convert(request: &Value, edits: &Value) -> Value {
    let wanted = request["desiredAPIVersion"].as_str().unwrap_or_default();
    let [(first, one), (_, other)] = VERSIONS;
    let (from, to) = if wanted.ends_with(first) { (other, one) } else { (one, other) };
    let mut objects = request["objects"].as_array().cloned().unwrap_or_default();
    for object in &mut objects {
        object["apiVersion"] = wanted.into();
        let spec = object.get_mut("spec").and_then(Value::as_object_mut);
        if let Some(replicas) = spec.and_then(|spec| spec.remove(from)) {
            object["spec"][to] = replicas;
        }
    }
    let mut response = json!({"result": {"status": "Success"}, "convertedObjects": objects});
    for (path, value) in edits.as_object().into_iter().flatten() {
        let place = path.split('.').fold(&mut response, |place, name| match name {
            "object" => &mut place["convertedObjects"][0],
            _ => &mut place[name],
        });
        place.clone_from(value);
    }
    response
}
