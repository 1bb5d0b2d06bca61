//! Formats structs of `resource.k8s.io/v1` for error messages, as Go marshals them.
//!
//! Compat: declared rules show the served type, whereas handwritten rules show the internal type.

use api_base::status::{BadValue, json_html};
use schema::Value;
use schema::types::{Schema, Shape};

/// Formats a value of the named type as JSON, with its fields in the order of the struct.
pub(super) fn format_versioned(type_name: &str, value: &Value) -> BadValue {
    match Schema::builtin().named(&format!("resource/v1.{type_name}")) {
        Some(id) => BadValue::Raw(format_value(&Shape::Object(id), value)),
        None => value.into(),
    }
}

fn format_value(shape: &Shape, value: &Value) -> String {
    match (shape, value) {
        (Shape::Object(id), Value::Object(members)) => {
            let members = Schema::builtin().get(*id).fields.iter().filter_map(|field| {
                let member = members.get(field.json.as_str())?;
                Some(format!("\"{}\":{}", field.json, format_value(&field.shape, member)))
            });
            format!("{{{}}}", members.collect::<Vec<_>>().join(","))
        }
        (Shape::List(element), Value::Array(items)) => {
            let items = items.iter().map(|item| format_value(element, item));
            format!("[{}]", items.collect::<Vec<_>>().join(","))
        }
        _ => json_html(value),
    }
}
