//! Tests that the server deletes or releases only what it has examined.

use api_storage::storage::Revision;
use registry::system_objects::{SystemObjects, SystemWrite};
use resources::core::service::node_ports::taken_ports;

use super::parents::replace_team;
use super::*;
use crate::controllers::identity_lease::delete_expired;
use crate::controllers::service_leaks::{UnusedAddresses, UnusedPorts};

#[tokio::test]
async fn update_from_a_stale_cache_does_not_release_the_address_of_a_live_service() {
    let (storage, api, other) = Api::pair().await;
    let with_address = |address: &str| {
        let mut service = service("a", "ClusterIP");
        service["spec"]["clusterIP"] = address.into();
        service
    };
    api.create("services", with_address("10.0.0.5")).await.expect("created");
    api.sync("services").await;
    storage.hold(true);
    other.delete("services a", DeleteOptions::default()).await.expect("deleted");
    other.create("services", with_address("10.0.0.6")).await.expect("created again");
    api.update("services a", with_address("10.0.0.6")).await.expect("nothing changes");
    assert!(storage.get("/ipaddresses/10.0.0.6").await.expect("read").stored.is_some());
}

#[tokio::test]
async fn repair_leaves_a_node_port_that_a_deletion_is_about_to_release() {
    let (storage, api, other) = Api::pair().await;
    api.create("services", service("a", "NodePort")).await.expect("created");
    let mut unused = UnusedPorts::default();
    for _ in 0..3 {
        unused.pass(&other.registry).await.expect("the pass succeeds");
    }
    let repair = async {
        other.sync("services").await;
        let before = storage.current_revision().await;
        unused.pass(&other.registry).await.expect("the pass succeeds");
        assert_eq!(storage.current_revision().await, before);
    };
    let delete = api.delete("services a", DeleteOptions::default());
    storage.interrupt("/ranges/", delete, repair).await.expect("deleted");
}

#[tokio::test]
async fn repair_restores_a_node_port_although_another_is_allocated_meanwhile() {
    let (storage, api, other) = Api::pair().await;
    let create = async |name: &str, port: u16| {
        let mut service = service(name, "NodePort");
        service["spec"]["ports"][0]["nodePort"] = port.into();
        other.create("services", service).await.expect("created");
    };
    create("a", 30_001).await;
    let services = api.registry.resource("", "v1", "services").expect("served");
    let (_, revision) = taken_ports(&api.registry, &services).await.expect("read");
    storage.delete_if("/ranges/servicenodeports", revision).await.expect("deleted");
    api.sync("services").await;
    let mut unused = UnusedPorts::default();
    let repair = storage.interrupt("/ranges/", unused.pass(&api.registry), create("b", 30_002));
    repair.await.expect("the pass succeeds");
    let (taken, _) = taken_ports(&api.registry, &services).await.expect("read");
    assert_eq!(taken, [30_001, 30_002].into());
}

#[tokio::test]
async fn repair_does_not_restore_the_node_port_of_a_service_that_came_back_and_went_again() {
    let (storage, api, _) = Api::pair().await;
    let other = Api::with_storage(storage.without_faults(), 3);
    let mut with_port = service("a", "NodePort");
    with_port["spec"]["ports"][0]["nodePort"] = 30_001.into();
    let create = async || drop(other.create("services", with_port.clone()).await.expect("created"));
    let delete = async || {
        other.delete("services a", DeleteOptions::default()).await.expect("deleted");
    };
    create().await;
    api.sync("services").await;
    storage.hold(true);
    delete().await;
    let mut unused = UnusedPorts::default();
    // The Service comes back while the repair's second list waits for the held cache.
    let repair = async { tokio::join!(biased; unused.pass(&api.registry), create()).0 };
    storage.interrupt("/ranges/", repair, delete()).await.expect("the pass succeeds");
    let services = api.registry.resource("", "v1", "services").expect("served");
    assert_eq!(taken_ports(&api.registry, &services).await.expect("read").0, [].into());
}

#[tokio::test]
async fn deletion_of_a_collection_leaves_the_successor_of_a_listed_object() {
    let (storage, api, other) = Api::pair().await;
    api.create("configmaps", named("a")).await.expect("created");
    let replace = async {
        other.delete("configmaps a", DeleteOptions::default()).await.expect("deleted");
        other.create("configmaps", named("a")).await.expect("created again");
    };
    storage.interrupt("/", api.delete_all("configmaps"), replace).await.expect("done");
    assert_eq!(api.sync("configmaps").await, ["a"]);
}

