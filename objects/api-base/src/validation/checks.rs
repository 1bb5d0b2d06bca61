//! Validation checks that many kinds share: required fields, formats, ranges, enumerations and
//! immutability.
//!
//! Each check inspects one field and appends its errors. Must not know: any kind.

use std::collections::HashSet;

use schema::Value;
use values::formats::{self, Format};

use super::at::At;
use crate::status::{BadValue, FieldErrors};

/// The message for a negative number.
pub const NEGATIVE: &str = "must be greater than or equal to 0";

/// The message for a change to an immutable field.
pub const IMMUTABLE: &str = "field is immutable";

/// Checks that a string has the given format. An absent field is checked as the empty string.
pub fn format(at: &At, errors: &mut FieldErrors, rule: Format) {
    for fault in rule(at.text()) {
        at.invalid_as(errors, at.text(), fault);
    }
}

/// Checks that a string is set and has the given format.
pub fn required_format(at: &At, errors: &mut FieldErrors, rule: Format) {
    if required(at, errors) {
        format(at, errors, rule);
    }
}

/// Checks that a string has the given format, unless it is absent or empty.
pub fn optional_format(at: &At, errors: &mut FieldErrors, rule: Format) {
    if !at.is_empty() {
        format(at, errors, rule);
    }
}

/// Checks that a field is set to a non-zero value, and returns whether it is.
pub fn required(at: &At, errors: &mut FieldErrors) -> bool {
    if at.is_empty() {
        at.required(errors, "");
    }
    !at.is_empty()
}

/// Checks that a string is in `allowed`. An absent field counts as the empty string.
pub fn one_of(at: &At, errors: &mut FieldErrors, allowed: &[&str]) {
    if !allowed.contains(&at.text()) {
        at.not_supported(errors, allowed);
    }
}

/// Checks that a string is in `allowed`, unless it is absent or empty.
pub fn optional_one_of(at: &At, errors: &mut FieldErrors, allowed: &[&str]) {
    if !at.is_empty() {
        one_of(at, errors, allowed);
    }
}

/// Checks that a string has the given format, unless it is absent. The empty string is checked too.
pub fn format_if_set(at: &At, errors: &mut FieldErrors, rule: Format) {
    if at.is_set() {
        format(at, errors, rule);
    }
}

/// Checks that a string is set and has the form `example.com/path`.
pub fn domain_prefixed_path(at: &At, errors: &mut FieldErrors) {
    const PATH: &str = r"[A-Za-z0-9/\-._~%!$&'()*+,;=:]+";
    if !required(at, errors) {
        return;
    }
    let (host, path) = at.text().split_once('/').unwrap_or_default();
    if host.is_empty() || path.is_empty() {
        return at.invalid(errors, "must be a domain-prefixed path (such as \"acme.io/foo\")");
    }
    for fault in formats::dns_subdomain(host) {
        at.invalid_as(errors, host, fault);
    }
    if !path.bytes().all(|it| it.is_ascii_alphanumeric() || b"/-._~%!$&'()*+,;=:".contains(&it)) {
        at.invalid_as(errors, path, formats::mismatch("Invalid path", PATH, &[]));
    }
}

/// Checks that a string is in `allowed`, unless it is absent. An empty string is checked.
pub fn one_of_if_set(at: &At, errors: &mut FieldErrors, allowed: &[&str]) {
    if at.is_set() {
        one_of(at, errors, allowed);
    }
}

/// Checks that a string is set and is in `allowed`.
pub fn required_one_of(at: &At, errors: &mut FieldErrors, allowed: &[&str]) {
    if required(at, errors) {
        one_of(at, errors, allowed);
    }
}

/// Checks that a number is not negative.
pub fn non_negative(at: &At, errors: &mut FieldErrors) {
    if at.int() < 0 {
        at.invalid(errors, NEGATIVE);
    }
}

/// Checks that a number is greater than zero.
pub fn positive(at: &At, errors: &mut FieldErrors) {
    if at.int() <= 0 {
        at.invalid_as(errors, at.int(), "must be greater than zero");
    }
}

