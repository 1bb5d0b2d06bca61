//! Tests that compare API Priority and Fairness on Engram and kube-apiserver.

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde_json::{Map, Value, json};

use super::sockets::{begin_review, end_review};
use super::wait_for_page;
use crate::client::Client;
use crate::diff::steps::{JSON, MERGE};
use crate::sides::WORKER_TOKEN;

pub(super) const SCHEMAS: &str = "/apis/flowcontrol.apiserver.k8s.io/v1/flowschemas";
const LEVELS: &str = "/apis/flowcontrol.apiserver.k8s.io/v1/prioritylevelconfigurations";

const USERS: &[&str] = &[
    "ann",
    "system:kube-scheduler",
    "system:serviceaccount:kube-system:a",
    "system:serviceaccount:shop:a",
    "system:serviceaccount:shopping:b",
];
const GROUPS: &[&str] = &["dev", "ops", "system:nodes", "system:serviceaccounts"];
const PATHS: &[&str] = &[
    "/healthz",
    "/healthz/ping",
    "/version",
    "/apis/apps",
    "/api/v1/pods",
    "/api/v1/nodes/a/status",
    "/api/v1/namespaces/shop",
    "/api/v1/namespaces/shop/pods/a",
    "/api/v1/namespaces/shop/pods/a/log",
    "/api/v1/namespaces/default/pods/a/status",
    "/apis/apps/v1/namespaces/shop/deployments",
    "/apis/coordination.k8s.io/v1/namespaces/default/leases/a",
];

/// Checks queuing and rejection at the priority level `narrow` of `requests.txt`, which has
/// three seats and a queue for one request.
pub(super) async fn queues(client: &Client) -> Result<Value> {
    let worker = format!("Authorization: Bearer {WORKER_TOKEN}");
    let metric = async |name: &str, value: u32| {
        let labels = "{flow_schema=\"narrow\",priority_level=\"narrow\"}";
        wait_for_page(client, "/metrics", &format!("flowcontrol_{name}{labels} {value}\n"), 1).await
    };
    let body = r#"{"spec": {"limited": {"nominalConcurrencyShares": 0}}}"#.into();
    let fixed = format!("{LEVELS}/catch-all");
    let fixed = client.send("PATCH", &fixed, &[("Content-Type", MERGE)], body).await?;
    ensure!(fixed.status == 422, "a mandatory level is changed: {fixed:?}");
    let mut begun = Vec::new();
    for running in 1..=3 {
        begun.push(begin_review(client, None, &worker).await?);
        metric("current_executing_requests", running).await?;
    }
    begun.push(begin_review(client, None, &worker).await?);
    metric("current_inqueue_requests", 1).await?;
    let rejected = end_review(begin_review(client, None, &worker).await?).await?;
    ensure!(rejected["code"] == "429", "a request behind a full queue: {rejected}");
    for socket in begun {
        let review = end_review(socket).await?;
        ensure!(review["code"] == "201", "a request with a seat or a place: {review}");
    }
    let page = metric("current_executing_seats", 0).await?;
    let of_levels = ["nominal_limit_seats{", "lower_limit_seats{", "upper_limit_seats{"];
    let of_narrow = ["rejected_requests_total{", "dispatched_requests_total{"];
    let is_compared = |line: &&str| {
        let is_in = |names: &[&str]| names.iter().any(|name| line.contains(name));
        is_in(&of_levels) || (is_in(&of_narrow) && line.contains("narrow"))
    };
    Ok(page.lines().filter(is_compared).filter_map(|line| line.split_once(' ')).collect())
}

/// Returns the FlowSchema and priority level assigned to random requests, given random FlowSchemas
/// and the default ones.
pub(super) async fn classes(client: &Client, seed: u64) -> Result<Value> {
    let random = &mut ChaCha8Rng::seed_from_u64(seed);
    for number in 0..20 {
        let body = schema(random, number).to_string().into();
        let response = client.send("POST", SCHEMAS, &[("Content-Type", JSON)], body).await?;
        ensure!(response.status == 201, "{response:?}");
    }
    wait_for_page(client, &format!("{SCHEMAS}/random-19"), "Dangling", 1).await?;
    let mut names = Map::new();
    for path in [SCHEMAS, LEVELS] {
        let list: Value = serde_json::from_str(&wait_for_page(client, path, "items", 1).await?)?;
        for item in list["items"].as_array().context("no list")? {
            let uid = item["metadata"]["uid"].as_str().context("no uid")?;
            names.insert(uid.to_owned(), item["metadata"]["name"].clone());
        }
    }
    let mut seen = Map::new();
    for _ in 0..300 {
        let [user, group, path, method] =
            [USERS, GROUPS, PATHS, &["GET", "GET", "PUT"]].map(|choices| pick(random, choices));
        let headers = [("Impersonate-User", user), ("Impersonate-Group", group)];
        let response = client.send(method, path, &headers, Bytes::new()).await?;
        let class = ["flowschema", "prioritylevel"].map(|of| {
            names.get(response.headers.get(format!("x-kubernetes-pf-{of}-uid"))?.to_str().ok()?)
        });
        seen.insert(format!("{method} {path} by {user} in {group}"), json!(class));
    }
    ensure!(seen.values().any(|class| class.to_string().contains("random-")), "nothing matches");
    Ok(seen.into())
}

fn pick<'a>(random: &mut ChaCha8Rng, choices: &[&'a str]) -> &'a str {
    choices.choose(random).expect("not empty")
}

fn schema(random: &mut ChaCha8Rng, number: usize) -> Value {
    let subject = match random.random_range(0..7) {
        0 => json!({"kind": "Group", "group": {"name": "*"}}),
        1 | 2 => json!({"kind": "User", "user": {"name": pick(random, USERS)}}),
        3 | 4 => json!({"kind": "Group", "group": {"name": pick(random, GROUPS)}}),
        _ => json!({"kind": "ServiceAccount",
            "serviceAccount": {"namespace": "shop", "name": pick(random, &["*", "a", "b"])}}),
    };
    let verbs = [pick(random, &["*", "get", "list", "update"])];
    let objects = json!({"verbs": verbs, "clusterScope": random.random_bool(0.5),
        "apiGroups": [pick(random, &["*", "", "apps"])],
        "resources": [pick(random, &["*", "*", "pods", "pods/status", "namespaces"])],
        "namespaces": [pick(random, &["*", "shop"])]});
    let path = pick(random, &["*", "/", "/apis", "/apis/*", "/ver", "/version/*"]);
    let rule = json!({"subjects": [subject], "resourceRules": [objects],
        "nonResourceRules": [{"verbs": verbs, "nonResourceURLs": [path]}]});
    json!({"metadata": {"name": format!("random-{number}")}, "spec": {
        "matchingPrecedence": 100 * random.random_range(1..12), "rules": [rule],
        "priorityLevelConfiguration": {"name": pick(random, &["system", "exempt", "missing"])}}})
}
