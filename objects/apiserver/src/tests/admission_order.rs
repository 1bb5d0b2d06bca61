//! Tests of the order and the phases of the built-in admission plugins.

use super::*;

#[tokio::test]
async fn pod_security_rejects_a_pod_before_runtime_class_does() {
    let api = Api::new().await;
    let labels =
        json!({"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "baseline"}}});
    api.merge("namespaces default", labels).await.expect("labelled");
    // A consistent list waits until the cache contains the new labels.
    api.list_names("namespaces", ListOptions::default()).await.expect("a list");
    let mut object = pod("p");
    object["spec"]["hostPID"] = json!(true);
    object["spec"]["overhead"] = json!({"cpu": "1"});
    let (code, text) = code_and_message(api.create("pods", object).await);
    assert!(code == 403 && text.contains("violates PodSecurity"), "{text}");
}

#[tokio::test]
async fn namespace_lifecycle_names_a_rejected_object_by_its_generate_name() {
    let api = Api::new().await;
    api.create("namespaces", named("old")).await.expect("created");
    api.delete("namespaces old", DeleteOptions::default()).await.expect("terminating");
    api.list_names("namespaces", ListOptions::default()).await.expect("a list");
    let target = Target { namespace: "old".to_owned(), ..api.target("configmaps") };
    let input = api.input(&target, json!({"metadata": {"generateName": "a-"}}));
    let created = api.registry.create(&api.context, &target, input, &Default::default()).await;
    let text = created.expect_err("rejected").message;
    assert!(text.starts_with("configmaps \"a-\" is forbidden: unable to create new"), "{text}");
}

#[tokio::test]
async fn node_can_delete_only_its_own_pods_even_if_they_are_terminating() {
    let mut api = Api::new().await;
    for node in ["n1", "n2"] {
        let mut object = pod(node);
        object["spec"]["nodeName"] = json!(node);
        api.create("pods", object).await.expect("created");
    }
    api.delete("pods n2", DeleteOptions::default()).await.expect("terminating");
    api.set_user(User::named("system:node:n1", "system:nodes"));
    api.delete("pods n1", DeleteOptions::default()).await.expect("the pod is its own");
    let (code, text) = code_and_message(api.delete("pods n2", DeleteOptions::default()).await);
    assert!(code == 403 && text.ends_with("with spec.nodeName set to itself"), "{text}");
}

#[tokio::test]
async fn node_cannot_bind_a_pod_through_either_resource() {
    let mut api = Api::new().await;
    api.create("pods", pod("p")).await.expect("created");
    api.set_user(User::named("system:node:n1", "system:nodes"));
    let binding = json!({"metadata": {"name": "p"}, "target": {"kind": "Node", "name": "n1"}});
    for path in ["pods p binding", "bindings"] {
        let (code, text) = code_and_message(api.create(path, binding.clone()).await);
        assert!(code == 403 && text.contains("unexpected pod subresource"), "{path}: {text}");
    }
}
