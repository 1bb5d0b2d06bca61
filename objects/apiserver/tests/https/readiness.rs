//! The server reports that it is ready only after it has written what clients rely on.

use std::collections::BTreeSet;

use api_storage::storage::StorageError;
use serde_json::json;
use tokio::sync::watch;

use super::faults::FaultyStorage;
use super::*;

const FLOW_SCHEMAS: (&str, &str) = ("/flowschemas/", "priority-and-fairness-config-producer");
const ADDRESSES: (&str, &str) = ("/ipaddresses/", "start-service-ip-repair-controllers");
const FLOW_SCHEMA: &str = "/apis/flowcontrol.apiserver.k8s.io/v1/flowschemas/probes";
const ADDRESS: &str = "/apis/networking.k8s.io/v1/ipaddresses/10.0.0.77";
const NEXT_ADDRESS: &str = "/apis/networking.k8s.io/v1/ipaddresses/10.0.0.78";
const SERVICES: &str = "/api/v1/namespaces/default/services";

/// What the store does with a create under some part of a key.
#[derive(Clone, Copy, PartialEq)]
enum Gate {
    Open,
    Hold(&'static str),
    Reject(&'static str),
    RejectOnce(&'static str),
}

/// Returns a store from which the objects at `paths` have been deleted, and its gate.
async fn store_without(paths: &[&str]) -> (Arc<impl Storage + use<>>, watch::Sender<Gate>) {
    let gate = watch::Sender::new(Gate::Open);
    let shared = gate.clone();
    let storage = Arc::new(FaultyStorage(MemoryStorage::default(), move |key: String| {
        let (gate, mut seen) = (shared.clone(), shared.subscribe());
        async move {
            let passes = |it: &Gate| !matches!(it, Gate::Hold(part) if key.contains(part));
            let state = *seen.wait_for(passes).await.expect("the gate exists");
            match state {
                Gate::Reject(part) if key.contains(part) => Err(StorageError::NoSpace),
                Gate::RejectOnce(part) if key.contains(part) => {
                    gate.send_replace(Gate::Open);
                    Err(StorageError::Overloaded { reason: "busy".to_owned() })
                }
                _ => Ok(()),
            }
        }
    }));
    let first = TestServer::with_storage(Arc::clone(&storage), |_| {}).await;
    for (name, address) in [("web", "10.0.0.77"), ("www", "10.0.0.78")] {
        let spec = json!({"clusterIP": address, "ports": [{"port": 80}]});
        let created =
            first.post(SERVICES, &json!({"metadata": {"name": name}, "spec": spec})).await;
        assert_eq!(created.code, 201, "{}", created.message());
    }
    gate.send_replace(Gate::Reject("/"));
    for path in paths {
        assert_eq!(first.request("DELETE", path, &[], "").await.code, 200, "{path}");
    }
    first.server.stop().await;
    (storage, gate)
}

/// Stores Services with the addresses from 192.0.2.1 on, and without allocations.
async fn store_services(storage: &impl Storage, count: usize) {
    for number in 1..=count {
        let service = json!({
            "apiVersion": "v1", "kind": "Service",
            "metadata": {"namespace": "default", "name": format!("s{number:03}")},
            "spec": {"clusterIP": format!("192.0.2.{number}"), "ports": [{"port": 80}]},
        });
        let key = format!("/services/specs/default/s{number:03}");
        storage.create(&key, service.to_string().into(), None).await.expect("written");
    }
}

async fn assert_readiness_waits_for(path: &str, (part, hook): (&'static str, &str)) {
    let (storage, gate) = store_without(&[path]).await;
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
        let (storage, gate) = store_without(&[path]).await;
        gate.send_replace(Gate::Reject(part));
        let server = TestServer::with_storage(storage, |_| {}).await;
        assert_eq!((server.get("/readyz").await.code, server.get(path).await.code), (200, 404));
    }
}

#[tokio::test]
async fn a_full_store_is_not_tried_for_each_missing_address() {
    let (count, tried) = (200, watch::Sender::new(BTreeSet::new()));
    let shared = tried.clone();
    let storage = Arc::new(FaultyStorage(MemoryStorage::default(), move |key: String| {
        let is_repair = key.starts_with("/ipaddresses/192.0.2.");
        shared.send_if_modified(|tried| is_repair && tried.insert(key));
        async move { if is_repair { Err(StorageError::NoSpace) } else { Ok(()) } }
    }));
    store_services(&*storage, count).await;
    let _server = TestServer::with_storage(storage, |_| {}).await;
    let tried = tried.borrow().len();
    assert!((1..count / 2).contains(&tried), "{tried} of {count} addresses were tried");
}

#[tokio::test]
async fn readiness_waits_for_the_retry_of_a_write_that_failed_once() {
    for (path, (part, _)) in [(FLOW_SCHEMA, FLOW_SCHEMAS), (ADDRESS, ADDRESSES)] {
        let (storage, gate) = store_without(&[path]).await;
        gate.send_replace(Gate::RejectOnce(part));
        let server = TestServer::with_storage(storage, |_| {}).await;
        assert!(*gate.borrow() == Gate::Open, "no write of {path} was rejected");
        assert_eq!(server.get(path).await.code, 200, "{path}");
    }
}

#[tokio::test]
async fn the_repair_of_one_service_does_not_wait_for_that_of_another() {
    let (storage, gate) = store_without(&[ADDRESS, NEXT_ADDRESS]).await;
    gate.send_replace(Gate::Hold("/ipaddresses/10.0.0.77"));
    let server = TestServer::start(storage, |_| {}).await;
    server.get_until(NEXT_ADDRESS, |it| it.code == 200).await;
    assert_eq!(server.get(ADDRESS).await.code, 404);
}

#[tokio::test]
async fn an_unreadable_service_or_address_does_not_prevent_the_repair_of_others() {
    for key in ["/services/specs/default/damaged", "/ipaddresses/10.0.0.77"] {
        let (storage, gate) = store_without(&[ADDRESS, NEXT_ADDRESS]).await;
        gate.send_replace(Gate::Open);
        storage.create(key, Bytes::from("damaged"), None).await.expect("written");
        let server = TestServer::with_storage(storage, |_| {}).await;
        assert_eq!(server.get(NEXT_ADDRESS).await.code, 200, "{key}");
    }
}

#[tokio::test]
async fn many_unreadable_addresses_do_not_prevent_the_repair_of_a_later_one() {
    let storage = Arc::new(MemoryStorage::default());
    store_services(&*storage, 200).await;
    for number in 1..200 {
        let key = format!("/ipaddresses/192.0.2.{number}");
        storage.create(&key, Bytes::from("damaged"), None).await.expect("written");
    }
    let server = TestServer::with_storage(storage, |_| {}).await;
    assert_eq!(server.get("/apis/networking.k8s.io/v1/ipaddresses/192.0.2.200").await.code, 200);
}

#[tokio::test]
async fn an_unreadable_address_does_not_prevent_the_repair_of_the_same_services_other_one() {
    let storage = Arc::new(MemoryStorage::default());
    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"namespace": "default", "name": "both"},
        "spec": {
            "clusterIP": "2001:db8::1", "clusterIPs": ["2001:db8::1", "192.0.2.1"],
            "ipFamilies": ["IPv6", "IPv4"], "ipFamilyPolicy": "RequireDualStack",
            "ports": [{"port": 80}],
        },
    });
    let stored = service.to_string().into();
    storage.create("/services/specs/default/both", stored, None).await.expect("written");
    let damaged = Bytes::from("damaged");
    storage.create("/ipaddresses/2001:db8::1", damaged, None).await.expect("written");
    let server = TestServer::with_storage(storage, |_| {}).await;
    assert_eq!(server.get("/apis/networking.k8s.io/v1/ipaddresses/192.0.2.1").await.code, 200);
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
