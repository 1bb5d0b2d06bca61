//! Tests that a member that lags beyond the retained log catches up through a snapshot.

use std::time::Duration;

use crate::cluster::{TestCluster, eventually, passes, put};
use crate::wire::TransferRecord;

/// Starts a cluster that flushes and purges its log early, so that a member needs a snapshot after
/// a short downtime.
async fn forgetful(size: usize) -> TestCluster {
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

async fn write_until_cut(cluster: &TestCluster, leader: usize, beyond: u64) {
    let mut number = 0;
    while cluster.consensus(leader).metrics().cut_index <= beyond {
        assert!(number < 10_000, "the log is never purged");
        cluster.put(leader, &format!("key{number}"), "some value").await.expect("accepted");
        number += 1;
        if number % 50 == 0 {
            passes(Duration::from_millis(50)).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_far_behind_catches_up_by_a_snapshot_while_writes_go_on() {
    let mut cluster = forgetful(3).await;
    let leader = cluster.leader().await;
    let behind = cluster.follower().await;
    cluster.put(leader, "before", "1").await.expect("accepted");
    cluster.assert_alike().await;
    let seen = cluster.consensus(behind).metrics().last_log_index;
    cluster.kill(behind).await;
    write_until_cut(&cluster, leader, seen + 10).await;
    cluster.start(behind).await.expect("the member starts again");
    let writer = cluster.consensus(leader).clone();
    let writes = tokio::spawn(async move {
        for number in 0..200 {
            writer.propose(put(&format!("during{number}"), "value")).await.expect("accepted");
        }
    });
    writes.await.expect("no panic");
    cluster.assert_alike().await;
    assert_eq!(cluster.get(behind, "during199").await.as_deref(), Some("value"));
    let heard = cluster.nodes[behind].heard.installs.lock().clone();
    assert!(!heard.is_empty(), "no snapshot was installed");
    // After the snapshot is installed, published revisions continue without a gap.
    let revisions = cluster.nodes[behind].heard.revisions.lock().clone();
    let after: Vec<i64> =
        revisions.into_iter().skip_while(|revision| *revision <= heard[0]).collect();
    assert!(after.windows(2).all(|pair| pair[1] == pair[0] + 1), "{after:?}");
}

#[tokio::test(start_paused = true)]
async fn a_member_that_dies_after_an_install_comes_back_with_what_it_installed() {
    let mut cluster = forgetful(3).await;
    let leader = cluster.leader().await;
    let behind = cluster.follower().await;
    cluster.assert_alike().await;
    let seen = cluster.consensus(behind).metrics().last_log_index;
    cluster.kill(behind).await;
    write_until_cut(&cluster, leader, seen + 10).await;
    cluster.start(behind).await.expect("the member starts again");
    eventually("an install", || {
        (!cluster.nodes[behind].heard.installs.lock().is_empty()).then_some(())
    })
    .await;
    let installed = cluster.nodes[behind].heard.installs.lock()[0];
    cluster.kill(behind).await;
    cluster.start(behind).await.expect("the member starts again");
    assert!(cluster.reader(behind).revision().0 >= installed);
    cluster.put(leader, "after", "value").await.expect("accepted");
    cluster.assert_alike().await;
}

/// Returns a three-member cluster, its leader, and a stopped member that needs a snapshot. One file
/// of the snapshot spans several chunks.
async fn one_far_behind() -> (TestCluster, usize, usize) {
    let mut cluster = forgetful(3).await;
    let leader = cluster.leader().await;
    let behind = cluster.follower().await;
    cluster.assert_alike().await;
    let seen = cluster.consensus(behind).metrics().last_log_index;
    cluster.kill(behind).await;
    let large = "x".repeat(700_000);
    for number in 0..5 {
        cluster.put(leader, &format!("large{number}"), &large).await.expect("accepted");
    }
    write_until_cut(&cluster, leader, seen + 10).await;
    (cluster, leader, behind)
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_whose_connection_breaks_goes_on_where_it_stopped() {
    let (mut cluster, _, behind) = one_far_behind().await;
    cluster.wire.break_after_pieces(2);
    cluster.start(behind).await.expect("the member starts again");
    cluster.assert_alike().await;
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
    assert!(!cluster.nodes[behind].heard.installs.lock().is_empty(), "it was installed");
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_of_a_later_state_goes_on_with_the_files_that_are_the_same() {
    let (mut cluster, leader, behind) = one_far_behind().await;
    cluster.wire.break_after_pieces(2);
    cluster.start(behind).await.expect("the member starts again");
    eventually("a broken transfer", || cluster.wire.sent().first().copied()).await;
    // This write changes the files that hold the keys and the log positions.
    cluster.put(leader, "later", "value").await.expect("accepted");
    cluster.assert_alike().await;
    let sent = cluster.wire.sent();
    let last = sent.last().expect("one is whole");
    assert!(last.whole && last.bytes <= last.total, "{sent:?}");
    assert_eq!(cluster.get(behind, "later").await.as_deref(), Some("value"));
}

#[tokio::test(start_paused = true)]
async fn a_piece_that_is_altered_on_its_way_is_sent_again() {
    let (mut cluster, _, behind) = one_far_behind().await;
    cluster.wire.alter_piece(3);
    cluster.start(behind).await.expect("the member starts again");
    cluster.assert_alike().await;
    let sent = cluster.wire.sent();
    assert!(sent.len() >= 2 && !sent[0].whole && sent[sent.len() - 1].whole, "{sent:?}");
}

#[tokio::test(start_paused = true)]
async fn a_dead_member_that_needs_a_snapshot_costs_no_checkpoint() {
    let (mut cluster, leader, behind) = one_far_behind().await;
    passes(Duration::from_secs(60)).await;
    assert_eq!(cluster.wire.snapshot_calls(), 0, "no snapshot goes to a dead member");
    cluster.start(behind).await.expect("the member starts again");
    cluster.assert_alike().await;
    assert!(cluster.consensus(leader).leadership().is_leader);
    assert!(!cluster.nodes[behind].heard.installs.lock().is_empty(), "it was installed");
}

#[tokio::test(start_paused = true)]
async fn the_log_is_bounded_in_bytes_while_a_slow_member_goes_on_answering() {
    let cluster = forgetful(3).await;
    let leader = cluster.leader().await;
    let slow = cluster.follower().await;
    cluster.assert_alike().await;
    cluster.wire.narrow_log(cluster.nodes[slow].id, 10_000);
    let value = "x".repeat(1000);
    // Write 100 KB per second, while the log retains 20 KB and the state is flushed every 2 KB.
    for number in 0..500 {
        cluster.put(leader, &format!("key{}", number % 10), &value).await.expect("accepted");
        passes(Duration::from_millis(10)).await;
        let metrics = cluster.consensus(leader).metrics();
        let kept = metrics.last_log_index - metrics.cut_index;
        assert!(kept < 300, "{kept} entries are kept after {number} writes");
    }
    assert!(!cluster.nodes[slow].heard.installs.lock().is_empty(), "a snapshot was installed");
    cluster.wire.narrow_log(cluster.nodes[slow].id, u64::MAX);
    cluster.assert_alike().await;
}

#[tokio::test(start_paused = true)]
async fn a_broken_snapshot_goes_on_although_the_state_went_on() {
    let (mut cluster, leader, behind) = one_far_behind().await;
    cluster.wire.break_after_pieces(2);
    cluster.start(behind).await.expect("the member starts again");
    eventually("a broken transfer", || cluster.wire.sent().first().copied()).await;
    // Overwrite the large values, so that every file of the current state differs from the
    // snapshot.
    for number in 0..5 {
        cluster.put(leader, &format!("large{number}"), "small").await.expect("accepted");
    }
    cluster.assert_alike().await;
    let sent = cluster.wire.sent();
    let [first, second] = sent[..] else { panic!("one broken transfer and one whole: {sent:?}") };
    assert_eq!(first.bytes + second.bytes, second.total, "nothing was sent twice: {sent:?}");
}
