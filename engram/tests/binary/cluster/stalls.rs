//! Tests that a server notices and restarts controllers that make no progress.

use serde_json::json;

use super::rig::start_cluster;
use crate::scheduler::pod;
use crate::support::*;

#[tokio::test]
#[ignore = "needs kubectl"]
async fn blocked_scheduler_is_reported_and_restarted_while_the_store_keeps_serving() {
    let folder = tempfile::tempdir().expect("a folder");
    // The scheduling loop reads an extender's CA at its first call, and a pipe blocks that read.
    let pipe = folder.path().join("ca");
    assert!(std::process::Command::new("mkfifo").arg(&pipe).status().expect("it runs").success());
    let extender = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let config = json!({
        "apiVersion": "kubescheduler.config.k8s.io/v1",
        "kind": "KubeSchedulerConfiguration",
        "extenders": [{
            "urlPrefix": format!("https://{}", extender.local_addr().expect("an address")),
            "filterVerb": "filter", "ignorable": true, "tlsConfig": {"caFile": pipe},
        }],
    });
    let file = folder.path().join("config");
    std::fs::write(&file, config.to_string()).expect("written");
    let [mut server] =
        start_cluster(&format!("--controllers-arg=scheduler-config={}", file.display())).await;
    let kubectl = server.kubectl();
    let node = "{apiVersion: v1, kind: Node, metadata: {name: one}, status: {capacity: {pods: 9}}}";
    apply(&kubectl, node).await;
    kubectl.until("get serviceaccounts -o name", "default").await;
    pod(&kubectl, "web", "", "tolerations: [{operator: Exists}]").await;

    let check = "get --raw /readyz/controllers";
    let cause = "a task of scheduler blocks its thread";
    wait_until("the failed check", async || kubectl.run(check).await.1.contains(cause)).await;
    std::fs::remove_file(&pipe).expect("removed");
    server.fails("status", &format!("The controllers of s1 are stuck: {cause}.")).await;
    server.ctl("put greeting hello").await;

    let node = "get pod web -o jsonpath={.spec.nodeName}";
    wait_until("the binding", async || kubectl.ok(node).await == "one").await;
    wait_until("the recovery", async || kubectl.run(check).await.0 == 0).await;
    assert!(server.ok("status").await.contains("s1 restarted its controllers"));
    server.stop().await;
}
