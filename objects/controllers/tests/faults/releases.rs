//! Tests that a stale cache does not cost a disk, a folder or an object that is still needed.

use std::collections::BTreeSet;

use engram_controllers::access::certificates::cleaner;
use engram_controllers::network::{EndpointSettings, endpoints};
use engram_controllers::storage::{VolumeSettings, attachment, folders, protection};
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use k8s_openapi::api::core::v1::{
    Endpoints, Node, PersistentVolume, PersistentVolumeClaim, Pod, Service,
};
use k8s_openapi::api::storage::v1::{CSIDriver, StorageClass, VolumeAttachment};
use serde_json::json;

use crate::server::{LIST_PODS, LONG_AGO, ScriptedServer, failure, object, with_metadata};

/// Starts the attach/detach controller with a pod whose disk is attached to the node `a`.
async fn attach_disk() -> ScriptedServer {
    let server = ScriptedServer::new();
    let attached = json!({"name": "kubernetes.io/csi/d^h", "devicePath": ""});
    server.cache::<Node>(json!([{"metadata": {"name": "a"},
        "status": {"volumesAttached": [attached]}}]));
    let volume = json!({"name": "v", "persistentVolumeClaim": {"claimName": "c"}});
    let pod = json!({"spec": {"nodeName": "a", "volumes": [volume]}});
    server.cache::<Pod>(json!([object("p", pod)]));
    let claim = object("c", json!({"spec": {"volumeName": "v"}, "status": {"phase": "Bound"}}));
    server.cache::<PersistentVolume>(json!([{"metadata": {"name": "v"},
        "spec": {"claimRef": claim["metadata"], "csi": {"driver": "d", "volumeHandle": "h"}}}]));
    server.cache::<PersistentVolumeClaim>(json!([claim]));
    server.cache::<CSIDriver>(json!([]));
    let name = credentials::digest::sha256_hex(b"hda");
    let read = format!("GET /apis/storage.k8s.io/v1/volumeattachments/csi-{name}");
    server.on(&read, &[json!({"metadata": {"uid": "first"}})]);
    server.cache::<VolumeAttachment>(json!([]));
    tokio::spawn(attachment::run(server.context.clone(), VolumeSettings::default()));
    server.run_for(1).await;
    server
}

#[tokio::test(start_paused = true)]
async fn a_pod_keeps_its_disk_after_its_claim_was_removed_by_force() {
    let server = attach_disk().await;
    server.cache::<PersistentVolumeClaim>(json!([]));
    server.run_for(600).await;
    assert!(server.sent("DELETE").is_empty());
    server.cache::<Pod>(json!([]));
    server.run_for(1).await;
    assert_eq!(server.sent("DELETE")[0]["preconditions"]["uid"], "first");
}

#[tokio::test(start_paused = true)]
async fn no_disk_is_detached_from_a_node_that_only_the_cache_lacks() {
    let server = attach_disk().await;
    server.on("GET /api/v1/nodes/a", &[json!({"metadata": {"name": "a"}})]);
    server.cache::<Node>(json!([]));
    server.cache::<Pod>(json!([]));
    server.run_for(1).await;
    assert!(server.sent("DELETE").is_empty());
    server.on("GET /api/v1/nodes/a", &[failure(404)]);
    server.run_for(5).await;
    assert_eq!(server.sent("DELETE")[0]["preconditions"]["uid"], "first");
}

