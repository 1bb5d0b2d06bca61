//! Scenarios for admission policies. `script.txt` explains its own format.
//!
//! kube-apiserver needs a second to put a policy into effect, and runs several policies in any
//! order. A scenario therefore writes all its policies first, and each policy selects only the
//! objects that have its name as a label.

pub mod audit;
mod random;

use std::time::Duration;

use anyhow::{Context as _, Result};
use bytes::Bytes;
use serde_json::{Value, json};

use super::conversation::Conversation;
use super::steps::{Act, JSON, Scenario};
use super::topics;
use super::webhooks::path_of;
use crate::pause;

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const KINDS: [&str; 2] = ["mutating", "validating"];
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the scripted scenarios, plus one with `random_policies` random policies of each kind.
pub fn all(seed: u64, random_policies: usize) -> Result<Vec<Scenario>> {
    let mut scenarios = Vec::new();
    let lines = include_str!("script.txt").lines();
    for line in lines.filter(|line| !line.starts_with('#') && !line.is_empty()) {
        match line.strip_prefix("== ") {
            Some(name) => scenarios.push(Scenario::new(name)),
            None => act(scenarios.last_mut().context("no scenario")?, line).context(line)?,
        }
    }
    scenarios.extend((random_policies > 0).then(|| random::scenario(seed, random_policies)));
    Ok(scenarios)
}

fn act(to: &mut Scenario, line: &'static str) -> Result<()> {
    let mut words = line.splitn(3, ' ');
    let [verb, name, rest] = [(); 3].map(|()| words.next().unwrap_or_default());
    match verb {
        "validating" | "mutating" => {
            let (spec, binding) = rest.split_once(" bound ").unwrap_or((rest, "{}"));
            write_policy(
                to,
                verb,
                name,
                serde_json::from_str(spec)?,
                serde_json::from_str(binding)?,
            );
        }
        "require" => {
            let spec = json!({"validations": [{"expression": rest}]});
            write_policy(to, "validating", name, spec, json!({}));
        }
        "mutate" => {
            write_policy(to, "mutating", name, json!({"mutations": [mutation(rest)]}), json!({}))
        }
        "try" => {
            for labels in name.split(',') {
                let map = config_map(labels, &serde_json::from_str(rest)?);
                to.post(format!("{MAPS}?dryRun=All"), &map);
            }
        }
        _ => topics::act(to, line)?,
    }
    Ok(())
}

/// Returns a mutation: an apply configuration if the expression begins with `Object`, and otherwise
/// a JSON patch.
fn mutation(expression: &str) -> Value {
    let body = json!({"expression": expression});
    match expression.starts_with("Object") {
        true => json!({"patchType": "ApplyConfiguration", "applyConfiguration": body}),
        false => json!({"patchType": "JSONPatch", "jsonPatch": body}),
    }
}

/// Returns a ConfigMap that the given policies select. Their names are separated by plus signs.
fn config_map(policies: &str, data: &Value) -> Value {
    let labels: Value = policies.split('+').map(|name| (name, "x")).collect();
    json!({"metadata": {"name": "tried", "labels": labels}, "data": data})
}

/// Creates a policy and its binding, with defaults for the fields that their specs omit.
fn write_policy(to: &mut Scenario, kind: &str, name: &str, mut spec: Value, mut binding: Value) {
    let fill = |place: &mut Value, usual: Value| {
        if place.is_null() {
            *place = usual;
        }
    };
    let operations = if kind == "mutating" {
        fill(&mut spec["reinvocationPolicy"], json!("Never"));
        json!(["CREATE", "UPDATE"])
    } else {
        fill(&mut binding["validationActions"], json!(["Deny"]));
        json!(["*"])
    };
    let rule = json!({"operations": operations, "apiGroups": ["*"], "apiVersions": ["*"],
        "resources": ["*"]});
    fill(&mut spec["matchConstraints"]["resourceRules"], json!([rule]));
    fill(&mut spec["matchConstraints"]["objectSelector"], json!({"matchLabels": {name: "x"}}));
    fill(&mut binding["policyName"], json!(name));
    for (resource, spec) in [("policies", spec), ("policybindings", binding)] {
        let object = json!({"metadata": {"name": name}, "spec": spec});
        to.post(path_of(&format!("{kind}admission{resource}")), &object);
    }
}

impl Conversation<'_> {
    /// Writes one more policy of each kind and waits until both take effect, which implies that all
    /// earlier policies have too.
    pub(super) async fn await_policies(&mut self, scenario: &str) -> Result<()> {
        let (name, mut writes) = (format!("probe{}", self.requests), Scenario::new(scenario));
        let specs = [
            json!({"mutations": [mutation("Object{data: {'seen': 'x'}}")]}),
            json!({"validations": [{"expression": "!has(object.data.seen)"}]}),
        ];
        for (kind, spec) in KINDS.into_iter().zip(specs) {
            write_policy(&mut writes, kind, &name, spec, json!({}));
        }
        for act in &writes.acts {
            if let Act::SendRequest(request) = act {
                self.send_and_compare(scenario, request).await?;
            }
        }
        self.await_status(&name, 422).await
    }

    /// Waits until both sides respond with `code` to a ConfigMap that the policies of this name
    /// select.
    pub(super) async fn await_status(&self, name: &str, code: u16) -> Result<()> {
        let map = Bytes::from(config_map(name, &json!({"a": "1"})).to_string());
        let (path, headers) = (format!("{MAPS}?dryRun=All"), [("Content-Type", JSON)]);
        for side in &self.sides {
            let in_force =
                pause::until("policies are in force", WAIT_TIMEOUT, async || {
                    match side.client.send("POST", &path, &headers, map.clone()).await {
                        Ok(response) if response.status == code => Ok(()),
                        other => Err(format!("{other:?}")),
                    }
                });
            in_force.await?;
        }
        Ok(())
    }
}
