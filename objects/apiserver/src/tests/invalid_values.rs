//! Tests of invalid values in rarely used fields. The expected messages are kube-apiserver's.

use super::*;

/// Tries to create an invalid object, and returns each cause of the rejection as `field: message`.
async fn rejection_causes(api: &Api, path: &str, object: Value) -> Vec<String> {
    let status = api.create(path, object).await.expect_err("it is rejected");
    let details = status.details.expect("it has details");
    let causes = details.causes.iter().map(|cause| format!("{}: {}", cause.field, cause.message));
    causes.collect()
}

async fn assert_rejected(api: &Api, path: &str, object: Value, expected: &[&str]) {
    let causes = rejection_causes(api, path, object).await;
    let is_match = causes.len() == expected.len()
        && causes.iter().zip(expected).all(|(causes, expected)| causes.starts_with(expected));
    assert!(is_match, "{path}: {causes:#?} are not {expected:#?}");
}

/// Returns a pod with additional fields in its spec and in its container.
fn pod_with(spec: Value, container: Value) -> Value {
    let mut pod = pod("p");
    for (into, from) in [("/spec", spec), ("/spec/containers/0", container)] {
        let into = pod.pointer_mut(into).and_then(Value::as_object_mut).expect("a map");
        into.extend(from.as_object().cloned().unwrap_or_default());
    }
    pod
}

#[tokio::test]
async fn rarely_used_pod_fields_are_validated() {
    let api = Api::new().await;
    let volume = json!({"volumes": [{"name": "v", "hostPath": {"path": "/x"}}]});
    let file = json!({"env": [{"name": "A", "valueFrom": {"fileKeyRef":
        {"volumeName": "v", "path": "../a", "key": "K"}}}]});
    let mount = json!({"volumeMounts":
        [{"name": "v", "mountPath": "/x", "recursiveReadOnly": "Enabled"}]});
    let on_windows = json!({"securityContext": {"windowsOptions":
        {"hostProcess": true, "runAsUserName": ""}}});
    let rules = json!({"restartPolicy": "Never", "restartPolicyRules": [{"action": "Stop"}]});
    for (spec, container, expected) in [
        (
            volume.clone(),
            file,
            &[
                "spec.containers[0].env[0].valueFrom.fileKeyRef.path: Invalid value: \"../a\": must \
                 not contain '..'",
                "spec.containers[0].env[0].valueFrom.fileKeyRef.volumeName: Invalid value: \"v\": \
                 referenced volume must be of type emptyDir",
            ][..],
        ),
        (
            volume,
            mount,
            &["spec.containers[0].volumeMounts.recursiveReadOnly: Forbidden: may only be \
               specified when readOnly is true"],
        ),
        (
            on_windows,
            Value::Null,
            &[
                "spec.securityContext.windowsOptions.runAsUserName: Invalid value: \"\": \
                 runAsUserName cannot be an empty string",
                "spec.hostNetwork: Invalid value: false: hostNetwork must be true if pod contains \
                 any hostProcess containers",
            ],
        ),
        (
            Value::Null,
            rules,
            &[
                "spec.containers[0].restartPolicyRules[0].action: Unsupported value: \"Stop\"",
                "spec.containers[0].restartPolicyRules[0].exitCodes: Required value",
            ],
        ),
        (
            json!({"hostnameOverride": "A", "hostNetwork": true,
                "resourceClaims": [{"name": "c"}]}),
            Value::Null,
            &[
                "spec.resourceClaims[0]: Invalid value: {\"Name\":\"c\",\"ResourceClaimName\":null",
                "spec.hostnameOverride: Forbidden: may not be specified when hostNetwork is true",
                "spec.hostnameOverride: Invalid value: \"A\": a lowercase RFC 1123 subdomain",
            ],
        ),
        (
            json!({"resources": {"claims": [{"name": "z"}], "limits": {"x": 1}}}),
            Value::Null,
            &[
                "spec.resources.claims: Forbidden: claims may not be set for Resources at pod",
                "spec.resources.limits[x]: Invalid value: \"x\": must be a standard resource type",
                "spec.resources.claims[0]: Not found: \"z\"",
            ],
        ),
    ] {
        assert_rejected(&api, "pods", pod_with(spec, container), expected).await;
    }
}

