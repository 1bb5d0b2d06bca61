//! Widgets: a custom resource with two versions that have different schemas. This module has its
//! CRD, its conversion webhook, and random writes by several field managers in both versions.
//!
//! Invariant: the generated requests depend only on the seed.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use super::steps::{APPLY, MERGE, Scenario, version_of};
use crate::widget_conversion::VERSIONS;

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const DEFINITION: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/widgets.w.test";
/// The number of random requests per object.
const REQUESTS: usize = 20;

/// Adds the steps that create the widget CRD with a conversion strategy and wait until it is
/// served.
pub(super) fn define(to: &mut Scenario, strategy: &str) {
    let mut conversion = json!({"strategy": strategy});
    if strategy == "Webhook" {
        let config = json!({"url": "{{webhooks}}/convert", "caBundle": "{{ca}}"});
        conversion["webhook"] = json!({"conversionReviewVersions": ["v1"], "clientConfig": config});
    }
    let spec = json!({
        "group": "w.test", "scope": "Cluster", "names": {"plural": "widgets", "kind": "Widget"},
        "conversion": conversion, "versions": VERSIONS.map(version),
    });
    to.post(DEFINITIONS, &json!({"metadata": {"name": "widgets.w.test"}, "spec": spec}));
    to.wait(200, "InitialNamesAccepted", DEFINITION);
    to.wait(200, "", "/apis/w.test/v1/widgets?resourceVersion=0");
    to.wait(200, "", "/apis/w.test/v2/widgets?resourceVersion=0");
}

/// Adds the steps that delete the widget CRD and wait until it is gone.
pub(super) fn undefine(to: &mut Scenario) {
    to.delete(DEFINITION);
    to.wait(404, "", DEFINITION);
    to.wait(404, "", "/apis/w.test");
}

fn version((name, replicas): (&str, &str)) -> Value {
    let (text, number) = (json!({"type": "string"}), json!({"type": "integer", "maximum": 9}));
    let part = json!({"type": "object", "required": ["name"], "properties": {
        "name": text, "note": text, "weight": {"type": "integer", "default": 1},
    }});
    let spec = json!({
        replicas: number,
        "steps": {"type": "array", "items": text},
        "tags": {"type": "array", "items": text, "x-kubernetes-list-type": "set"},
        "parts": {"type": "array", "items": part, "x-kubernetes-list-type": "map",
            "x-kubernetes-list-map-keys": ["name"]},
        "notes": {"type": "object", "additionalProperties": text},
        "pair": {"type": "object", "additionalProperties": text, "x-kubernetes-map-type": "atomic"},
        "free": {"type": "object", "x-kubernetes-preserve-unknown-fields": true},
        "inner": {"type": "object", "x-kubernetes-embedded-resource": true,
            "properties": {"data": text}},
    });
    let path = format!(".spec.{replicas}");
    json!({
        "name": name, "served": true, "storage": name == VERSIONS[0].0,
        "selectableFields": [{"jsonPath": path}],
        "additionalPrinterColumns": [{"name": replicas, "type": "integer", "jsonPath": path}],
        "subresources": {
            "status": {},
            "scale": {"specReplicasPath": path, "statusReplicasPath": ".status.ready"},
        },
        "schema": {"openAPIV3Schema": {"type": "object", "properties": {
            "spec": {"type": "object", "properties": spec},
            "status": {"type": "object", "properties": {"ready": number}},
        }}},
    })
}

/// Returns a scenario with `requests` random requests.
pub(super) fn random(seed: u64, requests: usize) -> Scenario {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let mut to = Scenario::new(format!("random widgets {seed}"));
    define(&mut to, "Webhook");
    for number in 0..requests {
        request(&mut random, &mut to, &format!("random-{}", number / REQUESTS));
    }
    undefine(&mut to);
    to
}

fn request(random: &mut ChaCha8Rng, to: &mut Scenario, name: &str) {
    let (version, replicas) = VERSIONS[random.random_range(0..2)];
    let (count, manager) = (random.random_range(1..11), random.random_range(0..3));
    let path = format!("/apis/w.test/{version}/widgets/{name}");
    let target = |subresource: &str| format!("{path}{subresource}?fieldManager=m{manager}");
    let force = format!("&force={}", random.random_bool(0.6));
    let mut object = json!({
        "apiVersion": format!("w.test/{version}"), "kind": "Widget", "metadata": {"name": name},
        "spec": random_spec(random, replicas, count),
    });
    match random.random_range(0..10) {
        0 => to.patch(target(""), MERGE, &object),
        1 => {
            to.get(&path);
            object["metadata"]["resourceVersion"] = version_of(&path).into();
            to.put(target(""), &object);
        }
        2 => {
            object["status"] = json!({"ready": count});
            to.patch(target("/status") + &force, APPLY, &object);
        }
        3 => to.patch(target("/scale"), MERGE, &json!({"spec": {"replicas": count}})),
        _ => to.patch(target("") + &force, APPLY, &object),
    }
}

/// Returns a spec with a random subset of the fields. It uses few distinct values, so that field
/// managers conflict.
fn random_spec(random: &mut ChaCha8Rng, replicas: &str, count: i32) -> Value {
    let [key, value] = [["a", "b"], ["x", "y"]].map(|words| words[random.random_range(0..2)]);
    let fields = [
        (replicas, json!(count)),
        ("steps", json!([key, value])),
        ("tags", json!([value, key])),
        ("parts", json!([{"name": value}, {"name": key, "note": value}])),
        ("notes", json!({key: value})),
        ("pair", json!({key: value})),
        ("free", json!({key: {value: [count]}})),
    ];
    fields.into_iter().filter(|_| random.random_bool(0.4)).collect()
}
