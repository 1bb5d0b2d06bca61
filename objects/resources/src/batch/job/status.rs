//! Validates the status of a Job and its transitions.
//!
//! Most rules are checked only when their fields change, so that an invalid status can be corrected
//! step by step.

use std::collections::HashSet;

use api_base::status::{BadValue, FieldErrors};
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::go_value;

/// Validates an update of a Job's status.
pub(super) fn validate(new: &At, old: &At, errors: &mut FieldErrors) {
    let change = StatusChange { status: new.at("status"), old_status: old.at("status") };
    for field in ["active", "succeeded", "failed", "ready", "terminating"] {
        checks::non_negative(&change.status.at(field), errors);
    }
    validate_uncounted_pods(&change.status.at("uncountedTerminatedPods"), errors);
    change.validate_completion(errors);
    change.validate_finished(new, errors);
    change.validate_indexes(new, errors);
    change.validate_no_index_overlap(new, errors);
    change.validate_pod_counts(errors);
    change.validate_success_criteria(new, errors);
    change.validate_no_regression(new, errors);
}

/// Validates `uncountedTerminatedPods`: each pod UID must be non-empty and appear only once.
fn validate_uncounted_pods(pods: &At, errors: &mut FieldErrors) {
    let mut seen = HashSet::new();
    for list in ["succeeded", "failed"] {
        for uid in pods.at(list).items() {
            if uid.is_empty() {
                uid.invalid(errors, "must not be empty");
            } else if !seen.insert(uid.text()) {
                uid.duplicate(errors);
            }
        }
    }
}

struct StatusChange<'p, 'v> {
    status: At<'p, 'v>,
    old_status: At<'p, 'v>,
}

/// Returns whether the status has the given condition with the value `True`.
pub(crate) fn holds(status: &At, condition: &str) -> bool {
    status
        .at("conditions")
        .items()
        .any(|it| it.text_of("type") == condition && it.text_of("status") == "True")
}

fn is_finished(status: &At) -> bool {
    holds(status, "Complete") || holds(status, "Failed")
}

impl StatusChange<'_, '_> {
    fn has_condition(&self, condition: &str) -> bool {
        holds(&self.status, condition)
    }

