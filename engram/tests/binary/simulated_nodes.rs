//! Tests simulated nodes with kubectl: failing pods, resizes, metrics and node groups.

use crate::support::*;

const SMALL_NODE: &str = "
apiVersion: v1
kind: Node
metadata: {name: small, annotations: {engram.dev/simulated: added}}
status: {allocatable: {cpu: '2'}}
";

/// Starts a cluster with one node that has two CPUs.
async fn start() -> (Kubectl, (Server, tempfile::TempDir)) {
    let (folder, dev, kubectl) = dev_cluster(&["--sim-nodes", "0"]).await;
    assert_eq!(kubectl.apply(SMALL_NODE).await.0, 0);
    kubectl.until("get node small", " Ready").await;
    kubectl
        .until_matches("get node small -o jsonpath={.spec.taints}", "no taint", str::is_empty)
        .await;
    (kubectl, (dev, folder))
}

/// Returns a partial pod that requests this much CPU.
fn with_cpu_request(cpu: &str) -> serde_json::Value {
    serde_json::json!({"spec": {"containers": [
        {"name": "c", "image": "web", "resources": {"requests": {"cpu": cpu}}},
    ]}})
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn a_pod_that_cannot_run_reports_the_reason_and_can_be_debugged_and_fixed() {
    let (kubectl, _dev) = start().await;
    let init = r#"{"spec":{"initContainers":[{"name":"i","image":"x","command":["false"]}]}}"#;
    kubectl.ok(&format!("run held --image=web --overrides={init}")).await;
    kubectl.ok("run web --image=web:missing").await;
    kubectl.until("get pod held", "Init:CrashLoopBackOff").await;
    kubectl.until("describe pod held", "Back-off restarting failed container i").await;
    kubectl.until("get pod web", "ImagePullBackOff").await;
    kubectl.ok("set image pod/web web=web:1").await;
    kubectl
        .until("get pod web -o jsonpath={.status.phase},{.status.observedGeneration}", "Running,2")
        .await;
    kubectl.ok("debug web --image=busybox --attach=false").await;
    kubectl.until("get pod web -o jsonpath={.status.ephemeralContainerStatuses}", "running").await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn a_resize_waits_for_capacity_and_top_shows_the_annotated_usage() {
    let (kubectl, _dev) = start().await;
    for (name, usage) in [("a", "90%"), ("b", "nonsense")] {
        let flags = format!(
            "--annotations=engram.dev/cpu-usage={usage} --overrides={}",
            with_cpu_request("1")
        );
        kubectl.ok(&format!("run {name} --image=web {flags}")).await;
    }
    kubectl.until("top node small", "901m").await;
    let selected = kubectl.ok("top pods -l run=a --no-headers").await;
    assert_eq!(Vec::from_iter(selected.split_whitespace()), ["a", "900m", "8Mi"]);
    kubectl.until("top pod absent", "NotFound").await;
    kubectl.until("top pod a --as=nobody", "Forbidden").await;

    kubectl.ok(&format!("patch pod a --subresource=resize -p {}", with_cpu_request("1500m"))).await;
    let full = "enough resource: cpu, requested: 1500, used: 1000, capacity: 2000";
    kubectl.until("get pod a -o jsonpath={.status.conditions}", full).await;
    let granted = "get pod a -o jsonpath={.status.containerStatuses[0].resources.requests.cpu}";
    assert_eq!(kubectl.ok(granted).await, "1");
    kubectl.ok("delete pod b").await;
    kubectl.until(granted, "1500m").await;
    assert!(!kubectl.ok("get pod a -o yaml").await.contains("PodResizePending"));
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn a_node_group_scales_up_to_its_limit_for_pending_pods_and_down_when_idle() {
    let (kubectl, _dev) = start().await;
    for (name, cpu) in [("huge", "3"), ("a", "2"), ("b", "2"), ("c", "2"), ("d", "2")] {
        kubectl.ok(&format!("run {name} --image=web --overrides={}", with_cpu_request(cpu))).await;
    }
    kubectl.ok("annotate node small engram.dev/max-copies=2").await;
    kubectl
        .until_matches("get pods", "three that run", |it| it.matches("Running").count() == 3)
        .await;
    let nodes = "get nodes -o jsonpath={.items[*].metadata.name}";
    assert_eq!(kubectl.ok(nodes).await, "small small-1 small-2");
    kubectl.ok("delete pod d c b a").await;
    kubectl.ok("annotate node small engram.dev/idle-seconds=0").await;
    kubectl.until_matches(nodes, "the model alone", |it| it == "small").await;
}
