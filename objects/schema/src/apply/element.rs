//! The names of fields in a field set: `f:` plus a member's name, `k:` plus the keys of a list
//! element, `v:` plus a scalar, and `i:` plus a list index.
//!
//! Invariant: each field has exactly one name. JSON within names is written as Go writes it, with
//! sorted keys.

use serde_json::Map;
use values::quote::{html_safe, quoted};

use super::layout::{Layout, LayoutForm};
use crate::Value;
use crate::size::{OBJECTS_MAX, count_objects};

/// A list element that cannot be distinguished from the others.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct UnnamedElement(pub(super) String);

/// Returns the field name for an object member.
pub(super) fn member(name: &str) -> String {
    let mut text = String::with_capacity(name.len() + 2);
    text.push_str("f:");
    text.push_str(name);
    text
}

/// Returns the field name for a list element.
pub(super) fn item_name(
    list: Layout<'_>,
    form: LayoutForm<'_>,
    item: &Value,
) -> Result<String, UnnamedElement> {
    match form {
        LayoutForm::Keyed(keys) => keyed(list.element(), keys, item),
        _ => scalar(item),
    }
}

fn scalar(item: &Value) -> Result<String, UnnamedElement> {
    let reason = match item {
        Value::Object(_) => "associative list without keys has an element that's a map type",
        Value::Array(_) => "not supported: associative list with lists as elements",
        Value::Null => "associative list without keys has an element that's an explicit null",
        item => return Ok(json_name("v:", item)),
    };
    Err(UnnamedElement(reason.to_owned()))
}

fn keyed(
    element: Layout<'_>,
    keys: &[crate::types::Name],
    item: &Value,
) -> Result<String, UnnamedElement> {
    let Value::Object(members) = item else {
        let what = if item.is_null() { "a null element" } else { "non-map elements" };
        return Err(UnnamedElement(format!("associative list with keys may not have {what}")));
    };
    let mut named = Map::new();
    for key in keys {
        if let Some(value) = members.get(key.as_str()) {
            named.insert(key.to_string(), value.clone());
        } else if let Some(default) = element.default_of(key) {
            named.insert(key.to_string(), default.into_owned());
        }
    }
    if named.is_empty() {
        let keys: Vec<String> = keys.iter().map(|key| quoted(key)).collect();
        return Err(UnnamedElement(format!(
            "associative list with keys has an element that omits all key fields [{}] (and \
             doesn't have default values for any key fields)",
            keys.join(" ")
        )));
    }
    Ok(json_name("k:", &Value::Object(named)))
}

/// Returns the prefix followed by the value as JSON. Compat: escapes HTML characters as Go does, so
/// that an element has the same name in Engram and in Kubernetes.
fn json_name(prefix: &str, value: &Value) -> String {
    let json = value.to_string();
    // Most names have nothing to escape.
    if json.bytes().any(|byte| matches!(byte, b'<' | b'>' | b'&' | 0xe2)) {
        return format!("{prefix}{}", html_safe(&json));
    }
    let mut text = String::with_capacity(prefix.len() + json.len());
    text.push_str(prefix);
    text.push_str(&json);
    text
}

/// The reason why a value is not a set of fields in the format `FieldsV1`.
#[derive(Debug, thiserror::Error)]
pub enum FieldSetError {
    /// A set is not a JSON object.
    #[error("fields must be an object")]
    NotAnObject,
    /// A name has no prefix, such as `f:`.
    #[error("missing colon: {0}")]
    MissingPrefix(String),
    /// The keys after `k:` are not a JSON object.
    #[error("keys must be an object: {0}")]
    InvalidKeys(String),
    /// The text after `k:` or `v:` is not JSON.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    /// The JSON after `k:` or `v:` has more objects than a request may have.
    #[error("a field name has more than {OBJECTS_MAX} objects")]
    TooManyObjects,
    /// The text after `i:` is not an integer.
    #[error(transparent)]
    Index(#[from] std::num::ParseIntError),
}

/// Converts a field name that another program wrote to the canonical form. Returns `None` if its
/// prefix is unknown.
///
/// *Errors*: the name is malformed.
pub(super) fn canonical(name: &str) -> Result<Option<String>, FieldSetError> {
    let Some((prefix, rest)) = name.split_at_checked(2).filter(|(prefix, _)| prefix.ends_with(':'))
    else {
        return Err(FieldSetError::MissingPrefix(name.to_owned()));
    };
    let json = || serde_json::from_str::<Value>(rest);
    match prefix {
        "f:" => Ok(Some(name.to_owned())),
        "v:" | "k:" if count_objects(rest.as_bytes()) > OBJECTS_MAX => {
            Err(FieldSetError::TooManyObjects)
        }
        "v:" => Ok(Some(json_name("v:", &json()?))),
        "k:" => match json()? {
            keys @ Value::Object(_) => Ok(Some(json_name("k:", &keys))),
            _ => Err(FieldSetError::InvalidKeys(name.to_owned())),
        },
        "i:" => Ok(Some(format!("i:{}", rest.parse::<i64>()?))),
        _ => Ok(None),
    }
}

/// Formats a field name as a path segment: `.spec`, `[name="c"]`, `[="v"]`, `[3]`.
pub(super) fn in_path(name: &str) -> String {
    let (prefix, rest) = name.split_at_checked(2).unwrap_or(("", name));
    let json = || serde_json::from_str::<Value>(rest).unwrap_or_default();
    match prefix {
        "k:" => {
            let keys = json();
            let keys = keys.as_object().into_iter().flatten();
            let parts: Vec<String> =
                keys.map(|(key, value)| format!("{key}={}", go_value(value))).collect();
            format!("[{}]", parts.join(","))
        }
        "v:" => format!("[={}]", go_value(&json())),
        "i:" => format!("[{rest}]"),
        _ => format!(".{rest}"),
    }
}

fn go_value(value: &Value) -> String {
    match value {
        Value::String(text) => quoted(text),
        Value::Array(items) => {
            format!("[{}]", items.iter().map(go_value).collect::<Vec<_>>().join(","))
        }
        Value::Object(members) => {
            members.iter().map(|(name, value)| format!("{name}={}", go_value(value))).collect()
        }
        other => other.to_string(),
    }
}
