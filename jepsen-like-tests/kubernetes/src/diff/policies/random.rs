//! Generates random admission policies, and random ConfigMaps that each match one mutating and one
//! validating policy.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use super::{KINDS, MAPS, config_map, mutation, write_policy};
use crate::diff::steps::{Act, MERGE, Scenario};
use crate::diff::webhooks::WebhookAct;

const REQUESTS_PER_POLICY: usize = 8;

// In these patterns `@` stands for a key, `$` for a text and `#` for a condition.
const KEYS: &[&str] = &["a", "b", "c"];
const TEXTS: &[&str] = &[
    "'1'",
    "request.operation",
    "string(object.data.@)",
    "string(object.?data.@.orValue('0'))",
    "string(oldObject.data.@)",
    "string(params.data.@)",
    "namespaceObject.metadata.name",
    "variables.text",
    "($ + $)",
    "(# ? $ : $)",
];
const CONDITIONS: &[&str] = &[
    "has(object.data.@)",
    "oldObject == null",
    "params != null",
    "$ == $",
    "size($) < 2",
    "$.startsWith($)",
    "object.data.exists(key, key == '@')",
    "!(#)",
    "(# || #)",
    "(# && #)",
];
const MUTATIONS: &[&str] = &[
    "Object{data: {'@': $}}",
    "Object{metadata: Object.metadata{annotations: {'@': $}}}",
    "[JSONPatch{op: 'add', path: '/data/@', value: $}]",
    "[JSONPatch{op: 'replace', path: '/data/@', value: $}]",
    "[JSONPatch{op: 'move', from: '/data/@', path: '/data/@'}]",
    "[JSONPatch{op: 'test', path: '/data/@', value: $}, JSONPatch{op: 'remove', path: '/data/@'}]",
];

pub(super) fn scenario(seed: u64, policies: usize) -> Scenario {
    let mut generator = PolicyGenerator(ChaCha8Rng::seed_from_u64(seed));
    let mut to = Scenario::new("random policies");
    to.post(MAPS, &json!({"metadata": {"name": "stored"}, "data": {"a": "1", "b": "22"}}));
    for number in 0..policies {
        for kind in KINDS {
            let (spec, binding) = generator.policy(kind);
            write_policy(&mut to, kind, &format!("{kind}{number}"), spec, binding);
        }
    }
    to.acts.push(Act::Webhook(WebhookAct::AwaitPolicies));
    for _ in 0..policies * REQUESTS_PER_POLICY {
        let names = KINDS.map(|kind| format!("{kind}{}", generator.0.random_range(0..policies)));
        let entries = 0..generator.0.random_range(1..6);
        let data =
            entries.map(|_| (generator.pick(KEYS), generator.pick(&["1", "22", ""]))).collect();
        let mut map = config_map(&names.join("+"), &data);
        if generator.0.random() {
            to.post(format!("{MAPS}?dryRun=All"), &map);
        } else {
            map["metadata"]["name"] = "stored".into();
            to.patch(format!("{MAPS}/stored?dryRun=All"), MERGE, &map);
        }
    }
    // A server may write a request's audit event after the response, so end with a request that is
    // not audited.
    to.delete(format!("{MAPS}/stored"));
    to
}

struct PolicyGenerator(ChaCha8Rng);

impl PolicyGenerator {
    fn pick(&mut self, choices: &[&'static str]) -> &'static str {
        choices[self.0.random_range(0..choices.len())]
    }

    /// Returns a random expression from one of the patterns. The first pattern of each list ends
    /// the recursion.
    fn expression(&mut self, patterns: &[&'static str], depth: usize) -> String {
        let pattern = if depth > 3 { patterns[0] } else { self.pick(patterns) };
        let parts = pattern.chars().map(|letter| match letter {
            '@' => self.pick(KEYS).to_owned(),
            '$' => self.expression(TEXTS, depth + 1),
            '#' => self.expression(CONDITIONS, depth + 1),
            _ => letter.to_string(),
        });
        parts.collect()
    }

    /// Returns the random specs of a policy and its binding.
    fn policy(&mut self, kind: &str) -> (Value, Value) {
        let mut spec = json!({
            "failurePolicy": self.pick(&["Fail", "Ignore"]),
            "paramKind": {"apiVersion": "v1", "kind": "ConfigMap"},
            "variables": [{"name": "text", "expression": self.expression(TEXTS, 0)}],
        });
        if self.0.random_bool(0.3) {
            let expression = self.expression(CONDITIONS, 0);
            spec["matchConditions"] = json!([{"name": "one", "expression": expression}]);
        }
        let mut binding = json!({});
        if self.0.random_bool(0.8) {
            let name = if self.0.random_bool(0.9) { "stored" } else { "missing" };
            let action = self.pick(&["Allow", "Deny"]);
            binding["paramRef"] = json!({"name": name, "parameterNotFoundAction": action});
        }
        let steps = 0..self.0.random_range(1..4);
        if kind == "mutating" {
            spec["reinvocationPolicy"] = self.pick(&["Never", "IfNeeded"]).into();
            spec["mutations"] = steps.map(|_| mutation(&self.expression(MUTATIONS, 0))).collect();
            return (spec, binding);
        }
        spec["validations"] = steps.map(|_| self.validation()).collect();
        let value = self.expression(TEXTS, 0);
        spec["auditAnnotations"] = json!([{"key": "note", "valueExpression": value}]);
        let actions = self.pick(&["Deny", "Warn", "Audit", "Deny Audit", "Audit Warn"]);
        binding["validationActions"] = actions.split(' ').collect();
        (spec, binding)
    }

    fn validation(&mut self) -> Value {
        json!({
            "expression": self.expression(CONDITIONS, 0),
            "messageExpression": self.expression(TEXTS, 0),
            "message": self.pick(&["", "no"]),
            "reason": self.pick(&["Forbidden", "Invalid", "RequestEntityTooLarge"]),
        })
    }
}
