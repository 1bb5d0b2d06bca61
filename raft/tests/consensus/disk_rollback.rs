//! A member whose disk is restored from an older copy stops and reports why. The other members are
//! not affected.

use std::time::Duration;

use engram_raft::log::MemoryLogFiles;
use store::engine::MemoryEngines;

use crate::cluster::{TestCluster, eventually, sleep_virtual};

/// Returns a copy of a member's log files, which is its whole disk content as long as nothing was
/// flushed.
fn image(cluster: &TestCluster, number: usize) -> MemoryLogFiles {
    cluster.nodes[number].files.fork(|| true)
}

#[tokio::test(start_paused = true)]
async fn member_with_a_rolled_back_disk_stops_and_explains_the_fix() {
    let mut cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let member = cluster.follower().await;
    cluster.put(leader, "key", "yesterday").await.expect("accepted");
    cluster.assert_consistent().await;
    cluster.stop(member).await;
    let yesterday = image(&cluster, member);
    cluster.start(member).await.expect("the member starts again");
    // With the third member stopped, committing an entry depends on this member's acknowledgement.
    let third = 3 - leader - member;
    cluster.stop(third).await;
    cluster.put(leader, "key", "today").await.expect("accepted");
    cluster.start(third).await.expect("the member starts again");
    cluster.assert_consistent().await;
    let term = cluster.consensus(leader).leadership().term;

    cluster.kill(member).await;
    cluster.nodes[member].files = yesterday;
    cluster.nodes[member].engines = MemoryEngines::new();
    cluster.start(member).await.expect("the disk is old but valid");
    let reason = eventually("a reason", || cluster.consensus(member).failure()).await;
    assert!(
        reason.contains("had acknowledged") && reason.contains("empty data directory"),
        "{reason}"
    );
    eventually("member shutdown", || {
        (!cluster.consensus(member).metrics().is_running).then_some(())
    })
    .await;

    sleep_virtual(Duration::from_secs(10)).await;
    let now = cluster.consensus(leader).leadership();
    assert!(now.is_leader && now.term == term, "{now:?}");
    cluster.put(leader, "key", "tomorrow").await.expect("two of three still agree");
}
