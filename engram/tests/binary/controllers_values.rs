//! Tests that controllers handle embedded JSON, maximum counts and long lists.

use controllers::joining::ClusterAdmin;
use serde_json::{Value, json};

use crate::controllers_isolation::workload;
use crate::support::*;

const PODS: &str = "/api/v1/namespaces/default/pods";
const APPS: &str = "/apis/apps/v1/namespaces/default";
const DEVICES: &str = "/apis/resource.k8s.io/v1/namespaces/default";

/// An `engram dev` cluster with one node.
struct Cluster {
    admin: ClusterAdmin,
    dev: Server,
    _folder: tempfile::TempDir,
}

impl Cluster {
    async fn start() -> Self {
        let (folder, dev, _) = dev_cluster(&["--sim-nodes", "1"]).await;
        let admin = ClusterAdmin::open(&folder.path().join("kubeconfig")).await;
        let cluster = Self { admin: admin.expect("a kubeconfig"), dev, _folder: folder };
        cluster.wait_for("/api/v1/namespaces/default/serviceaccounts", "\"uid\"", 1).await;
        cluster
    }

    async fn send(&self, method: &str, path: &str, body: String) -> String {
        let request = hyper::Request::builder().method(method).uri(path);
        let request = request
            .header("content-type", "application/json")
            .body(body.into())
            .expect("a request");
        let response = self.admin.api.0.request_text(request).await;
        response.unwrap_or_else(|error| panic!("{method} {path}: {:.500}", error.to_string()))
    }

    async fn create(&self, path: &str, object: &Value) {
        self.send("POST", path, object.to_string()).await;
    }

    async fn count(&self, path: &str, text: &str) -> usize {
        self.send("GET", path, String::new()).await.matches(text).count()
    }

    /// Waits until the response for `path` contains `text` at least `count` times.
    async fn wait_for(&self, path: &str, text: &str, count: usize) {
        let claim = format!("{path} has {count} times {text}");
        let wait = wait_until(&claim, async || self.count(path, text).await >= count);
        // A workload's recheck after a minute would hide a lost requeue.
        tokio::time::timeout(std::time::Duration::from_mins(1), wait).await.expect(&claim);
    }

    async fn assert_all_objects_were_read(&self) {
        let metrics = self.send("GET", "/metrics", String::new()).await;
        for name in ["panics_total{", "unreadable_objects_total{"] {
            let counters = Vec::from_iter(metrics.lines().filter(|line| line.contains(name)));
            assert!(!counters.is_empty(), "{name}");
            assert!(counters.iter().all(|line| line.ends_with(" 0")), "{counters:?}");
        }
    }
}

fn pod(name: &str, containers: &Value) -> Value {
    json!({"metadata": {"name": name}, "spec": {"containers": containers}})
}

/// Serializes an object, replacing `"RAW"` with JSON that is nested `depth` levels deep and holds
/// extreme numbers.
fn with_raw_json(object: &Value, depth: usize) -> String {
    let numbers = "[1e308,-1e308,5e-324,-0,1.0,0.1234567890123456789,18446744073709551616,\
                   -9223372036854775809,123456789012345678901234567890]";
    let raw = r#"{"a":"#.repeat(depth - 1) + numbers + &"}".repeat(depth - 1);
    object.to_string().replace("\"RAW\"", &raw)
}

#[tokio::test]
async fn controllers_read_embedded_json_with_deep_nesting_and_extreme_numbers() {
    let cluster = Cluster::start().await;
    let owner = json!({"manager": "m", "operation": "Update", "apiVersion": "apps/v1",
        "fieldsType": "FieldsV1", "fieldsV1": "FIELDS"});
    let metadata = json!({"name": "odd", "labels": {"app": "db"}, "managedFields": [owner]});
    // Each body is nested 100 levels deep, the maximum for a request.
    let revision = with_raw_json(&json!({"metadata": metadata, "revision": 1, "data": "RAW"}), 99);
    let fields = r#"{"f:a":"#.repeat(95) + "{}" + &"}".repeat(95);
    let revisions = format!("{APPS}/controllerrevisions");
    cluster.send("POST", &revisions, revision.replace("\"FIELDS\"", &fields)).await;
    cluster.create(&format!("{APPS}/statefulsets"), &workload("StatefulSet", "db")).await;
    cluster.wait_for(&format!("{APPS}/statefulsets/db"), "\"readyReplicas\":1", 1).await;
    cluster.wait_for(&format!("{revisions}/odd"), "\"kind\":\"StatefulSet\"", 1).await;

    let config = json!({"opaque": {"driver": "gpu.test", "parameters": "RAW"}});
    let template =
        json!({"metadata": {"name": "t"}, "spec": {"spec": {"devices": {"config": [config]}}}});
    let templates = format!("{DEVICES}/resourceclaimtemplates");
    cluster.send("POST", &templates, with_raw_json(&template, 93)).await;
    let mut user = pod("user", &json!([{"name": "c", "image": "pause"}]));
    user["spec"]["resourceClaims"] = json!([{"name": "e", "resourceClaimTemplateName": "t"}]);
    cluster.create(PODS, &user).await;
    cluster.wait_for(&format!("{PODS}/user"), "\"phase\":\"Running\"", 1).await;
    cluster.assert_all_objects_were_read().await;
}