#[tokio::test]
async fn rarely_used_fields_of_other_kinds_are_validated() {
    let api = Api::new().await;
    let mut claim = named("c");
    claim["spec"] = json!({
        "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}},
        "dataSource": {"kind": "PersistentVolumeClaim", "name": "a"},
        "dataSourceRef": {"kind": "PersistentVolumeClaim", "name": "b"},
    });
    let mut slice = named("s");
    slice["addressType"] = json!("IPv4");
    slice["endpoints"] =
        json!([{"addresses": ["1.2.3.4"], "hints": {"forNodes": [{"name": "a"}, {"name": "a"}]}}]);
    let mut node = named("n");
    node["status"] = json!({"declaredFeatures": ["B", "A"]});
    let mut hook = named("h");
    hook["webhooks"] = json!([{"name": "a.b.c", "clientConfig": {"url": "http://u@a"},
        "sideEffects": "None", "admissionReviewVersions": ["v1", "v1"]}]);
    let mut invalid_url = hook.clone();
    invalid_url["webhooks"][0]["clientConfig"] = json!({"url": "https://a b/"});
    invalid_url["webhooks"][0]["admissionReviewVersions"] = json!(["v1"]);
    let hooks = "admissionregistration.k8s.io/mutatingwebhookconfigurations";
    for (path, object, expected) in [
        (
            "persistentvolumeclaims",
            claim,
            &["spec: Invalid value: {}: must match dataSourceRef"][..],
        ),
        (
            "discovery.k8s.io/endpointslices",
            slice,
            &["endpoints[0].hints.forNodes[1].name: Duplicate value: \"a\""],
        ),
        ("nodes", node, &["status.declaredFeatures[1]: Invalid value: \"A\": list must be sorted"]),
        (
            hooks,
            hook,
            &[
                "webhooks[0].clientConfig.url: Invalid value: \"http\": 'https' is the only",
                "webhooks[0].clientConfig.url: Invalid value: \"u\": user information is not",
                "webhooks[0].admissionReviewVersions[1]: Invalid value: \"v1\": duplicate version",
            ],
        ),
        (
            hooks,
            invalid_url,
            &["webhooks[0].clientConfig.url: Required value: url must be a valid URL: parse \
               \"https://a b/\": invalid character \" \" in host name; desired format"],
        ),
    ] {
        assert_rejected(&api, path, object, expected).await;
    }
}

#[tokio::test]
async fn node_declared_features_are_validated_on_status_update() {
    let api = Api::new().await;
    api.create("nodes", named("n")).await.expect("a node");
    let declared = |features: Value| json!({"status": {"declaredFeatures": features}});
    let changed = api.merge("nodes n status", declared(json!(["B", "A"]))).await;
    let message = changed.expect_err("it is rejected").message;
    assert!(message.contains("status.declaredFeatures[1]: Invalid value: \"A\""), "{message}");
    api.merge("nodes n status", declared(json!(["A", "B"]))).await.expect("they are in order");
}

#[tokio::test]
async fn unqualified_finalizer_must_be_a_standard_one_except_on_some_kinds() {
    let api = Api::new().await;
    let object = json!({"metadata": {"name": "a", "finalizers": ["mine"]}});
    let message = "metadata.finalizers[0]: Invalid value: \"mine\": name is neither a standard";
    assert_rejected(&api, "rbac.authorization.k8s.io/clusterroles", object.clone(), &[message])
        .await;
    let hooks = "admissionregistration.k8s.io/validatingwebhookconfigurations";
    api.create(hooks, object).await.expect("any finalizer is allowed");
}
