//! Tests that no write makes a custom object too deep to be read again.

use super::*;

const TABS: &str = "example.com/v1/tabs";
const TAB: &str = "example.com/v1/tabs a";
const TOO_DEEP: &str = "the object would exceed the max depth of 110";

async fn start(definition: Value) -> (Arc<dyn Storage>, Server) {
    let (storage, server) = start_with_default_namespace().await;
    server.create(DEFINITIONS, definition).await.expect("valid");
    server.wait_for("tabs.example.com", is_established).await;
    (storage, server)
}

#[tokio::test]
async fn patches_cannot_deepen_an_object_until_it_is_unreadable() {
    let (_, server) = start(open_definition("tabs", "Tab")).await;
    let tab = json!({"metadata": {"name": "a"}, "spec": nested(99)});
    server.create(TABS, tab).await.expect("valid");
    // The managed fields are deeper than the fields that they describe.
    let patch = json!([
        {"op": "move", "from": "/metadata/managedFields/0/fieldsV1", "path": "/spec/a/a/a"}]);
    let deepen = || server.patch(TAB, PatchKind::Json, patch.clone());
    deepen().await.expect("109 levels");
    assert_eq!(deepen().await.expect_err("113 levels").message, TOO_DEEP);
    server.get(TAB).await.expect("it is readable");
}

#[tokio::test]
async fn scaling_is_rejected_if_the_path_of_the_replicas_is_too_long() {
    for segments in [110, 130, 300_000] {
        let mut definition = open_definition("tabs", "Tab");
        definition["spec"]["versions"][0]["subresources"] = json!({"scale": {
            "specReplicasPath": format!(".spec{}", ".a".repeat(segments)),
            "statusReplicasPath": ".status.replicas"}});
        let (_, server) = start(definition).await;
        server.create(TABS, json!({"metadata": {"name": "a"}})).await.expect("valid");
        let scaled = server.merge(&format!("{TAB} scale"), json!({"spec": {"replicas": 1}})).await;
        assert_eq!(scaled.expect_err("too deep").message, TOO_DEEP, "{segments}");
        server.get(TAB).await.expect("it is readable");
    }
}

#[tokio::test]
async fn a_deeper_object_from_another_server_can_still_be_updated() {
    let (storage, server) = start(open_definition("tabs", "Tab")).await;
    let tab = json!({"apiVersion": "example.com/v1", "kind": "Tab", "spec": nested(119),
        "metadata": {"name": "a", "namespace": "default", "uid": "a", "generation": 1}});
    let key = "/example.com/tabs/default/a";
    storage.create(key, tab.to_string().into(), None).await.expect("written");
    let labelled = server.merge(TAB, json!({"metadata": {"labels": {"a": "b"}}})).await;
    assert_eq!(labelled.expect("patched")["spec"], tab["spec"]);
}
