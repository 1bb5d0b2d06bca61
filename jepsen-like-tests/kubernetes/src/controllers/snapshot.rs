//! Converts the objects and events of a scenario into a comparable form, and lists the differences
//! between two sides.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde_json::Value;

use super::accepted::is_lost_race;
use super::mask::Masks;
use super::mirror::text;
use super::path::FieldPath;

/// The values of one object by their paths.
type FlatObject = BTreeMap<String, String>;

/// The state of one side in comparable form.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct ClusterState {
    /// The objects by kind and masked name. Several objects may have the same masked name.
    objects: BTreeMap<String, Vec<FlatObject>>,
    /// One line for each event, and for any other fact that both sides must share.
    pub(super) facts: BTreeSet<String>,
}

impl ClusterState {
    /// Builds the comparable state from objects and events. `ignored` lists kinds with field paths,
    /// and `event` or `message` with event reasons.
    pub(super) fn from_objects(
        objects: Vec<Value>,
        ignored: &[(&str, &str)],
        hides_nodes: bool,
    ) -> Self {
        let (events, objects): (Vec<_>, Vec<_>) =
            objects.into_iter().partition(|it| it["kind"] == "Event");
        let mut masks = Masks { hides_nodes, ..Masks::default() };
        let lines = events.iter().filter_map(|event| event_line(event, ignored));
        let mut state =
            Self { facts: lines.map(|it| masks.text(&it)).collect(), ..Self::default() };
        objects.iter().for_each(|object| masks.learn(object));
        for mut object in objects {
            let kind = text(&object["kind"]).to_owned();
            if ignored.contains(&(&kind, "")) {
                continue;
            }
            for (_, path) in ignored.iter().filter(|(of, _)| *of == kind) {
                FieldPath::parse(path).remove(&mut object);
            }
            let name = format!("{kind} {}", masks.text(text(&object["metadata"]["name"])));
            let mut flat = FlatObject::new();
            flatten(String::new(), &masks.object(object), &mut flat);
            state.objects.entry(name).or_default().push(flat);
        }
        state.objects.values_mut().for_each(|alike| alike.sort());
        state
    }

    /// Returns one line for each difference from the upstream side.
    pub(super) fn differences(&self, upstream: &Self) -> BTreeSet<String> {
        let mut lines = BTreeSet::new();
        lines.extend(
            upstream.facts.difference(&self.facts).map(|it| format!("{it}: only upstream")),
        );
        lines.extend(
            self.facts.difference(&upstream.facts).map(|it| format!("{it}: only in Engram")),
        );
        for name in upstream.objects.keys().chain(self.objects.keys()) {
            let [mut expected, mut actual] =
                [upstream, self].map(|side| side.objects.get(name).cloned().unwrap_or_default());
            if expected.len() != actual.len() {
                lines.insert(format!(
                    "{name}: upstream has {}, Engram has {}",
                    expected.len(),
                    actual.len()
                ));
            }
            expected.retain(|one| {
                actual.iter().position(|it| it == one).map(|at| actual.remove(at)).is_none()
            });
            for (expected, actual) in expected.iter().zip(&actual) {
                for path in expected.keys().chain(actual.keys()) {
                    let [a, b] =
                        [expected, actual].map(|it| it.get(path).map_or("-", String::as_str));
                    if a != b {
                        lines.insert(format!("{name} {path}: upstream {a}, Engram {b}"));
                    }
                }
            }
        }
        lines
    }
}

impl fmt::Display for ClusterState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, alike) in &self.objects {
            for equal in alike.chunk_by(|a, b| a == b) {
                writeln!(f, "{} × {name}", equal.len())?;
                equal[0].iter().try_for_each(|(path, value)| writeln!(f, "    {path}: {value}"))?;
            }
        }
        self.facts.iter().try_for_each(|line| writeln!(f, "{line}"))
    }
}

fn event_line(event: &Value, ignored: &[(&str, &str)]) -> Option<String> {
    let source = event["source"]["component"].as_str().or(event["reportingComponent"].as_str());
    let (source, reason) = (source.unwrap_or_default(), text(&event["reason"]));
    let ignores = |what| ignored.contains(&(what, reason)) || ignored.contains(&(what, ""));
    let message = text(&event["message"]).trim_start_matches("(combined from similar events): ");
    if source == "kubelet" || ignores("event") || is_lost_race(reason, message) {
        return None;
    }
    let names_node = reason == "Scheduled" && ignored.contains(&("Pod", "spec.nodeName"));
    let message = if ignores("message") || names_node { "…" } else { message };
    let [kind, name] = ["kind", "name"].map(|field| text(&event["involvedObject"][field]));
    Some(format!(
        "event of {kind} {name}: {} {reason} by {source}: {message}",
        text(&event["type"])
    ))
}

fn flatten(path: String, value: &Value, flat: &mut FlatObject) {
    match value {
        Value::Null => {}
        Value::Object(members) => {
            let dot = if path.is_empty() { "" } else { "." };
            members.iter().for_each(|(key, it)| flatten(format!("{path}{dot}{key}"), it, flat));
        }
        Value::Array(items) => {
            for (position, item) in items.iter().enumerate() {
                let is_only = items.iter().filter(|it| it["type"] == item["type"]).count() == 1;
                match item["type"].as_str().filter(|_| is_only && path.ends_with("conditions")) {
                    Some(name) => flatten(format!("{path}[{name}]"), item, flat),
                    None => flatten(format!("{path}[{position}]"), item, flat),
                }
            }
        }
        _ => drop(flat.insert(path, value.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn state(pods: &[(&str, &str)]) -> ClusterState {
        let pods = pods.iter().map(|(name, ready)| {
            let conditions = json!([{"type": "Ready", "status": ready}]);
            json!({"kind": "Pod", "metadata": {"name": name}, "status": {"conditions": conditions}})
        });
        ClusterState::from_objects(pods.collect(), &[], true)
    }

    #[test]
    fn extra_pods_and_changed_conditions_are_reported_but_generated_names_are_not() {
        let upstream = state(&[("web-bcdfg", "True")]);
        let found = |pods| Vec::from_iter(state(pods).differences(&upstream));
        assert_eq!(state(&[("web-x2kqz", "True")]), upstream);
        assert_eq!(found(&[("web-x2kqz", "True"); 2]), ["Pod web-*: upstream has 1, Engram has 2"]);
        assert_eq!(
            found(&[("web-x2kqz", "False")]),
            [r#"Pod web-* status.conditions[Ready].status: upstream "True", Engram "False""#]
        );
    }
}
