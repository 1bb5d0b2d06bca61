//! Tests of the `Available` condition of APIServices.

use std::time::Duration;

use api_storage::cache::WatchEvent;

use super::*;
use crate::controllers::api_services::extensions;

const PATH: &str = "apiregistration.k8s.io/v1/apiservices";

/// Waits until the condition of the only APIService has the reason `wanted`.
async fn wait_for_reason(api: &Api, wanted: &str) {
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
async fn api_service_reports_the_reason_why_it_is_unavailable() {
    let api = Api::new().await;
    let (ready, _) = tokio::sync::oneshot::channel();
    let controller =
        tokio::spawn(extensions::run_controller(Arc::clone(&api.registry), Arc::default(), ready));
    let service_ref = json!({"name": "metrics", "namespace": "default"});
    let spec = json!({"group": "a.example.com", "version": "v1", "groupPriorityMinimum": 100,
        "versionPriority": 100, "service": service_ref});
    let api_service = json!({"metadata": {"name": "v1.a.example.com"}, "spec": spec});
    api.create(PATH, api_service).await.expect("created");
    wait_for_reason(&api, "ServiceNotFound").await;

    api.create("services", service("metrics", "ClusterIP")).await.expect("created");
    wait_for_reason(&api, "ServicePortError").await;
    let port = json!({"spec": {"ports": [{"port": 443, "name": "a"}]}});
    api.merge("services metrics", port).await.expect("patched");
    wait_for_reason(&api, "EndpointsNotFound").await;

    let labels = json!({"kubernetes.io/service-name": "metrics"});
    let slice = json!({"metadata": {"name": "m", "labels": labels}, "addressType": "IPv4",
        "ports": [{"name": "a", "port": 443}], "endpoints": []});
    api.create("discovery.k8s.io/endpointslices", slice).await.expect("created");
    wait_for_reason(&api, "MissingEndpoints").await;
    controller.abort();
}
