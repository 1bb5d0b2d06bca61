//! Formats a struct for an error message, as kube-apiserver prints its internal Go type.
//!
//! Compat: an internal type prints all of its fields under their Go names, but the types of
//! `meta/v1` print as they do in the API. The output is exact only if the internal type has the
//! same fields as the served type; that is not true of pod specs, for example.

use schema::Value;
use schema::types::{Schema, Shape, Type};

use super::at::At;
use super::checks::IMMUTABLE;
use crate::status::{BadValue, FieldErrors};

/// Formats a value, or a list of values, of a built-in type such as `core/v1.Toleration`.
pub fn format(value: &Value, type_name: &str) -> BadValue {
    let id = Schema::builtin().named(type_name);
    debug_assert!(id.is_some(), "the schema has no type {type_name}");
    let Some(id) = id else { return value.into() };
    let mut text = String::new();
    write_value(value, &Shape::Object(id), &mut text);
    BadValue::Raw(text)
}

/// Checks that an update does not change a field of the given type.
pub fn immutable(new: &At, old: &At, type_name: &str, errors: &mut FieldErrors) {
    if new.value != old.value {
        new.invalid_as(errors, format(new.value, type_name), IMMUTABLE);
    }
}

fn write_value(value: &Value, shape: &Shape, text: &mut String) {
    match (value, shape) {
        (Value::Array(items), _) => {
            text.push('[');
            for (index, item) in items.iter().enumerate() {
                text.push_str(if index == 0 { "" } else { "," });
                write_value(item, shape.element().unwrap_or(shape), text);
            }
            text.push(']');
        }
        (Value::Object(_), Shape::Object(id)) => {
            write_struct(value, Schema::builtin().get(*id), text)
        }
        _ => text.push_str(&value.to_string()),
    }
}

fn write_struct(value: &Value, owner: &Type, text: &mut String) {
    let is_internal = !owner.name.starts_with("meta/");
    let fields = owner.fields.iter().map(|field| (field, &value[field.json.as_str()]));
    let fields = fields.filter(|(_, value)| is_internal || !value.is_null());
    text.push('{');
    for (index, (field, value)) in fields.enumerate() {
        let name = if is_internal { spell_in_go(&field.json) } else { field.json.to_string() };
        text.push_str(&format!("{}\"{name}\":", if index == 0 { "" } else { "," }));
        match (value.is_null() && !field.pointer, &field.shape) {
            (true, Shape::String) => text.push_str("\"\""),
            (true, Shape::Bool) => text.push_str("false"),
            (true, Shape::Int32 | Shape::Int64) => text.push('0'),
            (_, shape) => write_value(value, shape, text),
        }
    }
    text.push('}');
}

/// Returns the Go name of a field, in which the first letter or acronym is in upper case.
fn spell_in_go(json: &str) -> String {
    let acronym =
        ["api", "gmsa", "seL", "uid"].into_iter().find(|acronym| json.starts_with(acronym));
    let (head, rest) = json.split_at_checked(acronym.map_or(1, str::len)).unwrap_or_default();
    head.to_ascii_uppercase() + rest
}
