//! Tests the controllers that own pods.

use engram_controllers::apps::{daemonset, replicaset, statefulset};
use engram_controllers::batch::{cronjob, job};
use k8s_openapi::api::apps::v1::{ControllerRevision, DaemonSet, ReplicaSet, StatefulSet};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, Pod};
use serde_json::{Value, json};

use crate::server::{
    LIST_PODS, LONG_AGO, ScriptedServer, dependent, failure, object, with_metadata,
};

const CRON_JOBS: &str = "/apis/batch/v1/namespaces/n/cronjobs";
const JOBS: &str = "/apis/batch/v1/namespaces/n/jobs";
const REPLICA_SETS: &str = "/apis/apps/v1/namespaces/n/replicasets";
const CREATE_POD: &str = "POST /api/v1/namespaces/n/pods";
const PATCH_POD: &str = "PATCH /api/v1/namespaces/n/pods/p";
const DELETE_POD: &str = "DELETE /api/v1/namespaces/n/pods/p";
const TRACKING: &str = "batch.kubernetes.io/job-tracking";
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
    pod["metadata"]["finalizers"] = json!([TRACKING]);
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

/// Starts a Job whose success policy is met while its pod `p` still runs.
fn start_with_met_success_policy() -> ScriptedServer {
    let indexed = |pod: Value, index: &str| {
        let index = json!({"batch.kubernetes.io/job-completion-index": index});
        with_metadata(pod, "annotations", index)
    };
    let succeeded = with_metadata(with_metadata(succeeded_pod(), "name", "q"), "uid", "q");
    let running = with_metadata(dependent("p", "batch/v1", "Job"), "finalizers", json!([TRACKING]));
    let server = start(json!([indexed(succeeded, "0"), indexed(running, "1")]));
    let mut job = owner();
    job["spec"] = json!({"selector": job["spec"]["selector"], "template": {},
        "completionMode": "Indexed", "completions": 2, "parallelism": 2,
        "successPolicy": {"rules": [{"succeededCount": 1}]}});
    server.on(WRITE_JOB, &[with_metadata(owner(), "resourceVersion", "2")]);
    server.cache::<Job>(json!([job]));
    server
}

/// Shows the last status that the controller has written in its cache.
async fn cache_status(server: &ScriptedServer) {
    let written = server.sent(WRITE_JOB).pop().expect("a status");
    assert_eq!(written["status"]["conditions"][0]["type"], "SuccessCriteriaMet");
    server.cache::<Job>(json!([with_metadata(written, "resourceVersion", "2")]));
    server.run_for(5).await;
}

