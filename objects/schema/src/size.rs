//! Measures value trees, so that steps which parse or copy values can keep to a budget.

use crate::Value;

/// The maximum number of JSON objects in one request body. Five bytes of JSON can allocate an
/// object of `OBJECT_BYTES`. A stored value of etcd's default size limit reaches this number only
/// if its objects average fewer than 12 bytes.
pub const OBJECTS_MAX: usize = 1 << 17;

/// The maximum depth of an object that is written to the store. It exceeds that of a request by
/// more than the five levels of `managedFields`. `serde_json` reads 127 levels, which must also
/// hold a list, a table or a review around the object.
pub const STORED_DEPTH_MAX: usize = 110;

/// The memory of one value without its contents, in bytes.
pub(crate) const VALUE_BYTES: usize = size_of::<Value>();

/// The memory of the first node of a map, which holds up to 11 members, in bytes.
pub(crate) const OBJECT_BYTES: usize = 640;

/// Returns about how many bytes a copy of the value allocates.
pub fn memory_bytes(value: &Value) -> usize {
    VALUE_BYTES
        + match value {
            Value::String(text) => text.len(),
            Value::Array(items) => items.iter().map(memory_bytes).sum(),
            Value::Object(members) if !members.is_empty() => {
                let members = members.iter().map(|(name, value)| name.len() + memory_bytes(value));
                OBJECT_BYTES + members.sum::<usize>()
            }
            _ => 0,
        }
}

/// Returns the number of nested arrays and objects on the longest path into a value.
pub fn depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
        Value::Object(object) => 1 + object.values().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}

/// Returns how many objects of a JSON text count towards [`OBJECTS_MAX`], without parsing it. The
/// decoder of a body does not count the objects in JSON that a string or protobuf field holds.
pub fn count_objects(json: &[u8]) -> usize {
    let (mut count, mut is_text, mut last_two) = (0, false, [0; 2]);
    let mut bytes = json.iter().copied();
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_text = !is_text,
            b'\\' => _ = bytes.next(),
            _ if is_text || byte.is_ascii_whitespace() => continue,
            b'{' => count += 1,
            b'}' if last_two == *b":{" => count -= 1,
            _ => {}
        }
        last_two = [last_two[1], byte];
    }
    count
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decode::{self, Limits};

    #[test]
    fn objects_in_text_are_counted_as_the_decoder_counts_them() {
        for json in [
            r#"{"a": { }, "b": [{}, { }, [{}]], "c": {"d": {}}}"#,
            r#"[{"{": "{\"{"}, "\\", {":": ":"}, ":", {}]"#,
            r#"{"a": {"b": {"c": 1}}}"#,
        ] {
            let count = count_objects(json.as_bytes());
            let fits = |objects_max| {
                decode::json(json.as_bytes(), Limits { objects_max, ..Limits::default() }).is_ok()
            };
            assert!(fits(count) && !fits(count - 1), "{json}: {count}");
        }
    }
}
