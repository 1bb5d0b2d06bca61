//! Tests that an object with extreme values does not affect the controllers' work on other objects.

use serde_json::{Value, json};

use crate::support::*;

const NEVER: &str = "9999-12-31T23:59:59Z";

/// An `engram dev` cluster with one node.
struct Cluster {
    kubectl: Kubectl,
    dev: Server,
    folder: tempfile::TempDir,
}

impl Cluster {
    async fn start() -> Self {
        let (folder, dev, kubectl) = dev_cluster(&["--sim-nodes", "1"]).await;
        Self { kubectl, dev, folder }
    }

    async fn create(&self, object: &Value) {
        let file = self.folder.path().join("object.json");
        std::fs::write(&file, object.to_string()).expect("written");
        self.kubectl.ok(&format!("create --validate=false -f {}", file.display())).await;
    }

    async fn wait_for(&self, object: &str, path: &str, wanted: &str) {
        self.kubectl.until(&format!("get {object} -o jsonpath={{{path}}}"), wanted).await;
    }

    async fn assert_no_panics(&self) {
        let metrics = self.kubectl.ok("get --raw /metrics").await;
        let counters = Vec::from_iter(metrics.lines().filter(|it| it.contains("panics_total{")));
        assert!(
            !counters.is_empty() && counters.iter().all(|it| it.ends_with(" 0")),
            "{counters:?}"
        );
    }
}

