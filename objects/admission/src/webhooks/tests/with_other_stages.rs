//! Tests of the order of webhooks, built-in plugins and the other stages of a write.

use super::*;

fn rules_for(resource: &str) -> Value {
    json!([{"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"],
        "resources": [resource]}])
}

fn pod(name: &str) -> Value {
    json!({"metadata": {"name": name}, "spec": {"containers": [{"name": "c", "image": "i"}]}})
}

#[tokio::test]
async fn escalation_check_sees_the_change_of_a_reinvoked_webhook() {
    let mut api = WebhookApi::with_responses(|path, request| {
        let is_labelled = request["object"]["metadata"]["labels"].is_object();
        let rules = json!([{"apiGroups": [""], "resources": ["secrets"], "verbs": ["get"]}]);
        match (path, is_labelled) {
            ("/a", true) => patch(&json!([{"op": "add", "path": "/rules", "value": rules}])),
            ("/b", false) => {
                patch(&json!([{"op": "add", "path": "/metadata/labels", "value": {"a": "b"}}]))
            }
            _ => allowed(),
        }
    })
    .await;
    let rules = rules_for("roles");
    api.configure(MUTATING, "a", json!({"rules": rules, "reinvocationPolicy": "IfNeeded"})).await;
    api.configure(MUTATING, "b", json!({"rules": rules})).await;
    api.context.user = Arc::new(User::named("ann", "staff"));
    let role = json!({"metadata": {"name": "r"}});
    let (code, text) = code_and_message(api.create("rbac.authorization.k8s.io/roles", role).await);
    assert!(code == 403 && text.contains("attempting to grant RBAC permissions"), "{text}");
}

#[tokio::test]
async fn webhook_is_reinvoked_after_a_built_in_plugin_changes_the_object_again() {
    let api = WebhookApi::with_responses(|_, request| {
        if request["object"]["metadata"]["labels"].is_object() {
            return allowed();
        }
        patch(&json!([{"op": "remove", "path": "/spec/tolerations"},
            {"op": "add", "path": "/metadata/labels", "value": {"a": "b"}}]))
    })
    .await;
    let overrides = json!({"rules": rules_for("pods"), "reinvocationPolicy": "IfNeeded"});
    api.configure(MUTATING, "m", overrides).await;
    let created = api.create("pods", pod("p")).await.expect("created");
    assert_eq!(created["spec"]["tolerations"].as_array().map(Vec::len), Some(2));
    assert_eq!(api.take_called_paths(), ["/m", "/m"]);
}

#[tokio::test]
async fn webhook_sees_the_topology_labels_of_a_binding() {
    let api = WebhookApi::with_responses(|_, _| allowed()).await;
    let labels = json!({"topology.kubernetes.io/zone": "z1"});
    let node = json!({"metadata": {"name": "n", "labels": labels}});
    api.create("nodes", node).await.expect("created");
    api.wait_for_cache(&api.target("nodes")).await;
    api.create("pods", pod("p")).await.expect("created");
    api.configure(MUTATING, "m", json!({"rules": rules_for("pods/binding")})).await;
    let binding = json!({"metadata": {"name": "p"}, "target": {"kind": "Node", "name": "n"}});
    api.create("pods p binding", binding).await.expect("bound");
    assert_eq!(api.requests.lock()[0].1["object"]["metadata"]["labels"], labels);
}

#[tokio::test]
async fn webhook_is_not_called_for_an_eviction_in_a_terminating_namespace() {
    let api = WebhookApi::with_responses(|_, _| allowed()).await;
    api.create("namespaces", json!({"metadata": {"name": "old"}})).await.expect("created");
    api.delete("namespaces old").await.expect("terminating");
    api.wait_for_cache(&api.target("namespaces")).await;
    api.configure(VALIDATING, "v", json!({"rules": rules_for("pods/eviction")})).await;
    let target = Target { namespace: "old".to_owned(), ..api.target("pods p eviction") };
    let input = WebhookApi::input(&target, json!({"metadata": {"name": "p"}}));
    let evicted = api.registry.create(&api.context, &target, input, &Default::default()).await;
    assert!(evicted.expect_err("rejected").has_cause("NamespaceTerminating"));
    assert_eq!(api.take_called_paths(), [""; 0]);
}

#[tokio::test]
async fn match_condition_metrics_have_the_type_labels_of_kube_apiserver() {
    let api = WebhookApi::with_responses(|_, _| allowed()).await;
    for (name, expression) in [("fails", "object.data.missing == 'a'"), ("excludes", "false")] {
        let conditions = json!([{"name": "a", "expression": expression}]);
        let overrides = json!({"matchConditions": conditions, "failurePolicy": "Ignore"});
        api.configure(VALIDATING, name, overrides).await;
    }
    api.create("configmaps", config_map("a")).await.expect("created");
    let page = api_base::metrics::encode(&api.registry.plugin_metrics());
    for (metric, name, phase) in
        [("evaluation_errors", "fails", "validating"), ("exclusions", "excludes", "validate")]
    {
        let line = format!(
            "apiserver_admission_match_condition_{metric}_total{{kind=\"webhook\",\
             name=\"{name}.example.com\",operation=\"CREATE\",type=\"{phase}\"}} 1"
        );
        assert!(page.lines().any(|printed| printed == line), "{line} is not in\n{page}");
    }
}
