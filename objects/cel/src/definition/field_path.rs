//! Parses the `fieldPath` of a rule, such as `.spec.name` or `.labels['a.b']`.

use serde_json::Value as Json;

/// Returns the path as errors print it; `None` if it is invalid or not in the schema.
pub(super) fn normalized(schema: &Json, path: &str) -> Option<String> {
    let mut schema = schema;
    let mut written = String::new();
    let mut rest = path.trim();
    while !rest.is_empty() {
        let name;
        if let Some(after) = rest.strip_prefix("['") {
            let (quoted, after) = quoted(after)?;
            name = quoted;
            rest = after.strip_prefix(']')?;
        } else {
            let after = rest.strip_prefix('.')?;
            let end = after.find(['.', '[']).unwrap_or(after.len());
            name = after[..end].to_owned();
            rest = &after[end..];
        }
        if let Some(properties) = schema.get("properties") {
            schema = properties.get(&name)?;
            written.push_str(if written.is_empty() { "" } else { "." });
            written.push_str(&name);
        } else {
            schema = schema.get("additionalProperties").filter(|values| values.is_object())?;
            written.push_str(&format!("[{name}]"));
        }
    }
    Some(written)
}

/// Parses a quoted name up to the closing quote, and returns it with the remaining text.
fn quoted(text: &str) -> Option<(String, &str)> {
    let mut name = String::new();
    let mut characters = text.char_indices();
    while let Some((at, character)) = characters.next() {
        match character {
            '\'' => return Some((name, &text[at + 1..])),
            '\\' => name.push(match characters.next()?.1 {
                'a' => '\x07',
                'b' => '\x08',
                'f' => '\x0c',
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                'v' => '\x0b',
                kept @ ('\'' | '\\') => kept,
                _ => return None,
            }),
            other => name.push(other),
        }
    }
    None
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
