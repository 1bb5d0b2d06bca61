//! Lets the controllers hold every time that the API accepts.
//!
//! Kubernetes' times end with the year 9999, and `9999-12-31T23:59:59Z` is the usual way to write
//! "never". The times of k8s-openapi end 26 hours earlier. So the last two days of 9999 are moved
//! to 9899 when an object is read, and moved back when it is written. To keep that reversible, the
//! same days of 9899 are moved to a year that the API cannot express, where they count as past.
//!
//! Invariant: a time in the years 0 to 9999 is written as it was read.

use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

/// A substring of every timestamp that is moved, in either direction.
const MARK: &str = "99-12-3";
/// The prefixes of the moved timestamps. Each entry has the prefix in the API, the substitute as
/// jiff parses it, and the substitute as k8s-openapi prints it.
const MOVES: [[&str; 3]; 2] =
    [["9999-12-3", "9899-12-3", "9899-12-3"], ["9899-12-3", "-009899-12-3", "-9899-12-3"]];
/// Go's zero time. Compat: Go serializes this time as `null`.
const ZERO: &str = "0001-01-01T00:00:00Z";
/// Maps whose keys users choose, so that a key does not imply the type of its value.
const FREE_MAPS: [&str; 4] = ["annotations", "options", "parameters", "volumeAttributes"];

/// Returns false if neither [`adapt`] nor [`restore`] would move a time in this JSON text.
pub(crate) fn may_move(text: &str) -> bool {
    text.contains(MARK)
}

/// Rewrites the times of an object from the API so that k8s-openapi can read them.
pub(crate) fn adapt(object: &mut Value) {
    for_each_time(object, &|time, is_required| match time {
        Value::Null if is_required => *time = ZERO.into(),
        Value::String(text) if has_form_of_time(text) => {
            // Only protobuf and offsets lead to these years, and no server accepts them in JSON.
            if text.starts_with('-') {
                *text = "0000-01-01T00:00:00Z".to_owned();
            } else if text.bytes().take_while(u8::is_ascii_digit).count() > 4 {
                *text = "9999-12-31T23:59:59Z".to_owned();
            }
            if let Some([from, to, _]) = MOVES.iter().find(|[from, ..]| text.starts_with(from)) {
                text.replace_range(..from.len(), to);
            }
        }
        _ => {}
    });
}

/// Undoes the moves of [`adapt`] in the body of a request.
pub(crate) fn restore(body: &mut Value) {
    for_each_time(body, &|time, _| {
        if let Value::String(text) = time
            && has_form_of_time(text)
            && let Some([to, _, from]) = MOVES.iter().find(|[.., from]| text.starts_with(from))
        {
            text.replace_range(..from.len(), to);
        }
    });
}

/// Returns whether the text looks like a date with a time of day. The key alone is not enough: a
/// key such as `buildTime` may also belong to a label, whose value never has this form.
fn has_form_of_time(text: &str) -> bool {
    let is_date = |date: &str| date.bytes().all(|byte| byte.is_ascii_digit() || byte == b'-');
    text.split_once('T').is_some_and(|(date, clock)| is_date(date) && clock.contains(':'))
}

/// Visits each time field. The visitor's second argument is true if a type may require a value in
/// that field.
fn for_each_time(value: &mut Value, visit: &dyn Fn(&mut Value, bool)) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| for_each_time(item, visit)),
        Value::Object(members) => {
            for (key, member) in members {
                match (key.as_str(), member) {
                    (key, _) if FREE_MAPS.contains(&key) => {}
                    ("disruptedPods", Value::Object(times)) => {
                        times.values_mut().for_each(|time| visit(time, true));
                    }
                    (key, time) if is_time_field(key) => {
                        visit(time, matches!(key, "lastTransitionTime" | "lastObservedTime"));
                    }
                    (_, other) => for_each_time(other, visit),
                }
            }
        }
        _ => {}
    }
}

/// Returns whether `key` is the name of a time field.
///
/// *Source*: the names of all fields of the types `Time` and `MicroTime` in Kubernetes 1.37.
fn is_time_field(key: &str) -> bool {
    ["Time", "Timestamp", "At"].iter().any(|end| key.ends_with(end))
        || matches!(key, "time" | "timeAdded" | "notBefore" | "notAfter")
}

/// Adds a duration to a time from an object, saturating at the earliest and latest representable
/// timestamps.
pub fn saturating_add(time: Timestamp, duration: SignedDuration) -> Timestamp {
    let end = if duration.is_negative() { Timestamp::MIN } else { Timestamp::MAX };
    time.checked_add(duration).unwrap_or(end)
}
