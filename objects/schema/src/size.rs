//! Estimates the memory of value trees, so that steps which copy values can keep to a budget.

use crate::Value;

/// The maximum number of JSON objects in one request body. Five bytes of JSON can allocate an
/// object of `OBJECT_BYTES`. A stored value of etcd's default size limit reaches this number only
/// if its objects average fewer than 12 bytes.
pub const OBJECTS_MAX: usize = 1 << 17;

/// The memory of one value without its contents, in bytes.
pub(crate) const VALUE_BYTES: usize = size_of::<Value>();

/// The memory of the first node of a map, which holds up to 11 members, in bytes.
const OBJECT_BYTES: usize = 640;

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
