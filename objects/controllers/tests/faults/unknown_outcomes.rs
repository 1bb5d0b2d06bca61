//! Tests that a write whose response is lost is neither repeated nor forgotten.

use std::collections::{BTreeMap, BTreeSet};

use engram_controllers::apps::{deployment, statefulset};
use engram_controllers::autoscaling::{self, AutoscalerSettings};
use engram_controllers::network::{EndpointSettings, endpoints};
use engram_controllers::resource::claim_controller;
use k8s_openapi::api::apps::v1::{ControllerRevision, Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::resource::v1::{ResourceClaim, ResourceClaimTemplate};
use serde_json::{Value, json};

use crate::server::{PODS, ScriptedServer, dependent, failure, object, with_metadata};

const SETS: &str = "/apis/apps/v1/namespaces/n/replicasets";
const CLAIMS: &str = "/apis/resource.k8s.io/v1/namespaces/n/resourceclaims";
const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/n/endpointslices";
const READ_SCALE: &str = "GET /api/v1/namespaces/n/replicationcontrollers/r/scale";
const WRITE_SCALE: &str = "PUT /api/v1/namespaces/n/replicationcontrollers/r/scale";
const WRITE_AUTOSCALER: &str =
    "PUT /apis/autoscaling/v2/namespaces/n/horizontalpodautoscalers/a/status";

/// Lets the first creation in a collection time out. The server lists `stored` from then on.
fn lose_creation(server: &ScriptedServer, path: &str, stored: &Value) {
    server.on(&format!("POST {path}"), &[failure(504), object("second", json!({}))]);
    server.on(&format!("GET {path}"), &[json!({"items": stored})]);
}

fn count_creations(server: &ScriptedServer, path: &str) -> usize {
    server.sent(&format!("POST {path}")).len()
}

/// Returns a workload with four replicas and a surge of one.
fn workload(image: &str) -> Value {
    let strategy =
        json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}});
    let template = json!({"metadata": {"labels": {"app": "a"}},
        "spec": {"containers": [{"name": "c", "image": image}]}});
    let spec = json!({"replicas": 4, "strategy": strategy, "template": template,
        "selector": {"matchLabels": {"app": "a"}}});
    object("owner", json!({"spec": spec}))
}

fn replica_set(replicas: i32) -> Value {
    let mut set = dependent("first", "apps/v1", "Deployment");
    set["spec"] = workload("1")["spec"].clone();
    set["spec"]["replicas"] = replicas.into();
    set
}

/// Changes the template while the cache lacks `stored`, which wants four replicas.
async fn check_next_rollout(server: &ScriptedServer, stored: Value) {
    let before = count_creations(server, SETS);
    server.cache::<Deployment>(json!([with_metadata(workload("2"), "resourceVersion", "5")]));
    server.run_for(120).await;
    assert_eq!(count_creations(server, SETS), before, "the sizes in the cache are out of date");
    server.cache::<ReplicaSet>(json!([stored]));
    server.run_for(1).await;
    assert_eq!(server.sent(&format!("POST {SETS}"))[before]["spec"]["replicas"], 1);
}

async fn start_deployment(server: &ScriptedServer, sets: Value) {
    server.cache::<Pod>(json!([]));
    server.cache::<ReplicaSet>(sets);
    server.cache::<Deployment>(json!([workload("1")]));
    tokio::spawn(deployment::run(server.context.clone()));
    server.run_for(1).await;
}

#[tokio::test(start_paused = true)]
async fn a_deployment_counts_a_set_whose_creation_timed_out() {
    let (server, stored) = (ScriptedServer::new(), replica_set(4));
    lose_creation(&server, SETS, &json!([stored]));
    start_deployment(&server, json!([])).await;
    assert_eq!(count_creations(&server, SETS), 1);
    check_next_rollout(&server, stored).await;
}

#[tokio::test(start_paused = true)]
async fn a_deployment_counts_the_replicas_of_a_patch_that_timed_out() {
    let server = ScriptedServer::new();
    let stored = with_metadata(replica_set(4), "resourceVersion", "2");
    server.on(&format!("PATCH {SETS}/first"), &[failure(504), failure(409)]);
    server.on(&format!("GET {SETS}"), &[json!({"items": [stored]})]);
    start_deployment(&server, json!([replica_set(1)])).await;
    check_next_rollout(&server, stored).await;
}

#[tokio::test(start_paused = true)]
async fn a_deployment_does_not_wait_for_changes_after_its_first_list() {
    let server = ScriptedServer::new();
    let [first, later] = ["2", "3"].map(|it| with_metadata(replica_set(4), "resourceVersion", it));
    lose_creation(&server, SETS, &json!([first]));
    start_deployment(&server, json!([])).await;
    server.on(&format!("GET {SETS}"), &[json!({"items": [later]})]);
    check_next_rollout(&server, first).await;
}

#[tokio::test(start_paused = true)]
async fn a_deployment_creates_its_set_again_if_a_list_lacks_it() {
    let server = ScriptedServer::new();
    lose_creation(&server, SETS, &json!([object("of-another-owner", json!({}))]));
    start_deployment(&server, json!([])).await;
    assert_eq!(count_creations(&server, SETS), 2);
}

