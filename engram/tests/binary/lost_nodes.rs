//! Tests nodes that stop sending heartbeats: their pods are replaced on other nodes, and no node
//! counts as lost merely because the API server was down.

use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::support::*;

/// The node monitor grace period. Simulated nodes send a heartbeat every ten seconds.
const GRACE: Duration = Duration::from_secs(15);

/// Starts controllers with a short grace period for unresponsive nodes.
async fn start_controllers(rig: &Rig) -> Server {
    let grace = format!("--node-monitor-grace-period={GRACE:?}");
    rig.controllers(&format!("{grace} --node-monitor-period=2s --leader-elect=false"), "starting")
        .await
}

/// Two pods that are evicted from an unreachable node after one second, and their Service.
const WORKLOAD: &str = r#"
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers: [{name: web, image: demo}]
      tolerations:
      - key: node.kubernetes.io/unreachable
        operator: Exists
        effect: NoExecute
        tolerationSeconds: 1
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80}]}
"#;

#[tokio::test]
#[ignore = "needs kubectl"]
async fn pods_of_an_unresponsive_node_are_replaced_and_the_node_can_recover() {
    let rig = Rig::start().await;
    let (_api, kubectl) = rig.serve("").await;
    let _controllers = start_controllers(&rig).await;
    apply(&kubectl, WORKLOAD).await;
    kubectl.ok("rollout status deployment/web").await;
    let served = "get endpointslices -l kubernetes.io/service-name=web -o \
        jsonpath={.items[*].endpoints[?(@.conditions.ready==true)].nodeName}";
    kubectl.until_matches(served, "two endpoints", |text| text.split(' ').count() == 2).await;
    let node = kubectl.ok("get pods -o jsonpath={.items[0].spec.nodeName}").await;

    kubectl.ok(&format!("annotate node {node} engram.dev/kubelet=stopped")).await;
    kubectl.until(&format!("get node {node}"), "NotReady").await;
    let elsewhere = |text: &str| text.split(' ').count() == 2 && !text.contains(&node);
    kubectl.until_matches(served, "two endpoints elsewhere", elsewhere).await;
    let events = kubectl.ok("get events").await;
    assert!(events.contains("Marking for deletion Pod default/web-"), "{events}");
    // The pods stay in deletion, because the lost node does not report that they have stopped.
    let leaving = "get pods -o jsonpath={.items[*].metadata.deletionTimestamp}";
    assert_ne!(kubectl.ok(leaving).await, "");
    let reasons = "get pods -o jsonpath={.items[*].status.conditions[?(@.type==\"DisruptionTarget\")].reason}";
    assert!(kubectl.ok(reasons).await.contains("DeletionByTaintManager"));

    kubectl.ok(&format!("annotate node {node} engram.dev/kubelet-")).await;
    let taints = format!("get node {node} -o jsonpath={{.spec.taints}}");
    kubectl.until_matches(&taints, "no taints", str::is_empty).await;
    kubectl.until_matches(leaving, "no pod that leaves", str::is_empty).await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn api_server_outage_does_not_mark_nodes_as_not_ready() {
    let rig = Rig::start().await;
    let (api, kubectl) = rig.serve("").await;
    let _controllers = start_controllers(&rig).await;
    let states = "get nodes -o jsonpath={.items[*].status.conditions[?(@.type==\"Ready\")].status}";
    kubectl.until(states, "True True True").await;
    api.signal(Signal::STOP);
    // Wait longer than the grace period. Nodes cannot send heartbeats while the API server is
    // stopped.
    let late = format!("get nodes --request-timeout={}s", GRACE.as_secs() + 5);
    assert_ne!(kubectl.run(&late).await.0, 0, "it is stopped");
    api.signal(Signal::CONT);
    let back = Instant::now();
    while back.elapsed() < GRACE * 2 / 3 {
        assert_eq!(kubectl.ok(states).await, "True True True", "after {:?}", back.elapsed());
        pause(Duration::from_millis(500)).await;
    }
    let taints = kubectl.ok("get nodes -o jsonpath={.items[*].spec.taints}").await;
    assert_eq!(taints, "");
}
