//! Validation of pod counts in workload specs and statuses: numbers, percentages, and counts that
//! are a subset of all replicas.

use api_base::status::FieldErrors;
use api_base::validation::at::At;
use api_base::validation::checks;
use values::formats;

pub(crate) const EXCEEDS_REPLICAS: &str = "cannot be greater than status.replicas";

/// Validates that the given counts in a status are not negative.
pub(crate) fn validate_counts(status: &At, fields: &[&'static str], errors: &mut FieldErrors) {
    for field in fields {
        checks::non_negative(&status.at(field), errors);
    }
}

/// Validates that none of the given counts exceeds `replicas`, and that `availableReplicas` does
/// not exceed `readyReplicas`.
pub(crate) fn validate_replica_subsets(
    status: &At,
    parts: &[&'static str],
    errors: &mut FieldErrors,
) {
    let all = status.at("replicas").int();
    for part in parts {
        if status.at(part).int() > all {
            status.at(part).invalid_as(errors, status.at(part).int(), EXCEEDS_REPLICAS);
        }
    }
    let available = status.at("availableReplicas");
    if available.int() > status.at("readyReplicas").int() {
        available.invalid_as(errors, available.int(), "cannot be greater than readyReplicas");
    }
}

/// Validates that `collisionCount` does not decrease.
pub(crate) fn validate_collision_count(new: &At, old: &At, errors: &mut FieldErrors) {
    let (new, old) = (new.at("collisionCount"), old.at("collisionCount"));
    if old.is_set() && new.int() < old.int() {
        new.invalid_as(errors, new.int(), "cannot be decremented");
    }
}

/// Validates a non-negative number of pods or a percentage.
pub(crate) fn validate_count_or_percent(at: &At, errors: &mut FieldErrors) {
    if at.value.is_string() {
        checks::format(at, errors, formats::percent);
    } else {
        checks::non_negative(at, errors);
    }
}

/// Parses a percentage string such as `25%`. Returns `None` for any other value.
fn parse_percent(at: &At) -> Option<i64> {
    let digits = at.text().strip_suffix('%')?;
    digits.bytes().all(|byte| byte.is_ascii_digit()).then(|| digits.parse().unwrap_or(i64::MAX))
}

pub(crate) fn validate_at_most_100_percent(at: &At, errors: &mut FieldErrors) {
    if parse_percent(at).is_some_and(|percent| percent > 100) {
        at.invalid(errors, "must not be greater than 100%");
    }
}

/// Returns the number or the percentage. A string that is not a percentage counts as zero.
pub(crate) fn int_or_percent_value(at: &At) -> i64 {
    if at.value.is_string() { parse_percent(at).unwrap_or(0) } else { at.int() }
}
