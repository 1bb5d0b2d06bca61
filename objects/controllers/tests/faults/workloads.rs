//! Tests the controllers that own pods.

use engram_controllers::apps::replicaset;
use engram_controllers::batch::job;
use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use crate::server::{LIST_PODS, ScriptedServer, dependent, failure, object};

const CREATE_POD: &str = "POST /api/v1/namespaces/n/pods";
const PATCH_POD: &str = "PATCH /api/v1/namespaces/n/pods/p";
const WRITE_JOB: &str = "PUT /apis/batch/v1/namespaces/n/jobs/owner/status";

fn owner() -> Value {
    object("owner", json!({"spec": {"selector": {"matchLabels": {"app": "a"}}, "template": {}}}))
}

fn start(pods: Value) -> ScriptedServer {
    let server = ScriptedServer::new();
    server.on(CREATE_POD, &[object("p", json!({}))]);
    server.on(LIST_PODS, &[json!({"items": pods})]);
    server.on("GET /apis/batch/v1/namespaces/n/jobs", &[json!({"items": [owner()]})]);
    server.on("GET /apis/batch/v1/namespaces/n/jobs/owner", &[owner()]);
    server.cache::<Pod>(pods);
    tokio::spawn(job::run(server.context.clone()));
    tokio::spawn(replicaset::run(server.context.clone()));
    server
}

fn succeeded_pod() -> Value {
    let mut pod = dependent("p", "batch/v1", "Job");
    pod["metadata"]["finalizers"] = json!(["batch.kubernetes.io/job-tracking"]);
    pod["status"] = json!({"phase": "Succeeded"});
    pod
}

#[tokio::test(start_paused = true)]
async fn a_job_counts_no_pod_whose_finalizer_admission_has_kept() {
    for response in [failure(422), failure(404), failure(409), succeeded_pod()] {
        let server = start(json!([succeeded_pod()]));
        server.on(PATCH_POD, std::slice::from_ref(&response));
        server.cache::<Job>(json!([owner()]));
        let next_count = async || {
            server.run_for(60).await;
            server.cache::<Job>(json!([server.sent(WRITE_JOB).pop()]));
            server.run_for(1).await;
            server.sent(WRITE_JOB).pop().expect("a status")["status"]["succeeded"].clone()
        };
        assert_eq!(next_count().await, 0, "{response}");
        server.on(PATCH_POD, &[object("p", json!({}))]);
        assert_eq!(next_count().await, 1, "{response}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_keeps_its_finalizer_while_admission_denies_the_status_of_its_job() {
    let server = start(json!([succeeded_pod()]));
    server.on(WRITE_JOB, &[failure(404)]);
    server.cache::<Job>(json!([owner()]));
    server.run_for(5).await;
    assert!(server.sent(PATCH_POD).is_empty() && server.sent(WRITE_JOB).len() > 1);
}

#[tokio::test(start_paused = true)]
async fn a_recreated_owner_does_not_wait_for_the_pods_of_its_predecessor() {
    let server = start(json!([]));
    for uid in ["old", "new"] {
        let mut job = owner();
        job["metadata"]["uid"] = json!(uid);
        server.cache::<Job>(json!([job]));
        server.run_for(1).await;
    }
    assert_eq!(server.sent(CREATE_POD).len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_creation_is_repeated_only_if_the_server_lacks_the_pod() {
    for response in [failure(500), failure(504), object("p", json!({}))] {
        let server = start(json!([]));
        server.on(CREATE_POD, &[response.clone(), object("q", json!({}))]);
        server.on(LIST_PODS, &[json!({"items": [dependent("p", "apps/v1", "ReplicaSet")]})]);
        server.cache::<ReplicaSet>(json!([owner()]));
        server.run_for(400).await;
        assert_eq!(server.sent(CREATE_POD).len(), 1, "{response}");
        server.on(LIST_PODS, &[json!({"items": []})]);
        server.run_for(6).await;
        assert_eq!(server.sent(CREATE_POD).len(), 2, "{response}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_owner_does_not_count_a_pod_of_another_namespace() {
    let mut foreign = dependent("p", "apps/v1", "ReplicaSet");
    foreign["metadata"]["namespace"] = json!("other");
    let server = start(json!([foreign]));
    server.cache::<ReplicaSet>(json!([owner()]));
    server.run_for(1).await;
    assert_eq!(server.sent(CREATE_POD).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_creation_with_an_unknown_outcome_gets_time_to_be_stored() {
    for code in [500, 503, 408, 499] {
        let server = start(json!([]));
        server.on(CREATE_POD, &[failure(code)]);
        server.cache::<ReplicaSet>(json!([owner()]));
        server.run_for(4).await;
        assert_eq!(server.sent(CREATE_POD).len(), 1, "{code}");
        server.run_for(2).await;
        assert_eq!(server.sent(CREATE_POD).len(), 2, "{code}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_failure_stays_in_the_status_until_the_next_attempt() {
    let server = start(json!([]));
    server.on(CREATE_POD, &[failure(500)]);
    let mut set = owner();
    set["status"] = json!({"conditions": [{"type": "ReplicaFailure", "message": "m"}]});
    server.cache::<ReplicaSet>(json!([set]));
    server.run_for(4).await;
    let last = server.sent("PUT").pop().expect("a status");
    assert_eq!(last["status"]["conditions"][0]["type"], "ReplicaFailure");
}
