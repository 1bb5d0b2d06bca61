//! Validates an applied object, with the error messages of `structured-merge-diff`, the library
//! that Kubernetes uses.
//!
//! Invariant: an object that passes validation can be merged.

use super::element;
use super::layout::{Layout, LayoutForm, Scalar};
use crate::Value;
use crate::decode::FINDINGS_BYTES_MAX;
use crate::patch::{go_text, go_type};

/// Validates an applied object. Returns the error message, or `None` if the object is valid.
pub fn validation_error(layout: Layout<'_>, value: &Value) -> Option<String> {
    let mut search = FaultSearch::default();
    check(layout, value, &mut search);
    match search.faults.as_slice() {
        [] => None,
        [one] => Some(one.clone()),
        several => Some(format!("errors:\n  {}", several.join("\n  "))),
    }
}

#[derive(Default)]
struct FaultSearch {
    /// The path of the value that is being checked.
    path: String,
    faults: Vec<String>,
    fault_bytes: usize,
}

impl FaultSearch {
    fn report(&mut self, reason: &str) {
        if self.fault_bytes > FINDINGS_BYTES_MAX {
            return;
        }
        let path = &self.path;
        self.fault_bytes += path.len() + reason.len();
        self.faults.push(if path.is_empty() {
            reason.to_owned()
        } else {
            format!("{path}: {reason}")
        });
    }

    /// Runs `visit` with `step` appended to the path.
    fn below(&mut self, step: &[&str], visit: impl FnOnce(&mut Self)) {
        let length = self.path.len();
        self.path.extend(step.iter().copied());
        visit(self);
        self.path.truncate(length);
    }
}

fn check(layout: Layout<'_>, value: &Value, search: &mut FaultSearch) {
    if value.is_null() {
        return;
    }
    let expected = |what: &str| Some(format!("expected {what}, got &{{{}}}", go_text(value)));
    let wrong = match (layout.scalar(), value) {
        (Some(scalar), value) => wrong_scalar(scalar, value),
        (None, Value::Object(members)) if !layout.is_list() => {
            return check_members(layout, members, search);
        }
        (None, Value::Array(items)) if !layout.is_map() => {
            return check_items(layout, value, items, search);
        }
        (None, _) if layout.is_map() => expected("map"),
        (None, _) if layout.is_list() => expected("list"),
        _ => None,
    };
    if let Some(wrong) = wrong {
        search.report(&wrong);
    }
}

/// Returns the error for a value that is not of the expected scalar type. Compat: the message
/// prints the actual value differently for each expected type.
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
    search: &mut FaultSearch,
) {
    for (name, value) in members {
        let step = [".", name];
        let Some((inside, _)) = layout.member(name) else {
            return search.below(&step, |search| search.report("field not declared in schema"));
        };
        search.below(&step, |search| check(inside, value, search));
    }
}

fn check_items(layout: Layout<'_>, list: &Value, items: &[Value], search: &mut FaultSearch) {
    let form = layout.form(list);
    let mut seen = std::collections::HashSet::new();
    for (index, item) in items.iter().enumerate() {
        let place = match form {
            LayoutForm::Whole | LayoutForm::Members => format!("[{index}]"),
            form => match element::item_name(layout, form, item) {
                Ok(name) => {
                    let place = element::in_path(&name);
                    if !seen.insert(name) {
                        search.report(&format!("duplicate entries for key {place}"));
                    }
                    place
                }
                Err(reason) => return search.report(&format!("element {index}: {reason}")),
            },
        };
        search.below(&[&place], |search| check(layout.element(), item, search));
    }
}

/// Formats a value as Go's `%#v` does.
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
