//! Tests of pods and PersistentVolumeClaims in a namespace that has LimitRanges.

use super::*;

/// Returns an API with a LimitRange that is already in the registry's cache.
async fn api_with_limit_range(limits: Value) -> Api {
    let api = Api::new().await;
    let range = json!({"metadata": {"name": "limits"}, "spec": {"limits": limits}});
    api.create("limitranges", range).await.expect("it is created");
    // A consistent list waits until the cache contains the LimitRange.
    api.list_names("limitranges", ListOptions::default()).await.expect("a list");
    api
}

fn with_cpu(name: &str, request: &str, limit: &str) -> Value {
    let mut pod = pod(name);
    pod["spec"]["containers"][0]["resources"] =
        json!({"requests": {"cpu": request}, "limits": {"cpu": limit}});
    pod
}

#[tokio::test]
async fn limit_range_sets_pod_defaults_and_rejects_pods_outside_its_limits() {
    let api = api_with_limit_range(json!([{"type": "Container",
        "default": {"cpu": "500m"}, "min": {"cpu": "100m"}, "max": {"cpu": "1"}}]))
    .await;
    let created = api.create("pods", pod("plain")).await.expect("it is created");
    let resources = &created["spec"]["containers"][0]["resources"];
    assert_eq!(resources, &json!({"requests": {"cpu": "500m"}, "limits": {"cpu": "500m"}}));
    assert_eq!(created["status"]["qosClass"], "Burstable");
    let annotation = &created["metadata"]["annotations"]["kubernetes.io/limit-ranger"];
    let message = "cpu request for container c; cpu limit for container c";
    assert_eq!(annotation, &json!(format!("LimitRanger plugin set: {message}")));
    let rejection = code_and_message(api.create("pods", with_cpu("big", "50m", "2")).await);
    let message = "pods \"big\" is forbidden: [minimum cpu usage per Container is 100m, but request \
                 is 50m, maximum cpu usage per Container is 1, but limit is 2]";
    assert_eq!(rejection, (403, message.to_owned()));
}

#[tokio::test]
async fn limit_range_applies_to_pod_resize_but_not_to_other_updates() {
    let api = api_with_limit_range(json!([{"type": "Container", "max": {"cpu": "1"}}])).await;
    api.create("pods", with_cpu("a", "1", "1")).await.expect("it is created");
    let lower_max = json!({"spec": {"limits": [{"type": "Container", "max": {"cpu": "500m"}}]}});
    api.merge("limitranges limits", lower_max).await.expect("it is changed");
    api.list_names("limitranges", ListOptions::default()).await.expect("a list");
    let label = json!({"metadata": {"labels": {"a": "b"}}});
    api.merge("pods a", label).await.expect("an existing pod can be labelled");
    let resources = json!({"limits": {"cpu": "600m"}, "requests": {"cpu": "600m"}});
    let resize = json!({"spec": {"containers": [{"name": "c", "resources": resources}]}});
    let (code, message) =
        code_and_message(api.patch("pods a resize", PatchKind::Strategic, resize).await);
    assert_eq!(code, 403, "{message}");
    assert!(message.ends_with("per Container is 500m, but limit is 600m"), "{message}");
}

#[tokio::test]
async fn limit_range_limits_the_size_of_volume_claims() {
    let api =
        api_with_limit_range(json!([{"type": "PersistentVolumeClaim", "max": {"storage": "1Gi"}}]))
            .await;
    let claim = |size: &str| {
        json!({"metadata": {"name": "data"}, "spec": {"accessModes": ["ReadWriteOnce"],
            "resources": {"requests": {"storage": size}}}})
    };
    let (code, message) =
        code_and_message(api.create("persistentvolumeclaims", claim("2Gi")).await);
    assert_eq!(code, 403, "{message}");
    assert!(
        message.contains("maximum storage usage per PersistentVolumeClaim is 1Gi"),
        "{message}"
    );
    api.create("persistentvolumeclaims", claim("1Gi")).await.expect("it is created");
}