    /// Returns whether any of the named conditions or fields has changed.
    fn changed(&self, names: &[&'static str]) -> bool {
        names.iter().any(|name| {
            let is_condition = name.starts_with(char::is_uppercase);
            if is_condition {
                holds(&self.old_status, name) != self.has_condition(name)
            } else {
                self.old_status.at(name).value != self.status.at(name).value
            }
        })
    }

    fn finished_or_field_changed(&self, field: &'static str) -> bool {
        is_finished(&self.old_status) != is_finished(&self.status) || self.changed(&[field])
    }

    fn report_invalid_conditions(&self, errors: &mut FieldErrors, message: &str) {
        self.status.at("conditions").invalid_as(errors, BadValue::Omitted, message);
    }

    /// Validates the conditions that conflict with `Complete`, the completion time, and the
    /// conditions that must precede `Complete` or `Failed`.
    fn validate_completion(&self, errors: &mut FieldErrors) {
        let (complete, failed) = (self.has_condition("Complete"), self.has_condition("Failed"));
        let (start, end) = (self.status.at("startTime"), self.status.at("completionTime"));
        if complete && failed && self.changed(&["Complete", "Failed"]) {
            self.report_invalid_conditions(
                errors,
                "cannot set Complete=True and Failed=true conditions",
            );
        }
        if complete
            && self.has_condition("FailureTarget")
            && self.changed(&["Complete", "FailureTarget"])
        {
            self.report_invalid_conditions(
                errors,
                "cannot set Complete=True and FailureTarget=true conditions",
            );
        }
        let timed = self.changed(&["Complete", "completionTime"]);
        if timed && end.is_set() && !complete {
            end.invalid(
                errors,
                "cannot set completionTime when there is no Complete=True condition",
            );
        }
        if timed && !end.is_set() && complete {
            end.required(errors, "completionTime is required for Complete jobs");
        }
        // The timestamps are in UTC with second resolution, so comparing the strings compares the
        // times.
        let backwards = start.is_set() && end.is_set() && end.text() < start.text();
        if backwards && self.changed(&["startTime", "completionTime"]) {
            end.invalid(errors, "must be equal to or after `startTime`");
        }
        for (outcome, before, fields) in [
            ("Failed", "FailureTarget", ["Failed", "failedIndexes"]),
            ("Complete", "SuccessCriteriaMet", ["Complete", "SuccessCriteriaMet"]),
        ] {
            if self.has_condition(outcome) && !self.has_condition(before) && self.changed(&fields) {
                let message = format!(
                    "cannot set {outcome}=True condition without the {before}=true condition"
                );
                self.report_invalid_conditions(errors, &message);
            }
        }
    }

    fn validate_finished(&self, job: &At, errors: &mut FieldErrors) {
        if !is_finished(&self.status) {
            return;
        }
        let (active, start) = (self.status.at("active"), self.status.at("startTime"));
        if active.int() > 0 && self.finished_or_field_changed("active") {
            active.invalid(errors, "active>0 is invalid for finished job");
        }
        let never_begun =
            job.at("spec.suspend").flag() && job.at("spec.completions").value.as_i64() == Some(0);
        if !start.is_set() && !never_begun && self.finished_or_field_changed("startTime") {
            start.required(errors, "startTime is required for finished job");
        }
        let uncounted = self.status.at("uncountedTerminatedPods");
        let left = uncounted.at("failed").len() + uncounted.at("succeeded").len();
        if left > 0 && self.finished_or_field_changed("uncountedTerminatedPods") {
            let bad_value = go_value::format(uncounted.value, "batch/v1.UncountedTerminatedPods");
            uncounted.invalid_as(errors, bad_value, "must be empty for finished job");
        }
    }

    fn validate_indexes(&self, job: &At, errors: &mut FieldErrors) {
        let (done, failed) = (self.status.at("completedIndexes"), self.status.at("failedIndexes"));
        let indexed = job.text_of("spec.completionMode") == "Indexed";
        let total = job.at("spec.completions");
        let per_index = job.has("spec.backoffLimitPerIndex") && failed.is_set();
        for (name, is_checked) in [("completedIndexes", true), ("failedIndexes", per_index)] {
            let list = self.status.at(name);
            if is_checked
                && total.is_set()
                && self.changed(&[name])
                && let Err(reason) = parse_index_ranges(list.text(), total.int())
            {
                list.invalid_as(errors, list.text(), format!("error parsing {name}: {reason}"));
            }
        }
        if !done.is_empty() && !indexed && self.changed(&["completedIndexes"]) {
            let message = "cannot set non-empty completedIndexes when non-indexed completion mode";
            done.invalid(errors, message);
        }
        if failed.is_set()
            && !job.has("spec.backoffLimitPerIndex")
            && self.changed(&["failedIndexes"])
        {
            let message = "cannot set non-null failedIndexes when backoffLimitPerIndex is null";
            failed.invalid(errors, message);
        }
    }

    /// Validates that no index is listed as both completed and failed.
    fn validate_no_index_overlap(&self, job: &At, errors: &mut FieldErrors) {
        let (done, failed) = (self.status.at("completedIndexes"), self.status.at("failedIndexes"));
        let total = job.at("spec.completions");
        if !total.is_set()
            || !failed.is_set()
            || !self.changed(&["completedIndexes", "failedIndexes"])
        {
            return;
        }
        if let Some(index) = find_shared_index(done.text(), failed.text(), total.int()) {
            let message = format!("failedIndexes and completedIndexes overlap at index: {index}");
            failed.invalid(errors, message);
        }
    }

    fn validate_pod_counts(&self, errors: &mut FieldErrors) {
        let (terminating, ready) = (self.status.at("terminating"), self.status.at("ready"));
        if terminating.int() > 0
            && is_finished(&self.status)
            && self.finished_or_field_changed("terminating")
        {
            terminating.invalid(errors, "terminating>0 is invalid for finished job");
        }
        let more = ready.is_set() && ready.int() > self.status.at("active").int();
        if more && self.changed(&["ready", "active"]) {
            ready.invalid(errors, "cannot set more ready pods than active");
        }
    }

    fn validate_success_criteria(&self, job: &At, errors: &mut FieldErrors) {
        let met = self.has_condition("SuccessCriteriaMet");
        if met && self.has_condition("Failed") {
            self.report_invalid_conditions(
                errors,
                "cannot set SuccessCriteriaMet=True and Failed=true conditions",
            );
        }
        if met && self.has_condition("FailureTarget") {
            let message = "cannot set SuccessCriteriaMet=True and FailureTarget=true conditions";
            self.report_invalid_conditions(errors, message);
        }
        if job.has("spec.successPolicy") && !met && self.has_condition("Complete") {
            let message = "cannot set Complete=True for Job with SuccessPolicy unless \
                SuccessCriteriaMet=True";
            self.report_invalid_conditions(errors, message);
        }
    }

    /// Validates that terminal conditions are not removed, counters do not decrease, and timestamps
    /// do not change once set.
    fn validate_no_regression(&self, job: &At, errors: &mut FieldErrors) {
        for kind in ["Failed", "Complete", "FailureTarget"] {
            if holds(&self.old_status, kind) && !self.has_condition(kind) {
                let message = format!("cannot disable the terminal {kind}=True condition");
                self.report_invalid_conditions(errors, &message);
            }
        }
        let elastic = job.text_of("spec.completionMode") == "Indexed"
            && job.at("spec.completions").value == job.at("spec.parallelism").value;
        for (counter, checked) in [("failed", true), ("succeeded", !elastic)] {
            let now = self.status.at(counter);
            if checked && now.int() < self.old_status.at(counter).int() {
                let message = format!("cannot decrease the {counter} counter");
                now.invalid_as(errors, now.int(), message);
            }
        }
        let end = self.status.at("completionTime");
        if end.is_set() && self.old_status.has("completionTime") {
            checks::immutable(&end, &self.old_status.at("completionTime"), errors);
        }
        let start = self.status.at("startTime");
        let is_resumed =
            |it: At| it.text_of("type") == "Suspended" && it.text_of("status") == "False";
        let resumed = holds(&self.old_status, "Suspended")
            && self.status.at("conditions").items().any(is_resumed);
        let suspended = job.at("spec.suspend").flag();
        if self.old_status.has("startTime")
            && self.changed(&["startTime"])
            && !resumed
            && !suspended
        {
            start.invalid(errors, "field is immutable for unsuspended job once set");
        }
        if holds(&self.old_status, "SuccessCriteriaMet")
            && !self.has_condition("SuccessCriteriaMet")
        {
            self.report_invalid_conditions(
                errors,
                "cannot disable the SuccessCriteriaMet=True condition",
            );
        }
        if holds(&self.old_status, "Complete")
            && self.has_condition("SuccessCriteriaMet")
            && self.changed(&["SuccessCriteriaMet"])
        {
            let message =
                "cannot set SuccessCriteriaMet=True for Job already has Complete=true conditions";
            self.report_invalid_conditions(errors, message);
        }
    }
}

/// A list of completion indexes, such as `1,3-5`, is invalid.
#[derive(Debug, thiserror::Error)]
pub(super) enum InvalidIndexes {
    #[error("cannot convert string to integer for index: \"{0}\"")]
    NotANumber(String),
    #[error("too large index: \"{0}\"")]
    TooLarge(String),
    #[error(
        "the fragment \"{0}\" violates the requirement that an index interval can have at most two \
         parts separated by '-'"
    )]
    Interval(String),
    #[error("non-increasing order, previous: {previous}, current: {current}")]
    Order { previous: i64, current: i64 },
}

