//! Tests that the scheduler keeps its reservations while its writes fail and its watches lag.

use hyper::Method;
use serde_json::json;
use tokio::sync::Semaphore;

use crate::controllers_failures::{Proxied, ProxyFault};
use crate::scheduler::pod;
use crate::support::*;

const FLAGS: &[&str] = &["--controllers=scheduler", "--leader-elect-lease-duration=120s"];

const DEVICES: &str = "
{apiVersion: resource.k8s.io/v1, kind: DeviceClass, metadata: {name: gpu},
 spec: {extendedResourceName: a.test/gpu}}
---
{apiVersion: resource.k8s.io/v1, kind: ResourceSlice, metadata: {name: s}, spec: {driver: gpu.test,
 nodeName: one, pool: {name: p, generation: 1, resourceSliceCount: 1},
 devices: [{name: a}, {name: b}]}}
";

const VOLUMES: &str = "
{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: late},
 provisioner: kubernetes.io/no-provisioner, volumeBindingMode: WaitForFirstConsumer}
---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: disk}, spec: {storageClassName: late,
 accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, hostPath: {path: /disk}}}
";

/// Adds a node with four CPUs.
async fn add_node(kubectl: &Kubectl, name: &str) {
    let status = json!({"allocatable": {"cpu": "4", "pods": "110"}});
    let node =
        json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}, "status": status});
    apply(kubectl, &node.to_string()).await;
    kubectl.ok(&format!("taint node {name} node.kubernetes.io/not-ready-")).await;
}

async fn start() -> Proxied {
    let cluster = Proxied::start().await;
    add_node(&cluster.kubectl, "one").await;
    cluster
}

async fn wait_for_message(kubectl: &Kubectl, pod: &str, message: &str) {
    kubectl.until(&format!("get pod {pod} -o jsonpath={{.status}}"), message).await;
}

