//! Tests the resource quota controller.

use std::time::Duration;

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, ResourceQuota, Service};
use k8s_openapi::api::resource::v1::{DeviceClass, ResourceClaim};
use serde_json::{Value, json};

use crate::server::{
    LIST_PODS, LONG_AGO, ScriptedServer, dependent, failure, object, with_metadata,
};

fn pods(names: &[&str]) -> Value {
    names.iter().map(|name| object(name, json!({}))).collect()
}

fn set_usage(server: &ScriptedServer, used: &str) {
    let hard = json!({"pods": "9"});
    let quota = json!({"spec": {"hard": hard}, "status": {"hard": hard, "used": {"pods": used}}});
    server.cache::<ResourceQuota>(json!([object("q", quota)]));
}

fn written(server: &ScriptedServer) -> Value {
    server.sent("PUT").iter().map(|quota| quota["status"]["used"]["pods"].clone()).collect()
}

/// Starts the controller with a quota that counts the pod `a`.
async fn start() -> ScriptedServer {
    let server = ScriptedServer::new();
    server.cache::<Service>(json!([]));
    server.cache::<PersistentVolumeClaim>(json!([]));
    server.cache::<Pod>(pods(&["a"]));
    set_usage(&server, "1");
    tokio::spawn(engram_controllers::core::quota::run(server.context.clone(), Duration::ZERO));
    server.run_for(5).await;
    server
}

#[tokio::test(start_paused = true)]
async fn a_charge_stays_however_long_the_watch_of_its_object_lags() {
    let server = start().await;
    server.on(LIST_PODS, &[json!({"items": pods(&["a", "b"])})]);
    set_usage(&server, "2");
    server.run_for(600).await;
    assert_eq!(written(&server), json!([]));
    server.cache::<Pod>(pods(&[]));
    server.run_for(1).await;
    assert_eq!(written(&server), json!(["1"]), "a deletion frees only its own charge, at once");
}

#[tokio::test(start_paused = true)]
async fn a_charge_without_an_object_is_dropped_once_no_write_can_be_in_flight() {
    let server = start().await;
    server.on(LIST_PODS, &[json!({"items": pods(&["a"])})]);
    set_usage(&server, "2");
    server.run_for(34).await;
    assert_eq!(written(&server), json!([]));
    server.run_for(5).await;
    assert_eq!(written(&server), json!(["1"]));
}

#[tokio::test(start_paused = true)]
async fn an_object_without_a_charge_is_counted_when_it_appears() {
    let server = start().await;
    server.cache::<Pod>(pods(&["a", "b"]));
    server.run_for(2).await;
    assert_eq!(written(&server), json!(["2"]));
}

#[tokio::test(start_paused = true)]
async fn a_fresh_charge_stays_although_each_recount_saw_a_creation_in_flight() {
    let server = start().await;
    let names = ["a", "b", "c", "d"];
    for stored in 1..=names.len() {
        set_usage(&server, &(stored + 1).to_string());
        server.on(LIST_PODS, &[json!({"items": pods(&names[..stored])})]);
        server.cache::<Pod>(pods(&names[..stored]));
        server.run_for(10).await;
    }
    assert_eq!(written(&server), json!([]));
    server.run_for(29).await;
    assert_eq!(written(&server), json!(["4"]), "the last creation has failed");
}

#[tokio::test(start_paused = true)]
async fn a_release_is_written_again_only_if_its_write_was_rejected() {
    // After the 504, the usage of 1 is the stored release and the charge of a new pod.
    for (code, writes) in [(409, json!(["0", "0"])), (504, json!(["0"]))] {
        let server = start().await;
        let responses = [failure(code), object("q", json!({}))];
        server.on("PUT /api/v1/namespaces/n/resourcequotas/q/status", &responses);
        server.cache::<Pod>(pods(&[]));
        server.run_for(10).await;
        assert_eq!(written(&server), writes, "{code}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_whose_charge_ended_with_its_grace_period_releases_nothing_when_it_goes() {
    let server = start().await;
    let stuck = with_metadata(object("stuck", json!({})), "deletionTimestamp", LONG_AGO);
    let stuck = with_metadata(stuck, "deletionGracePeriodSeconds", 30);
    server.cache::<Pod>(json!([object("a", json!({})), stuck]));
    set_usage(&server, "2");
    server.run_for(5).await;
    server.cache::<Pod>(pods(&["a"]));
    server.run_for(5).await;
    assert_eq!(written(&server), json!([]));
}

#[tokio::test(start_paused = true)]
async fn a_pod_and_its_claim_release_their_extended_resource_once() {
    const GPUS: &str = "requests.a.test/gpu";
    let server = start().await;
    server.cache::<DeviceClass>(json!([{"metadata": {"name": "gpu"},
        "spec": {"extendedResourceName": "a.test/gpu"}}]));
    let containers = json!([{"resources": {"requests": {"a.test/gpu": "1"}}}]);
    server.cache::<Pod>(json!([object("owner", json!({"spec": {"containers": containers}}))]));
    let annotations = json!({"resource.kubernetes.io/extended-resource-claim": "true"});
    let mut claim = with_metadata(dependent("c", "v1", "Pod"), "annotations", annotations);
    claim["spec"] = json!({"devices": {"requests": [{"exactly": {"deviceClassName": "gpu"}}]}});
    server.cache::<ResourceClaim>(json!([claim]));
    let hard = json!({GPUS: "9"});
    let quota = json!({"spec": {"hard": hard}, "status": {"hard": hard, "used": {GPUS: "2"}}});
    server.cache::<ResourceQuota>(json!([object("gpus", quota)]));
    server.run_for(5).await;
    server.cache::<Pod>(json!([]));
    server.cache::<ResourceClaim>(json!([]));
    server.run_for(5).await;
    assert_eq!(server.sent("PUT")[0]["status"]["used"][GPUS], "1");
}

#[tokio::test(start_paused = true)]
async fn a_resource_that_cannot_be_listed_does_not_keep_the_later_leak_of_another() {
    let server = start().await;
    server.on(LIST_PODS, &[json!({"items": pods(&["a"])})]);
    let hard = json!({"pods": "9", "services": "9"});
    for used in ["1", "2"] {
        let status = json!({"hard": hard, "used": {"pods": used, "services": "1"}});
        let quota = object("q", json!({"spec": {"hard": hard}, "status": status}));
        server.cache::<ResourceQuota>(json!([quota]));
        server.run_for(45).await;
    }
    assert_eq!(server.sent("PUT")[0]["status"]["used"], json!({"pods": "1", "services": "1"}));
}

#[tokio::test(start_paused = true)]
async fn a_failing_watch_of_a_counted_resource_is_reported_until_the_resource_is_gone() {
    let server = start().await;
    server.define_hats(true);
    let quota = object("hats", json!({"spec": {"hard": {"count/hats.a.test": "1"}}}));
    server.cache::<ResourceQuota>(json!([quota]));
    for (code, is_reported) in [(500, true), (404, false)] {
        server.on("WATCH /apis/a.test/v1/hats", &[failure(code)]);
        server.run_for(130).await;
        assert_eq!(server.reports_watch("hats.a.test"), is_reported, "{code}");
    }
}
