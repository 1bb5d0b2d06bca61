//! The failure and success policies of a Job.

use std::collections::HashSet;

use api_base::status::{BadValue, FieldErrors};
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::edit::{each, fill_zero};
use api_base::validation::go_value;
use schema::Value;
use values::formats;

use super::status::parse_index_ranges;

const RULES_MAX: usize = 20;

/// Sets the defaults of the policies in a Job's spec.
pub(crate) fn default(spec: &mut Value) {
    each(spec, "podFailurePolicy.rules", |rule| {
        each(rule, "onPodConditions", |pattern| fill_zero(pattern, "status", "True"));
    });
}

/// Validates `podFailurePolicy`, if it is set.
pub(super) fn validate_failure_policy(spec: &At, errors: &mut FieldErrors) {
    let rules = spec.at("podFailurePolicy.rules");
    if rules.len() > RULES_MAX {
        rules.too_many(errors, RULES_MAX);
    }
    let pod = spec.at("template.spec");
    let mut containers = pod.at("containers").texts_of("name");
    containers.extend(pod.at("initContainers").texts_of("name"));
    for rule in rules.items() {
        validate_action(&rule.at("action"), spec.has("backoffLimitPerIndex"), errors);
        let codes = rule.at("onExitCodes");
        if codes.is_set() {
            validate_exit_codes(&codes, &containers, errors);
        }
        validate_pod_conditions(&rule.at("onPodConditions"), errors);
        let message = match (codes.is_set(), !rule.at("onPodConditions").is_empty()) {
            (true, true) => "specifying both OnExitCodes and OnPodConditions is not supported",
            (false, false) => "specifying one of OnExitCodes and OnPodConditions is required",
            _ => continue,
        };
        rule.invalid_as(errors, BadValue::Omitted, message);
    }
}

fn validate_action(action: &At, per_index: bool, errors: &mut FieldErrors) {
    match action.text() {
        "" => {
            let message = "valid values: [\"Count\" \"FailIndex\" \"FailJob\" \"Ignore\"]";
            action.required(errors, message);
        }
        "FailIndex" if !per_index => {
            action.invalid(errors, "requires the backoffLimitPerIndex to be set");
        }
        _ => checks::one_of(action, errors, &["Count", "FailIndex", "FailJob", "Ignore"]),
    }
}

fn validate_exit_codes(codes: &At, containers: &HashSet<&str>, errors: &mut FieldErrors) {
    const VALUES_MAX: usize = 255;
    let (operator, container) = (codes.at("operator"), codes.at("containerName"));
    if operator.is_empty() {
        operator.required(errors, "valid values: [\"In\" \"NotIn\"]");
    } else {
        checks::one_of(&operator, errors, &["In", "NotIn"]);
    }
    if container.is_set() && !containers.contains(container.text()) {
        let message = "must be one of the container or initContainer names in the pod template";
        container.invalid(errors, message);
    }
    let values = codes.at("values");
    match values.len() {
        0 => values.invalid(errors, "at least one value is required"),
        count if count > VALUES_MAX => values.too_many(errors, VALUES_MAX),
        _ => {}
    }
    let (mut seen, mut last, mut is_ordered) = (HashSet::new(), i64::MIN, true);
    for value in values.items() {
        if operator.text() == "In" && value.int() == 0 {
            value.invalid_as(errors, 0, "must not be 0 for the In operator");
        }
        if !seen.insert(value.int()) {
            value.duplicate(errors);
        }
        is_ordered &= last <= value.int();
        last = value.int();
    }
    if !is_ordered {
        values.invalid(errors, "must be ordered");
    }
}

fn validate_pod_conditions(patterns: &At, errors: &mut FieldErrors) {
    const PATTERNS_MAX: usize = 20;
    if patterns.len() > PATTERNS_MAX {
        patterns.too_many(errors, PATTERNS_MAX);
    }
    for pattern in patterns.items() {
        checks::format(&pattern.at("type"), errors, formats::qualified_name);
        let status = pattern.at("status");
        if status.is_empty() {
            status.required(errors, "valid values: [\"False\" \"True\" \"Unknown\"]");
        } else {
            checks::one_of(&status, errors, &["False", "True", "Unknown"]);
        }
    }
}

/// Validates `successPolicy`, if it is set.
pub(super) fn validate_success_policy(spec: &At, errors: &mut FieldErrors) {
    let policy = spec.at("successPolicy");
    if !policy.is_set() {
        return;
    }
    if spec.text_of("completionMode") != "Indexed" {
        let formatted = go_value::format(policy.value, "batch/v1.SuccessPolicy");
        return policy.invalid_as(errors, formatted, "requires indexed completion mode");
    }
    let rules = policy.at("rules");
    match rules.len() {
        0 => {
            let message =
                "at least one rules must be specified when the successPolicy is specified";
            rules.required(errors, message);
        }
        count if count > RULES_MAX => rules.too_many(errors, RULES_MAX),
        _ => {}
    }
    for rule in rules.items() {
        validate_success_rule(&rule, spec.at("completions").int(), errors);
    }
}

fn validate_success_rule(rule: &At, completions: i64, errors: &mut FieldErrors) {
    const INDEXES_BYTES_MAX: usize = 64 * 1024;
    let (indexes, count) = (rule.at("succeededIndexes"), rule.at("succeededCount"));
    if !indexes.is_set() && !count.is_set() {
        let message = "at least one of succeededCount or succeededIndexes must be specified";
        rule.required(errors, message);
    }
    let mut total = 0;
    if indexes.text().len() > INDEXES_BYTES_MAX {
        indexes.too_long(errors, INDEXES_BYTES_MAX);
    }
    match parse_index_ranges(indexes.text(), completions) {
        Ok(ranges) => total = ranges.iter().map(|(first, last)| last - first + 1).sum(),
        Err(reason) => {
            let message = format!("error parsing succeededIndexes: {reason}");
            indexes.invalid(errors, message);
        }
    }
    checks::non_negative(&count, errors);
    let must = "must be less than or equal to";
    if count.int() > completions {
        let message = format!("{must} {completions} (the number of specified completions)");
        count.invalid(errors, message);
    }
    if indexes.is_set() && count.int() > total {
        let of = "the number of indexes in the specified succeededIndexes field";
        count.invalid(errors, format!("{must} {total} ({of})"));
    }
}
