//! The server reports that it is ready only after it has written what clients rely on.

use api_storage::storage::StorageError;
use serde_json::json;
use tokio::sync::watch;

use super::faults::FaultyStorage;
use super::*;

const FLOW_SCHEMAS: (&str, &str) = ("/flowschemas/", "priority-and-fairness-config-producer");
const ADDRESSES: (&str, &str) = ("/ipaddresses/", "start-service-ip-repair-controllers");
const FLOW_SCHEMA: &str = "/apis/flowcontrol.apiserver.k8s.io/v1/flowschemas/probes";
const ADDRESS: &str = "/apis/networking.k8s.io/v1/ipaddresses/10.0.0.77";

/// What the store does with a create under some part of a key.
#[derive(Clone, Copy, PartialEq)]
enum Gate {
    Open,
    Hold(&'static str),
    Reject(&'static str),
}

/// Returns a store from which the object at `path` has been deleted, and its gate.
async fn store_without(path: &str) -> (Arc<impl Storage + use<>>, watch::Sender<Gate>) {
    let (gate, seen) = watch::channel(Gate::Open);
    let storage = Arc::new(FaultyStorage(MemoryStorage::default(), move |key: String| {
        let mut seen = seen.clone();
        async move {
            let passes = |it: &Gate| !matches!(it, Gate::Hold(part) if key.contains(part));
            match seen.wait_for(passes).await.as_deref() {
                Ok(Gate::Reject(part)) if key.contains(part) => Err(StorageError::NoSpace),
                _ => Ok(()),
            }
        }
    }));
    let first = TestServer::with_storage(Arc::clone(&storage), |_| {}).await;
    let spec = json!({"clusterIP": "10.0.0.77", "ports": [{"port": 80}]});
    let service = json!({"metadata": {"name": "web"}, "spec": spec});
    let created = first.post("/api/v1/namespaces/default/services", &service).await;
    assert_eq!(created.code, 201, "{}", created.message());
    first.get_until(path, |it| it.code == 200).await;
    gate.send_replace(Gate::Reject("/"));
    assert_eq!(first.request("DELETE", path, &[], "").await.code, 200);
    first.server.stop().await;
    (storage, gate)
}

async fn assert_readiness_waits_for(path: &str, (part, hook): (&'static str, &str)) {
    let (storage, gate) = store_without(path).await;
    gate.send_replace(Gate::Hold(part));
    let server = TestServer::start(storage, |_| {}).await;
    server.get_until(&format!("/readyz?exclude=poststarthook/{hook}"), |it| it.code == 200).await;
    assert_eq!(server.get("/readyz").await.code, 500);
    gate.send_replace(Gate::Open);
    tokio::time::timeout(TIMEOUT, server.server.ready()).await.expect("it gets ready");
    assert_eq!((server.get("/readyz").await.code, server.get(path).await.code), (200, 200));
}

#[tokio::test]
async fn readiness_waits_for_the_default_flow_schemas() {
    assert_readiness_waits_for(FLOW_SCHEMA, FLOW_SCHEMAS).await;
}

#[tokio::test]
async fn readiness_waits_for_the_missing_allocation_of_a_service() {
    assert_readiness_waits_for(ADDRESS, ADDRESSES).await;
}

#[tokio::test]
async fn a_store_that_rejects_these_writes_does_not_prevent_readiness() {
    for (path, (part, _)) in [(FLOW_SCHEMA, FLOW_SCHEMAS), (ADDRESS, ADDRESSES)] {
        let (storage, gate) = store_without(path).await;
        gate.send_replace(Gate::Reject(part));
        let server = TestServer::with_storage(storage, |_| {}).await;
        assert_eq!((server.get("/readyz").await.code, server.get(path).await.code), (200, 404));
    }
}

#[tokio::test]
async fn unreadable_flow_schemas_and_services_do_not_prevent_readiness() {
    let storage = Arc::new(MemoryStorage::default());
    for key in ["/flowschemas/probes", "/services/specs/default/web", "/ipaddresses/10.0.0.77"] {
        storage.create(key, Bytes::from("damaged"), None).await.expect("written");
    }
    let server = TestServer::with_storage(storage, |_| {}).await;
    assert_eq!(server.get("/readyz").await.code, 200);
    for path in [FLOW_SCHEMA, "/api/v1/namespaces/default/services/web", ADDRESS] {
        assert_eq!(server.get(path).await.code, 500, "{path}");
    }
}
