//! Tests of invalid values in rarely used fields. The expected messages are kube-apiserver's.

use super::*;

/// Tries to create an invalid object, and returns each cause of the rejection as `field: message`.
async fn refused(api: &Api, path: &str, object: Value) -> Vec<String> {
    let status = api.create(path, object).await.expect_err("it is rejected");
    let details = status.details.expect("it has details");
    let said = details.causes.iter().map(|cause| format!("{}: {}", cause.field, cause.message));
    said.collect()
}

async fn check(api: &Api, path: &str, object: Value, wanted: &[&str]) {
    let said = refused(api, path, object).await;
    let is_said = said.len() == wanted.len()
        && said.iter().zip(wanted).all(|(said, wanted)| said.starts_with(wanted));
    assert!(is_said, "{path}: {said:#?} are not {wanted:#?}");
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
async fn seldom_fields_of_pods_are_checked() {
    let api = Api::new().await;
    let volume = json!({"volumes": [{"name": "v", "hostPath": {"path": "/x"}}]});
    let file = json!({"env": [{"name": "A", "valueFrom": {"fileKeyRef":
        {"volumeName": "v", "path": "../a", "key": "K"}}}]});
    let mount = json!({"volumeMounts":
        [{"name": "v", "mountPath": "/x", "recursiveReadOnly": "Enabled"}]});
    let on_windows = json!({"securityContext": {"windowsOptions":
        {"hostProcess": true, "runAsUserName": ""}}});
    let rules = json!({"restartPolicy": "Never", "restartPolicyRules": [{"action": "Stop"}]});
    for (spec, container, wanted) in [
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
        check(&api, "pods", pod_with(spec, container), wanted).await;
    }
}

#[tokio::test]
async fn seldom_fields_of_other_kinds_are_checked() {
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
    let mut unreadable = hook.clone();
    unreadable["webhooks"][0]["clientConfig"] = json!({"url": "https://a b/"});
    unreadable["webhooks"][0]["admissionReviewVersions"] = json!(["v1"]);
    let hooks = "admissionregistration.k8s.io/mutatingwebhookconfigurations";
    for (path, object, wanted) in [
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
            unreadable,
            &["webhooks[0].clientConfig.url: Required value: url must be a valid URL: parse \
               \"https://a b/\": invalid character \" \" in host name; desired format"],
        ),
    ] {
        check(&api, path, object, wanted).await;
    }
}

#[tokio::test]
async fn what_a_node_declares_is_checked_in_updates_of_its_status() {
    let api = Api::new().await;
    api.create("nodes", named("n")).await.expect("a node");
    let declared = |features: Value| json!({"status": {"declaredFeatures": features}});
    let changed = api.merge("nodes n status", declared(json!(["B", "A"]))).await;
    let message = changed.expect_err("it is rejected").message;
    assert!(message.contains("status.declaredFeatures[1]: Invalid value: \"A\""), "{message}");
    api.merge("nodes n status", declared(json!(["A", "B"]))).await.expect("they are in order");
}

#[tokio::test]
async fn a_finalizer_without_a_domain_is_one_of_kubernetes_own_but_for_some_kinds() {
    let api = Api::new().await;
    let object = json!({"metadata": {"name": "a", "finalizers": ["mine"]}});
    let words = "metadata.finalizers[0]: Invalid value: \"mine\": name is neither a standard";
    check(&api, "rbac.authorization.k8s.io/clusterroles", object.clone(), &[words]).await;
    let hooks = "admissionregistration.k8s.io/validatingwebhookconfigurations";
    api.create(hooks, object).await.expect("any finalizer is allowed");
}
