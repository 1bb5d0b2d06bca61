//! Resolves the `fieldPath` of a rule, such as `.spec.name` or `.labels['a.b']`.

use serde_json::Value as Json;

/// Returns the path as errors print it; `None` if it is invalid or not in the schema.
pub(super) fn normalized(schema: &Json, path: &str) -> Option<String> {
    let mut schema = schema;
    let mut written = String::new();
    for name in values::field_path::parse(path, true) {
        let name = name.ok()?;
        if let Some(properties) = schema.get("properties") {
            schema = properties.get(&name)?;
            written.push_str(if written.is_empty() { "" } else { "." });
            written.push_str(&name);
        } else {
            schema = schema.get("additionalProperties")?;
            written.push_str(&format!("[{name}]"));
        }
    }
    Some(written)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn field_paths_are_normalized_for_error_messages() {
        let text = json!({"type": "string"});
        let labels = json!({"type": "object", "additionalProperties": text});
        let inner = json!({"type": "object", "properties": {"labels": labels, "a.b": text}});
        let schema = json!({"type": "object", "properties": {"spec": inner}});
        let table = [
            (".spec.labels['it\\'s']", Some("spec.labels[it's]")),
            (".spec['a.b']", Some("spec.a.b")),
            (".spec.labels.x", Some("spec.labels[x]")),
            (".spec.none", None),
            ("spec", None),
            (".spec['a.b'", None),
            (".spec.labels.x.y", None),
        ];
        for (path, written) in table {
            assert_eq!(normalized(&schema, path).as_deref(), written, "{path}");
        }
    }
}
