//! Tests the controllers that share a process with their API server.

use std::fs;

use serde_json::{Value, json};

use crate::cluster::rig::start_cluster;
use crate::support::*;

/// Returns the number of TCP connections that a process has opened to a port.
fn count_connections(process: &Server, port: u16) -> usize {
    let files = fs::read_dir(format!("/proc/{}/fd", process.child.id().expect("it runs")));
    let files = files.expect("procfs").flatten().filter_map(|it| fs::read_link(it.path()).ok());
    let files: Vec<_> = files.map(|it| it.display().to_string()).collect();
    // proc_net(5): the third column is the remote address, and the tenth is the inode.
    let is_own = |line: &&str| {
        let columns = Vec::from_iter(line.split_whitespace());
        columns[2].ends_with(&format!(":{port:04X}"))
            && files.contains(&format!("socket:[{}]", columns[9]))
    };
    process.read_proc("net/tcp").lines().filter(is_own).count()
}

async fn run_pod(kubectl: &Kubectl) {
    kubectl.ok("create deployment web --image=web").await;
    kubectl.until("get pods", "Running").await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn dev_runs_a_pod_without_a_connection_to_its_own_api_server() {
    let (_folder, dev, kubectl) = dev_cluster(&[]).await;
    run_pod(&kubectl).await;
    assert_eq!(count_connections(&dev, dev.port + 300), 0);
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn each_task_that_all_pods_pass_reports_its_busy_time() {
    let (_folder, _dev, kubectl) = dev_cluster(&[]).await;
    run_pod(&kubectl).await;
    let page = kubectl.ok("get --raw /metrics").await;
    for task in ["cache", "informer", "scheduler"] {
        let series = format!(r#"engram_task_busy_seconds_total{{resource="pods",task="{task}"}}"#);
        assert!(sum_series(&page, &[&series]) > 0.0, "{series}");
    }
}

#[tokio::test]
async fn controllers_of_a_cluster_are_audited_as_their_own_users_without_connections() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().display();
    let rules = json!([{"level": "Metadata", "verbs": ["create"]}]);
    let policy = json!({"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": rules});
    fs::write(format!("{path}/policy"), policy.to_string()).expect("written");
    let flags = format!(
        "--apiserver-arg=audit-policy-file={path}/policy --apiserver-arg=audit-log-path={path}/log"
    );
    let [mut server] = start_cluster(&flags).await;
    let account = "system:serviceaccount:kube-system:service-account-controller";
    for (user, namespace) in
        [("system:kube-controller-manager", "kube-system"), (account, "default")]
    {
        let uri = format!("/api/v1/namespaces/{namespace}/serviceaccounts");
        let is_wanted = |event: Value| {
            event["user"]["username"] == user
                && event["requestURI"].as_str().is_some_and(|it| it.starts_with(&uri))
                && event["sourceIPs"] == json!(["127.0.0.1"])
                && event["annotations"]["authorization.k8s.io/decision"] == "allow"
        };
        let is_logged = async || {
            let log = fs::read_to_string(format!("{path}/log")).unwrap_or_default();
            log.lines().filter_map(|line| serde_json::from_str(line).ok()).any(&is_wanted)
        };
        wait_until(user, is_logged).await;
    }
    // The admission of nodes has a few connections. The informers alone would have dozens.
    let count = count_connections(server.process.as_ref().expect("it runs"), server.port);
    assert!(count < 16, "{count} connections");
    server.stop().await;
}
