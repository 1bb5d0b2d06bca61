//! Tests changing pods and setting their priority with kubectl.

use crate::support::*;

#[tokio::test]
#[ignore = "needs kubectl"]
async fn kubectl_can_debug_replace_and_prioritize_pods() {
    let (folder, _dev, kubectl) = dev_cluster(&["--sim-nodes", "1"]).await;
    kubectl.ok("run web --image=nginx:1.26").await;
    kubectl.ok("wait --for=condition=Ready pod/web").await;

    kubectl.ok("debug web --image=busybox --attach=false").await;
    let added = "get pod web -o jsonpath={.spec.ephemeralContainers[*].image}";
    assert_eq!(kubectl.ok(added).await, "busybox");
    // Wait for the node's status update, which would otherwise conflict with replacing the pod.
    kubectl.until("get pod web -o jsonpath={.status.ephemeralContainerStatuses}", "running").await;

    let manifest = folder.path().join("web.yaml");
    let yaml = kubectl.ok("get pod web -o yaml").await;
    std::fs::write(&manifest, yaml.replace("nginx:1.26", "nginx:1.27")).expect("written");
    kubectl.ok(&format!("replace -f {}", manifest.display())).await;
    assert_eq!(
        kubectl.ok("get pod web -o jsonpath={.spec.containers[0].image}").await,
        "nginx:1.27"
    );

    kubectl.ok("create priorityclass high --value=1000").await;
    let named = |class: &str| format!("{{\"spec\":{{\"priorityClassName\":\"{class}\"}}}}");
    kubectl.ok(&format!("run urgent --image=x --overrides={}", named("high"))).await;
    assert_eq!(kubectl.ok("get pod urgent -o jsonpath={.spec.priority}").await, "1000");
    let (code, text) =
        kubectl.run(&format!("run lost --image=x --overrides={}", named("hihg"))).await;
    assert_ne!(code, 0, "{text}");
    assert!(text.contains("no PriorityClass with name hihg was found"), "{text}");
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn a_pod_too_large_for_every_node_stays_pending_and_reports_the_reason() {
    let (_folder, _dev, kubectl) = dev_cluster(&["--sim-nodes", "1"]).await;
    let container = r#"{"name":"big","image":"x","resources":{"requests":{"cpu":"1e99"}}}"#;
    let overrides = format!(r#"{{"spec":{{"containers":[{container}]}}}}"#);
    kubectl.ok(&format!("run big --image=x --overrides={overrides}")).await;
    let get_reason = "get pod big -o jsonpath={.status.conditions[*].message}";
    kubectl.until(get_reason, "0/1 nodes are available: 1 Insufficient cpu.").await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn projected_certificates_and_trust_bundles_are_validated() {
    let (_folder, _dev, kubectl) = dev_cluster(&["--sim-nodes", "0"]).await;
    let certificate =
        |rest: &str| format!("podCertificate: {{signerName: a.test/b, keyType: ED25519, {rest}}}");
    for (source, expected) in [
        (certificate("keyPath: k, maxExpirationSeconds: 3599"), "must be >= 3600"),
        (certificate("keyPath: k, maxExpirationSeconds: 7862401"), "must be <= 7862400"),
        (certificate("keyPath: k, certificateChainPath: k"), "conflicting duplicate paths"),
        ("clusterTrustBundle: {path: ca}".to_owned(), "either name or signerName"),
        ("clusterTrustBundle: {name: a, path: ../ca}".to_owned(), "must not contain '..'"),
        (certificate("keyPath: k"), "pod/web created"),
    ] {
        let pod = format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{name: web}}\n\
             spec: {{containers: [{{name: a, image: a}}], \
             volumes: [{{name: a, projected: {{sources: [{{{source}}}]}}}}]}}"
        );
        let (_, text) = kubectl.apply(&pod).await;
        assert!(text.contains(expected), "{source}: {text}");
    }
}