/// Checks that a number is between `min` and `max`, inclusive. An absent field counts as 0.
pub fn in_range(at: &At, errors: &mut FieldErrors, min: i64, max: i64) {
    if !(min..=max).contains(&at.int()) {
        at.invalid_as(errors, at.int(), format!("must be between {min} and {max}, inclusive"));
    }
}

/// Checks that a number is a valid port.
pub fn port_number(at: &At, errors: &mut FieldErrors) {
    in_range(at, errors, 1, 65535);
}

/// Checks that a value is a valid port number or port name.
pub fn port_number_or_name(at: &At, errors: &mut FieldErrors) {
    if at.value.is_string() {
        format(at, errors, formats::port_name);
    } else {
        port_number(at, errors);
    }
}

/// Checks that an update does not change the field.
pub fn immutable(new: &At, old: &At, errors: &mut FieldErrors) {
    if new.value != old.value {
        new.invalid(errors, IMMUTABLE);
    }
}

/// Checks that an update does not change a string. The error shows an absent value as the empty
/// string, as Go does.
pub fn immutable_text(new: &At, old: &At, errors: &mut FieldErrors) {
    if new.value != old.value {
        new.invalid_as(errors, new.text(), IMMUTABLE);
    }
}

/// Checks that an update does not change the field, without showing the new value in the error.
///
/// Compat: kinds whose validation Kubernetes generates show null.
pub fn immutable_without_value(new: &At, old: &At, errors: &mut FieldErrors) {
    if new.value != old.value {
        new.invalid_as(errors, Value::Null, IMMUTABLE);
    }
}

/// Checks that the non-empty strings are unique. Calls `report` with the index of each repetition.
pub fn unique<'v>(
    texts: impl Iterator<Item = &'v str>,
    errors: &mut FieldErrors,
    report: impl Fn(usize, &mut FieldErrors, &str),
) {
    let mut seen = HashSet::new();
    for (index, text) in texts.enumerate() {
        if !text.is_empty() && !seen.insert(text) {
            report(index, errors, text);
        }
    }
}

/// Checks the format of every label key and value. Errors are reported on the whole map.
pub fn labels(at: &At, errors: &mut FieldErrors) {
    for (key, value) in at.entries() {
        for fault in formats::qualified_name(key) {
            at.invalid_as(errors, key, fault);
        }
        for fault in formats::label_value(value.text()) {
            at.invalid_as(errors, value.text(), fault);
        }
    }
}

/// Formats a label selector for an error message. Compat: the fields are in the order of the Go
/// struct.
pub fn format_selector(selector: &At) -> BadValue {
    let fields = ["matchLabels", "matchExpressions"].into_iter().filter(|name| selector.has(name));
    let fields: Vec<String> =
        fields.map(|name| format!("\"{name}\":{}", selector.at(name).value)).collect();
    BadValue::Raw(format!("{{{}}}", fields.join(",")))
}

/// Validates a label selector.
pub fn label_selector(at: &At, errors: &mut FieldErrors) {
    labels(&at.at("matchLabels"), errors);
    for expression in at.at("matchExpressions").items() {
        if !requirement_values(&expression, errors) {
            let operator = expression.at("operator");
            operator.invalid_as(errors, operator.text(), "not a valid selector operator");
        }
        requirement_labels(&expression, errors);
    }
}

/// Validates that a selector's requirement has values exactly if its operator needs them. Returns
/// whether the operator is one of `In`, `NotIn`, `Exists` and `DoesNotExist`.
pub fn requirement_values(requirement: &At, errors: &mut FieldErrors) -> bool {
    let values = requirement.at("values");
    match requirement.text_of("operator") {
        "In" | "NotIn" if values.is_empty() => {
            values.required(errors, "must be specified when `operator` is 'In' or 'NotIn'");
        }
        "Exists" | "DoesNotExist" if !values.is_empty() => values.forbidden(
            errors,
            "may not be specified when `operator` is 'Exists' or 'DoesNotExist'",
        ),
        "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
        _ => return false,
    }
    true
}

/// Validates that the key and the values of a selector's requirement are those of labels.
pub fn requirement_labels(requirement: &At, errors: &mut FieldErrors) {
    format(&requirement.at("key"), errors, formats::qualified_name);
    for value in requirement.at("values").items() {
        format(&value, errors, formats::label_value);
    }
}