#[tokio::test(start_paused = true)]
async fn a_pod_gets_one_claim_although_its_creation_timed_out() {
    for (stored, creations) in [(json!([dependent("c", "v1", "Pod")]), 1), (json!([]), 2)] {
        let server = ScriptedServer::new();
        lose_creation(&server, CLAIMS, &stored);
        let entries = json!([{"name": "e", "resourceClaimTemplateName": "t"}]);
        server.cache::<Pod>(json!([object("owner", json!({"spec": {"resourceClaims": entries}}))]));
        server.cache::<ResourceClaim>(json!([]));
        server.cache::<ResourceClaimTemplate>(json!([object("t", json!({}))]));
        tokio::spawn(claim_controller::run(server.context.clone()));
        server.run_for(120).await;
        assert_eq!(count_creations(&server, CLAIMS), creations, "{stored}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_service_gets_one_slice_although_its_creation_timed_out() {
    for (stored, creations) in [(json!([dependent("s", "v1", "Service")]), 1), (json!([]), 2)] {
        let server = ScriptedServer::new();
        lose_creation(&server, SLICES, &stored);
        let spec = json!({"selector": {"app": "a"}, "ipFamilies": ["IPv4"]});
        server.cache::<Service>(json!([object("owner", json!({"spec": spec}))]));
        server.cache::<Pod>(json!([]));
        server.cache::<Node>(json!([]));
        server.cache::<EndpointSlice>(json!([]));
        let selected = BTreeSet::from(["endpointslice-controller"]);
        let (context, settings) = (server.context.clone(), EndpointSettings::default());
        tokio::spawn(endpoints::run(context, selected, BTreeMap::new(), settings));
        server.run_for(20).await;
        assert_eq!(count_creations(&server, SLICES), creations, "{stored}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_stateful_set_waits_for_a_pod_whose_creation_timed_out() {
    for (stored, creations) in
        [(json!([dependent("owner-0", "apps/v1", "StatefulSet")]), 1), (json!([]), 2)]
    {
        let server = ScriptedServer::new();
        lose_creation(&server, PODS, &stored);
        server.cache::<Pod>(json!([]));
        server.cache::<PersistentVolumeClaim>(json!([]));
        server.cache::<ControllerRevision>(json!([]));
        server.cache::<StatefulSet>(json!([workload("1")]));
        tokio::spawn(statefulset::run(server.context.clone()));
        server.run_for(120).await;
        assert_eq!(count_creations(&server, PODS), creations, "{stored}");
    }
}

fn set_load(server: &ScriptedServer, replicas: i32, queued: &str) {
    let status = json!({"replicas": replicas, "selector": "app=a"});
    server
        .on(READ_SCALE, &[object("r", json!({"spec": {"replicas": replicas}, "status": status}))]);
    let metric = "GET /apis/external.metrics.k8s.io/v1beta1/namespaces/n/queued";
    server.on(metric, &[json!({"items": [{"value": queued}]})]);
}

/// Starts an autoscaler whose idle target may lose two replicas in ten minutes. Returns after its
/// first evaluation, in which the write of the scale times out.
async fn scale_down(server: &ScriptedServer, replicas: i32) {
    let resources = json!([{"name": "replicationcontrollers", "kind": "ReplicationController"}]);
    server.on("GET /api/v1", &[json!({"resources": resources})]);
    server.on(WRITE_SCALE, &[failure(504), json!({})]);
    set_load(server, replicas, "0");
    let target = json!({"type": "AverageValue", "averageValue": "1"});
    let policy = json!({"type": "Pods", "value": 2, "periodSeconds": 600});
    let spec = json!({"minReplicas": 0, "maxReplicas": 10,
        "scaleTargetRef": {"apiVersion": "v1", "kind": "ReplicationController", "name": "r"},
        "metrics": [{"type": "External",
            "external": {"metric": {"name": "queued"}, "target": target}}],
        "behavior": {"scaleDown": {"stabilizationWindowSeconds": 0, "policies": [policy]}}});
    server.cache::<Pod>(json!([]));
    server.cache::<HorizontalPodAutoscaler>(json!([object("a", json!({"spec": spec}))]));
    tokio::spawn(autoscaling::run(server.context.clone(), AutoscalerSettings::default()));
    server.run_for(1).await;
}

fn list_written_sizes(server: &ScriptedServer) -> Vec<Value> {
    server.sent(WRITE_SCALE).iter().map(|scale| scale["spec"]["replicas"].clone()).collect()
}

#[tokio::test(start_paused = true)]
async fn an_autoscaler_counts_a_change_that_timed_out_if_the_target_shows_it() {
    for (replicas, sizes) in [(8, vec![8]), (10, vec![8, 8])] {
        let server = ScriptedServer::new();
        scale_down(&server, 10).await;
        set_load(&server, replicas, "0");
        server.run_for(15).await;
        assert_eq!(list_written_sizes(&server), sizes, "{replicas}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_autoscaler_leaves_zero_although_all_writes_after_its_first_were_lost() {
    let server = ScriptedServer::new();
    scale_down(&server, 2).await;
    server.cache::<HorizontalPodAutoscaler>(json!([server.sent(WRITE_AUTOSCALER)[0]]));
    set_load(&server, 0, "3");
    server.run_for(15).await;
    assert_eq!(list_written_sizes(&server), [0, 3]);
}

#[tokio::test(start_paused = true)]
async fn an_autoscaler_does_not_scale_to_zero_unless_its_status_says_so() {
    let server = ScriptedServer::new();
    server.on(WRITE_AUTOSCALER, &[failure(504)]);
    scale_down(&server, 2).await;
    assert!(!server.sent(WRITE_AUTOSCALER).is_empty());
    assert!(server.sent(WRITE_SCALE).is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_autoscaler_that_no_longer_wants_zero_leaves_the_zero_of_a_user_alone() {
    let server = ScriptedServer::new();
    scale_down(&server, 2).await;
    for replicas in [2, 0] {
        server.cache::<HorizontalPodAutoscaler>(json!([server.sent(WRITE_AUTOSCALER).pop()]));
        set_load(&server, replicas, "2");
        server.run_for(15).await;
    }
    assert_eq!(list_written_sizes(&server), [0]);
}