#[tokio::test(start_paused = true)]
async fn a_folder_stays_if_its_volume_was_just_changed_to_retain() {
    let server = ScriptedServer::new();
    let volume = |policy: &str| {
        json!({"metadata": {"name": "v", "annotations": {"engram.dev/folder-node": "a"}},
            "spec": {"persistentVolumeReclaimPolicy": policy}, "status": {"phase": "Released"}})
    };
    server.on("GET /api/v1/persistentvolumes/v", &[volume("Retain")]);
    server.cache::<PersistentVolume>(json!([volume("Delete")]));
    server.cache::<Node>(json!([{"metadata": {"name": "a"}}]));
    server.cache::<PersistentVolumeClaim>(json!([]));
    server.cache::<StorageClass>(json!([]));
    tokio::spawn(folders::run(server.context.clone()));
    server.run_for(1).await;
    assert!(server.sent("PATCH").is_empty());
    server.on("GET /api/v1/persistentvolumes/v", &[volume("Delete")]);
    server.run_for(5).await;
    assert_eq!(server.sent("PATCH").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn endpoints_stay_if_only_the_cache_lacks_their_service() {
    let server = ScriptedServer::new();
    server.on("GET /api/v1/namespaces/n/services/web", &[object("web", json!({}))]);
    server.cache::<Endpoints>(json!([object("web", json!({}))]));
    server.cache::<Service>(json!([]));
    server.cache::<Pod>(json!([]));
    let settings = EndpointSettings::default();
    tokio::spawn(endpoints::run_legacy(server.context.clone(), BTreeSet::new(), settings));
    server.run_for(1).await;
    assert!(server.sent("DELETE").is_empty());
    server.on("GET /api/v1/namespaces/n/services/web", &[failure(404)]);
    server.run_for(5).await;
    assert_eq!(server.sent("DELETE").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_old_certificate_request_is_deleted_by_its_uid() {
    let server = ScriptedServer::new();
    let metadata = json!({"name": "r", "uid": "old", "creationTimestamp": LONG_AGO});
    server.cache::<CertificateSigningRequest>(json!([{"metadata": metadata}]));
    tokio::spawn(cleaner::run(server.context.clone()));
    server.run_for(1).await;
    assert_eq!(server.sent("DELETE")[0]["preconditions"]["uid"], "old");
}

#[tokio::test(start_paused = true)]
async fn the_volume_of_a_folder_stays_if_only_the_cache_lacks_its_node() {
    let server = ScriptedServer::new();
    let metadata = json!({"name": "v", "annotations": {"engram.dev/folder-node": "a"},
        "deletionTimestamp": LONG_AGO, "finalizers": ["engram.dev/folder"]});
    server.cache::<PersistentVolume>(json!([{"metadata": metadata,
        "spec": {"persistentVolumeReclaimPolicy": "Delete"}, "status": {"phase": "Released"}}]));
    server.on("GET /api/v1/nodes", &[json!({"items": [{"metadata": {"name": "a"}}]})]);
    server.cache::<Node>(json!([]));
    server.cache::<PersistentVolumeClaim>(json!([]));
    server.cache::<StorageClass>(json!([]));
    tokio::spawn(folders::run(server.context.clone()));
    server.run_for(1).await;
    assert!(server.sent("PUT").is_empty());
    server.on("GET /api/v1/nodes", &[json!({"items": []})]);
    server.run_for(5).await;
    assert_eq!(server.sent("PUT")[0]["metadata"]["finalizers"], json!([]));
}

#[tokio::test(start_paused = true)]
async fn a_claim_stays_protected_while_a_pod_of_its_namespace_is_unreadable() {
    // A server of 0.3.0 lists the name of such a pod.
    for response in [failure(500), json!({"items": [{"metadata": {"name": "bad"}}]})] {
        let server = ScriptedServer::new();
        let claim = with_metadata(object("data", json!({})), "deletionTimestamp", LONG_AGO);
        let claim = with_metadata(claim, "finalizers", ["kubernetes.io/pvc-protection"]);
        let path = "/api/v1/namespaces/n/persistentvolumeclaims";
        server.store::<PersistentVolumeClaim>(path, &claim);
        server.cache::<Pod>(json!([]));
        server.on(LIST_PODS, &[response]);
        tokio::spawn(protection::claims::run(server.context.clone()));
        let is_released = || ["PUT", "PATCH"].iter().any(|method| !server.sent(method).is_empty());
        server.run_for(5).await;
        assert!(!is_released());
        server.on(LIST_PODS, &[json!({"items": []})]);
        server.run_for(60).await;
        assert!(is_released());
    }
}
