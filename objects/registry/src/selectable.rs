//! Extracts the fields of an object that field selectors can match.
//!
//! Invariant: the result includes every supported field of a kind other than name and namespace, so
//! that an absent field equals the empty string.

use schema::Value;

/// The selectable fields of an object, with their values.
pub type Fields = Vec<(&'static str, String)>;

/// The field that selects objects by name.
pub const NAME_FIELD: &str = "metadata.name";

/// The field that selects objects by namespace.
pub const NAMESPACE_FIELD: &str = "metadata.namespace";

/// Returns the scalar at a dot-separated path, as the string that a selector compares.
pub fn scalar(object: &Value, path: &str) -> String {
    let found = path.split('.').fold(object, |at, field| &at[field]);
    match found {
        Value::String(scalar) => scalar.clone(),
        Value::Bool(flag) => flag.to_string(),
        Value::Number(number) => number.to_string(),
        _ => String::new(),
    }
}

/// Returns each path with the scalar at that path.
pub fn scalars(object: &Value, paths: &[&'static str]) -> Fields {
    paths.iter().map(|path| (*path, scalar(object, path))).collect()
}

/// Returns a path and the scalar at that path, using `absent` if the value is missing or empty.
pub fn scalar_or_absent(
    object: &Value,
    path: &'static str,
    absent: &str,
) -> (&'static str, String) {
    let scalar = scalar(object, path);
    (path, if scalar.is_empty() { absent.to_owned() } else { scalar })
}
