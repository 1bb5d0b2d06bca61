//! Tests the storage version migrator.

use k8s_openapi::api::storagemigration::v1::StorageVersionMigration;
use serde_json::json;

use crate::server::{LONG_AGO, ScriptedServer, failure, object, with_metadata};

#[tokio::test(start_paused = true)]
async fn a_rejected_rewrite_counts_as_migrated_only_if_the_object_changed_or_is_gone() {
    let secret = object("s", json!({}));
    let changed = with_metadata(secret.clone(), "resourceVersion", "2");
    for (code, live, outcome) in [
        (404, json!([secret]), "Failed"),
        (409, json!([secret]), "Failed"),
        (404, json!([]), "Succeeded"),
        (409, json!([changed]), "Succeeded"),
    ] {
        let server = ScriptedServer::new();
        let secrets = json!({"name": "secrets", "kind": "Secret", "namespaced": true,
            "verbs": ["list", "patch", "update"]});
        server.on("GET /api/v1", &[json!({"resources": [secrets]})]);
        server.on("GET /api/v1/secrets", &[json!({"items": [secret]})]);
        server.on("PATCH /api/v1/namespaces/n/secrets/s", &[failure(code)]);
        server.on("GET /api/v1/namespaces/n/secrets", &[json!({"items": live})]);
        let running = json!({"type": "Running", "status": "True", "lastTransitionTime": LONG_AGO});
        server.cache::<StorageVersionMigration>(json!([{"metadata": {"name": "m"},
            "spec": {"resource": {"resource": "secrets"}},
            "status": {"resourceVersion": "1", "conditions": [running]}}]));
        tokio::spawn(engram_controllers::migration::run(server.context.clone()));
        server.run_for(1).await;
        assert_eq!(server.sent("PATCH").len(), 1);
        assert_eq!(server.sent("PUT")[0]["status"]["conditions"][1]["type"], outcome, "{code}");
    }
}
