//! Tests when `--force-new-cluster` takes effect and when it is ignored.

use std::time::Duration;

use engram_raft::log::LogFiles as _;
use engram_raft::{MemberChange, MembershipRules};
use futures::FutureExt as _;

use crate::cluster::{TestCluster, sleep_virtual};
use crate::lost_disks::add_voter;

const A_WHILE: Duration = Duration::from_secs(10);

async fn kill_all(cluster: &mut TestCluster) {
    for number in cluster.running().collect::<Vec<_>>() {
        cluster.kill(number).await;
    }
}

/// Starts the first member with `--force-new-cluster` and returns the resulting number of members.
async fn size_after_start_with_flag(cluster: &mut TestCluster) -> usize {
    cluster.nodes[0].config.force_new_cluster = true;
    cluster.start(0).await.expect("it starts");
    sleep_virtual(A_WHILE).await;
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

/// Returns a cluster that continues without its first member, which is stopped and cut off.
async fn without_the_first_member() -> TestCluster {
    let mut cluster = TestCluster::settled(3).await;
    cluster.kill(0).await;
    cluster.isolate(0);
    sleep_virtual(A_WHILE).await;
    cluster
}

async fn write_in_several_terms(cluster: &TestCluster) {
    for _ in 0..5 {
        cluster.put(1, "key", "former").await.expect("accepted");
        sleep_virtual(A_WHILE).await;
        cluster.consensus(cluster.leader().await).transfer_leader(None).await.expect("moved");
    }
}

#[tokio::test(start_paused = true)]
async fn removed_member_that_forces_a_new_cluster_cannot_remove_the_others() {
    let mut cluster = without_the_first_member().await;
    let remove = MemberChange::Remove { id: cluster.nodes[0].id };
    cluster.consensus(cluster.leader().await).change_members(remove).await.expect("removed");
    assert_eq!(size_after_start_with_flag(&mut cluster).await, 1);
    cluster.network.restore_all_links();
    cluster.network.cut(cluster.nodes[1].id, cluster.nodes[2].id);
    sleep_virtual(A_WHILE).await;
    for number in [1, 2] {
        assert_eq!(cluster.consensus(number).removed().now_or_never(), None);
    }
}

/// Returns a stopped cluster whose second and third member have removed the first, and then added
/// a member if `adds_member` is set.
async fn after_the_removal_of_the_first_member(adds_member: bool) -> TestCluster {
    let mut cluster = without_the_first_member().await;
    let remove = MemberChange::Remove { id: cluster.nodes[0].id };
    cluster.consensus(cluster.leader().await).change_members(remove).await.expect("removed");
    sleep_virtual(A_WHILE).await;
    if adds_member {
        add_voter(&mut cluster).await;
    }
    kill_all(&mut cluster).await;
    cluster.network.restore_all_links();
    cluster
}

/// Starts a member without a quorum, and returns whether it takes itself for removed. Its flags
/// list the peer URL of `leader`, as they do if that member has the machine of a former member.
async fn believes_its_removal(cluster: &mut TestCluster, number: usize, leader: usize) -> bool {
    let id = cluster.nodes[leader].id;
    cluster.consensus(cluster.leader().await).transfer_leader(Some(id)).await.expect("moved");
    let listed = cluster.nodes[leader].config.this_member().expect("listed").clone();
    cluster.nodes[number].config.initial_cluster.push(listed);
    cluster.start(number).await.expect("it starts");
    sleep_virtual(A_WHILE).await;
    assert!(cluster.consensus(leader).leadership().is_leader);
    cluster.consensus(number).removed().now_or_never().is_some()
}

#[tokio::test(start_paused = true)]
async fn member_that_a_removed_member_added_to_its_forced_cluster_cannot_remove_the_others() {
    let mut cluster = after_the_removal_of_the_first_member(false).await;
    assert_eq!(size_after_start_with_flag(&mut cluster).await, 1);
    let added = add_voter(&mut cluster).await;
    assert!(!believes_its_removal(&mut cluster, 1, added).await);
}

#[tokio::test(start_paused = true)]
async fn member_that_the_former_members_added_cannot_remove_the_forced_member() {
    let mut cluster = after_the_removal_of_the_first_member(true).await;
    assert_eq!(size_after_start_with_flag(&mut cluster).await, 1);
    add_voter(&mut cluster).await;
    kill_all(&mut cluster).await;
    for former in [1, 2, 3] {
        cluster.start(former).await.expect("it starts");
    }
    sleep_virtual(A_WHILE).await;
    assert!(!believes_its_removal(&mut cluster, 0, 3).await);
}

#[tokio::test(start_paused = true)]
async fn former_majority_that_still_runs_does_not_overwrite_a_forced_cluster() {
    let mut cluster = without_the_first_member().await;
    write_in_several_terms(&cluster).await;
    assert_eq!(size_after_start_with_flag(&mut cluster).await, 1);
    cluster.put(0, "key", "forced").await.expect("accepted");
    let term = cluster.consensus(0).term();
    cluster.network.restore_all_links();
    sleep_virtual(A_WHILE).await;
    assert_eq!(cluster.consensus(0).term(), term);
    assert_eq!(cluster.get(0, "key").await.as_deref(), Some("forced"));
    assert!([1, 2].iter().any(|old| cluster.consensus(*old).removed().now_or_never().is_some()));
}

#[tokio::test(start_paused = true)]
async fn member_that_the_former_members_added_does_not_overwrite_a_forced_cluster() {
    let mut cluster = TestCluster::new(3);
    for node in &mut cluster.nodes {
        node.config.rules = MembershipRules { strict: false, ..MembershipRules::default() };
    }
    cluster.start_all().await;
    sleep_virtual(A_WHILE).await;
    cluster.kill(0).await;
    sleep_virtual(A_WHILE).await;
    write_in_several_terms(&cluster).await;
    let added = add_voter(&mut cluster).await;
    let id = cluster.nodes[added].id;
    cluster.consensus(cluster.leader().await).transfer_leader(Some(id)).await.expect("moved");
    cluster.isolate(0);
    assert_eq!(size_after_start_with_flag(&mut cluster).await, 1);
    cluster.put(0, "key", "forced").await.expect("accepted");
    let term = cluster.consensus(0).term();
    let assert_undisturbed = async |cluster: &TestCluster| {
        sleep_virtual(A_WHILE).await;
        assert_eq!(cluster.consensus(0).failure(), None);
        assert_eq!(cluster.consensus(0).term(), term);
        assert_eq!(cluster.get(0, "key").await.as_deref(), Some("forced"));
        assert!(cluster.consensus(added).term() < term, "the new term stays unknown to it");
    };
    cluster.network.restore_all_links();
    assert_undisturbed(&cluster).await;

    // Without its quorum, the added member campaigns after a restart.
    for number in [1, 2, added] {
        cluster.kill(number).await;
    }
    cluster.start(added).await.expect("it starts");
    assert_undisturbed(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn former_leader_is_rejected_before_the_forced_entry_is_applied() {
    let mut cluster = without_the_first_member().await;
    write_in_several_terms(&cluster).await;
    cluster.network.restore_all_links();
    // Several heartbeats arrive while the member elects itself.
    cluster.nodes[0].sync_takes = Duration::from_millis(300);
    assert_eq!(size_after_start_with_flag(&mut cluster).await, 1);
    assert_eq!(cluster.get(0, "key").await, None);
}
