//! Tests the garbage collector.

use engram_controllers::core::garbage;
use k8s_openapi::api::core::v1::Secret;
use serde_json::{Value, json};

use crate::server::{
    DEFINITIONS, LONG_AGO, ScriptedServer, dependent, failure, object, with_metadata,
};

const PATCH_OWNER: &str = "PATCH /api/v1/namespaces/n/secrets/owner";
const LIST_HATS: &str = "GET /apis/a.test/v1/namespaces/n/hats";

async fn start() -> ScriptedServer {
    let server = ScriptedServer::new();
    server.define_hats(true);
    server.on(LIST_HATS, &[json!({"items": []})]);
    server.cache::<Secret>(json!([]));
    tokio::spawn(garbage::run(server.context.clone()));
    server.run_for(31).await;
    server
}

fn deleted_owner(finalizer: &str) -> Value {
    let mut owner = object("owner", json!({}));
    owner["metadata"]["deletionTimestamp"] = json!(LONG_AGO);
    owner["metadata"]["finalizers"] = json!([finalizer]);
    owner
}

#[tokio::test(start_paused = true)]
async fn an_owner_of_an_unknown_kind_is_missing_only_if_its_definition_is() {
    let server = start().await;
    server.define_hats(false);
    server.cache::<Secret>(json!([dependent("d", "a.test/v1", "Hat")]));
    server.run_for(10).await;
    assert!(server.sent("DELETE").is_empty());
    server.on(DEFINITIONS, &[json!({"items": []})]);
    server.run_for(15).await;
    assert_eq!(server.sent("DELETE").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_owner_stays_while_admission_denies_the_orphaning_of_a_dependent() {
    let server = start().await;
    let secrets = json!([deleted_owner("orphan"), dependent("d", "v1", "Secret")]);
    server.on("GET /api/v1/namespaces/n/secrets", &[json!({"items": secrets})]);
    server.on("PATCH /api/v1/namespaces/n/secrets/d", &[failure(404)]);
    server.cache::<Secret>(secrets);
    server.run_for(5).await;
    assert!(server.sent(PATCH_OWNER).is_empty() && server.sent("PATCH").len() > 1);
}

#[tokio::test(start_paused = true)]
async fn a_foreground_deletion_that_was_changed_to_orphaning_deletes_nothing() {
    let server = start().await;
    server.on("GET /api/v1/namespaces/n/secrets/owner", &[deleted_owner("orphan")]);
    let owner = deleted_owner("foregroundDeletion");
    server.cache::<Secret>(json!([owner, dependent("d", "v1", "Secret")]));
    server.run_for(5).await;
    assert!(server.sent("DELETE").is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_object_of_another_namespace_does_not_block_a_foreground_deletion() {
    let server = start().await;
    let mut foreign = dependent("d", "v1", "Secret");
    foreign["metadata"]["namespace"] = json!("other");
    server.cache::<Secret>(json!([deleted_owner("foregroundDeletion"), foreign]));
    server.run_for(5).await;
    assert_eq!(server.sent(PATCH_OWNER).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_orphaning_owner_waits_a_second_for_unseen_dependents() {
    let server = start().await;
    server.cache::<Secret>(json!([deleted_owner("orphan")]));
    server.run_for(0.9).await;
    assert!(server.sent(PATCH_OWNER).is_empty());
    server.run_for(0.2).await;
    assert_eq!(server.sent(PATCH_OWNER).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_dependent_that_no_watch_shows_is_handled_before_its_owner_goes() {
    for (finalizer, method) in [("orphan", "PATCH"), ("foregroundDeletion", "DELETE")] {
        let server = start().await;
        let write = format!("{method} /apis/a.test/v1/namespaces/n/hats/d");
        server.on(&write, &[failure(500)]);
        server.on(LIST_HATS, &[json!({"items": [dependent("d", "v1", "Secret")]})]);
        server.on("GET /api/v1/namespaces/n/secrets/owner", &[deleted_owner(finalizer)]);
        server.cache::<Secret>(json!([deleted_owner(finalizer)]));
        server.run_for(5).await;
        assert!(server.sent(PATCH_OWNER).is_empty(), "{finalizer}");
        assert!(!server.sent(&write).is_empty(), "{finalizer}");
        server.on(LIST_HATS, &[json!({"items": []})]);
        server.run_for(30).await;
        assert_eq!(server.sent(PATCH_OWNER).len(), 1, "{finalizer}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_resource_that_cannot_be_listed_blocks_orphaning_but_no_foreground_deletion() {
    for (finalizer, patches) in [("orphan", 0), ("foregroundDeletion", 1)] {
        let server = start().await;
        server.on(LIST_HATS, &[failure(500)]);
        server.cache::<Secret>(json!([deleted_owner(finalizer)]));
        server.run_for(5).await;
        assert_eq!(server.sent(PATCH_OWNER).len(), patches, "{finalizer}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_dependent_is_orphaned_while_the_watch_of_a_synced_cache_fails() {
    let server = ScriptedServer::new();
    server.define_hats(true);
    server.on(LIST_HATS, &[json!({"items": []})]);
    server.on("WATCH /api/v1/secrets", &[failure(500)]);
    let secrets = json!({"items": [dependent("d", "v1", "Secret")]});
    server.on("GET /api/v1/namespaces/n/secrets", &[secrets]);
    server.cache::<Secret>(json!([deleted_owner("orphan")]));
    tokio::spawn(garbage::run(server.context.clone()));
    server.run_for(35).await;
    assert_eq!(server.sent("PATCH")[0]["metadata"]["ownerReferences"], json!([]));
    assert_eq!(server.sent(PATCH_OWNER).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_dependent_that_appears_after_its_orphaning_owner_is_gone_is_orphaned() {
    for (namespace, is_undeleted, is_kept) in
        [("n", false, true), ("n", true, false), ("other", false, false)]
    {
        let (server, path) = (start().await, format!("/api/v1/namespaces/{namespace}/secrets"));
        let mut gone = failure(404);
        gone["details"] = json!({"name": "owner"});
        server.on(&format!("GET {path}/owner"), &[gone]);
        server.cache::<Secret>(json!([deleted_owner("orphan")]));
        server.run_for(2).await;
        if is_undeleted {
            server.cache::<Secret>(json!([with_metadata(
                object("owner", json!({})),
                "resourceVersion",
                "2"
            )]));
        }
        server.cache::<Secret>(json!([]));
        server.run_for(600).await;
        let late = with_metadata(dependent("d", "v1", "Secret"), "namespace", namespace);
        server.cache::<Secret>(json!([late]));
        server.run_for(1).await;
        assert_eq!(server.sent("DELETE").is_empty(), is_kept, "{namespace} {is_undeleted}");
        let patch = server.sent(&format!("PATCH {path}/d")).pop().unwrap_or_default();
        assert_eq!(patch["metadata"]["ownerReferences"] == json!([]), is_kept);
    }
}

#[tokio::test(start_paused = true)]
async fn an_orphaning_ends_as_soon_as_discovery_drops_the_resource_that_blocked_it() {
    let server = start().await;
    server.on(LIST_HATS, &[failure(404)]);
    server.cache::<Secret>(json!([deleted_owner("orphan")]));
    server.run_for(88).await;
    assert!(server.sent(PATCH_OWNER).is_empty());
    server.define_hats(false);
    server.on(DEFINITIONS, &[json!({"items": []})]);
    server.run_for(3).await;
    assert_eq!(server.sent(PATCH_OWNER).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_failing_watch_of_a_custom_resource_is_reported_but_is_no_stall() {
    let server = ScriptedServer::new();
    let health = &server.context.health;
    health.set_leading(true);
    server.define_hats(true);
    server.on("WATCH /apis/a.test/v1/hats", &[failure(500)]);
    tokio::spawn(health.controller("collector").supervise(garbage::run(server.context.clone())));
    server.run_for(130).await;
    assert!(server.reports_watch("hats.a.test") && !server.reports_watch("secrets"));
    let vital = [health.controller_faults(), health.informer_faults()].concat();
    assert!(vital.iter().all(|(_, fault)| fault.is_none()), "{vital:?}");
    server.define_hats(false);
    server.on(DEFINITIONS, &[json!({"items": []})]);
    server.run_for(60).await;
    assert!(!server.reports_watch("hats.a.test"));
}
