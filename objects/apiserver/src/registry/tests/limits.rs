//! Tests of pods and PersistentVolumeClaims in a namespace that has LimitRanges.

use super::*;

/// Returns an API with a LimitRange that is already in the registry's cache.
async fn limited(limits: Value) -> Api {
    let api = Api::new().await;
    let range = json!({"metadata": {"name": "limits"}, "spec": {"limits": limits}});
    api.create("limitranges", range).await.expect("it is created");
    // A consistent list waits until the cache contains the LimitRange.
    api.names("limitranges", ListOptions::default()).await.expect("a list");
    api
}

fn with_cpu(name: &str, request: &str, limit: &str) -> Value {
    let mut pod = pod(name);
    pod["spec"]["containers"][0]["resources"] =
        json!({"requests": {"cpu": request}, "limits": {"cpu": limit}});
    pod
}

#[tokio::test]
async fn a_pod_gets_the_defaults_of_its_namespace_and_is_refused_beyond_the_limits() {
    let api = limited(json!([{"type": "Container",
        "default": {"cpu": "500m"}, "min": {"cpu": "100m"}, "max": {"cpu": "1"}}]))
    .await;
    let made = api.create("pods", pod("plain")).await.expect("it is created");
    let resources = &made["spec"]["containers"][0]["resources"];
    assert_eq!(resources, &json!({"requests": {"cpu": "500m"}, "limits": {"cpu": "500m"}}));
    assert_eq!(made["status"]["qosClass"], "Burstable");
    let note = &made["metadata"]["annotations"]["kubernetes.io/limit-ranger"];
    let words = "cpu request for container c; cpu limit for container c";
    assert_eq!(note, &json!(format!("LimitRanger plugin set: {words}")));
    let refused = message(api.create("pods", with_cpu("big", "50m", "2")).await);
    let words = "pods \"big\" is forbidden: [minimum cpu usage per Container is 100m, but request \
                 is 50m, maximum cpu usage per Container is 1, but limit is 2]";
    assert_eq!(refused, (403, words.to_owned()));
}

#[tokio::test]
async fn limits_count_for_a_resized_pod_and_not_for_its_other_updates() {
    let api = limited(json!([{"type": "Container", "max": {"cpu": "1"}}])).await;
    api.create("pods", with_cpu("a", "1", "1")).await.expect("it is created");
    let most = json!({"spec": {"limits": [{"type": "Container", "max": {"cpu": "500m"}}]}});
    api.merge("limitranges limits", most).await.expect("it is changed");
    api.names("limitranges", ListOptions::default()).await.expect("a list");
    let label = json!({"metadata": {"labels": {"a": "b"}}});
    api.merge("pods a", label).await.expect("an existing pod can be labelled");
    let resources = json!({"limits": {"cpu": "600m"}, "requests": {"cpu": "600m"}});
    let resize = json!({"spec": {"containers": [{"name": "c", "resources": resources}]}});
    let (code, words) = message(api.patch("pods a resize", PatchKind::Strategic, resize).await);
    assert_eq!(code, 403, "{words}");
    assert!(words.ends_with("per Container is 500m, but limit is 600m"), "{words}");
}

#[tokio::test]
async fn a_claim_is_held_to_the_sizes_of_its_namespace() {
    let api = limited(json!([{"type": "PersistentVolumeClaim", "max": {"storage": "1Gi"}}])).await;
    let claim = |size: &str| {
        json!({"metadata": {"name": "data"}, "spec": {"accessModes": ["ReadWriteOnce"],
            "resources": {"requests": {"storage": size}}}})
    };
    let (code, words) = message(api.create("persistentvolumeclaims", claim("2Gi")).await);
    assert_eq!(code, 403, "{words}");
    assert!(words.contains("maximum storage usage per PersistentVolumeClaim is 1Gi"), "{words}");
    api.create("persistentvolumeclaims", claim("1Gi")).await.expect("it is created");
}
