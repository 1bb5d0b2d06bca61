//! Tests when `--force-new-cluster` takes effect and when it is ignored.

use engram_raft::log::LogFiles as _;

use crate::cluster::TestCluster;

async fn kill_all(cluster: &mut TestCluster) {
    for number in cluster.running().collect::<Vec<_>>() {
        cluster.kill(number).await;
    }
}

/// Starts the first member with `--force-new-cluster` and returns the resulting number of members.
async fn size_after_start_with_flag(cluster: &mut TestCluster) -> usize {
    cluster.nodes[0].config.force_new_cluster = true;
    cluster.start(0).await.expect("it starts");
    crate::cluster::sleep_virtual(std::time::Duration::from_secs(10)).await;
    cluster.consensus(0).members().len()
}

/// Returns a three-member cluster whose first member is stopped and has the data directory of an
/// earlier release.
async fn before_an_upgrade() -> TestCluster {
    let mut cluster = TestCluster::started(3).await;
    cluster.put(cluster.leader().await, "key", "kept").await.expect("accepted");
    cluster.assert_consistent().await;
    cluster.kill(0).await;
    cluster.nodes[0].files.remove("force-new-cluster").expect("every start writes it");
    cluster
}

#[tokio::test(start_paused = true)]
async fn force_new_cluster_set_since_the_first_start_is_ignored() {
    let mut cluster = TestCluster::new(3);
    cluster.nodes[0].config.force_new_cluster = true;
    cluster.start_all().await;
    cluster.put(cluster.leader().await, "key", "kept").await.expect("accepted");
    cluster.assert_consistent().await;
    kill_all(&mut cluster).await;
    assert_eq!(size_after_start_with_flag(&mut cluster).await, 3);
}

#[tokio::test(start_paused = true)]
async fn force_new_cluster_is_ignored_after_an_upgrade_while_a_majority_runs() {
    let mut cluster = before_an_upgrade().await;
    cluster.kill(1).await;
    assert_eq!(size_after_start_with_flag(&mut cluster).await, 3);
}

#[tokio::test(start_paused = true)]
async fn force_new_cluster_applies_after_an_upgrade_when_the_majority_is_lost() {
    let mut cluster = before_an_upgrade().await;
    kill_all(&mut cluster).await;
    assert_eq!(size_after_start_with_flag(&mut cluster).await, 1);
    assert_eq!(cluster.get(0, "key").await.as_deref(), Some("kept"));
}

#[tokio::test(start_paused = true)]
async fn force_new_cluster_applies_to_a_data_copy_at_another_address() {
    let mut cluster = before_an_upgrade().await;
    cluster.nodes[0].config.initial_cluster[0].peer_urls = vec!["http://copy:2380".to_owned()];
    assert_eq!(size_after_start_with_flag(&mut cluster).await, 1);
}
