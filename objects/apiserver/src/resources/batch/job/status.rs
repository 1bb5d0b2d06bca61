//! Validates the status of a Job and its transitions.
//!
//! Most rules are checked only when their fields change, so that an invalid status can be corrected
//! step by step.

use std::collections::HashSet;

use crate::status::{BadValue, FieldErrors};
use crate::validation::at::At;
use crate::validation::checks;

/// Validates an update of a Job's status.
pub(super) fn validate(new: &At, old: &At, errors: &mut FieldErrors) {
    let change = StatusChange { status: new.at("status"), was: old.at("status") };
    for field in ["active", "succeeded", "failed", "ready", "terminating"] {
        checks::non_negative(&change.status.at(field), errors);
    }
    uncounted(&change.status.at("uncountedTerminatedPods"), errors);
    change.completed(errors);
    change.finished(new, errors);
    change.indexes(new, errors);
    change.overlap(new, errors);
    change.pods(errors);
    change.outcome(new, errors);
    change.not_taken_back(new, errors);
}

/// Validates `uncountedTerminatedPods`: each pod UID must be non-empty and appear only once.
fn uncounted(pods: &At, errors: &mut FieldErrors) {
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
    was: At<'p, 'v>,
}

/// Returns whether the status has the given condition with the value `True`.
pub(crate) fn holds(status: &At, condition: &str) -> bool {
    status
        .at("conditions")
        .items()
        .any(|it| it.text_of("type") == condition && it.text_of("status") == "True")
}

fn has_ended(status: &At) -> bool {
    holds(status, "Complete") || holds(status, "Failed")
}

impl StatusChange<'_, '_> {
    fn is(&self, condition: &str) -> bool {
        holds(&self.status, condition)
    }

