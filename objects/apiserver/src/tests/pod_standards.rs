//! Tests that pods must meet the Pod Security Standard set by the labels of their namespace.

use super::*;

/// Returns an API whose namespace `default` has the given labels.
async fn api_with_namespace_labels(labels: Value) -> Api {
    let api = Api::new().await;
    label_namespace(&api, labels).await.expect("labelled");
    api
}

/// Patches the labels of the namespace `default` and returns the warnings.
async fn label_namespace(api: &Api, labels: Value) -> Result<Vec<String>, Status> {
    let patch = json!({"metadata": {"labels": labels}}).to_string();
    let (target, options) = (api.target("namespaces default"), PatchOptions::default());
    let (context, kind) = (&api.new_context(), PatchKind::Merge);
    api.registry.patch(context, &target, kind, patch.as_bytes(), &options).await?;
    // A consistent list waits until the cache contains the new labels.
    api.list_names("namespaces", ListOptions::default()).await?;
    Ok(sent_warnings(context))
}

/// Creates an object and returns the warnings.
async fn create_and_get_warnings(
    api: &Api,
    path: &str,
    object: Value,
) -> Result<Vec<String>, Status> {
    let target = api.target(path);
    let input = api.input(&target, object);
    let context = &api.new_context();
    api.registry.create(context, &target, input, &CreateOptions::default()).await?;
    Ok(sent_warnings(context))
}

/// Returns the warnings of a request. A response has each warning once, even after a retry.
fn sent_warnings(context: &RequestContext) -> Vec<String> {
    let (mut warnings, mut seen) = (context.warnings.all(), std::collections::HashSet::new());
    warnings.retain(|warning| seen.insert(warning.clone()));
    warnings
}

fn host_pid_pod(name: &str) -> Value {
    let mut pod = pod(name);
    pod["spec"]["hostPID"] = json!(true);
    pod
}

const HOST_PID_VIOLATION: &str = "host namespaces (hostPID=true)";

#[tokio::test]
async fn pod_that_violates_the_enforced_security_level_is_rejected() {
    let api =
        api_with_namespace_labels(json!({"pod-security.kubernetes.io/enforce": "baseline"})).await;
    api.create("pods", pod("plain")).await.expect("it violates nothing");
    let rejected = api.create("pods", host_pid_pod("p")).await;
    let message = format!(
        "pods \"p\" is forbidden: violates PodSecurity \"baseline:latest\": {HOST_PID_VIOLATION}"
    );
    assert_eq!(code_and_message(rejected), (403, message));
    // The pod is evaluated again when its image changes, but not when a label changes.
    api.merge("pods plain", json!({"metadata": {"labels": {"a": "b"}}})).await.expect("labelled");
    label_namespace(&api, json!({"pod-security.kubernetes.io/enforce": "restricted"}))
        .await
        .expect("set");
    api.merge("pods plain", json!({"metadata": {"labels": {"a": "c"}}})).await.expect("labelled");
    let other = json!({"spec": {"containers": [{"name": "c", "image": "other"}]}});
    let (code, message) =
        code_and_message(api.patch("pods plain", PatchKind::Strategic, other).await);
    assert_eq!(code, 403);
    assert!(message.contains("violates PodSecurity \"restricted:latest\": allowPriv"), "{message}");
}

#[tokio::test]
async fn pod_template_that_violates_the_security_level_gets_a_warning() {
    let api =
        api_with_namespace_labels(json!({"pod-security.kubernetes.io/enforce": "baseline"})).await;
    let template = json!({"metadata": {"labels": {"app": "a"}}, "spec": host_pid_pod("a")["spec"]});
    let mut job_template = template.clone();
    job_template["spec"]["restartPolicy"] = json!("Never");
    let selector = json!({"matchLabels": {"app": "a"}});
    let set = json!({"metadata": {"name": "a"},
        "spec": {"selector": selector, "template": template}});
    let job = json!({"metadata": {"name": "a"}, "spec": {"template": job_template}});
    let controller = json!({"metadata": {"name": "a"},
        "spec": {"selector": {"app": "a"}, "template": template}});
    let cron_job = json!({"metadata": {"name": "a"},
        "spec": {"schedule": "* * * * *", "jobTemplate": {"spec": job["spec"]}}});
    let violation = format!("would violate PodSecurity \"baseline:latest\": {HOST_PID_VIOLATION}");
    for (path, object) in [
        ("apps/deployments", set.clone()),
        ("apps/replicasets", set.clone()),
        ("apps/statefulsets", set.clone()),
        ("apps/daemonsets", set),
        ("batch/jobs", job),
        ("batch/cronjobs", cron_job),
        ("replicationcontrollers", controller),
        ("podtemplates", json!({"metadata": {"name": "a"}, "template": template})),
    ] {
        let warnings = create_and_get_warnings(&api, path, object).await.expect("it is created");
        assert_eq!(warnings, [&violation[..]], "{path}");
    }
    let scaled = api.merge("apps/deployments a scale", json!({"spec": {"replicas": 2}})).await;
    scaled.expect("scaling is not checked");
}

#[tokio::test]
async fn new_enforce_label_warns_about_existing_pods_that_violate_it() {
    let api = Api::new().await;
    for name in ["b", "a", "c"] {
        api.create("pods", host_pid_pod(name)).await.expect("created");
    }
    api.create("pods", pod("plain")).await.expect("created");
    let enforce = |level: &str| json!({"pod-security.kubernetes.io/enforce": level});
    let warnings = label_namespace(&api, enforce("baseline")).await.expect("labelled");
    assert_eq!(
        warnings,
        [
            "existing pods in namespace \"default\" violate the new PodSecurity enforce level \
             \"baseline:latest\"",
            "a (and 2 other pods): host namespaces",
        ]
    );
    assert_eq!(label_namespace(&api, enforce("privileged")).await.expect("labelled"), [""; 0]);
}

#[tokio::test]
async fn new_pod_security_labels_with_invalid_values_are_rejected() {
    let api = Api::new().await;
    let (code, message) = code_and_message(
        label_namespace(&api, json!({"pod-security.kubernetes.io/warn": "some"}))
            .await
            .map(|_| Value::Null),
    );
    assert_eq!(code, 422);
    let expected = "Namespace \"default\" is invalid: metadata.labels[pod-security.kubernetes.io/warn]: \
                  Invalid value: \"some\": must be one of privileged, baseline, restricted";
    assert_eq!(message, expected);
    let mut namespace = named("other");
    namespace["metadata"]["labels"] = json!({"pod-security.kubernetes.io/enforce-version": "1.30"});
    let (code, message) = code_and_message(api.create("namespaces", namespace).await);
    assert_eq!(code, 422);
    assert!(
        message.ends_with("Invalid value: \"1.30\": must be \"latest\" or \"v1.x\""),
        "{message}"
    );
}

#[tokio::test]
async fn audit_level_violations_are_recorded_as_audit_annotations() {
    let mut api =
        api_with_namespace_labels(json!({"pod-security.kubernetes.io/audit": "baseline"})).await;
    let annotations = crate::audit::Annotations::default();
    api.context.annotations = Some(annotations.clone());
    assert_eq!(
        create_and_get_warnings(&api, "pods", host_pid_pod("p")).await.expect("created"),
        [""; 0]
    );
    assert_eq!(
        annotations.to_json(),
        json!({
            "pod-security.kubernetes.io/enforce-policy": "privileged:latest",
            "pod-security.kubernetes.io/audit-violations":
                format!("would violate PodSecurity \"baseline:latest\": {HOST_PID_VIOLATION}"),
        })
    );
}
