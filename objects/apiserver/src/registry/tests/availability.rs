//! Tests of the `Available` condition of APIServices.

use std::time::Duration;

use super::*;
use crate::cache::WatchEvent;
use crate::resources::apiregistration::extensions;

const PATH: &str = "apiregistration.k8s.io/v1/apiservices";

/// Waits until the condition of the only APIService has the reason `wanted`.
async fn reason(api: &Api, wanted: &str) {
    let target = api.target(PATH);
    let watching = api.registry.watch(&api.context, &target, &ListOptions::default()).await;
    let mut watching = watching.expect("a watch");
    let seen = async {
        while let Some(event) = watching.next().await {
            let (WatchEvent::Added(object) | WatchEvent::Modified(object)) = event else {
                continue;
            };
            let object: Value = serde_json::from_slice(&object.object().json()).expect("JSON");
            let condition = &object["status"]["conditions"][0];
            if condition["reason"] == wanted {
                assert_eq!(condition["status"], "False");
                return;
            }
        }
        panic!("the watch ended before {wanted}");
    };
    tokio::time::timeout(Duration::from_secs(30), seen).await.expect(wanted);
}

#[tokio::test]
async fn an_api_service_says_what_keeps_it_from_being_available() {
    let api = Api::new().await;
    let (ready, _) = tokio::sync::oneshot::channel();
    let keeping = tokio::spawn(extensions::keep(Arc::clone(&api.registry), Arc::default(), ready));
    let by = json!({"name": "metrics", "namespace": "default"});
    let spec = json!({"group": "a.example.com", "version": "v1", "groupPriorityMinimum": 100,
        "versionPriority": 100, "service": by});
    let service_of_others = json!({"metadata": {"name": "v1.a.example.com"}, "spec": spec});
    api.create(PATH, service_of_others).await.expect("created");
    reason(&api, "ServiceNotFound").await;

    api.create("services", service("metrics", "ClusterIP")).await.expect("created");
    reason(&api, "ServicePortError").await;
    let port = json!({"spec": {"ports": [{"port": 443, "name": "a"}]}});
    api.merge("services metrics", port).await.expect("patched");
    reason(&api, "EndpointsNotFound").await;

    let labels = json!({"kubernetes.io/service-name": "metrics"});
    let slice = json!({"metadata": {"name": "m", "labels": labels}, "addressType": "IPv4",
        "ports": [{"name": "a", "port": 443}], "endpoints": []});
    api.create("discovery.k8s.io/endpointslices", slice).await.expect("created");
    reason(&api, "MissingEndpoints").await;
    keeping.abort();
}
