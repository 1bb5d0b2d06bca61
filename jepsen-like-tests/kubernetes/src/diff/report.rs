//! Groups the differences, so that each cause appears as one group.
//!
//! Invariants: a group's key names the location and the kind of difference, not the object; each
//! accepted difference is an entry of [`ACCEPTED`] with its reason.
//!
//! Must not know: how responses are obtained.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use serde_json::Value;

use super::accepted::{ACCEPTED, Occurrence};
use super::compare::ValueDifference;

/// The length to which values are truncated in the key of a group.
const KEY_CHARACTERS: usize = 90;

/// One difference between two responses.
#[derive(Debug, Clone)]
pub struct Difference {
    /// The scenario in which the difference was found.
    pub scenario: String,
    /// The method and resource, such as `PUT deployments/status`.
    pub operation: String,
    /// The whole request.
    pub request: String,
    /// The location of the difference: `status`, `header Warning`, or a JSON path.
    pub place: String,
    /// kube-apiserver's value at that location.
    pub upstream: Option<Value>,
    /// Engram's value at that location.
    pub engram: Option<Value>,
}

impl Difference {
    /// Records where in a conversation two values differ.
    #[must_use]
    pub fn new(scenario: &str, operation: String, request: String, found: ValueDifference) -> Self {
        let ValueDifference { path, upstream, engram } = found;
        let place = path.trim_start_matches("$.").to_owned();
        Self { scenario: scenario.to_owned(), operation, request, place, upstream, engram }
    }
}

/// All differences of a run, grouped.
#[derive(Debug, Default)]
pub struct DiffReport {
    groups: BTreeMap<String, Group>,
    /// The number of matches, by index into [`ACCEPTED`] and location pattern.
    accepted: BTreeMap<(usize, &'static str), u64>,
    /// The number of differences in objects on which the sides had already diverged.
    pub follow_ups: u64,
    /// Whether accepted differences are also shown, labeled with the index of their entry.
    pub shows_accepted: bool,
}

#[derive(Debug)]
struct Group {
    count: u64,
    operations: BTreeSet<String>,
    scenarios: BTreeSet<String>,
    example: Difference,
}

impl DiffReport {
    /// Adds a difference to the report.
    pub fn add(&mut self, difference: Difference) {
        let mut rows = ACCEPTED.iter().enumerate();
        let accepting = rows.find_map(|(at, row)| Some((at, row.accepting_place(&difference)?)));
        if let Some((row, place)) = accepting {
            *self.accepted.entry((row, place)).or_default() += 1;
            if self.shows_accepted {
                self.group(format!("row {row}: {}", key(&difference)), difference);
            }
            return;
        }
        self.group(key(&difference), difference);
    }

    fn group(&mut self, key: String, difference: Difference) {
        let group = self.groups.entry(key).or_insert_with(|| Group {
            count: 0,
            operations: BTreeSet::new(),
            scenarios: BTreeSet::new(),
            example: difference.clone(),
        });
        group.count += 1;
        group.operations.insert(difference.operation);
        group.scenarios.insert(difference.scenario);
    }

    /// Returns the number of groups of differences that are not accepted.
    #[must_use]
    pub fn groups(&self) -> usize {
        self.groups.len()
    }

    /// Returns the number of differences that are not accepted.
    #[must_use]
    pub fn unaccepted(&self) -> u64 {
        self.groups.values().map(|group| group.count).sum()
    }

    /// Names the accepted differences that must occur in a suite and have matched nothing.
    #[must_use]
    pub fn unused(&self, suite: Occurrence) -> Vec<String> {
        let mut unused = Vec::new();
        for (at, row) in ACCEPTED.iter().enumerate().filter(|(_, row)| row.occurs == suite) {
            let places = row.places.iter().filter(|it| !self.accepted.contains_key(&(at, **it)));
            unused.extend(places.map(|place| format!("{}: {place}", row.operation)));
        }
        unused
    }

    /// Returns the number of accepted differences.
    #[must_use]
    pub fn accepted(&self) -> u64 {
        self.accepted.values().sum()
    }