    /// Returns whether any of the named conditions or fields has changed.
    fn of(&self, names: &[&'static str]) -> bool {
        names.iter().any(|name| {
            let is_condition = name.starts_with(char::is_uppercase);
            if is_condition {
                holds(&self.was, name) != self.is(name)
            } else {
                self.was.at(name).value != self.status.at(name).value
            }
        })
    }

    fn end_or(&self, field: &'static str) -> bool {
        has_ended(&self.was) != has_ended(&self.status) || self.of(&[field])
    }

    fn conditions(&self, errors: &mut FieldErrors, words: &str) {
        self.status.at("conditions").invalid_as(errors, BadValue::Omitted, words);
    }

    /// Validates the conditions that conflict with `Complete`, the completion time, and the
    /// conditions that must precede `Complete` or `Failed`.
    fn completed(&self, errors: &mut FieldErrors) {
        let (complete, failed) = (self.is("Complete"), self.is("Failed"));
        let (start, end) = (self.status.at("startTime"), self.status.at("completionTime"));
        if complete && failed && self.of(&["Complete", "Failed"]) {
            self.conditions(errors, "cannot set Complete=True and Failed=true conditions");
        }
        if complete && self.is("FailureTarget") && self.of(&["Complete", "FailureTarget"]) {
            self.conditions(errors, "cannot set Complete=True and FailureTarget=true conditions");
        }
        let timed = self.of(&["Complete", "completionTime"]);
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
        if backwards && self.of(&["startTime", "completionTime"]) {
            end.invalid(errors, "must be equal to or after `startTime`");
        }
        for (outcome, before, fields) in [
            ("Failed", "FailureTarget", ["Failed", "failedIndexes"]),
            ("Complete", "SuccessCriteriaMet", ["Complete", "SuccessCriteriaMet"]),
        ] {
            if self.is(outcome) && !self.is(before) && self.of(&fields) {
                let words = format!(
                    "cannot set {outcome}=True condition without the {before}=true condition"
                );
                self.conditions(errors, &words);
            }
        }
    }

    fn finished(&self, job: &At, errors: &mut FieldErrors) {
        if !has_ended(&self.status) {
            return;
        }
        let (active, start) = (self.status.at("active"), self.status.at("startTime"));
        if active.int() > 0 && self.end_or("active") {
            active.invalid(errors, "active>0 is invalid for finished job");
        }
        let never_begun =
            job.at("spec.suspend").flag() && job.at("spec.completions").value.as_i64() == Some(0);
        if !start.is_set() && !never_begun && self.end_or("startTime") {
            start.required(errors, "startTime is required for finished job");
        }
        let uncounted = self.status.at("uncountedTerminatedPods");
        let left = uncounted.at("failed").len() + uncounted.at("succeeded").len();
        if left > 0 && self.end_or("uncountedTerminatedPods") {
            uncounted.invalid(errors, "must be empty for finished job");
        }
    }

    fn indexes(&self, job: &At, errors: &mut FieldErrors) {
        let (done, failed) = (self.status.at("completedIndexes"), self.status.at("failedIndexes"));
        let indexed = job.text_of("spec.completionMode") == "Indexed";
        let total = job.at("spec.completions");
        let per_index = job.has("spec.backoffLimitPerIndex") && failed.is_set();
        for (name, looked_at) in [("completedIndexes", true), ("failedIndexes", per_index)] {
            let list = self.status.at(name);
            if looked_at
                && total.is_set()
                && self.of(&[name])
                && let Err(why) = index_ranges(list.text(), total.int())
            {
                list.invalid_as(errors, list.text(), format!("error parsing {name}: {why}"));
            }
        }
        if !done.is_empty() && !indexed && self.of(&["completedIndexes"]) {
            let words = "cannot set non-empty completedIndexes when non-indexed completion mode";
            done.invalid(errors, words);
        }
        if failed.is_set() && !job.has("spec.backoffLimitPerIndex") && self.of(&["failedIndexes"]) {
            let words = "cannot set non-null failedIndexes when backoffLimitPerIndex is null";
            failed.invalid(errors, words);
        }
    }

    /// Validates that no index is listed as both completed and failed.
    fn overlap(&self, job: &At, errors: &mut FieldErrors) {
        let (done, failed) = (self.status.at("completedIndexes"), self.status.at("failedIndexes"));
        let total = job.at("spec.completions");
        if !total.is_set() || !failed.is_set() || !self.of(&["completedIndexes", "failedIndexes"]) {
            return;
        }
        // Parse errors are reported above.
        let ranges = |list: &At| index_ranges(list.text(), total.int()).unwrap_or_default();
        let (done, lost) = (ranges(&done), ranges(&failed));
        let shared = done.iter().find_map(|(first, last)| {
            // The ranges are sorted in ascending order, so a binary search is possible.
            let (from, _) = lost.get(lost.partition_point(|(_, to)| to < first))?;
            (from <= last).then(|| first.max(from))
        });
        if let Some(index) = shared {
            let words = format!("failedIndexes and completedIndexes overlap at index: {index}");
            failed.invalid(errors, words);
        }
    }

    fn pods(&self, errors: &mut FieldErrors) {
        let (leaving, ready) = (self.status.at("terminating"), self.status.at("ready"));
        if leaving.int() > 0 && has_ended(&self.status) && self.end_or("terminating") {
            leaving.invalid(errors, "terminating>0 is invalid for finished job");
        }
        let more = ready.is_set() && ready.int() > self.status.at("active").int();
        if more && self.of(&["ready", "active"]) {
            ready.invalid(errors, "cannot set more ready pods than active");
        }
    }

    fn outcome(&self, job: &At, errors: &mut FieldErrors) {
        let met = self.is("SuccessCriteriaMet");
        if met && self.is("Failed") {
            self.conditions(
                errors,
                "cannot set SuccessCriteriaMet=True and Failed=true conditions",
            );
        }
        if met && self.is("FailureTarget") {
            let words = "cannot set SuccessCriteriaMet=True and FailureTarget=true conditions";
            self.conditions(errors, words);
        }
        if job.has("spec.successPolicy") && !met && self.is("Complete") {
            let words = "cannot set Complete=True for Job with SuccessPolicy unless \
                SuccessCriteriaMet=True";
            self.conditions(errors, words);
        }
    }

    /// Validates that terminal conditions are not removed, counters do not decrease, and timestamps
    /// do not change once set.
    fn not_taken_back(&self, job: &At, errors: &mut FieldErrors) {
        for kind in ["Failed", "Complete", "FailureTarget"] {
            if holds(&self.was, kind) && !self.is(kind) {
                let words = format!("cannot disable the terminal {kind}=True condition");
                self.conditions(errors, &words);
            }
        }
        let elastic = job.text_of("spec.completionMode") == "Indexed"
            && job.at("spec.completions").value == job.at("spec.parallelism").value;
        for (counter, checked) in [("failed", true), ("succeeded", !elastic)] {
            let now = self.status.at(counter);
            if checked && now.int() < self.was.at(counter).int() {
                let words = format!("cannot decrease the {counter} counter");
                now.invalid_as(errors, now.int(), words);
            }
        }
        let end = self.status.at("completionTime");
        if end.is_set() && self.was.has("completionTime") {
            checks::immutable(&end, &self.was.at("completionTime"), errors);
        }
        let start = self.status.at("startTime");
        let resumed = holds(&self.was, "Suspended") && !self.is("Suspended");
        let suspended = job.at("spec.suspend").flag();
        if self.was.has("startTime") && self.of(&["startTime"]) && !resumed && !suspended {
            start.invalid(errors, "field is immutable for unsuspended job once set");
        }
        if holds(&self.was, "SuccessCriteriaMet") && !self.is("SuccessCriteriaMet") {
            self.conditions(errors, "cannot disable the SuccessCriteriaMet=True condition");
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
pub(super) fn index_ranges(text: &str, total: i64) -> Result<Vec<(i64, i64)>, InvalidIndexes> {
    let number = |part: &str| {
        let number: i64 = part.parse().map_err(|_| InvalidIndexes::NotANumber(part.to_owned()))?;
        if number < total { Ok(number) } else { Err(InvalidIndexes::TooLarge(part.to_owned())) }
    };
    let mut last: Option<i64> = None;
    let mut ranges = Vec::new();
    for interval in text.split(',').filter(|_| !text.is_empty()) {
        let parts: Vec<&str> = interval.split('-').collect();
        if parts.len() > 2 {
            return Err(InvalidIndexes::Interval(interval.to_owned()));
        }
        for part in &parts {
            let number = number(part)?;
            if let Some(last) = last.filter(|last| *last >= number) {
                return Err(InvalidIndexes::Order { previous: last, current: number });
            }
            last = Some(number);
        }
        ranges.push((number(parts[0])?, last.unwrap_or_default()));
    }
    Ok(ranges)
}
