//! Tests that pods must meet the Pod Security Standard set by the labels of their namespace.

use super::*;

/// Returns an API whose namespace `default` has the given labels.
async fn labelled(labels: Value) -> Api {
    let api = Api::new().await;
    label(&api, labels).await.expect("labelled");
    api
}

/// Patches the labels of the namespace `default` and returns the warnings.
async fn label(api: &Api, labels: Value) -> Result<Vec<String>, Status> {
    let patch = json!({"metadata": {"labels": labels}}).to_string();
    let (target, options) = (api.target("namespaces default"), PatchOptions::default());
    let (context, kind) = (&api.context, PatchKind::Merge);
    let patched = api.registry.patch(context, &target, kind, patch.as_bytes(), &options).await?;
    // A consistent list waits until the cache contains the new labels.
    api.names("namespaces", ListOptions::default()).await?;
    Ok(patched.warnings)
}

/// Creates an object and returns the warnings.
async fn warned(api: &Api, path: &str, object: Value) -> Result<Vec<String>, Status> {
    let target = api.target(path);
    let input = api.input(&target, object);
    let made = api.registry.create(&api.context, &target, input, &CreateOptions::default()).await?;
    Ok(made.warnings)
}

fn on_host(name: &str) -> Value {
    let mut pod = pod(name);
    pod["spec"]["hostPID"] = json!(true);
    pod
}

const ON_HOST: &str = "host namespaces (hostPID=true)";

#[tokio::test]
async fn a_pod_that_violates_what_is_enforced_is_refused() {
    let api = labelled(json!({"pod-security.kubernetes.io/enforce": "baseline"})).await;
    api.create("pods", pod("plain")).await.expect("it violates nothing");
    let refused = api.create("pods", on_host("p")).await;
    let words =
        format!("pods \"p\" is forbidden: violates PodSecurity \"baseline:latest\": {ON_HOST}");
    assert_eq!(message(refused), (403, words));
    // The pod is evaluated again when its image changes, but not when a label changes.
    api.merge("pods plain", json!({"metadata": {"labels": {"a": "b"}}})).await.expect("labelled");
    label(&api, json!({"pod-security.kubernetes.io/enforce": "restricted"})).await.expect("set");
    api.merge("pods plain", json!({"metadata": {"labels": {"a": "c"}}})).await.expect("labelled");
    let other = json!({"spec": {"containers": [{"name": "c", "image": "other"}]}});
    let (code, words) = message(api.patch("pods plain", PatchKind::Strategic, other).await);
    assert_eq!(code, 403);
    assert!(words.contains("violates PodSecurity \"restricted:latest\": allowPriv"), "{words}");
}

#[tokio::test]
async fn a_template_of_such_pods_gets_a_warning() {
    let api = labelled(json!({"pod-security.kubernetes.io/enforce": "baseline"})).await;
    let template = json!({"metadata": {"labels": {"app": "a"}}, "spec": on_host("a")["spec"]});
    let mut finite = template.clone();
    finite["spec"]["restartPolicy"] = json!("Never");
    let selector = json!({"matchLabels": {"app": "a"}});
    let set = json!({"metadata": {"name": "a"},
        "spec": {"selector": selector, "template": template}});
    let job = json!({"metadata": {"name": "a"}, "spec": {"template": finite}});
    let controller = json!({"metadata": {"name": "a"},
        "spec": {"selector": {"app": "a"}, "template": template}});
    let scheduled = json!({"metadata": {"name": "a"},
        "spec": {"schedule": "* * * * *", "jobTemplate": {"spec": job["spec"]}}});
    let violation = format!("would violate PodSecurity \"baseline:latest\": {ON_HOST}");
    for (path, object) in [
        ("apps/deployments", set.clone()),
        ("apps/replicasets", set.clone()),
        ("apps/statefulsets", set.clone()),
        ("apps/daemonsets", set),
        ("batch/jobs", job),
        ("batch/cronjobs", scheduled),
        ("replicationcontrollers", controller),
        ("podtemplates", json!({"metadata": {"name": "a"}, "template": template})),
    ] {
        let warnings = warned(&api, path, object).await.expect("it is created");
        assert_eq!(warnings, [&violation[..]], "{path}");
    }
    let scaled = api.merge("apps/deployments a scale", json!({"spec": {"replicas": 2}})).await;
    scaled.expect("scaling is not checked");
}

#[tokio::test]
async fn a_new_label_warns_of_the_pods_that_are_there() {
    let api = Api::new().await;
    for name in ["b", "a", "c"] {
        api.create("pods", on_host(name)).await.expect("created");
    }
    api.create("pods", pod("plain")).await.expect("created");
    let enforce = |level: &str| json!({"pod-security.kubernetes.io/enforce": level});
    let warnings = label(&api, enforce("baseline")).await.expect("labelled");
    assert_eq!(
        warnings,
        [
            "existing pods in namespace \"default\" violate the new PodSecurity enforce level \
             \"baseline:latest\"",
            "a (and 2 other pods): host namespaces",
        ]
    );
    assert_eq!(label(&api, enforce("privileged")).await.expect("labelled"), [""; 0]);
}

#[tokio::test]
async fn labels_that_say_nothing_known_are_refused_unless_they_were_there() {
    let api = Api::new().await;
    let (code, words) = message(
        label(&api, json!({"pod-security.kubernetes.io/warn": "some"})).await.map(|_| Value::Null),
    );
    assert_eq!(code, 422);
    let wanted = "Namespace \"default\" is invalid: metadata.labels[pod-security.kubernetes.io/warn]: \
                  Invalid value: \"some\": must be one of privileged, baseline, restricted";
    assert_eq!(words, wanted);
    let mut made = named("other");
    made["metadata"]["labels"] = json!({"pod-security.kubernetes.io/enforce-version": "1.30"});
    let (code, words) = message(api.create("namespaces", made).await);
    assert_eq!(code, 422);
    assert!(words.ends_with("Invalid value: \"1.30\": must be \"latest\" or \"v1.x\""), "{words}");
}

#[tokio::test]
async fn violations_of_what_is_only_audited_are_noted() {
    let mut api = labelled(json!({"pod-security.kubernetes.io/audit": "baseline"})).await;
    let notes = crate::audit::Annotations::default();
    api.context.annotations = Some(notes.clone());
    assert_eq!(warned(&api, "pods", on_host("p")).await.expect("created"), [""; 0]);
    assert_eq!(
        notes.to_json(),
        json!({
            "pod-security.kubernetes.io/enforce-policy": "privileged:latest",
            "pod-security.kubernetes.io/audit-violations":
                format!("would violate PodSecurity \"baseline:latest\": {ON_HOST}"),
        })
    );
}
