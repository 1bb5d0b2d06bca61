//! A member whose disk is restored from an older copy stops and reports why. The other members are
//! not affected.

use std::time::Duration;

use engram_raft::log::MemoryLogFiles;
use store::engine::MemoryEngines;

use crate::cluster::{TestCluster, eventually, passes};

/// Returns a copy of a member's log files, which is its whole disk content as long as nothing was
/// flushed.
fn image(cluster: &TestCluster, number: usize) -> MemoryLogFiles {
    cluster.nodes[number].files.fork(|| true)
}

#[tokio::test(start_paused = true)]
async fn a_member_whose_disk_was_put_back_ends_and_says_what_to_do() {
    let mut cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let member = cluster.follower().await;
    cluster.put(leader, "key", "yesterday").await.expect("accepted");
    cluster.assert_alike().await;
    cluster.stop(member).await;
    let yesterday = image(&cluster, member);
    cluster.start(member).await.expect("the member starts again");
    // With the third member stopped, committing an entry depends on this member's acknowledgement.
    let third = 3 - leader - member;
    cluster.stop(third).await;
    cluster.put(leader, "key", "today").await.expect("accepted");
    cluster.start(third).await.expect("the member starts again");
    cluster.assert_alike().await;
    let term = cluster.consensus(leader).leadership().term;

    cluster.kill(member).await;
    cluster.nodes[member].files = yesterday;
    cluster.nodes[member].engines = MemoryEngines::new();
    cluster.start(member).await.expect("the disk is old but valid");
    let said = eventually("a reason", || cluster.consensus(member).failure()).await;
    assert!(said.contains("had acknowledged") && said.contains("empty data directory"), "{said}");
    eventually("member shutdown", || (!cluster.consensus(member).metrics().is_running).then_some(())).await;

    passes(Duration::from_secs(10)).await;
    let now = cluster.consensus(leader).leadership();
    assert!(now.is_leader && now.term == term, "{now:?}");
    cluster.put(leader, "key", "tomorrow").await.expect("two of three still agree");
}
