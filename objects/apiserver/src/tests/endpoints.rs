//! Tests of the endpoints of the `kubernetes` Service, which list the API servers that share a
//! store.

use std::time::Duration;

use api_base::calls::{FindEndpoint as _, ServicePort};
use api_storage::storage::Storage as _;
use resources::core::service::resolver::ServiceResolver;

use super::*;
use crate::serve::bootstrap::endpoints::{announce, withdraw};

async fn endpoint_ips(api: &Api) -> Vec<String> {
    let endpoints = api.get("endpoints kubernetes").await.expect("the endpoints exist");
    let addresses = endpoints["subsets"][0]["addresses"].as_array().cloned().unwrap_or_default();
    addresses.iter().map(|it| it["ip"].as_str().unwrap_or_default().to_owned()).collect()
}

#[tokio::test(start_paused = true)]
async fn endpoints_list_servers_with_a_live_lease() {
    let storage = Arc::new(MemoryStorage::new());
    let api = Api::with_storage(storage.clone(), 1);
    api.create("namespaces", named("default")).await.expect("it is created");
    let own = [192, 0, 2, 7].into();
    announce(&api.registry, own, 6443).await.expect("announced");
    assert_eq!(endpoint_ips(&api).await, ["192.0.2.7"]);

    // Simulate a kube-apiserver that uses the same store and then dies, so its lease expires.
    let (key, value) = ("/masterleases/192.0.2.9", "{}".into());
    storage.create(key, value, Some(Duration::from_millis(300))).await.expect("it is written");
    announce(&api.registry, own, 6443).await.expect("announced");
    assert_eq!(endpoint_ips(&api).await, ["192.0.2.7", "192.0.2.9"]);
    while storage.get(key).await.expect("memory").stored.is_some() {
        tokio::time::advance(Duration::from_millis(100)).await;
    }
    announce(&api.registry, own, 6443).await.expect("announced");
    assert_eq!(endpoint_ips(&api).await, ["192.0.2.7"]);

    let revision = storage.current_revision().await.expect("memory");
    announce(&api.registry, own, 6443).await.expect("announced");
    let after = storage.current_revision().await.expect("memory");
    assert_eq!(after.0, revision.0 + 1, "only the key is written");

    withdraw(&api.registry, own, 6443).await.expect("withdrawn");
    assert_eq!(endpoint_ips(&api).await, Vec::<String>::new());
    let slice =
        api.get("discovery.k8s.io/endpointslices kubernetes").await.expect("the object exists");
    assert_eq!(slice["endpoints"].as_array().map_or(0, Vec::len), 0);
    announce(&api.registry, own, 6443).await.expect("announced");
    assert_eq!(endpoint_ips(&api).await, ["192.0.2.7"]);
}

#[tokio::test]
async fn service_resolves_to_a_ready_endpoint() {
    let api = Api::new().await;
    let port = |name: &str, port: u16| ServicePort {
        namespace: "default".to_owned(),
        name: name.to_owned(),
        port,
    };
    let resolve = async |name: &str, number: u16| {
        let resolved = ServiceResolver(&api.registry).endpoint(&port(name, number)).await;
        resolved.map(|(host, port)| format!("{host}:{port}")).map_err(|error| error.to_string())
    };
    assert_eq!(resolve("hook", 443).await, Err("service \"hook\" not found".to_owned()));
    let service = json!({"metadata": {"name": "hook"}, "spec": {"selector": {"a": "b"},
        "ports": [{"name": "https", "port": 443, "targetPort": 8443}]}});
    api.create("services", service).await.expect("created");
    let no_endpoints = "no endpoints available for service \"hook\"";
    assert_eq!(resolve("hook", 443).await, Err(no_endpoints.to_owned()));
    let no_port = "no service port 80 found for service \"hook\"";
    assert_eq!(resolve("hook", 80).await, Err(no_port.to_owned()));
    let slice = json!({
        "metadata": {"name": "hook-1", "labels": {"kubernetes.io/service-name": "hook"}},
        "addressType": "IPv4",
        "ports": [{"name": "https", "port": 8443}, {"name": "other", "port": 1}],
        "endpoints": [
            {"addresses": ["192.0.2.1"], "conditions": {"ready": false}},
            {"addresses": ["192.0.2.2"], "conditions": {"ready": true}},
        ],
    });
    let slices = "discovery.k8s.io/endpointslices";
    api.create(slices, slice).await.expect("created");
    // A consistent list waits until the cache contains the EndpointSlice.
    api.list_names(slices, ListOptions::default()).await.expect("a list");
    assert_eq!(resolve("hook", 443).await, Ok("192.0.2.2:8443".to_owned()));
}

#[tokio::test]
async fn slow_server_does_not_remove_a_newer_server_from_the_endpoint_slice() {
    let (storage, api, other) = Api::pair().await;
    let announce_host = |api, host| announce(api, [192, 0, 2, host].into(), 6443);
    announce_host(&api.registry, 7).await.expect("announced");
    let path = "discovery.k8s.io/endpointslices kubernetes";
    let listed = ["192.0.2.7", "192.0.2.8", "192.0.2.9"].map(|ip| json!({"addresses": [ip]}));
    let add = async { drop(other.merge(path, json!({"endpoints": listed})).await.expect("added")) };
    let slow = storage.interrupt("/services/endpoints/", announce_host(&api.registry, 8), add);
    assert_eq!(slow.await.expect_err("its list is outdated").code, 409);
}

#[tokio::test]
async fn running_server_keeps_the_endpoints_when_all_keys_have_expired() {
    let (storage, api, _) = Api::pair().await;
    let (own, key) = ([192, 0, 2, 7].into(), "/masterleases/192.0.2.7");
    announce(&api.registry, own, 6443).await.expect("announced");
    let expire = async {
        let stored = storage.get(key).await.expect("read").stored.expect("it exists");
        storage.delete_if(key, stored.revision).await.expect("deleted");
    };
    let renewed = storage.interrupt(key, announce(&api.registry, own, 6443), expire).await;
    assert_eq!(endpoint_ips(&api).await, ["192.0.2.7"]);
    assert_eq!(renewed.expect_err("no server is known").code, 503);
}
