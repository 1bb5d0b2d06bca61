//! Tests that the readers of a cache that is not loaded do not take it for empty.

use registry::system_objects::SystemObjects;
use resources::core::service::resolver::ready_endpoints;

use super::*;

/// Returns an API that cannot load the caches of these prefixes, and a healthy API on its store.
async fn pair_without(prefixes: &'static [&'static str]) -> (Api, Api) {
    let storage = Breakable::new();
    storage.reject_lists(prefixes);
    let other = Api::with_storage(storage.without_faults(), 2);
    other.create("namespaces", named("default")).await.expect("created");
    (Api::with_storage(storage, 1), other)
}

fn pod_on_node() -> Value {
    let mut pod = pod("p");
    pod["spec"]["nodeName"] = "n".into();
    pod
}

#[tokio::test]
async fn node_is_not_told_that_its_pod_is_gone() {
    let (mut api, other) = pair_without(&["/pods/"]).await;
    other.create("pods", pod_on_node()).await.expect("created");
    api.set_user(User::named("system:node:n", "system:nodes"));
    assert_eq!(code_and_message(api.create("pods p eviction", named("p")).await).0, 429);
}

#[tokio::test]
async fn node_is_not_forbidden_an_audience_that_a_driver_may_request() {
    let (mut api, other) = pair_without(&["/csidrivers/"]).await;
    let mut pod = pod_on_node();
    pod["spec"]["volumes"] = json!([{"name": "v", "csi": {"driver": "d"}}]);
    let pod = other.create("pods", pod).await.expect("created");
    other.create("serviceaccounts", named("a")).await.expect("created");
    api.sync("pods").await;
    api.set_user(User::named("system:node:n", "system:nodes"));
    let request = json!({"spec": {"audiences": ["vault"], "boundObjectRef":
        {"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": pod["metadata"]["uid"]}}});
    let (code, message) = code_and_message(api.create("serviceaccounts a token", request).await);
    assert_eq!(code, 429, "{message}");
}

#[tokio::test]
async fn pod_gets_the_zone_of_its_node_from_the_store() {
    let (api, other) = pair_without(&["/minions/"]).await;
    let labels = json!({"topology.kubernetes.io/zone": "z"});
    let node = json!({"metadata": {"name": "n", "labels": labels}});
    other.create("nodes", node).await.expect("created");
    let created = api.create("pods", pod_on_node()).await.expect("created");
    assert_eq!(created["metadata"]["labels"], labels);
}

#[tokio::test]
async fn endpoints_of_a_service_are_read_from_the_store() {
    let (api, other) = pair_without(&["/endpointslices/"]).await;
    let slice = json!({
        "metadata": {"name": "a", "labels": {"kubernetes.io/service-name": "hook"}},
        "addressType": "IPv4",
        "ports": [{"name": "https", "port": 8443}],
        "endpoints": [{"addresses": ["192.0.2.1"]}],
    });
    other.create("discovery.k8s.io/endpointslices", slice).await.expect("created");
    assert_eq!(ready_endpoints(&api.registry, "default", "hook", "https", None).await.len(), 1);
}

#[tokio::test]
async fn system_object_is_read_from_the_store() {
    let (api, other) = pair_without(&["/configmaps/"]).await;
    let created = other.create("configmaps", named("a")).await.expect("created");
    let objects = SystemObjects::for_resource(&api.registry, "", "configmaps").expect("served");
    let found = objects.get(Some("default"), "a").await.expect("read");
    assert_eq!(found.as_ref().map(revision), Some(revision(&created)));
}