#[tokio::test(start_paused = true)]
async fn a_job_deletes_its_remaining_pods_only_after_its_success_is_stored() {
    let server = start_with_met_success_policy();
    server.on(WRITE_JOB, &[failure(500)]);
    server.run_for(5).await;
    assert!(server.sent(WRITE_JOB).len() > 1 && server.sent(DELETE_POD).is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_job_succeeds_and_deletes_a_pod_whose_finalizer_it_cannot_remove() {
    let server = start_with_met_success_policy();
    server.on(PATCH_POD, &[failure(403)]);
    server.run_for(5).await;
    cache_status(&server).await;
    assert!(!server.sent(DELETE_POD).is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_job_that_succeeds_does_not_give_the_finalizer_back_to_a_pod_that_it_cannot_delete() {
    let server = start_with_met_success_policy();
    server.on(DELETE_POD, &[failure(403)]);
    server.run_for(5).await;
    cache_status(&server).await;
    server.cache::<Pod>(json!([dependent("p", "batch/v1", "Job")]));
    server.run_for(60).await;
    assert!(!server.sent(DELETE_POD).is_empty());
    assert!(server.sent(PATCH_POD).iter().all(|it| it["metadata"]["finalizers"].is_null()));
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_is_created_after_its_job_has_ended_loses_its_finalizer() {
    let (server, mut job) = (start(json!([])), owner());
    server.on(PATCH_POD, &[object("p", json!({}))]);
    job["status"] = json!({"conditions": [{"type": "Complete", "status": "True"}]});
    server.cache::<Job>(json!([job]));
    server.run_for(5).await;
    server.cache::<Pod>(json!([succeeded_pod()]));
    server.run_for(5).await;
    assert_eq!(server.sent(PATCH_POD).len(), 1);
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

#[tokio::test(start_paused = true)]
async fn a_pod_whose_adoption_is_rejected_is_replaced_only_if_it_is_gone() {
    for code in [404, 409, 422] {
        let server = start(json!([object("p", json!({}))]));
        server.on(PATCH_POD, &[failure(code)]);
        server.store::<ReplicaSet>(REPLICA_SETS, &owner());
        server.run_for(1).await;
        assert!(server.sent(CREATE_POD).is_empty(), "{code}");
        server.on(LIST_PODS, &[json!({"items": []})]);
        server.run_for(5).await;
        assert_eq!(server.sent(CREATE_POD).len(), 1, "{code}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_is_too_invalid_to_be_released_is_replaced() {
    let pod = with_metadata(dependent("p", "apps/v1", "ReplicaSet"), "labels", json!({}));
    let server = start(json!([pod]));
    server.on(PATCH_POD, &[failure(422)]);
    server.cache::<ReplicaSet>(json!([owner()]));
    server.run_for(1).await;
    assert_eq!(server.sent(CREATE_POD).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_deleted_owner_that_the_cache_still_shows_does_not_replace_its_orphans() {
    let deleted = with_metadata(owner(), "deletionTimestamp", LONG_AGO);
    for live in [deleted, with_metadata(owner(), "uid", "new"), failure(404)] {
        let server = start(json!([object("p", json!({}))]));
        server.on(&format!("GET {REPLICA_SETS}/owner"), &[live]);
        server.cache::<ReplicaSet>(json!([owner()]));
        server.run_for(5).await;
        assert!(server.sent(CREATE_POD).is_empty() && server.sent(PATCH_POD).is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_set_waits_until_the_cache_shows_its_status() {
    let server = start(json!([dependent("p", "apps/v1", "ReplicaSet")]));
    let stored = with_metadata(owner(), "resourceVersion", "2");
    server.on(&format!("PUT {REPLICA_SETS}/owner/status"), std::slice::from_ref(&stored));
    server.cache::<ReplicaSet>(json!([owner()]));
    server.run_for(1).await;
    server.cache::<Pod>(json!([]));
    server.run_for(10).await;
    assert!(server.sent(CREATE_POD).is_empty());
    server.cache::<ReplicaSet>(json!([stored]));
    server.run_for(1).await;
    assert_eq!(server.sent(CREATE_POD).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_daemon_set_waits_until_the_cache_shows_its_status() {
    let (server, path) = (start(json!([])), "/apis/apps/v1/namespaces/n");
    let stored = with_metadata(owner(), "resourceVersion", "2");
    server.on(&format!("PUT {path}/daemonsets/owner/status"), std::slice::from_ref(&stored));
    server.cache::<DaemonSet>(json!([owner()]));
    server.cache::<ControllerRevision>(json!([]));
    server.cache::<Node>(json!([]));
    tokio::spawn(daemonset::run(server.context.clone()));
    server.run_for(1).await;
    let revision = server.sent(&format!("POST {path}/controllerrevisions")).remove(0);
    let revision = with_metadata(revision, "labels", json!({"app": "a"}));
    server.cache::<ControllerRevision>(json!([revision]));
    server.cache::<Node>(json!([{"metadata": {"name": "a"}}]));
    server.run_for(10).await;
    assert!(server.sent(CREATE_POD).is_empty());
    server.cache::<DaemonSet>(json!([stored]));
    server.run_for(1).await;
    assert_eq!(server.sent(CREATE_POD).len(), 1);
}

/// Starts the controller with a CronJob that is due, and whose status lists the Job `j` as active.
fn start_cron_job(is_suspended: bool) -> ScriptedServer {
    let server = ScriptedServer::new();
    let spec =
        json!({"schedule": "@yearly", "concurrencyPolicy": "Replace", "suspend": is_suspended});
    let status = json!({"active": [{"name": "j", "uid": "j"}], "lastScheduleTime": LONG_AGO});
    server.store::<CronJob>(CRON_JOBS, &object("owner", json!({"spec": spec, "status": status})));
    tokio::spawn(cronjob::run(server.context.clone()));
    server
}

#[tokio::test(start_paused = true)]
async fn a_cron_job_replaces_no_job_whose_deletion_admission_has_denied() {
    let (server, create) = (start_cron_job(false), format!("POST {JOBS}"));
    server.store::<Job>(JOBS, &dependent("j", "batch/v1", "CronJob"));
    server.on(&format!("DELETE {JOBS}/j"), &[failure(404)]);
    server.run_for(1).await;
    assert!(server.sent(&create).is_empty());
    server.on(&format!("GET {JOBS}"), &[json!({"items": []})]);
    server.run_for(5).await;
    assert_eq!(server.sent(&create).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_status_of_a_cron_job_is_written_again_after_admission_has_denied_it() {
    let server = start_cron_job(true);
    server.cache::<Job>(json!([]));
    server
        .on(&format!("PUT {CRON_JOBS}/owner/status"), &[failure(404), object("owner", json!({}))]);
    server.run_for(5).await;
    assert_eq!(server.sent("PUT").len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_cron_job_leaves_the_finished_job_of_another_namespace_alone() {
    for (namespace, deletions) in [("n", 1), ("other", 0)] {
        let server = start_cron_job(true);
        let spec = json!({"suspend": true, "failedJobsHistoryLimit": 0});
        server.cache::<CronJob>(json!([object("owner", json!({"spec": spec}))]));
        let mut job = with_metadata(dependent("j", "batch/v1", "CronJob"), "namespace", namespace);
        job["status"] = json!({"conditions": [{"type": "Failed", "status": "True"}]});
        server.cache::<Job>(json!([job]));
        server.run_for(1).await;
        assert_eq!(server.sent("DELETE").len(), deletions, "{namespace}");
    }
}

/// Returns a CronJob that keeps no failed Jobs, and whose status records the run of this time.
fn cron_job_after_run(time: &Value) -> Value {
    let spec = json!({"schedule": "@yearly", "failedJobsHistoryLimit": 0});
    object("owner", json!({"spec": spec, "status": {"lastScheduleTime": time}}))
}

/// Starts the controller with a CronJob that is due, and whose status writes time out. Returns the
/// Job that it has created, and the time of that run.
async fn start_run_without_record() -> (ScriptedServer, Value, Value) {
    let server = ScriptedServer::new();
    server.store::<CronJob>(CRON_JOBS, &cron_job_after_run(&LONG_AGO.into()));
    server.cache::<Job>(json!([]));
    server.on(&format!("PUT {CRON_JOBS}/owner/status"), &[failure(504)]);
    tokio::spawn(cronjob::run(server.context.clone()));
    server.run_for(1).await;
    let job = server.sent(&format!("POST {JOBS}")).pop().expect("a Job");
    let time = server.sent("PUT").pop().expect("a status")["status"]["lastScheduleTime"].clone();
    (server, job, time)
}

#[tokio::test(start_paused = true)]
async fn a_cron_job_keeps_a_finished_job_until_its_status_records_the_run() {
    let (server, mut job, time) = start_run_without_record().await;
    job["status"] = json!({"conditions": [{"type": "Failed", "status": "True"}]});
    server.cache::<Job>(json!([job]));
    server.run_for(120).await;
    assert!(server.sent("DELETE").is_empty(), "only the Job's name prevents a second run");
    server.store::<CronJob>(CRON_JOBS, &cron_job_after_run(&time));
    server.run_for(1).await;
    assert_eq!(server.sent("DELETE").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_cron_job_repeats_no_recorded_run_while_its_cache_lags() {
    let (server, _, time) = start_run_without_record().await;
    // The write has taken effect after all, and the Job has been deleted.
    server.on(&format!("GET {CRON_JOBS}/owner"), &[cron_job_after_run(&time)]);
    let creations = || server.sent(&format!("POST {JOBS}")).len();
    let before = creations();
    server.run_for(120).await;
    assert_eq!(creations(), before);
}

#[tokio::test(start_paused = true)]
async fn a_cron_job_neither_starts_nor_replaces_a_job_until_the_server_confirms_its_last_run() {
    let due = cron_job_after_run(&LONG_AGO.into());
    let later = cron_job_after_run(&"2021-01-01T00:00:00Z".into());
    for response in [failure(404), failure(504), later, with_metadata(due.clone(), "uid", "new")] {
        let (server, read) = (start_cron_job(false), format!("GET {CRON_JOBS}/owner"));
        let job = dependent("j", "batch/v1", "CronJob");
        server.store::<Job>(JOBS, &job);
        server.on(&format!("DELETE {JOBS}/j"), &[job]);
        server.on(&read, std::slice::from_ref(&response));
        let has_sent = || ["DELETE", &format!("POST {JOBS}")].map(|it| !server.sent(it).is_empty());
        server.run_for(5).await;
        assert_eq!(has_sent(), [false; 2], "{response}");
        server.on(&read, std::slice::from_ref(&due));
        server.run_for(60).await;
        assert_eq!(has_sent(), [true; 2], "{response}");
    }
}

#[tokio::test(start_paused = true)]
async fn creations_that_keep_having_an_unknown_outcome_slow_down_to_one_a_minute() {
    let server = start(json!([]));
    server.on(CREATE_POD, &[failure(500)]);
    server.cache::<ReplicaSet>(json!([owner()]));
    server.run_for(200).await;
    assert_eq!(server.sent(CREATE_POD).len(), 7, "after 0, 5, 15, 35, 75, 135 and 195 seconds");
}

#[tokio::test(start_paused = true)]
async fn a_stateful_set_reports_only_the_first_failures_of_its_claims() {
    let server = start(json!([]));
    let mut set = owner();
    let template = |index| json!({"metadata": {"name": format!("c{index}")}});
    set["spec"]["volumeClaimTemplates"] = (0..20).map(template).collect();
    let claim = |index| object(&format!("c{index}-owner-0"), json!({}));
    let claims = (0..20).map(|index| with_metadata(claim(index), "deletionTimestamp", LONG_AGO));
    server.cache::<PersistentVolumeClaim>(claims.collect());
    server.cache::<ControllerRevision>(json!([]));
    server.store::<StatefulSet>("/apis/apps/v1/namespaces/n/statefulsets", &set);
    tokio::spawn(statefulset::run(server.context.clone()));
    server.run_for(1).await;
    let message = server.sent("POST /api/v1/namespaces/n/events")[0]["message"].to_string();
    assert_eq!(message.matches("-owner-0").count(), 8, "{message}");
}
