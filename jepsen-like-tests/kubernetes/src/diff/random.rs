//! Scenarios generated from a seed: writes, patches and reads of any kind, with values that may be
//! invalid.
//!
//! Invariant: the generated requests depend only on the seed.
//!
//! Must not know: how the scenarios are run.

use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use super::kinds::ComparedKind;
use super::lifecycle::create_namespace;
use super::steps::{APPLY, JSON_PATCH, MERGE, PARTIAL, STRATEGIC, Scenario, TABLE, version_of};

/// The number of requests per scenario. It is small, so that sides that diverged on an object soon
/// start afresh.
const REQUESTS: usize = 40;

/// Generates scenarios with about `requests` requests in total.
#[must_use]
pub fn all(seed: u64, requests: usize, kinds: &[ComparedKind]) -> Vec<Scenario> {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let drawn: Vec<&ComparedKind> = kinds.iter().filter(|kind| !kind.later).collect();
    (0..requests.div_ceil(REQUESTS))
        .map(|number| scenario(&mut random, seed, number, &drawn))
        .collect()
}

fn scenario(
    random: &mut ChaCha8Rng,
    seed: u64,
    number: usize,
    kinds: &[&ComparedKind],
) -> Scenario {
    let mut to = Scenario::new(format!("random {seed}-{number}"));
    let namespace = format!("random-{seed}-{number}");
    create_namespace(&mut to, &namespace);
    let chosen: Vec<&ComparedKind> = (0..3).filter_map(|_| kinds.choose(random).copied()).collect();
    for _ in 0..REQUESTS {
        let Some(kind) = chosen.choose(random) else { continue };
        request(random, &mut to, kind, &namespace);
    }
    for kind in chosen {
        let suite = format!("?labelSelector=suite%3D{namespace}");
        to.get(kind.collection(&namespace) + &suite);
    }
    to
}

fn request(random: &mut ChaCha8Rng, to: &mut Scenario, kind: &ComparedKind, namespace: &str) {
    let name = format!("{namespace}-{}", random.random_range(0..3));
    let labels = json!({"suite": namespace, "l": random.random_range(0..3).to_string()});
    let all = kind.collection(namespace);
    let one = format!("{all}/{name}");
    let object = kind.object(namespace, &name, &labels);
    match random.random_range(0..14) {
        0 | 1 => to.post(&all, &object),
        2 => to.post(&all, &with_random_field(random, object)),
        3 => {
            let mut object = with_random_field(random, object);
            if object["metadata"].is_object() {
                object["metadata"]["resourceVersion"] = version_of(&one).into();
            }
            to.put(&one, &object);
        }
        4 => to.patch(&one, MERGE, &random_patch(random, &object)),
        5 => to.patch(&one, STRATEGIC, &random_patch(random, &object)),
        6 => to.patch(&one, JSON_PATCH, &random_json_patch(random, &object)),
        7 => to.patch(format!("{one}/status"), MERGE, &random_patch(random, &object)),
        8 => {
            to.get_as(&one, [TABLE, PARTIAL, "application/yaml"].choose(random).expect("not empty"))
        }
        9 => to.get(format!(
            "{all}?labelSelector=suite%3D{namespace}&limit={}",
            random.random_range(0..3)
        )),
        10 => to.delete(&one),
        11 | 12 => {
            let (manager, force) = (random.random_range(0..2), random.random_bool(0.5));
            let one = format!("{one}?fieldManager=m{manager}&force={force}");
            to.patch(one, APPLY, &with_random_field(random, object));
        }
        _ => to.get(&one),
    }
}

/// Collects the JSON pointer of every location in a value.
fn pointers(value: &Value, at: &str, found: &mut Vec<String>) {
    let mut step = |name: &str, value: &Value| {
        let at = format!("{at}/{}", name.replace('~', "~0").replace('/', "~1"));
        found.push(at.clone());
        pointers(value, &at, found);
    };
    match value {
        Value::Object(fields) => fields.iter().for_each(|(name, value)| step(name, value)),
        Value::Array(items) => {
            items.iter().enumerate().for_each(|(at, value)| step(&at.to_string(), value));
        }
        _ => {}
    }
}

fn random_pointer(random: &mut ChaCha8Rng, object: &Value) -> String {
    let mut found = Vec::new();
    pointers(object, "", &mut found);
    // Keep the object's identity: a request with another one would only test that mismatch.
    let identity = ["/kind", "/apiVersion", "/metadata", "/metadata/name", "/metadata/namespace"];
    found.retain(|place| !identity.contains(&place.as_str()));
    found.retain(|place| !place.starts_with("/metadata/labels"));
    found.choose(random).cloned().unwrap_or_else(|| "/spec".to_owned())
}

/// Returns a random value that may be invalid for its field.
fn arbitrary_value(random: &mut ChaCha8Rng) -> Value {
    let values = [
        json!(null),
        json!(0),
        json!(-1),
        json!(1),
        json!(5_000_000_000_i64),
        json!(1.5),
        json!(true),
        json!(""),
        json!("x"),
        json!("A b"),
        json!("1"),
        json!("50%"),
        json!("x".repeat(300)),
        json!([]),
        json!({}),
        json!(["x"]),
        json!({"x": "y"}),
    ];
    values.choose(random).cloned().unwrap_or_default()
}

/// Returns the object with one random field replaced.
fn with_random_field(random: &mut ChaCha8Rng, mut object: Value) -> Value {
    let place = random_pointer(random, &object);
    let value = arbitrary_value(random);
    if let Some(at) = object.pointer_mut(&place) {
        *at = value;
    }
    object
}

/// Returns a patch that changes one random field.
fn random_patch(random: &mut ChaCha8Rng, object: &Value) -> Value {
    let place = random_pointer(random, object);
    // A patch replaces a list as a whole, so cut the path off at the first list index.
    let names: Vec<&str> =
        place.split('/').skip(1).take_while(|name| name.parse::<u32>().is_err()).collect();
    let value = arbitrary_value(random);
    names
        .iter()
        .rev()
        .fold(value, |inner, name| json!({ name.replace("~1", "/").replace("~0", "~"): inner }))
}

fn random_json_patch(random: &mut ChaCha8Rng, object: &Value) -> Value {
    let count = random.random_range(1..3);
    (0..count)
        .map(|_| {
            let operation = ["add", "replace", "remove", "test"].choose(random).expect("not empty");
            json!({"op": operation, "path": random_pointer(random, object),
                "value": arbitrary_value(random)})
        })
        .collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_same_seed_generates_the_same_scenarios() {
        let kinds = crate::diff::kinds::all().expect("the file is part of this crate");
        let [a, b, c] = [1, 1, 2].map(|seed| format!("{:?}", super::all(seed, 80, &kinds)));
        assert_eq!(a, b);
        assert_ne!(a, c);
    }
}