#[tokio::test]
async fn max_replica_workloads_are_rate_limited_and_do_not_delay_other_namespaces() {
    let cluster = Cluster::start().await;
    cluster.create("/api/v1/namespaces", &json!({"metadata": {"name": "other"}})).await;
    let (before_mib, began) = (cluster.dev.peak_memory_mib(), std::time::Instant::now());
    let kinds = ["Deployment", "ReplicaSet", "StatefulSet", "Job"];
    let path = |kind: &str, namespace: &str| {
        let group = if kind == "Job" { "batch" } else { "apps" };
        format!("/apis/{group}/v1/namespaces/{namespace}/{}s", kind.to_lowercase())
    };
    let pods = |kind: &str| format!("{PODS}?labelSelector=app%3D{}", kind.to_lowercase());
    for kind in kinds {
        let mut object = workload(kind, &kind.to_lowercase());
        object["spec"][if kind == "Job" { "parallelism" } else { "replicas" }] = json!(i32::MAX);
        object["spec"]["podManagementPolicy"] = json!("Parallel");
        object["spec"]["template"]["spec"]["nodeSelector"] = json!({"no": "node"});
        cluster.create(&path(kind, "default"), &object).await;
    }
    for kind in kinds {
        cluster.wait_for(&pods(kind), "\"no\":\"node\"", 41).await;
        cluster.create(&path(kind, "other"), &workload(kind, &kind.to_lowercase())).await;
    }
    cluster.wait_for("/api/v1/namespaces/other/pods", "\"phase\":\"Running\"", kinds.len()).await;
    for kind in kinds {
        let count = cluster.count(&pods(kind), "\"no\":\"node\"").await as u64;
        assert!(count <= 20 * (began.elapsed().as_secs() + 2), "{kind}: {count} pods");
    }
    let grown_mib = cluster.dev.peak_memory_mib().saturating_sub(before_mib);
    assert!(grown_mib < 1024, "{grown_mib} MiB");
    cluster.assert_all_objects_were_read().await;
}

#[tokio::test]
async fn many_env_vars_referencing_a_large_annotation_use_bounded_memory() {
    let cluster = Cluster::start().await;
    let before_mib = cluster.dev.peak_memory_mib();
    let source = json!({"fieldRef": {"fieldPath": "metadata.annotations['a']"}});
    let env: Value =
        (0..2000).map(|at| json!({"name": format!("V{at}"), "valueFrom": source})).collect();
    let mut pod = pod("p", &json!([{"name": "c", "image": "i", "command": ["env"], "env": env}]));
    pod["metadata"]["annotations"] = json!({"a": "x".repeat(250_000)});
    cluster.create(PODS, &pod).await;
    cluster.wait_for(&format!("{PODS}/p"), "\"containerID\"", 1).await;
    cluster.send("GET", &format!("{PODS}/p/log?limitBytes=100"), String::new()).await;
    let grown_mib = cluster.dev.peak_memory_mib().saturating_sub(before_mib);
    assert!(grown_mib < 256, "{grown_mib} MiB");
}

#[tokio::test]
async fn simulated_script_is_ignored_if_too_long_for_the_number_of_containers() {
    let cluster = Cluster::start().await;
    for (name, count, phase) in [("few", 4, "Succeeded"), ("many", 5, "Running")] {
        let containers = (0..count).map(|at| json!({"name": format!("c{at}"), "image": "i"}));
        let mut pod = pod(name, &containers.collect());
        pod["metadata"]["annotations"] = json!({"engram.dev/script": ":;".repeat(8000)});
        pod["spec"]["restartPolicy"] = json!("Never");
        cluster.create(PODS, &pod).await;
        cluster.wait_for(&format!("{PODS}/{name}"), &format!("\"phase\":\"{phase}\""), 1).await;
    }
}