    /// Formats at most `groups_max` groups, largest first.
    #[must_use]
    pub fn text(&self, groups_max: usize) -> String {
        let mut groups: Vec<_> = self.groups.iter().collect();
        // Differences in the status code come first, then the most frequent ones.
        groups.sort_by_key(|(_, group)| {
            (group.example.place != "status", std::cmp::Reverse(group.count))
        });
        let mut text = String::new();
        for (key, group) in groups.iter().take(groups_max) {
            let Difference { request, upstream, engram, .. } = &group.example;
            let list = |set: &BTreeSet<String>| {
                let listed: Vec<_> = set.iter().take(6).map(String::as_str).collect();
                let more = set.len().saturating_sub(6);
                let more = if more > 0 { format!(" and {more} more") } else { String::new() };
                listed.join(", ") + &more
            };
            let _ = writeln!(
                text,
                "{:>5}x {key}\n       on {}\n       in {}\n       e.g. {}\n       \
                 upstream: {}\n       engram:   {}",
                group.count,
                list(&group.operations),
                list(&group.scenarios),
                truncate(request, 400),
                format_difference(upstream.as_ref(), engram.as_ref()),
                format_difference(engram.as_ref(), upstream.as_ref()),
            );
        }
        if groups.len() > groups_max {
            let _ = writeln!(text, "… and {} groups more", groups.len() - groups_max);
        }
        text
    }
}

fn key(difference: &Difference) -> String {
    let Difference { place, upstream, engram, .. } = difference;
    let [upstream, engram] = [upstream, engram].map(brief);
    format!("{}: {upstream} -> {engram}", without_names(&object_relative_path(place)))
}

/// Returns a path without the names of the missing or extra elements.
fn without_names(place: &str) -> String {
    match (place.find('['), place.rfind(']')) {
        (Some(open), Some(close)) if close > open + 1 && !place[open..].starts_with("[]") => {
            format!("{}[…]{}", &place[..open], &place[close + 1..])
        }
        _ => place.to_owned(),
    }
}

/// Normalizes a path, so that a field of an object has the same path in a body, a list, a Table and
/// a watch event.
fn object_relative_path(place: &str) -> String {
    let prefixes = [
        "events[].object.rows[].object.",
        "events[].object.items[].",
        "events[].object.",
        "body.rows[].object.",
        "body.items[].",
        "body.",
    ];
    let inner = prefixes.iter().find_map(|prefix| place.strip_prefix(prefix));
    inner.map_or_else(|| place.to_owned(), |inner| format!("object.{inner}"))
}

/// Summarizes a value for the key of a group. Scalars are shown as they are, with quoted names
/// removed.
fn brief(value: &Option<Value>) -> String {
    match value {
        None => "nothing".to_owned(),
        Some(Value::Object(_)) => "an object".to_owned(),
        Some(Value::Array(items)) => format!("{} items", items.len()),
        Some(Value::String(text)) => truncate(&without_quoted(text), KEY_CHARACTERS),
        Some(other) => other.to_string(),
    }
}

/// Removes the quoted parts of a message, because they are specific to one object.
fn without_quoted(text: &str) -> String {
    let parts = text.split('"').enumerate();
    parts.map(|(number, part)| if number % 2 == 0 { part } else { "\"…\"" }).collect()
}

/// Formats a value, starting shortly before the point at which it differs from `other`.
fn format_difference(value: Option<&Value>, other: Option<&Value>) -> String {
    let Some(value) = value else { return "nothing".to_owned() };
    let text = value.to_string();
    let other = other.map(Value::to_string).unwrap_or_default();
    let same = text.chars().zip(other.chars()).take_while(|(a, b)| a == b).count();
    if same < 120 || other.is_empty() {
        return truncate(&text, 400);
    }
    let rest: String = text.chars().skip(same - 60).collect();
    format!("…{}", truncate(&rest, 300))
}

fn truncate(text: &str, characters: usize) -> String {
    match text.char_indices().nth(characters) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}
