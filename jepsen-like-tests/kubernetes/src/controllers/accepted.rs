//! The differences that the controller comparison ignores in every scenario, and their section of
//! the compatibility page.
//!
//! Invariant: no exception concerns the number of pods, a final spec, the counts in a status, or
//! conditions.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result};

use super::mask::SETS;
use super::{random, scenario_files};

/// The differences that also occur between two runs of Kubernetes' controllers. Each row has a kind
/// and a path, or `event` and a reason, and then the race that causes the difference.
pub(super) const RACES: &[(&str, &str, &str)] = &[
    ("Endpoints", TRIGGER_TIME, "the pass that first sees a change writes it, the next removes it"),
    ("EndpointSlice", TRIGGER_TIME, "the same"),
    ("event", "CIDRAssignmentFailed", "a node changes or is deleted while it gets its range"),
    ("event", "RegisteredNode", "the previous scenario may have had a node of the same name"),
    ("event", "RemovingNode", "the same"),
];

const TRIGGER_TIME: &str = "metadata.annotations[endpoints.kubernetes.io/last-change-trigger-time]";

/// The reasons of events that report a failed write. Such an event is ignored only if its message
/// matches [`LOST_RACES`].
const FAILED_WRITES: [&str; 3] =
    ["FailedToCreateEndpoint", "FailedToUpdateEndpoint", "FailedToUpdateEndpointSlices"];
/// Lower-case fragments of the errors that a write gets when it races with another write.
const LOST_RACES: [&str; 4] =
    ["already exists", "not found", "cannot be fulfilled", "being terminated"];
/// A fragment of the conflict error of an update that lost a race. Any controller may report it.
const CONFLICT: &str = "the object has been modified";

/// The number of random scenarios that are searched for `ignore` lines.
const RANDOM_SCENARIOS: u64 = 200;

/// Returns whether an event reports only that a write lost a race.
pub(super) fn is_lost_race(reason: &str, message: &str) -> bool {
    let message = message.to_lowercase();
    message.contains(CONFLICT)
        || FAILED_WRITES.contains(&reason) && LOST_RACES.iter().any(|part| message.contains(part))
}

/// Returns the section of the compatibility page.
///
/// *Errors*: a scenario cannot be read, or ignores something without giving a reason.
pub(crate) fn section() -> Result<String> {
    let quoted = |names: &[&str]| format!("`{}`", names.join("`, `"));
    let mut page = include_str!("accepted.md").replace("{sets}", &quoted(SETS));
    for (kind, place, reason) in RACES {
        page += &format!("| all | {kind} `{place}` | {reason} |\n");
    }
    page += &format!("| all | events that contain `{CONFLICT}` | two writes race |\n");
    let (reasons, errors) = (quoted(&FAILED_WRITES), quoted(&LOST_RACES));
    page += &format!("| all | events {reasons} that contain one of {errors} | the same |\n");
    let mut rows = BTreeSet::new();
    for file in scenario_files()? {
        rows.extend(ignored_in(&std::fs::read_to_string(file)?, None)?);
    }
    for number in 0..RANDOM_SCENARIOS {
        rows.extend(ignored_in(&random::scenario(1, number), Some("random scenarios"))?);
    }
    page.extend(rows);
    Ok(page)
}

/// Returns a table row for each `ignore` line. The comment before the line is its reason.
fn ignored_in(text: &str, label: Option<&str>) -> Result<Vec<String>> {
    let (mut rows, mut scenario, mut comment) = (Vec::new(), "a whole file", None);
    for line in text.lines() {
        if let Some(ignored) = line.strip_prefix("ignore ") {
            let reason = comment.with_context(|| format!("{scenario}: `{line}` has no comment"))?;
            rows.push(format!("| {} | `{ignored}` | {reason} |\n", label.unwrap_or(scenario)));
        } else {
            scenario = line.strip_prefix("== ").unwrap_or(scenario);
            comment = line.strip_prefix("# ");
        }
    }
    Ok(rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_write_is_compared_unless_it_lost_a_race() {
        assert!(is_lost_race("FailedToCreateEndpoint", "endpoints \"a\" already exists"));
        assert!(!is_lost_race("FailedToCreateEndpoint", "Endpoints \"a\" is invalid"));
        assert!(!is_lost_race("FailedCreate", "serviceaccount \"a\" not found"));
    }

    #[test]
    fn an_ignore_line_needs_a_reason() {
        assert!(ignored_in("== a\nignore event Killing", None).is_err());
        let rows = ignored_in("== a\n# A race.\nignore event Killing", None).unwrap();
        assert_eq!(rows, ["| a | `event Killing` | A race. |\n"]);
    }
}
