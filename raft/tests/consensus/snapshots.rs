//! Tests that a member that lags beyond the retained log catches up through a snapshot.

use std::time::Duration;

use engram_raft::DiskBudget;

use crate::cluster::{TestCluster, eventually, put, sleep_virtual};
use crate::wire::TransferRecord;

/// Starts a cluster that flushes and purges its log early, so that a member needs a snapshot after
/// a short downtime.
pub(crate) async fn start_with_short_log(size: usize) -> TestCluster {
    let mut cluster = TestCluster::new(size);
    for node in &mut cluster.nodes {
        node.config.retention.flush_bytes = 2000;
        node.config.retention.keep_entries = 5;
        node.config.retention.keep_bytes = 20_000;
    }
    cluster.start_all().await;
    cluster.leader().await;
    cluster
}

pub(crate) async fn write_until_purged(cluster: &TestCluster, leader: usize, beyond: u64) {
    let mut number = 0;
    while cluster.consensus(leader).metrics().cut_index <= beyond {
        assert!(number < 10_000, "the log is never purged");
        cluster.put(leader, &format!("key{number}"), "some value").await.expect("accepted");
        number += 1;
        if number % 50 == 0 {
            sleep_virtual(Duration::from_millis(50)).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn lagging_member_catches_up_by_snapshot_during_writes() {
    let mut cluster = start_with_short_log(3).await;
    let leader = cluster.leader().await;
    let behind = cluster.follower().await;
    cluster.put(leader, "before", "1").await.expect("accepted");
    cluster.assert_consistent().await;
    let seen = cluster.consensus(behind).metrics().last_log_index;
    cluster.kill(behind).await;
    write_until_purged(&cluster, leader, seen + 10).await;
    cluster.start(behind).await.expect("the member starts again");
    let writer = cluster.consensus(leader).clone();
    let writes = tokio::spawn(async move {
        for number in 0..200 {
            writer.propose(put(&format!("during{number}"), "value")).await.expect("accepted");
        }
    });
    writes.await.expect("no panic");
    cluster.assert_consistent().await;
    assert_eq!(cluster.get(behind, "during199").await.as_deref(), Some("value"));
    let installs = cluster.nodes[behind].published.installs.lock().clone();
    assert!(!installs.is_empty(), "no snapshot was installed");
    // After the snapshot is installed, published revisions continue without a gap.
    let revisions = cluster.nodes[behind].published.revisions.lock().clone();
    let after: Vec<i64> =
        revisions.into_iter().skip_while(|revision| *revision <= installs[0]).collect();
    assert!(after.windows(2).all(|pair| pair[1] == pair[0] + 1), "{after:?}");
}

#[tokio::test(start_paused = true)]
async fn installed_snapshot_survives_a_crash() {
    let mut cluster = start_with_short_log(3).await;
    let leader = cluster.leader().await;
    let behind = cluster.follower().await;
    cluster.assert_consistent().await;
    let seen = cluster.consensus(behind).metrics().last_log_index;
    cluster.kill(behind).await;
    write_until_purged(&cluster, leader, seen + 10).await;
    cluster.start(behind).await.expect("the member starts again");
    eventually("an install", || {
        (!cluster.nodes[behind].published.installs.lock().is_empty()).then_some(())
    })
    .await;
    let installed = cluster.nodes[behind].published.installs.lock()[0];
    cluster.kill(behind).await;
    cluster.start(behind).await.expect("the member starts again");
    assert!(cluster.reader(behind).revision().0 >= installed);
    cluster.put(leader, "after", "value").await.expect("accepted");
    cluster.assert_consistent().await;
}

/// Returns a three-member cluster, its leader, and a stopped member that needs a snapshot. One file
/// of the snapshot spans several chunks.
async fn start_with_lagging_member() -> (TestCluster, usize, usize) {
    let mut cluster = start_with_short_log(3).await;
    let leader = cluster.leader().await;
    let behind = cluster.follower().await;
    cluster.assert_consistent().await;
    let seen = cluster.consensus(behind).metrics().last_log_index;
    cluster.kill(behind).await;
    let large = "x".repeat(700_000);
    for number in 0..5 {
        cluster.put(leader, &format!("large{number}"), &large).await.expect("accepted");
    }
    write_until_purged(&cluster, leader, seen + 10).await;
    (cluster, leader, behind)
}

#[tokio::test(start_paused = true)]
async fn interrupted_snapshot_transfer_resumes_where_it_stopped() {
    let (mut cluster, _, behind) = start_with_lagging_member().await;
    cluster.wire.break_after_pieces(2);
    cluster.start(behind).await.expect("the member starts again");
    cluster.assert_consistent().await;
    let sent = cluster.wire.sent();
    let [
        TransferRecord { bytes: first, whole: false, total },
        TransferRecord { bytes: second, whole: true, .. },
    ] = sent[..]
    else {
        panic!("one broken transfer and one whole: {sent:?}")
    };
    assert!(first >= 1 << 20 && second >= 1 << 20, "{sent:?}");
    assert_eq!(first + second, total, "nothing was sent twice: {sent:?}");
    assert!(!cluster.nodes[behind].published.installs.lock().is_empty(), "it was installed");
}

#[tokio::test(start_paused = true)]
async fn member_without_space_for_a_snapshot_discards_the_part_that_it_has_received() {
    let (mut cluster, _, behind) = start_with_lagging_member().await;
    cluster.wire.break_after_pieces(2);
    cluster.start(behind).await.expect("the member starts again");
    eventually("a broken transfer", || cluster.wire.sent().first().copied()).await;
    let full = DiskBudget { growth_bytes: 0, follow_bytes: 0, reserve_bytes: 0 };
    cluster.consensus(behind).set_disk_budget(full);
    sleep_virtual(Duration::from_secs(5)).await;
    cluster.consensus(behind).set_disk_budget(DiskBudget::UNLIMITED);
    cluster.assert_consistent().await;
    let sent = cluster.wire.sent();
    let [first, second] = sent[..] else { panic!("one broken transfer and one whole: {sent:?}") };
    assert!(first.bytes >= 1 << 20, "{sent:?}");
    assert_eq!(second.bytes, second.total, "the member has kept a part");
}

#[tokio::test(start_paused = true)]
async fn snapshot_retry_after_a_new_write_completes_with_the_unchanged_files() {
    let (mut cluster, leader, behind) = start_with_lagging_member().await;
    cluster.wire.break_after_pieces(2);
    cluster.start(behind).await.expect("the member starts again");
    eventually("a broken transfer", || cluster.wire.sent().first().copied()).await;
    // This write changes the files that hold the keys and the log positions.
    cluster.put(leader, "later", "value").await.expect("accepted");
    cluster.assert_consistent().await;
    let sent = cluster.wire.sent();
    let last = sent.last().expect("one is whole");
    assert!(last.whole && last.bytes <= last.total, "{sent:?}");
    assert_eq!(cluster.get(behind, "later").await.as_deref(), Some("value"));
}

#[tokio::test(start_paused = true)]
async fn snapshot_chunk_corrupted_in_transit_is_resent() {
    let (mut cluster, _, behind) = start_with_lagging_member().await;
    cluster.wire.alter_piece(3);
    cluster.start(behind).await.expect("the member starts again");
    cluster.assert_consistent().await;
    let sent = cluster.wire.sent();
    assert!(sent.len() >= 2 && !sent[0].whole && sent[sent.len() - 1].whole, "{sent:?}");
}

#[tokio::test(start_paused = true)]
async fn no_checkpoint_is_created_for_a_dead_member() {
    let (mut cluster, leader, behind) = start_with_lagging_member().await;
    sleep_virtual(Duration::from_secs(60)).await;
    assert_eq!(cluster.wire.snapshot_calls(), 0, "no snapshot goes to a dead member");
    cluster.start(behind).await.expect("the member starts again");
    cluster.assert_consistent().await;
    assert!(cluster.consensus(leader).leadership().is_leader);
    assert!(!cluster.nodes[behind].published.installs.lock().is_empty(), "it was installed");
}

#[tokio::test(start_paused = true)]
async fn log_size_stays_bounded_while_a_slow_follower_keeps_responding() {
    let cluster = start_with_short_log(3).await;
    let leader = cluster.leader().await;
    let slow = cluster.follower().await;
    cluster.assert_consistent().await;
    cluster.wire.throttle_log(cluster.nodes[slow].id, 10_000);
    let value = "x".repeat(1000);
    // Write 100 KB per second, while the log retains 20 KB and the state is flushed every 2 KB.
    for number in 0..500 {
        cluster.put(leader, &format!("key{}", number % 10), &value).await.expect("accepted");
        sleep_virtual(Duration::from_millis(10)).await;
        let metrics = cluster.consensus(leader).metrics();
        let kept = metrics.last_log_index - metrics.cut_index;
        assert!(kept < 300, "{kept} entries are kept after {number} writes");
    }
    assert!(!cluster.nodes[slow].published.installs.lock().is_empty(), "a snapshot was installed");
    cluster.wire.throttle_log(cluster.nodes[slow].id, u64::MAX);
    cluster.assert_consistent().await;
}

#[tokio::test(start_paused = true)]
async fn interrupted_snapshot_resumes_even_if_the_state_has_changed() {
    let (mut cluster, leader, behind) = start_with_lagging_member().await;
    cluster.wire.break_after_pieces(2);
    cluster.start(behind).await.expect("the member starts again");
    eventually("a broken transfer", || cluster.wire.sent().first().copied()).await;
    // Overwrite the large values, so that every file of the current state differs from the
    // snapshot.
    for number in 0..5 {
        cluster.put(leader, &format!("large{number}"), "small").await.expect("accepted");
    }
    cluster.assert_consistent().await;
    let sent = cluster.wire.sent();
    let [first, second] = sent[..] else { panic!("one broken transfer and one whole: {sent:?}") };
    assert_eq!(first.bytes + second.bytes, second.total, "nothing was sent twice: {sent:?}");
}
