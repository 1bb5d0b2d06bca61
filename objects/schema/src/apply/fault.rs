//! Why an object cannot be applied: in the words of the library that Kubernetes asks.
//!
//! Invariant: an object without a fault can be merged.

use super::element;
use super::layout::{Layout, LayoutForm, Scalar};
use crate::Value;
use crate::patch::{go_text, go_type};

/// What is wrong with an applied object; `None` if nothing is.
pub fn fault(layout: Layout<'_>, value: &Value) -> Option<String> {
    let mut faults = Vec::new();
    check(layout, value, "", &mut faults);
    match faults.as_slice() {
        [] => None,
        [one] => Some(one.clone()),
        several => Some(format!("errors:\n  {}", several.join("\n  "))),
    }
}

fn say(path: &str, what: &str, faults: &mut Vec<String>) {
    faults.push(if path.is_empty() { what.to_owned() } else { format!("{path}: {what}") });
}

fn check(layout: Layout<'_>, value: &Value, path: &str, faults: &mut Vec<String>) {
    if value.is_null() {
        return;
    }
    let expected = |what: &str| Some(format!("expected {what}, got &{{{}}}", go_text(value)));
    let wrong = match (layout.scalar(), value) {
        (Some(scalar), value) => wrong_scalar(scalar, value),
        (None, Value::Object(members)) if !layout.is_list() => {
            return check_members(layout, members, path, faults);
        }
        (None, Value::Array(items)) if !layout.is_map() => {
            return check_items(layout, value, items, path, faults);
        }
        (None, _) if layout.is_map() => expected("map"),
        (None, _) if layout.is_list() => expected("list"),
        _ => None,
    };
    if let Some(wrong) = wrong {
        say(path, &wrong, faults);
    }
}

/// Compat: each sort of scalar prints in its own way what is there instead.
fn wrong_scalar(scalar: Scalar, value: &Value) -> Option<String> {
    let is_scalar = value.is_number() || value.is_string() || value.is_boolean();
    match scalar {
        Scalar::Text if !value.is_string() => Some(format!(
            "expected string, got &value.valueUnstructured{{Value:{}}}",
            go_syntax(value)
        )),
        Scalar::Number if !value.is_number() => {
            Some(format!("expected numeric (int or float), got {}", go_type(value)))
        }
        Scalar::Bool if !value.is_boolean() => {
            Some(format!("expected boolean, got &{{{}}}", go_text(value)))
        }
        Scalar::Any if !is_scalar => {
            Some(format!("expected any scalar, got &{{{}}}", go_text(value)))
        }
        _ => None,
    }
}

fn check_members(
    layout: Layout<'_>,
    members: &serde_json::Map<String, Value>,
    path: &str,
    faults: &mut Vec<String>,
) {
    for (name, value) in members {
        let path = format!("{path}.{name}");
        match layout.member(name) {
            Some((inside, _)) => check(inside, value, &path, faults),
            None => return say(&path, "field not declared in schema", faults),
        }
    }
}

fn check_items(
    layout: Layout<'_>,
    list: &Value,
    items: &[Value],
    path: &str,
    faults: &mut Vec<String>,
) {
    let form = layout.form(list);
    let mut seen = std::collections::HashSet::new();
    for (index, item) in items.iter().enumerate() {
        let place = match form {
            LayoutForm::Whole | LayoutForm::Members => format!("[{index}]"),
            form => match element::of(layout, form, item) {
                Ok(name) => {
                    let place = element::in_path(&name);
                    if !seen.insert(name) {
                        say(path, &format!("duplicate entries for key {place}"), faults);
                    }
                    place
                }
                Err(why) => return say(path, &format!("element {index}: {why}"), faults),
            },
        };
        check(layout.element(), item, &format!("{path}{place}"), faults);
    }
}

/// A value as Go's `%#v` prints it.
fn go_syntax(value: &Value) -> String {
    match value {
        Value::Null => "interface {}(nil)".to_owned(),
        Value::String(text) => values::quote::quoted(text),
        Value::Array(items) => {
            let items: Vec<String> = items.iter().map(go_syntax).collect();
            format!("[]interface {{}}{{{}}}", items.join(", "))
        }
        Value::Object(members) => {
            let member = |(name, value): (&String, &Value)| {
                format!("{}:{}", values::quote::quoted(name), go_syntax(value))
            };
            let members: Vec<String> = members.iter().map(member).collect();
            format!("map[string]interface {{}}{{{}}}", members.join(", "))
        }
        scalar => go_text(scalar),
    }
}
