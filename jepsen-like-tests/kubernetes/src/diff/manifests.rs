//! Scenarios for user-supplied objects from a file. Each object is created, read, patched, replaced
//! and deleted on both sides.
//!
//! Invariant: an APIService names a Service that does not exist, so that no server dials anything.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use schema::types::{ResourceFacts, Schema};
use serde_json::{Value, json};

use super::lifecycle::create_namespace;
use super::steps::{Act, MERGE, Scenario, TABLE};

/// The kinds to which a server adds a condition soon after creation, with that condition.
const CONDITIONS: [(&str, &str); 2] = [("APIService", "Available"), ("FlowSchema", "Dangling")];

/// Returns one scenario per object in a file. Each line holds an object as JSON, or `{"doc":
/// object}`. The number of objects of unserved kinds is printed to standard error.
///
/// *Errors*: the file cannot be read, or a line is not JSON.
pub fn from_file(path: &Path) -> Result<Vec<Scenario>> {
    let text = std::fs::read_to_string(path).with_context(|| path.display().to_string())?;
    let (mut scenarios, mut unknown) = (Vec::new(), 0);
    for (number, line) in text.lines().enumerate() {
        let number = number + 1;
        let mut object: Value = serde_json::from_str(line)
            .with_context(|| format!("{}, line {number}", path.display()))?;
        if object["doc"].is_object() {
            object = object["doc"].take();
        }
        let is_of = |facts: &&Arc<ResourceFacts>| {
            object["kind"] == *facts.kind
                && object["apiVersion"] == facts.api_version()
                && ["create", "get", "delete"].iter().all(|verb| facts.has_verb(verb))
        };
        match Schema::builtin().resources().iter().find(is_of) {
            Some(facts) => scenarios.push(scenario(number, facts, object)),
            None => unknown += 1,
        }
    }
    eprintln!("{} objects; {unknown} more are of kinds that are not served", scenarios.len());
    Ok(scenarios)
}

fn scenario(number: usize, facts: &ResourceFacts, mut object: Value) -> Scenario {
    let name = object["metadata"]["name"].as_str().unwrap_or_default().to_owned();
    let mut to = Scenario::new(format!("line {number}: {} {name}", facts.plural));
    let namespace = format!("line-{number}");
    if facts.namespaced {
        create_namespace(&mut to, &namespace);
        object["metadata"]["namespace"] = namespace.clone().into();
    }
    if facts.kind == "APIService"
        && let Some(of_service) = object.pointer_mut("/spec/service/namespace")
    {
        *of_service = namespace.clone().into();
    }
    let root = if facts.group.is_empty() { "/api" } else { "/apis" };
    let place = if facts.namespaced { format!("namespaces/{namespace}/") } else { String::new() };
    let all = format!("{root}/{}/{place}{}", facts.api_version(), facts.plural);
    to.post(&all, &object);
    if name.is_empty() {
        return to;
    }
    let one = format!("{all}/{name}");
    if let Some((_, condition)) = CONDITIONS.iter().find(|(kind, _)| facts.kind == *kind) {
        to.acts.push(Act::Settle { condition, target: one.clone() });
    }
    to.get(&one);
    to.get_as(&one, TABLE);
    to.patch(&one, MERGE, &json!({"metadata": {"labels": {"changed": "yes"}}}));
    to.put(&one, &object);
    to.delete(format!("{one}?gracePeriodSeconds=0"));
    to
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_object_of_a_known_kind_gets_a_scenario_with_its_own_namespace() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let lines = "{\"apiVersion\":\"v1\",\"kind\":\"ConfigMap\",\"metadata\":{\"name\":\"a\"}}\n\
                     {\"doc\":{\"apiVersion\":\"example.com/v1\",\"kind\":\"Unknown\"}}\n";
        std::fs::write(file.path(), lines).expect("written");
        let scenarios = from_file(file.path()).expect("JSON");
        let names: Vec<&str> = scenarios.iter().map(|scenario| &*scenario.name).collect();
        assert_eq!(names, ["line 1: configmaps a"]);
        assert_eq!(scenarios[0].acts.len(), 7);
        std::fs::write(file.path(), "{}\n{").expect("written");
        let error = from_file(file.path()).expect_err("half a line");
        assert!(error.to_string().ends_with("line 2"), "{error:#}");
    }
}
