//! Tests the namespace controller.

use k8s_openapi::api::core::v1::{Namespace, Pod};
use serde_json::{Value, json};

use crate::server::{LONG_AGO, NO_RESPONSE, ScriptedServer, failure, object};

const READ: &str = "GET /api/v1/namespaces/n";
const SECRETS: &str = "GET /api/v1/namespaces/n/secrets";
const HATS: &str = "GET /apis/a.test/v1/namespaces/n/hats";
const FINALIZE: &str = "PUT /api/v1/namespaces/n/finalize";

fn terminating() -> Value {
    json!({"metadata": {"name": "n", "uid": "old", "deletionTimestamp": LONG_AGO},
        "spec": {"finalizers": ["kubernetes"]}})
}

fn start() -> ScriptedServer {
    let server = ScriptedServer::new();
    server.define_hats(true);
    server.on(READ, &[terminating()]);
    server.on(SECRETS, &[json!({"items": []})]);
    server.on(HATS, &[json!({"items": []})]);
    server.cache::<Pod>(json!([]));
    server.cache::<Namespace>(json!([terminating()]));
    tokio::spawn(engram_controllers::core::namespace::run(server.context.clone()));
    server
}

#[tokio::test(start_paused = true)]
async fn an_object_that_is_stored_four_seconds_late_is_deleted_with_its_namespace() {
    let server = start();
    server.run_for(4).await;
    assert!(server.sent(FINALIZE).is_empty());
    server.on(SECRETS, &[json!({"items": [object("late", json!({}))]}), json!({"items": []})]);
    server.run_for(2).await;
    assert_eq!(server.sent("DELETE")[0]["preconditions"]["uid"], "late");
    assert_eq!(server.sent(FINALIZE).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_slow_resource_does_not_delay_the_cleanup_of_the_others() {
    for (slow, other) in [(SECRETS, HATS), (HATS, SECRETS)] {
        let server = start();
        server.on(slow, &[NO_RESPONSE]);
        server.on(other, &[json!({"items": [object("a", json!({}))]}), json!({"items": []})]);
        server.run_for(6).await;
        assert_eq!((server.sent("DELETE").len(), server.sent(FINALIZE).len()), (1, 0), "{slow}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_cleanup_leaves_the_objects_of_a_successor_alone() {
    let server = start();
    server.on(READ, &[terminating(), json!({"metadata": {"name": "n", "uid": "new"}})]);
    server.on(SECRETS, &[json!({"items": [object("new", json!({}))]})]);
    server.run_for(20).await;
    assert!(!server.sent(SECRETS).is_empty() && server.sent("DELETE").is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_namespace_stays_while_the_server_has_not_loaded_a_resource() {
    let services = "GET /apis/apiregistration.k8s.io/v1/apiservices";
    let extension = object("v1.b.test", json!({"spec": {"service": {}}}));
    for gap in ["definition", "APIService", "path"] {
        let server = start();
        match gap {
            "definition" => server.define_hats(false),
            "APIService" => server.on(services, &[json!({"items": [extension]})]),
            _ => server.on(HATS, &[failure(404)]),
        }
        server.run_for(20).await;
        assert!(server.sent(FINALIZE).is_empty(), "{gap}");
        server.define_hats(true);
        server.on(services, &[json!({"items": []})]);
        server.on(HATS, &[json!({"items": []})]);
        server.run_for(60).await;
        assert_eq!(server.sent(FINALIZE).len(), 1, "{gap}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_object_that_is_listed_without_a_uid_is_not_deleted_by_name() {
    for response in [failure(404), object("s", json!({}))] {
        let server = start();
        server.on(SECRETS, &[json!({"items": [{"metadata": {"name": "s"}}]})]);
        server.on(&format!("{SECRETS}/s"), &[response]);
        server.run_for(20).await;
        assert!(server.sent("DELETE").is_empty() && server.sent(FINALIZE).is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_cleanup_writes_no_conditions_to_an_undeleted_namespace() {
    let server = start();
    server.on(READ, &[terminating(), json!({"metadata": {"name": "n", "uid": "old"}})]);
    server.on(SECRETS, &[json!({"items": [object("s", json!({}))]})]);
    server.run_for(20).await;
    assert!(["PUT", "PATCH", "DELETE"].iter().all(|method| server.sent(method).is_empty()));
}

#[tokio::test(start_paused = true)]
async fn a_changed_object_is_deleted_only_if_its_namespace_is_still_terminating() {
    let undeleted = json!({"metadata": {"name": "n", "uid": "old"}});
    for (namespace, versions) in [(undeleted, json!(["1"])), (terminating(), json!(["1", null]))] {
        let server = start();
        let conflict = json!({"status": "Failure", "code": 409, "reason": "Conflict"});
        server.on(READ, &[terminating(), terminating(), namespace]);
        server.on(SECRETS, &[json!({"items": [object("s", json!({}))]}), json!({"items": []})]);
        server.on("DELETE /api/v1/namespaces/n/secrets", &[conflict, json!({})]);
        server.run_for(20).await;
        let sent = server.sent("DELETE");
        let sent = sent.iter().map(|it| it["preconditions"]["resourceVersion"].clone());
        assert_eq!(Value::from_iter(sent), versions);
    }
}

#[tokio::test(start_paused = true)]
async fn a_rejected_finalization_stays_in_the_conditions_until_it_succeeds() {
    let server = start();
    server.on(FINALIZE, &[json!({"status": "Failure", "code": 403, "message": "hats remain"})]);
    let last_status = || {
        let mut writes = server.sent("P").into_iter().map(|mut it| it["status"].take());
        writes.rfind(Value::is_object).expect("a status")
    };
    server.run_for(6).await;
    assert!(last_status().to_string().contains("hats remain"));
    let mut reported = terminating();
    reported["status"] = last_status();
    reported["metadata"]["resourceVersion"] = json!("2");
    server.cache::<Namespace>(json!([reported]));
    server.run_for(20).await;
    assert!(last_status().to_string().contains("hats remain"));
    server.on(FINALIZE, &[terminating()]);
    server.run_for(120).await;
    assert!(!last_status().to_string().contains("hats remain"));
}
