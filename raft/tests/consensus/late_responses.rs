//! A response that arrives after a change of leader must not be credited to a newer request.

use std::time::Duration;

use proto::etcdserverpb::{RangeRequest, RangeResponse};
use store::Reader;
use tokio::time::timeout;

use crate::cluster::{TestCluster, eventually, get, put, sleep_virtual};

const STEP: Duration = Duration::from_millis(10);

/// Returns how often `key` was written.
fn version(reader: &Reader, key: &str) -> i64 {
    use prost::Message as _;
    let request = RangeRequest { key: key.to_owned().into(), ..Default::default() };
    let bytes = reader.range(&request).expect("the read is served").encode_to_vec();
    let response = RangeResponse::decode(&bytes[..]).expect("a valid response");
    response.kvs.first().map_or(0, |kv| kv.version)
}

/// Waits until a member other than `old` leads, and returns it.
async fn successor_of(cluster: &TestCluster, old: usize) -> usize {
    let leads =
        |number: &usize| *number != old && cluster.consensus(*number).leadership().is_leader;
    eventually("a new leader", || cluster.running().find(leads)).await
}

/// The deposed leader's batcher waits for a slow disk, so the put is still in its queue when that
/// member has forwarded the put again.
#[tokio::test(start_paused = true)]
async fn put_that_waited_in_the_queue_of_a_deposed_leader_takes_effect_once() {
    let (mut cluster, old) = (TestCluster::new(3), 0);
    cluster.nodes[old].sync_takes = 30 * STEP;
    cluster.nodes[old].config.log_limits.unsynced_bytes_max = 1;
    cluster.wire.gate_append_streams();
    cluster.start_all().await;
    let first = cluster.leader().await;
    let moved = cluster.consensus(first).transfer_leader(Some(cluster.nodes[old].id)).await;
    moved.expect("the leadership moves");
    cluster.put(old, "before", "value").await.expect("accepted");

    // Two batches reach the followers but stay uncommitted, so the third put stays in the queue.
    sleep_virtual(70 * STEP).await;
    for follower in &cluster.nodes[1..] {
        cluster.wire.gate_to(follower.id).hold();
    }
    let mut puts = Vec::new();
    for key in ["first", "second", "queued"] {
        let consensus = cluster.consensus(old).clone();
        puts.push((key, tokio::spawn(async move { consensus.propose(put(key, "value")).await })));
        sleep_virtual(70 * STEP).await;
    }
    cluster.isolate(old);
    let new = successor_of(&cluster, old).await;
    cluster.wire.delay_requests(cluster.nodes[new].id, 100 * STEP);
    cluster.network.restore_all_links();

    sleep_virtual(Duration::from_secs(8)).await;
    cluster.assert_consistent().await;
    for (key, result) in puts {
        result.await.expect("no panic").expect("accepted");
        assert_eq!(version(cluster.reader(new), key), 1, "{key}");
    }
}

/// Releases old acknowledgements to an isolated leader while it is asked for a linearizable read.
/// The `fillers` decide how full the window of appends to one follower is.
async fn read_from_a_deposed_leader(fillers: usize) {
    let mut cluster = TestCluster::new(3);
    cluster.wire.gate_append_streams();
    cluster.start_all().await;
    let old = cluster.leader().await;
    cluster.put(old, "key", "old").await.expect("accepted");
    sleep_virtual(STEP).await;
    let [near, far] = [1, 2].map(|step| cluster.wire.gate_to(cluster.nodes[(old + step) % 3].id));

    far.hold();
    for _ in 0..fillers {
        cluster.put(old, "filler", "value").await.expect("accepted");
        sleep_virtual(STEP).await;
    }
    near.hold();
    for key in ["a", "b"] {
        let consensus = cluster.consensus(old).clone();
        tokio::spawn(async move { consensus.propose(put(key, "value")).await });
        sleep_virtual(STEP).await;
    }
    cluster.isolate(old);
    let new = successor_of(&cluster, old).await;
    cluster.put(new, "key", "new").await.expect("accepted");

    let release = async {
        for (gate, count) in [(&near, 1), (&near, 1), (&far, 10), (&far, 100)] {
            gate.release(count);
            sleep_virtual(15 * STEP).await;
        }
    };
    let read = timeout(100 * STEP, cluster.consensus(old).read_index());
    let (confirmed, ()) = tokio::join!(read, release);
    let value = get(cluster.reader(old), "key");
    assert!(!matches!(confirmed, Ok(Ok(()))), "{fillers} fillers: the read returned {value:?}");
}

#[tokio::test(start_paused = true)]
async fn deposed_leader_confirms_no_read_with_acknowledgements_from_before_it() {
    for fillers in 30..=32 {
        read_from_a_deposed_leader(fillers).await;
    }
}
