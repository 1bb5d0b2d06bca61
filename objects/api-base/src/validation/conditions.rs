//! Validates standard conditions (`meta/v1.Condition`), for the kinds where Kubernetes enforces
//! that form.
//!
//! *Source*: `ValidateConditions` of apimachinery.

use std::collections::HashSet;

use values::formats;

use super::at::At;
use super::checks;
use crate::status::FieldErrors;

/// The maximum length of a condition's reason. *Units*: bytes.
const REASON_MAX: usize = 1024;
/// The maximum length of a condition's message. *Units*: bytes.
const MESSAGE_MAX: usize = 32 * 1024;

/// Validates each condition of a list, and checks that no type repeats.
pub fn conditions(list: &At, errors: &mut FieldErrors) {
    let mut seen = HashSet::new();
    for condition in list.items() {
        let kind = condition.text_of("type");
        if !seen.insert(kind) {
            condition.duplicate_as(errors, kind);
        }
        self::condition(&condition, errors);
    }
}

fn condition(condition: &At, errors: &mut FieldErrors) {
    let kind = condition.at("type");
    if kind.is_empty() {
        kind.required(errors, "is required");
    } else {
        checks::format(&kind, errors, formats::qualified_name);
    }
    checks::required_one_of(&condition.at("status"), errors, &["False", "True", "Unknown"]);
    let generation = condition.at("observedGeneration");
    if generation.int() < 0 {
        generation.invalid(errors, "must be greater than or equal to zero");
    }
    checks::required(&condition.at("lastTransitionTime"), errors);
    let reason = condition.at("reason");
    if checks::required(&reason, errors) {
        checks::format(&reason, errors, self::reason);
        if reason.text().len() > REASON_MAX {
            reason.too_long(errors, REASON_MAX);
        }
    }
    let message = condition.at("message");
    if message.text().len() > MESSAGE_MAX {
        message.too_long(errors, MESSAGE_MAX);
    }
}

/// Checks the format of a condition's reason.
fn reason(text: &str) -> formats::Faults {
    let bytes = text.as_bytes();
    let may_end = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    let is_reason = bytes.first().is_some_and(u8::is_ascii_alphabetic)
        && bytes.last().is_some_and(may_end)
        && bytes.iter().all(|byte| may_end(byte) || matches!(byte, b',' | b':'));
    if is_reason {
        return Vec::new();
    }
    let message = "a condition reason must start with alphabetic character, optionally followed by a \
                 string of alphanumeric characters or '_,:', and must end with an alphanumeric \
                 character or '_'";
    let examples = ["my_name", "MY_NAME", "MyName", "ReasonA,ReasonB", "ReasonA:ReasonB"];
    vec![formats::mismatch(message, "[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?", &examples)]
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn condition_errors_name_the_invalid_field() {
        let good = json!({"type": "Ready", "status": "True", "reason": "A:b",
            "lastTransitionTime": "2026-01-01T00:00:00Z"});
        let faults = |list: serde_json::Value| {
            let mut errors = FieldErrors::new();
            conditions(&At::without_schema(&json!({"c": list})).at("c"), &mut errors);
            errors.aggregate().unwrap_or_default()
        };
        assert_eq!(faults(json!([good])), "");
        assert_eq!(faults(json!([good, good])), "c[1]: Duplicate value: \"Ready\"");
        for (field, value, fault) in [
            ("type", json!(""), "c[0].type: Required value: is required"),
            ("status", json!("yes"), "c[0].status: Unsupported value: \"yes\""),
            ("observedGeneration", json!(-1), "must be greater than or equal to zero"),
            ("lastTransitionTime", json!(null), "c[0].lastTransitionTime: Required value"),
            ("reason", json!("a b"), "a condition reason must start with alphabetic character"),
            ("reason", json!("a".repeat(1025)), "c[0].reason: Too long"),
            ("message", json!("a".repeat(32_769)), "c[0].message: Too long"),
        ] {
            let mut condition = good.clone();
            condition[field] = value;
            let reported = faults(json!([condition]));
            assert!(reported.contains(fault), "{field}: {reported}");
        }
    }
}
