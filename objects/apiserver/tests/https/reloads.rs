//! A cache that has missed changes and cannot be reloaded does not pass for current.

use api_storage::storage::testing::Breakable;
use apiserver::serve::AuthorizationMode;
use serde_json::json;

use super::*;

const MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// Hides a change from the watches on `storage`, and then fails the reload of these prefixes.
async fn miss_change(
    storage: &Breakable,
    prefixes: &'static [&'static str],
    change: impl Future<Output = WholeResponse>,
) {
    storage.reject_watches(true);
    storage.reject_lists(prefixes);
    storage.cut();
    let changed = change.await;
    assert!(changed.code < 300, "{}", changed.message());
    storage.create("/later", Bytes::new(), None).await.expect("written");
    storage.compact(storage.current_revision().await.expect("read")).await.expect("compacted");
    storage.reject_watches(false);
}

#[tokio::test]
async fn a_cache_that_cannot_reload_fails_only_its_own_resource() {
    let storage = Breakable::new();
    let server = TestServer::with_storage(Arc::clone(&storage), |_| {}).await;
    let other = TestServer::with_storage(storage.without_faults(), |_| {}).await;
    server.post(MAPS, &json!({"metadata": {"name": "a"}})).await;
    let (list, one) = (format!("{MAPS}?resourceVersion=0"), format!("{MAPS}/a?resourceVersion=0"));
    server.get_until(&one, |it| it.code == 200).await;
    let path = format!("{MAPS}/a");
    miss_change(&storage, &["/configmaps/"], other.request("DELETE", &path, &[], "")).await;
    server.get_until(&list, |it| it.code == 429).await;
    assert_eq!(server.get(&one).await.code, 404);
    for path in ["/readyz", "/api/v1/secrets?resourceVersion=0"] {
        assert_eq!(server.get(path).await.code, 200, "{path}");
    }
    let metrics = String::from_utf8_lossy(&server.get("/metrics").await.body).into_owned();
    let mut ready = metrics.lines().filter(|it| it.starts_with("engram_apiserver_cache_ready"));
    assert!(ready.any(|it| it.contains("configmaps") && it.ends_with(" 0")), "{metrics}");
    storage.reject_lists(&[]);
    server.get_until(&list, |it| it.json()["items"] == json!([])).await;
}

#[tokio::test]
async fn admission_rejects_writes_while_its_webhooks_cannot_be_reloaded() {
    let storage = Breakable::new();
    let server = TestServer::with_storage(Arc::clone(&storage), |_| {}).await;
    let hooks = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";
    let object = json!({"metadata": {"generateName": "a"}});
    server.post(hooks, &object).await;
    server.get(hooks).await;
    assert_eq!(server.post(MAPS, &object).await.code, 201);
    miss_change(&storage, &["/validatingwebhookconfigurations/"], server.post(hooks, &object))
        .await;
    server.get_until(&format!("{hooks}?resourceVersion=0"), |it| it.code == 429).await;
    assert_eq!(server.post(MAPS, &object).await.code, 429);
}

#[tokio::test]
async fn a_deleted_binding_grants_nothing_on_a_server_that_cannot_reload_bindings() {
    let storage = Breakable::new();
    let other = TestServer::with_storage(storage.without_faults(), |_| {}).await;
    let by_roles = |it: &mut Options| it.authorization = vec![AuthorizationMode::Rbac];
    let server = TestServer::with_storage(Arc::clone(&storage), by_roles).await;
    let bindings = "/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings";
    let binding = json!({"metadata": {"name": "a"}, "subjects": [{"kind": "User", "name": "joe"}],
        "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"}});
    assert_eq!(other.post(bindings, &binding).await.code, 201);
    server.get_until(MAPS, |it| it.code == 200).await;
    let path = format!("{bindings}/a");
    miss_change(&storage, &["/rolebindings/"], other.request("DELETE", &path, &[], "")).await;
    server.get_until(MAPS, |it| it.code == 503).await;
    assert_eq!(server.get("/readyz").await.code, 200);
    storage.reject_lists(&[]);
    server.get_until(MAPS, |it| it.code == 403).await;
}

/// Selects an authorization mode. The usual token becomes a node's, and `admin` an administrator's.
fn authorize_node_by(mode: AuthorizationMode) -> impl FnOnce(&mut Options) {
    move |options| {
        options.authorization = vec![mode];
        let tokens = "secret,system:node:n,1,system:nodes\nadmin,ann,2,system:masters\n";
        std::fs::write(options.token_file.as_ref().expect("a path"), tokens).expect("written");
    }
}

/// Reviews whether a user in the group of nodes may read the Secret `key`. Returns the status code.
async fn review_access(server: &TestServer, user: &str) -> u16 {
    let review = json!({"spec": {"user": user, "groups": ["system:nodes"], "resourceAttributes":
        {"verb": "get", "resource": "secrets", "namespace": "default", "name": "key"}}});
    let path = "/apis/authorization.k8s.io/v1/subjectaccessreviews";
    let headers = [("authorization", "Bearer admin"), JSON];
    server.request_as(&headers, "POST", path, review.to_string()).await.code
}

#[tokio::test]
async fn an_access_review_has_no_result_until_the_rules_are_loaded() {
    let storage = Breakable::new();
    storage.reject_lists(&["/rolebindings/"]);
    let by_roles = authorize_node_by(AuthorizationMode::Rbac);
    let server = TestServer::start(Arc::clone(&storage), by_roles).await;
    assert_eq!(review_access(&server, "joe").await, 503);
    storage.reject_lists(&[]);
    server.get_until(MAPS, |it| it.code == 403).await;
    assert_eq!(review_access(&server, "joe").await, 201);
}

#[tokio::test]
async fn a_node_is_not_forbidden_the_secret_of_its_pod_while_pods_cannot_be_reloaded() {
    let storage = Breakable::new();
    let other = TestServer::with_storage(storage.without_faults(), |_| {}).await;
    let by_pods = authorize_node_by(AuthorizationMode::Node);
    let server = TestServer::with_storage(Arc::clone(&storage), by_pods).await;
    let [accounts, pods, secrets, secret] = ["serviceaccounts", "pods", "secrets", "secrets/key"]
        .map(|it| format!("/api/v1/namespaces/default/{it}"));
    other.post(&accounts, &json!({"metadata": {"name": "default"}})).await;
    other.post(&secrets, &json!({"metadata": {"name": "key"}})).await;
    let pod = json!({"metadata": {"generateName": "p"}, "spec": {"nodeName": "n",
        "imagePullSecrets": [{"name": "key"}], "containers": [{"name": "c", "image": "i"}]}});
    assert_eq!(other.post(&pods, &pod).await.code, 201);
    server.get_until(&secret, |it| it.code == 200).await;
    miss_change(&storage, &["/pods/"], other.post(&pods, &pod)).await;
    server.get_until(&secret, |it| it.code != 200).await;
    assert_eq!(server.get(&secret).await.code, 503);
    assert_eq!(review_access(&server, "system:node:n").await, 503);
    assert_eq!(review_access(&server, "joe").await, 201);
    for unrelated in [secrets.as_str(), "/api/v1/nodes/other"] {
        assert_eq!(server.get(unrelated).await.code, 403, "{unrelated}");
    }
    storage.reject_lists(&[]);
    server.get_until(&secret, |it| it.code != 503).await;
    assert_eq!(server.get(&secret).await.code, 200);
    server.get_until(&format!("{secrets}/other"), |it| it.code == 403).await;
}