#[tokio::test]
async fn slow_deletion_of_a_namespace_leaves_its_successor() {
    let (storage, api, other) = Api::pair().await;
    api.create("namespaces", named("team")).await.expect("created");
    let delete = api.delete("namespaces team", DeleteOptions::default());
    assert_eq!(code_and_message(storage.interrupt("/", delete, replace_team(&other)).await).0, 409);
}

async fn create_pod_in_phase(api: &Api, phase: &str) {
    api.create("pods", pod("p")).await.expect("created");
    api.merge("pods p status", json!({"status": {"phase": phase}})).await.expect("reported");
}

#[tokio::test]
async fn eviction_of_a_finished_pod_leaves_its_successor() {
    let (storage, api, other) = Api::pair().await;
    let budget = json!({"metadata": {"name": "b"}, "spec": {"minAvailable": 1, "selector": {}}});
    api.create("policy/poddisruptionbudgets", budget).await.expect("created");
    create_pod_in_phase(&api, "Failed").await;
    let replace = async {
        other.delete("pods p", DeleteOptions::default()).await.expect("deleted");
        create_pod_in_phase(&other, "Running").await;
    };
    let evict = api.create("pods p eviction", named("p"));
    assert_eq!(code_and_message(storage.interrupt("/pods/", evict, replace).await).0, 404);
}

#[tokio::test]
async fn unreadable_budget_stops_an_eviction() {
    let (storage, api, _) = Api::pair().await;
    create_pod_in_phase(&api, "Running").await;
    storage.create("/poddisruptionbudgets/default/b", "garbage".into(), None).await.expect("put");
    let (code, message) = code_and_message(api.create("pods p eviction", named("p")).await);
    assert!(code == 429 && message.contains("cannot read"), "{message}");
}

#[tokio::test]
async fn identity_lease_that_was_just_renewed_is_not_collected() {
    let (storage, api, other) = Api::pair().await;
    api.create("namespaces", named("kube-system")).await.expect("created");
    let [leases, others] = [&api, &other].map(|api| {
        SystemObjects::for_resource(&api.registry, "coordination.k8s.io", "leases").expect("served")
    });
    for name in ["a", "b"] {
        let labels = json!({"apiserver.kubernetes.io/identity": "kube-apiserver"});
        let metadata = json!({"name": name, "namespace": "kube-system", "labels": labels});
        others.write(SystemWrite::Create(json!({"metadata": metadata}))).await.expect("created");
    }
    let renew = async {
        let mut lease = leases.cached(Some("kube-system"), "a").expect("it is cached");
        lease["spec"] = json!({"renewTime": "2999-01-01T00:00:00.000000Z"});
        others.write(SystemWrite::Update(lease)).await.expect("renewed");
    };
    storage.interrupt("/", delete_expired(&api.registry, &leases, ""), renew).await.expect("done");
    assert!(storage.get("/leases/kube-system/a").await.expect("read").stored.is_some());
    assert!(storage.get("/leases/kube-system/b").await.expect("read").stored.is_none());
}

#[tokio::test]
async fn deletion_invites_a_retry_only_until_it_has_changed_something() {
    let (storage, api, _) = Api::pair().await;
    api.create("pods", pod("p")).await.expect("created");
    for name in ["a", "b"] {
        api.create("configmaps", named(name)).await.expect("created");
    }
    for (writes, delay) in [(0, 1), (1, 0)] {
        storage.reject_writes_after(writes);
        let of_pod = api.delete("pods p", DeleteOptions::default()).await;
        storage.reject_writes_after(writes);
        let failures = [of_pod, api.delete_all("configmaps").await].map(|result| {
            let status = result.expect_err("it needs two writes");
            (status.code, status.details.map_or(0, |it| it.retry_after_seconds))
        });
        assert_eq!(failures, [(429, delay); 2], "after {writes} writes");
    }
}

#[tokio::test]
async fn wait_for_a_leaked_allocation_starts_over_after_an_outage() {
    let (storage, api, _) = Api::pair().await;
    let created = api.create("services", service("a", "NodePort")).await.expect("created");
    let key = "/services/specs/default/a";
    storage.delete_if(key, Revision(revision(&created))).await.expect("deleted");
    assert!(api.sync("services").await.is_empty());
    api.sync("networking.k8s.io/ipaddresses").await;
    let (mut addresses, mut ports) = (UnusedAddresses::default(), UnusedPorts::default());
    let before = storage.current_revision().await.expect("read").0;
    let mut freed = Vec::new();
    for is_down in [false, true, false, false, false] {
        storage.reject_reads(is_down);
        addresses.pass(&api.registry).await.ok();
        ports.pass(&api.registry).await.ok();
        storage.reject_reads(false);
        freed.push(storage.current_revision().await.expect("read").0 - before);
    }
    assert_eq!(freed, [0, 0, 0, 0, 2]);
}
