//! Tests of CRDs and custom objects that were stored by a different API server.

use super::*;

const TABS: &str = "example.com/v1/tabs";
const NAME: &str = "tabs.example.com";

/// Starts a server on a store that contains a CRD with the given spec and one custom object.
async fn start_with_stored_crd(
    api_version: &str,
    mut spec: Value,
    tab: Value,
) -> (Arc<dyn Storage>, Server) {
    let storage: Arc<dyn Storage> = Arc::new(MemoryStorage::new());
    (spec["group"], spec["scope"]) = ("example.com".into(), "Namespaced".into());
    spec["names"] = json!({"plural": "tabs", "kind": "Tab"});
    let definition = json!({"apiVersion": format!("apiextensions.k8s.io/{api_version}"),
        "kind": "CustomResourceDefinition", "metadata": {"name": NAME, "uid": "d"}, "spec": spec});
    let tab = json!({"apiVersion": "example.com/v1", "kind": "Tab", "spec": tab,
        "metadata": {"name": "a", "namespace": "default", "uid": "a", "generation": 1}});
    for (key, value) in [
        (format!("/apiextensions.k8s.io/customresourcedefinitions/{NAME}"), definition),
        ("/example.com/tabs/default/a".to_owned(), tab),
    ] {
        storage.create(&key, value.to_string().into(), None).await.expect("written");
    }
    let server = Server::start(&storage).await;
    server.wait_for(NAME, is_established).await;
    (storage, server)
}

fn validation(size: Value) -> Value {
    json!({"openAPIV3Schema": {"type": "object", "properties": {
        "spec": {"type": "object", "properties": {"size": size}}}}})
}

fn label_patch() -> Value {
    json!({"metadata": {"labels": {"a": "b"}}})
}

#[tokio::test]
async fn a_definition_stored_as_v1beta1_validates_and_keeps_its_objects() {
    let spec = json!({"version": "v1", "preserveUnknownFields": false,
        "subresources": {"status": {}},
        "validation": validation(json!({"type": "integer", "maximum": 5}))});
    let (storage, server) = start_with_stored_crd("v1beta1", spec, json!({"size": 3})).await;
    // The first server rewrote the CRD when it set the status, so the second server reads the CRD
    // as Engram stores it.
    for server in [server, Server::start(&storage).await] {
        let labelled = server.merge(&format!("{TABS} a"), label_patch()).await.expect("patched");
        assert_eq!(labelled["spec"], json!({"size": 3}));
        let too_large = server.merge(&format!("{TABS} a"), json!({"spec": {"size": 6}})).await;
        assert_eq!(too_large.expect_err("invalid").code, 422);
        assert!(server.target(TABS).resource.has_status());
    }
}

#[tokio::test]
async fn nothing_is_pruned_without_a_schema_or_with_preserve_unknown_fields() {
    let tab = json!({"size": null, "other": {"list": [{"a": 1}]}});
    let without_schema = json!({"versions": [{"name": "v1", "served": true, "storage": true}]});
    for (api_version, spec) in [
        ("v1beta1", json!({"version": "v1"})),
        ("v1beta1", json!({"version": "v1", "validation": validation(json!({}))})),
        // An earlier Engram release left the CRD in this form when it wrote the status of a v1beta1
        // CRD.
        ("v1", without_schema),
    ] {
        let (_, server) = start_with_stored_crd(api_version, spec, tab.clone()).await;
        server.merge(&format!("{TABS} a"), label_patch()).await.expect("patched");
        assert_eq!(server.get(&format!("{TABS} a")).await.expect("found")["spec"], tab);
    }
}

#[tokio::test]
async fn crd_without_a_schema_can_be_updated_but_cannot_enable_pruning() {
    let (_, server) = start_with_stored_crd("v1beta1", json!({"version": "v1"}), json!({})).await;
    let path = format!("{DEFINITIONS} {NAME}");
    server.merge(&path, label_patch()).await.expect("patched");
    let pruning = server.merge(&path, json!({"spec": {"preserveUnknownFields": false}})).await;
    let message = pruning.expect_err("invalid").message;
    assert!(message.contains("because otherwise all fields are pruned"), "{message}");
}

#[tokio::test]
async fn new_default_is_applied_on_read_and_stored_once_by_a_no_op_update() {
    let spec = json!({"version": "v1", "preserveUnknownFields": false,
        "validation": validation(json!({"type": "integer", "default": 2}))});
    let (_, server) = start_with_stored_crd("v1beta1", spec, json!({})).await;
    let path = format!("{TABS} a");
    let before = server.get(&path).await.expect("found");
    assert_eq!(before["spec"], json!({"size": 2}));
    let first = server.merge(&path, json!({})).await.expect("patched");
    assert_ne!(first["metadata"]["resourceVersion"], before["metadata"]["resourceVersion"]);
    assert_eq!(first["metadata"]["generation"], 1);
    assert_eq!(server.merge(&path, json!({})).await.expect("patched"), first);
}

#[tokio::test]
async fn object_stored_in_a_version_missing_from_its_crd_cannot_be_updated() {
    let spec = json!({"version": "v2", "preserveUnknownFields": false,
        "validation": validation(json!({"type": "integer"}))});
    let (_, server) = start_with_stored_crd("v1beta1", spec, json!({"count": 3})).await;
    let rejected =
        server.merge("example.com/v2/tabs a", label_patch()).await.expect_err("unreadable");
    assert!(rejected.message.contains("invalid group/version: example.com/v1"), "{rejected:?}");
}