async fn wait_for_node(kubectl: &Kubectl, pod: &str, node: &str) {
    kubectl.until(&format!("get pod {pod} -o jsonpath={{.spec.nodeName}}"), node).await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn binding_of_unknown_outcome_reserves_its_node_while_the_pod_is_pending() {
    let cluster = start().await;
    let kubectl = &cluster.kubectl;
    cluster.set_rule(|_, path| path.ends_with("/a/binding").then_some(ProxyFault::Fail(504)));
    let _scheduler = cluster.start_controllers(FLAGS).await;
    pod(kubectl, "a", "cpu: 3", "").await;
    wait_for_message(kubectl, "a", "DefaultBinder").await;
    // The reservation outlasts attempts in which the pod no longer fits on that node.
    kubectl.ok("taint node one closed:NoSchedule").await;
    wait_for_message(kubectl, "a", "untolerated taint").await;
    pod(kubectl, "b", "cpu: 3", "tolerations: [{operator: Exists}]").await;
    wait_for_message(kubectl, "b", "Insufficient cpu").await;
    kubectl.ok("delete pod a").await;
    wait_for_node(kubectl, "b", "one").await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn binding_of_unknown_outcome_keeps_its_devices_and_is_repeated() {
    let cluster = start().await;
    let kubectl = &cluster.kubectl;
    apply(kubectl, DEVICES).await;
    cluster.set_rule(|_, path| path.ends_with("/binding").then_some(ProxyFault::Fail(504)));
    let _scheduler = cluster.start_controllers(FLAGS).await;
    pod(kubectl, "a", "a.test/gpu: 1", "").await;
    wait_for_message(kubectl, "a", "DefaultBinder").await;
    let claims = kubectl.ok("get resourceclaims -o name").await;
    cluster.set_rule(|_, _| None);
    wait_for_node(kubectl, "a", "one").await;
    assert_eq!(kubectl.ok("get resourceclaims -o name").await, claims);
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn device_stays_reserved_until_the_watch_shows_what_became_of_its_allocation() {
    static WATCH: Semaphore = Semaphore::const_new(1);
    // The first claim is stored and the second is rejected, or the first has an unknown outcome.
    for (failing, code) in [("/a2/status", 403), ("/a1/status", 504)] {
        let cluster = start().await;
        let kubectl = &cluster.kubectl;
        apply(kubectl, DEVICES).await;
        for (name, count) in [("a1", 1), ("a2", 1), ("b", 2)] {
            let request =
                json!({"name": "r", "exactly": {"deviceClassName": "gpu", "count": count}});
            let claim = json!({
                "apiVersion": "resource.k8s.io/v1", "kind": "ResourceClaim",
                "metadata": {"name": name}, "spec": {"devices": {"requests": [request]}},
            });
            cluster.create(&claim).await;
        }
        cluster.set_rule(move |method, path| {
            if method == Method::PATCH && path.contains("/resourceclaims/") {
                WATCH.forget_permits(1);
            }
            let lag = path.ends_with("/resourceclaims").then_some(ProxyFault::Lag(&WATCH));
            lag.or(path.ends_with(failing).then_some(ProxyFault::Fail(code)))
        });
        let _scheduler = cluster.start_controllers(FLAGS).await;
        let both = "[{name: a1, resourceClaimName: a1}, {name: a2, resourceClaimName: a2}]";
        pod(kubectl, "a", "", &format!("resourceClaims: {both}")).await;
        wait_for_message(kubectl, "a", "DynamicResources").await;
        pod(kubectl, "b", "", "resourceClaims: [{name: b, resourceClaimName: b}]").await;
        wait_for_message(kubectl, "b", "cannot allocate all claims").await;
        kubectl.ok("delete pod b").await;
        cluster.set_rule(|_, _| None);
        WATCH.add_permits(1);
        wait_for_node(kubectl, "a", "one").await;
    }
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn volume_stays_reserved_after_a_write_of_unknown_outcome() {
    let cluster = start().await;
    let kubectl = &cluster.kubectl;
    apply(kubectl, VOLUMES).await;
    let available = json!({"status": {"phase": "Available"}});
    kubectl.ok(&format!("patch pv disk --subresource=status -p {available}")).await;
    cluster.set_rule(|_, path| path.ends_with("/disk").then_some(ProxyFault::Fail(504)));
    let _scheduler = cluster.start_controllers(FLAGS).await;
    for (name, message) in [("a", "VolumeBinding"), ("b", "didn't find available")] {
        let claim = json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name},
            "spec": {"storageClassName": "late", "accessModes": ["ReadWriteOnce"],
                     "resources": {"requests": {"storage": "1Gi"}}},
        });
        cluster.create(&claim).await;
        let volume = json!({"name": "v", "persistentVolumeClaim": {"claimName": name}});
        pod(kubectl, name, "", &format!("volumes: [{volume}]")).await;
        wait_for_message(kubectl, name, message).await;
    }
    kubectl.ok("delete pod a").await;
    cluster.set_rule(|_, _| None);
    kubectl.until("get pv disk", "default/b").await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn preemptor_keeps_to_its_victim_until_the_watch_shows_the_deletion() {
    static WATCH: Semaphore = Semaphore::const_new(1);
    let cluster = start().await;
    let kubectl = &cluster.kubectl;
    add_node(kubectl, "two").await;
    for node in ["one", "two"] {
        pod(kubectl, node, "cpu: 3", &format!("nodeName: {node}")).await;
    }
    kubectl.ok("create priorityclass high --value=9").await;
    pod(kubectl, "urgent", "cpu: 3", "priorityClassName: high").await;
    let mut first_deletion = Some(ProxyFault::Fail(504));
    cluster.set_rule(move |method, path| {
        if method == Method::PATCH {
            WATCH.forget_permits(1);
        }
        let lag = path.ends_with("/pods").then_some(ProxyFault::Lag(&WATCH));
        lag.or(first_deletion.take_if(|_| method == Method::DELETE))
    });
    let _scheduler = cluster.start_controllers(FLAGS).await;
    kubectl.until("get pods", "Terminating").await;
    // A further node causes another attempt.
    cluster
        .create(&json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "small"}}))
        .await;
    wait_for_message(kubectl, "urgent", "0/3 nodes").await;
    wait_for_message(kubectl, "urgent", "a terminating pod on the nominated node").await;
    let statuses = kubectl.ok("get pods -o jsonpath={.items[*].status}").await;
    assert_eq!(statuses.matches("PreemptionByScheduler").count(), 1, "{statuses}");
}
