//! Tests the controllers that act on nodes, and on the pods of lost nodes and tainted devices.

use engram_controllers::core::pod_collector;
use engram_controllers::node::lifecycle::{self, NodeLifecycleSettings};
use engram_controllers::node::ranges::{self, NodeRangeSettings};
use engram_controllers::resource::taint_eviction;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::resource::v1::{DeviceTaintRule, ResourceClaim, ResourceSlice};
use serde_json::{Value, json};

use crate::server::{LONG_AGO, NO_RESPONSE, PODS, ScriptedServer, failure, object, with_metadata};

const WRITE_STATUS: &str = "PATCH /api/v1/namespaces/n/pods/p/status";

fn ready_pod() -> Value {
    let spec =
        json!({"nodeName": "a", "resourceClaims": [{"name": "c", "resourceClaimName": "c"}]});
    let status = json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]});
    object("p", json!({"spec": spec, "status": status}))
}

#[tokio::test(start_paused = true)]
async fn the_pod_collector_repeats_each_step_that_admission_has_denied() {
    let server = ScriptedServer::new();
    server.store::<Pod>(PODS, &ready_pod());
    server.cache::<Node>(json!([]));
    server.on(WRITE_STATUS, &[failure(404)]);
    server.on(&format!("DELETE {PODS}/p"), &[failure(404), ready_pod()]);
    tokio::spawn(pod_collector::run(server.context.clone(), 0));
    server.run_for(41).await;
    assert!(server.sent("DELETE").is_empty(), "the pod is not marked as failed yet");
    server.on(WRITE_STATUS, &[ready_pod()]);
    server.run_for(60).await;
    assert_eq!(server.sent("DELETE").len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_pod_range_is_assigned_to_a_node_by_its_uid() {
    let server = ScriptedServer::new();
    server.cache::<Node>(json!([{"metadata": {"name": "a", "uid": "old"}}]));
    let cluster = vec![("10.0.0.0/16".parse().expect("a range"), 24)];
    let settings = NodeRangeSettings { cluster, services: Vec::new() };
    tokio::spawn(ranges::run(server.context.clone(), settings));
    server.run_for(1).await;
    assert_eq!(server.sent("PATCH /api/v1/nodes/a")[0]["metadata"]["uid"], "old");
}

#[tokio::test(start_paused = true)]
async fn a_pod_of_a_lost_node_is_marked_unready_if_unchanged_and_again_after_a_denial() {
    let server = ScriptedServer::new();
    server.store::<Pod>(PODS, &ready_pod());
    server.cache::<Lease>(json!([]));
    server.cache::<Node>(json!([{"metadata": {"name": "a"},
        "status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}}]));
    server.on(WRITE_STATUS, &[failure(404), ready_pod()]);
    tokio::spawn(lifecycle::run(server.context.clone(), NodeLifecycleSettings::default()));
    server.run_for(10).await;
    let writes = server.sent(WRITE_STATUS);
    assert_eq!(writes[0]["metadata"], json!({"uid": "p", "resourceVersion": "1"}));
    assert_eq!(writes.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_tainted_device_evicts_a_pod_only_if_the_server_shows_that_it_is_not_deleted() {
    for (live, writes) in [
        (ready_pod(), 1),
        (with_metadata(ready_pod(), "deletionTimestamp", LONG_AGO), 0),
        (with_metadata(ready_pod(), "uid", "new"), 0),
        (failure(404), 0),
        (failure(500), 0),
    ] {
        let server = ScriptedServer::new();
        server.on(&format!("GET {PODS}/p"), std::slice::from_ref(&live));
        server.cache::<Pod>(json!([ready_pod()]));
        let status = json!({"reservedFor": [{"resource": "pods", "name": "p", "uid": "p"}],
            "allocation": {"devices": {"results": [{"driver": "d"}]}}});
        server.cache::<ResourceClaim>(json!([object("c", json!({"status": status}))]));
        server.cache::<ResourceSlice>(json!([]));
        server.cache::<DeviceTaintRule>(json!([{"metadata": {"name": "r"},
            "spec": {"deviceSelector": {"driver": "d"}, "taint": {"effect": "NoExecute"}}}]));
        tokio::spawn(taint_eviction::run(server.context.clone()));
        server.run_for(5).await;
        assert_eq!([WRITE_STATUS, "DELETE"].map(|it| server.sent(it).len()), [writes; 2], "{live}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_deletion_of_a_node_gives_it_forty_seconds_to_return() {
    let server = ScriptedServer::new();
    server.cache::<Pod>(json!([ready_pod()]));
    tokio::spawn(pod_collector::run(server.context.clone(), 0));
    for _ in 0..2 {
        server.cache::<Node>(json!([{"metadata": {"name": "a"}}]));
        server.run_for(1).await;
        server.cache::<Node>(json!([]));
        server.run_for(38).await;
    }
    assert!(server.sent("DELETE").is_empty());
    server.run_for(3).await;
    assert_eq!(server.sent("DELETE").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn more_simulated_nodes_have_more_requests_in_flight() {
    let server = ScriptedServer::new();
    server.cache::<Node>(json!([]));
    server.cache::<Pod>(json!([]));
    server.on("POST /api/v1/nodes", &[NO_RESPONSE]);
    tokio::spawn(simulated_nodes::run(server.context.clone(), 5000));
    server.run_for(1).await;
    assert_eq!(server.sent("POST /api/v1/nodes").len(), 250);
}
