//! A server that has not loaded an API does not claim that the API or its objects do not exist.

use api_storage::storage::testing::Breakable;
use serde_json::json;

use super::*;

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const TABS: &str = "/apis/example.com/v1/tabs";
const TAB: &str = "/apis/example.com/v1/tabs/a";
const EXTENDED: &str = "/apis/extension.example/v1/things/a";

/// Creates a CRD with one object, and an APIService whose Service does not exist.
async fn define_apis(server: &TestServer) {
    let version = json!({"name": "v1", "served": true, "storage": true,
        "schema": {"openAPIV3Schema": {"type": "object"}}});
    let definition = json!({"metadata": {"name": "tabs.example.com"}, "spec": {
        "group": "example.com", "scope": "Cluster", "versions": [version],
        "names": {"plural": "tabs", "kind": "Tab"}}});
    assert_eq!(server.post(DEFINITIONS, &definition).await.code, 201);
    server.get_until(TABS, |it| it.code == 200).await;
    let tab = json!({"apiVersion": "example.com/v1", "kind": "Tab", "metadata": {"name": "a"}});
    assert_eq!(server.post(TABS, &tab).await.code, 201);
    let service = json!({"metadata": {"name": "v1.extension.example"}, "spec": {
        "group": "extension.example", "version": "v1", "groupPriorityMinimum": 1,
        "versionPriority": 1, "service": {"namespace": "default", "name": "absent"}}});
    let services = "/apis/apiregistration.k8s.io/v1/apiservices";
    assert_eq!(server.post(services, &service).await.code, 201);
}

async fn assert_code(server: &TestServer, code: u16, paths: &[&str]) {
    for path in paths {
        assert_eq!(server.get(path).await.code, code, "{path}");
    }
}

async fn assert_stale(server: &TestServer, group: &str) {
    let form = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
    let all = server.request("GET", "/apis", &[("accept", form)], "").await.json();
    let mut groups = all["items"].as_array().expect("groups").iter();
    let group = groups.find(|it| it["metadata"]["name"] == group).expect("it is listed");
    assert_eq!(group["versions"][0]["freshness"], "Stale");
}

#[tokio::test]
async fn discovery_and_unknown_paths_return_503_until_definitions_and_api_services_are_loaded() {
    let storage = Breakable::new();
    define_apis(&TestServer::with_storage(storage.without_faults(), |_| {}).await).await;
    for (prefix, path) in [
        (&["/apiextensions.k8s.io/customresourcedefinitions/"], TAB),
        (&["/apiregistration.k8s.io/apiservices/"], EXTENDED),
    ] {
        storage.reject_lists(prefix);
        let server = TestServer::start(Arc::clone(&storage), |_| {}).await;
        assert_code(&server, 200, &["/version", "/metrics", "/api/v1/namespaces/default"]).await;
        assert_code(&server, 503, &[path, "/", "/api", "/apis", "/apis/apps/v1", "/nope"]).await;
        assert_code(&server, 503, &["/openapi/v2", "/openapi/v3", "/api/v1/nope"]).await;
        assert_eq!(server.get(path).await.header("retry-after"), "1");
        storage.reject_lists(&[]);
        server.get_until("/apis", |it| it.code == 200).await;
        assert_code(&server, 200, &[TAB]).await;
        assert_code(&server, 503, &[EXTENDED, "/apis/extension.example/v1"]).await;
        assert_stale(&server, "extension.example").await;
    }
}

#[tokio::test]
async fn a_lagging_server_returns_503_for_an_api_that_another_server_serves() {
    let storage = Breakable::new();
    let other = TestServer::with_storage(storage.without_faults(), |_| {}).await;
    let server = TestServer::with_storage(Arc::clone(&storage), |_| {}).await;
    storage.hold(true);
    define_apis(&other).await;
    assert_code(&server, 503, &[TAB, TABS, "/apis/example.com", "/apis/example.com/v1"]).await;
    assert_code(&server, 503, &[EXTENDED, "/apis/extension.example/v1"]).await;
    let status = &format!("{TAB}/status");
    assert_code(&server, 404, &[status, "/apis/example.com/v2/tabs", "/apis/example.com/v2"]).await;
    storage.hold(false);
    server.get_until(TAB, |it| it.code == 200).await;
    assert_code(&server, 404, &[status, "/apis/example.com/v1/namespaces/default/tabs"]).await;
}