/// Builds a workload with one replica, or a Job.
pub(crate) fn workload(kind: &str, name: &str) -> Value {
    let (labels, containers) = (json!({"app": name}), json!([{"name": "c", "image": "pause"}]));
    let mut spec = json!({
        "template": {"metadata": {"labels": labels}, "spec": {"containers": containers}},
    });
    match kind {
        "Job" => spec["template"]["spec"]["restartPolicy"] = json!("Never"),
        _ => spec["selector"] = json!({"matchLabels": labels}),
    }
    let api_version = if kind == "Job" { "batch/v1" } else { "apps/v1" };
    json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, "spec": spec})
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn workloads_with_extreme_timestamps_get_pods_and_keep_their_timestamps() {
    let cluster = Cluster::start().await;
    for (name, time) in [("last", NEVER), ("first", "0000-01-01T00:00:00Z")] {
        for kind in ["Deployment", "StatefulSet"] {
            let name = format!("{name}-{}", kind.to_lowercase());
            let mut object = workload(kind, &name);
            object["spec"]["template"]["metadata"]["creationTimestamp"] = json!(time);
            cluster.create(&object).await;
            cluster.wait_for(&format!("{kind}/{name}"), ".status.readyReplicas", "1").await;
        }
    }
    let copies = async |kind: &str, template: &str| {
        let path = format!("{{.items[*].{template}.metadata.creationTimestamp}}");
        cluster.kubectl.ok(&format!("get {kind} -o jsonpath={path}")).await
    };
    let both = format!("0000-01-01T00:00:00Z {NEVER}");
    assert_eq!(copies("replicasets", "spec.template").await, both);
    assert_eq!(copies("controllerrevisions", "data.spec.template").await, both);
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn controller_preserves_far_future_timestamps_when_it_rewrites_taints() {
    let cluster = Cluster::start().await;
    let taint = json!({"key": "later", "effect": "NoSchedule", "timeAdded": NEVER});
    let spec = json!({"unschedulable": true, "taints": [taint]});
    let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n"}, "spec": spec});
    cluster.create(&node).await;
    cluster.wait_for("node/n", ".spec.taints[*].key", "node.kubernetes.io/unschedulable").await;
    cluster.wait_for("node/n", ".spec.taints[0].timeAdded", NEVER).await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn the_largest_deadlines_and_counts_cause_no_panic() {
    let cluster = Cluster::start().await;
    for number in 0..7 {
        let mut job = workload("Job", &format!("long-{number}"));
        job["spec"]["activeDeadlineSeconds"] = json!(i64::MAX);
        cluster.create(&job).await;
    }
    cluster.wait_for("jobs", ".items[*].status.ready", "1 1 1 1 1 1 1").await;
    cluster.kubectl.ok("create quota none --hard=pods=0").await;
    cluster.wait_for("quota/none", ".status.used.pods", "7").await;
    let mut many = workload("Deployment", "many");
    many["spec"]["replicas"] = json!(i32::MAX);
    let rolling = json!({"maxSurge": i32::MAX, "maxUnavailable": "100%"});
    many["spec"]["strategy"] = json!({"rollingUpdate": rolling});
    cluster.create(&many).await;
    for name in ["second", "third"] {
        let mut set = workload("ReplicaSet", "many");
        set["metadata"] = json!({"name": name, "labels": {"app": "many"}});
        set["spec"]["replicas"] = json!(i32::MAX);
        set["spec"]["template"]["spec"]["hostname"] = json!(name);
        cluster.create(&set).await;
        let replicas = format!("get replicaset/{name} -o jsonpath={{.spec.replicas}}");
        cluster.kubectl.until_matches(&replicas, "0", |text| text == "0").await;
    }
    cluster.assert_no_panics().await;
}

#[cfg(target_os = "linux")]
#[tokio::test]
#[ignore = "needs kubectl"]
async fn large_pod_template_is_not_copied_for_pods_that_are_never_created() {
    let cluster = Cluster::start().await;
    cluster.kubectl.ok("create quota none --hard=pods=0").await;
    cluster.wait_for("quota/none", ".status.used.pods", "0").await;
    let before = cluster.dev.peak_memory_mib();
    for kind in ["ReplicaSet", "StatefulSet", "Job"] {
        let name = kind.to_lowercase();
        let mut object = workload(kind, &name);
        let variables: Value = (0..2000).map(|at| json!({"name": format!("A{at}")})).collect();
        object["spec"]["template"]["spec"]["containers"][0]["env"] = variables;
        object["spec"]["podManagementPolicy"] = json!("Parallel");
        object["spec"][if kind == "Job" { "parallelism" } else { "replicas" }] = json!(500);
        cluster.create(&object).await;
        let events = format!("events --field-selector=involvedObject.name={name}");
        cluster.wait_for(&events, ".items[*].reason", "FailedCreate").await;
        cluster.kubectl.ok(&format!("delete {kind}/{name}")).await;
    }
    let growth = cluster.dev.peak_memory_mib().saturating_sub(before);
    assert!(growth < 200, "{growth} MiB");
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn owner_names_with_url_syntax_do_not_stall_the_garbage_collector() {
    let cluster = Cluster::start().await;
    let owned = |name: &str, kind: &str, owner: &str| {
        let owner = json!({"apiVersion": "v1", "kind": kind, "name": owner, "uid": name});
        let metadata = json!({"name": name, "ownerReferences": [owner]});
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata})
    };
    let odd = (0..25).map(|at| owned(&format!("a{at}"), "Namespace", "default/pods?watch=true"));
    let mut items: Vec<_> = odd.collect();
    items.push(owned("garbage", "Secret", "gone?#"));
    cluster.create(&json!({"apiVersion": "v1", "kind": "List", "items": items})).await;
    cluster.kubectl.until("get configmap garbage", "NotFound").await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn bootstrap_token_that_expires_in_year_9999_stays_valid() {
    let rig = Rig::start().await;
    let (_api, kubectl) = rig.serve("--enable-bootstrap-token-auth").await;
    for (id, end) in [("aaaaaa", NEVER), ("bbbbbb", "2001-01-01T00:00:00Z")] {
        let fields = [
            &format!("token-id={id}"),
            "token-secret=0123456789abcdef",
            "usage-bootstrap-authentication=true",
            &format!("expiration={end}"),
        ];
        let secret = format!(
            "create secret generic bootstrap-token-{id} -n kube-system \
             --type=bootstrap.kubernetes.io/token --from-literal={}",
            fields.join(" --from-literal=")
        );
        kubectl.ok(&secret).await;
    }
    let _cleaner = rig.controllers("--controllers=tokencleaner", "leading").await;
    kubectl.until("get secret bootstrap-token-bbbbbb -n kube-system", "NotFound").await;
    let holder = kubectl.as_user(rig.port, "holder", "{token: aaaaaa.0123456789abcdef}");
    assert!(holder.ok("auth whoami").await.contains("system:bootstrap:aaaaaa"));
}
