//! Checks the form of `x-kubernetes-validations`. The expressions are compiled later, if the schema
//! is valid.

use std::cell::LazyCell;

use serde_json::Map;

use super::{list, members, text};
use crate::Value;
use crate::structural::faults::Faults;
use crate::structural::{Fault, SchemaPath, StructuralSchema};

const REASONS: [&str; 4] =
    ["FieldValueDuplicate", "FieldValueForbidden", "FieldValueInvalid", "FieldValueRequired"];

pub(super) fn check(at: &SchemaPath<'_>, map: &Map<String, Value>, faults: &mut Faults) {
    let all = at.field("x-kubernetes-validations");
    let schema = LazyCell::new(|| StructuralSchema::read_keywords(map).ok());
    let lacks = |path: &str| (*schema).as_ref().is_some_and(|it| it.find_type(path, true).is_err());
    for (index, rule) in list(map, "x-kubernetes-validations").iter().enumerate() {
        check_rule(&all.index(index), members(rule), &lacks, faults);
    }
}

fn check_rule(
    at: &SchemaPath<'_>,
    rule: &Map<String, Value>,
    schema_lacks: &dyn Fn(&str) -> bool,
    faults: &mut Faults,
) {
    if faults.is_full() {
        return;
    }
    let has_lines = |text: &str| text.contains(['\n', '\r']);
    let (expression, message) = (text(rule, "rule").trim(), text(rule, "message"));
    let place = at.field("message");
    if expression.is_empty() {
        faults.push(Fault::required(&at.field("rule"), "rule is not specified"));
    } else if !message.is_empty() && message.trim().is_empty() {
        faults.push(Fault::invalid(&place, message, "must be non-empty if specified"));
    } else if has_lines(message.trim()) {
        faults.push(Fault::invalid(&place, message, "must not contain line breaks"));
    } else if has_lines(expression) && message.trim().is_empty() {
        let detail = "message must be specified if rule contains line breaks";
        faults.push(Fault::required(&place, detail));
    }
    let by_expression = text(rule, "messageExpression");
    if !by_expression.is_empty() && by_expression.trim().is_empty() {
        let detail = "messageExpression must be non-empty if specified";
        faults.push(Fault::required(&at.field("messageExpression"), detail));
    }
    if let Some(reason) = rule.get("reason").filter(|it| !REASONS.iter().any(|known| *it == known))
    {
        faults.push(Fault::unsupported(&at.field("reason"), reason.clone(), REASONS));
    }
    let (place, path) = (at.field("fieldPath"), text(rule, "fieldPath"));
    if path.is_empty() {
        return;
    }
    if path.trim().is_empty() {
        faults.push(Fault::invalid(&place, path, "must be non-empty if specified"));
    }
    if has_lines(path) {
        faults.push(Fault::invalid(&place, path, "must not contain line breaks"));
    }
    if schema_lacks(path) {
        faults.push(Fault::invalid(&place, path, "must be a valid path"));
    }
}