/// Parses a list of strictly increasing indexes below `total`, such as `1,3-5,7`, into the first
/// and last index of each range.
pub(super) fn parse_index_ranges(
    text: &str,
    total: i64,
) -> Result<Vec<(i64, i64)>, InvalidIndexes> {
    let mut ranges: Vec<(i64, i64)> = Vec::new();
    for interval in text.split(',').filter(|_| !text.is_empty()) {
        let (current, last) = parse_interval(interval, total)?;
        if let Some(&(_, previous)) = ranges.last().filter(|(_, previous)| *previous >= current) {
            return Err(InvalidIndexes::Order { previous, current });
        }
        ranges.push((current, last));
    }
    Ok(ranges)
}

fn parse_interval(interval: &str, total: i64) -> Result<(i64, i64), InvalidIndexes> {
    let parse = |part: &str| {
        let number: i64 = part.parse().map_err(|_| InvalidIndexes::NotANumber(part.to_owned()))?;
        if number < total { Ok(number) } else { Err(InvalidIndexes::TooLarge(part.to_owned())) }
    };
    match interval.split_once('-') {
        None => parse(interval).map(|index| (index, index)),
        Some((_, last)) if last.contains('-') => Err(InvalidIndexes::Interval(interval.to_owned())),
        Some((first, last)) => match (parse(first)?, parse(last)?) {
            (previous, current) if previous >= current => {
                Err(InvalidIndexes::Order { previous, current })
            }
            range => Ok(range),
        },
    }
}

/// Returns the first index that two ascending lists share. Skips the intervals that are invalid.
fn find_shared_index(left: &str, right: &str, total: i64) -> Option<i64> {
    let parse = |interval| parse_interval(interval, total).ok();
    let [mut left, mut right] =
        [left, right].map(|list| list.split(',').filter_map(parse).peekable());
    loop {
        let (a, b) = (*left.peek()?, *right.peek()?);
        if a.0 <= b.1 && b.0 <= a.1 {
            return Some(a.0.max(b.0));
        }
        if a.0 <= b.0 {
            left.next();
        } else {
            right.next();
        }
    }
}
