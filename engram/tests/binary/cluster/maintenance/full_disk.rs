//! Tests servers that have no disk space.

use super::*;
use crate::cluster::rig::start_cluster;

fn require_free(config: &tempfile::NamedTempFile, bytes: u64) {
    let text = format!("store-arg: [min-free-disk-bytes={bytes}]");
    std::fs::write(config.path(), text).expect("written");
}

#[tokio::test]
async fn status_blames_only_the_server_whose_disk_is_full() {
    let [first, _second] = start_store().await;
    let config = tempfile::NamedTempFile::new().expect("a file");
    require_free(&config, 0);
    let (mut full, join) = (TestServer::new("s3"), first.invite().await);
    full.start(&format!("{join} {} --config={}", full.flags(), config.path().display())).await;
    wait_for_status(&first, 0, 3).await;
    full.stop().await;
    require_free(&config, 1 << 60);
    full.spawn("run");
    wait_until("a faulty server", async || first.run("status").await.1.contains("faulty")).await;
    let status = wait_for_status(&first, 3, 2).await;
    assert_ne!(status["store_leader"], full.name);
    assert_status_shows(&first, &[&format!("{} reports that", full.name), "disk"]).await;
    assert!(!first.ctl("alarm list").await.contains("NOSPACE"));
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn a_full_cluster_restarts_and_deletes_objects_through_kubectl() {
    let config = tempfile::NamedTempFile::new().expect("a file");
    require_free(&config, 0);
    let [mut server] = start_cluster(&format!("--config={}", config.path().display())).await;
    let kubectl = server.kubectl();
    kubectl.ok("create namespace shop").await;
    kubectl.ok("-n shop create deployment web --image=web").await;
    wait_until("a pod", async || kubectl.ok("-n shop get pods").await.contains("web")).await;
    let accounts = "-n kube-system get sa namespace-controller generic-garbage-collector";
    wait_until("the accounts", async || kubectl.run(accounts).await.0 == 0).await;
    server.stop().await;

    require_free(&config, 1 << 60);
    server.start("run").await;
    assert!(kubectl.run("create configmap new").await.1.contains("database space exceeded"));
    kubectl.ok("-n shop delete deployment web --cascade=foreground").await;
    kubectl.ok("delete namespace shop").await;
}
