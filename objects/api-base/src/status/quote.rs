//! Strings and values as Go prints them in messages: `%q`, and `encoding/json` with its HTML
//! escapes.

use serde_json::Value;
pub use values::quote::quoted;

/// Formats a value as Go's `encoding/json` does: compact, with `<`, `>`, `&` escaped.
pub fn json_html(value: &Value) -> String {
    values::quote::html_safe(&value.to_string())
}