#[tokio::test]
async fn the_api_of_an_unreadable_definition_is_unavailable_until_the_definition_is_deleted() {
    let storage = Arc::new(MemoryStorage::new());
    let key = "/apiextensions.k8s.io/customresourcedefinitions/tabs.example.com";
    storage.create(key, "garbage".into(), None).await.expect("written");
    let server = TestServer::with_storage(storage, |_| {}).await;
    assert_code(&server, 503, &[TAB, "/apis/example.com/v1", "/apis/example.com/unknown"]).await;
    assert_stale(&server, "example.com").await;
    server.request("DELETE", &format!("{DEFINITIONS}/tabs.example.com"), &[], "").await;
    assert_code(&server, 404, &[TAB, "/apis/example.com/v1", "/apis/example.com"]).await;
}

#[tokio::test]
async fn the_availability_of_an_extension_is_unknown_while_its_service_cannot_be_read() {
    let storage = Arc::new(MemoryStorage::new());
    let server = TestServer::with_storage(Arc::clone(&storage), |_| {}).await;
    let key = "/services/specs/default/absent";
    storage.create(key, "garbage".into(), None).await.expect("written");
    define_apis(&server).await;
    let path = "/apis/apiregistration.k8s.io/v1/apiservices/v1.extension.example";
    server.get_until(path, |it| it.json()["status"]["conditions"][0].is_object()).await;
    let condition = &server.get(path).await.json()["status"]["conditions"][0];
    assert_eq!(condition["reason"], "ServiceAccessError");
    assert_eq!(condition["status"], "Unknown");
}

#[tokio::test]
async fn a_definition_can_be_deleted_after_the_webhook_for_its_objects_is_gone() {
    let server = TestServer::new(|_| {}).await;
    define_apis(&server).await;
    let hooks = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";
    let hook = json!({"metadata": {"name": "a"}, "webhooks": [{
        "name": "tabs.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"],
        "clientConfig": {"service": {"namespace": "default", "name": "absent"}},
        "rules": [{"operations": ["DELETE"], "apiGroups": ["example.com"], "apiVersions": ["*"],
            "resources": ["tabs"]}]}]});
    assert_eq!(server.post(hooks, &hook).await.code, 201);
    server.get(hooks).await;
    assert_eq!(server.request("DELETE", TAB, &[], "").await.code, 500);
    let definition = format!("{DEFINITIONS}/tabs.example.com");
    server.request("DELETE", &definition, &[], "").await;
    server.get_until(&definition, |it| it.code == 404).await;
}

#[tokio::test]
async fn a_server_starts_on_damaged_values_so_that_they_can_be_deleted() {
    let damaged = [
        ("/namespaces/bad", "/api/v1/namespaces"),
        ("/pods/default/bad", "/api/v1/namespaces/default/pods"),
        ("/services/specs/default/bad", "/api/v1/namespaces/default/services"),
        ("/clusterroles/bad", "/apis/rbac.authorization.k8s.io/v1/clusterroles"),
        ("/flowschemas/bad", "/apis/flowcontrol.apiserver.k8s.io/v1/flowschemas"),
        ("/apiregistration.k8s.io/apiservices/bad", "/apis/apiregistration.k8s.io/v1/apiservices"),
    ];
    let storage = Arc::new(MemoryStorage::new());
    for (key, _) in damaged {
        storage.create(key, "garbage".into(), None).await.expect("written");
    }
    let server = TestServer::with_storage(storage, |_| {}).await;
    for (_, path) in damaged {
        assert_eq!(server.get(path).await.code, 429, "{path}");
        server.request("DELETE", &format!("{path}/bad"), &[], "").await;
        assert_eq!(server.get(path).await.code, 200, "{path}");
    }
}
