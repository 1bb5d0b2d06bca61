//! Tests the compression of batches, and counts the flushes of a quiet member.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use engram_raft::tasks::{SCHEDULER, Scheduler, ThreadStep};
use engram_raft::types::{Payload, entry_from_message};
use engram_raft::{DiskBudget, PipelineLimits};
use futures::future::BoxFuture;
use prost::Message as _;
use proto::etcdserverpb::CompactionRequest;
use raft_proto::log;
use store::engine::{Engine as _, Space, WriteBatch};
use store::limits::COMPRESSION_VERSION;

use crate::cluster::{TestCluster, eventually, sleep_virtual};

fn create_cluster() -> TestCluster {
    let mut cluster = TestCluster::new(3);
    cluster.nodes.iter_mut().for_each(|node| node.config.pipeline = PipelineLimits::DEFAULT);
    cluster
}

async fn wait_for_upgrade(cluster: &TestCluster) {
    let is_upgraded = |it| cluster.reader(it).state_machine_version() >= COMPRESSION_VERSION;
    eventually("the upgrade", || cluster.running().all(is_upgraded).then_some(())).await;
}

/// Puts a value, and returns the size of the largest entry that was replicated meanwhile.
async fn replicate(cluster: &TestCluster, value: &str) -> usize {
    cluster.wire.start_recording();
    cluster.put(cluster.leader().await, "key", value).await.expect("accepted");
    cluster.wire.recording().entries.values().map(log::Entry::encoded_len).max().expect("an entry")
}

#[tokio::test(start_paused = true)]
async fn batches_are_compressed_once_all_members_support_it_and_survive_a_crash() {
    let mut cluster = create_cluster();
    cluster.wire.emulate_previous_release(true);
    cluster.start_all().await;
    sleep_virtual(Duration::from_secs(30)).await;
    assert!(replicate(&cluster, &"old ".repeat(2000)).await > 8000);

    cluster.wire.emulate_previous_release(false);
    wait_for_upgrade(&cluster).await;
    let value = "new ".repeat(2000);
    assert!(replicate(&cluster, &value).await < 200);
    for number in 0..3 {
        cluster.kill(number).await;
    }
    cluster.start_all().await;
    assert_eq!(cluster.get(cluster.leader().await, "key").await, Some(value));
    assert!(replicate(&cluster, &"v".repeat(3 << 20)).await > 3 << 20, "too large to compress");
    cluster.assert_consistent().await;
}

#[tokio::test(start_paused = true)]
async fn follower_charges_a_compressed_batch_to_its_disk_with_the_full_size() {
    let mut cluster = create_cluster();
    cluster.start_all().await;
    wait_for_upgrade(&cluster).await;
    let follower = cluster.consensus(cluster.follower().await);
    follower.set_disk_budget(DiskBudget {
        growth_bytes: 0,
        follow_bytes: 50_000,
        reserve_bytes: 0,
    });
    assert!(replicate(&cluster, &"v".repeat(100_000)).await < 1000);
    eventually("a pause", || follower.shortage().is_paused.then_some(())).await;
}

#[test]
fn compressed_batch_has_a_stable_encoding_and_any_other_size_is_rejected() {
    // The block has the literals 8 and 4, repeats them nine times, and ends with six literals.
    let stored = b"\x3a\x10\x08\x1a\x12\x0c\x2e\x08\x04\x02\x00\x60\x08\x04\x08\x04\x08\x04";
    let entry = log::Entry::decode(&stored[..]).expect("an entry");
    let Some(log::entry::Payload::CompressedBatch(batch)) = entry.payload else {
        panic!("{entry:?}");
    };
    let read_version = |plain_bytes| {
        let batch = log::CompressedBatch { plain_bytes, ..batch.clone() };
        let payload = Some(log::entry::Payload::CompressedBatch(batch));
        match entry_from_message(log::Entry { term: 1, index: 1, payload })?.payload {
            Payload::Normal(batch) => Some(batch.take().ok()?.state_machine_version),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(read_version(batch.plain_bytes), Some(4));
    assert_eq!([0, 12, 24, 28, u32::MAX].map(read_version), [None; 5]);
}

#[tokio::test(start_paused = true)]
async fn member_flushes_every_ten_minutes_unless_it_is_busy_or_short_of_space() {
    for (bytes, is_disk_low, minutes, expected) in
        [(500, false, 11, 1..=1), (500, true, 2, 3..=4), (600_000, false, 2, 3..=4)]
    {
        let cluster = TestCluster::started(1).await;
        cluster.consensus(0).set_disk_low(is_disk_low);
        let mut flushed = BTreeSet::new();
        for _ in 0..6 * minutes {
            cluster.put(0, "key", &"v".repeat(bytes)).await.expect("accepted");
            sleep_virtual(Duration::from_secs(10)).await;
            flushed.insert(cluster.consensus(0).metrics().flushed_index);
        }
        assert!(expected.contains(&(flushed.len() - 1)), "{bytes}, {is_disk_low}: {flushed:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn engine_saves_space_while_no_second_copy_of_the_state_fits_on_the_disk() {
    let cluster = TestCluster::started(1).await;
    cluster.put(0, "key", &"v".repeat(4 << 20)).await.expect("accepted");
    for (growth_bytes, expected) in [(3 << 20, true), (5 << 20, false)] {
        cluster.consensus(0).set_disk_budget(DiskBudget { growth_bytes, ..DiskBudget::UNLIMITED });
        let has_changed = || cluster.nodes[0].engines.current().saves_space() == expected;
        eventually("the other mode", || has_changed().then_some(())).await;
    }
}

#[tokio::test(start_paused = true)]
async fn idle_member_flushes_the_rest_of_a_compaction_that_a_flush_has_overtaken() {
    let cluster = TestCluster::started(1).await;
    for _ in 0..2000 {
        cluster.put(0, "key", &"v".repeat(10_000)).await.expect("accepted");
    }
    sleep_virtual(Duration::from_secs(700)).await;
    let compaction = CompactionRequest { revision: 2000, physical: false };
    let request = Some(log::command::Request::Compaction(compaction));
    cluster.consensus(0).propose(log::Command { header: None, request }).await.expect("accepted");
    let (member, engine) = (cluster.consensus(0), cluster.nodes[0].engines.current());
    let read_end = || engine.persisted(Space::Meta, b"compaction").expect("reads");
    let before = (member.metrics().flushed_index, read_end());
    eventually("a flush", || (member.metrics().flushed_index > before.0).then_some(())).await;
    assert_eq!(read_end(), before.1, "the flush has overtaken the compaction");
    eventually("another flush", || (read_end() != before.1).then_some(())).await;
}

#[tokio::test(start_paused = true)]
async fn idle_member_flushes_only_while_it_needs_the_space_of_deleted_rows() {
    let cluster = TestCluster::started(1).await;
    sleep_virtual(Duration::from_secs(700)).await;
    let engine = cluster.nodes[0].engines.current();
    let mut batch = WriteBatch::new();
    batch.put(Space::Meta, b"marker".to_vec(), vec![1]);
    engine.write(batch).expect("writes");
    for is_disk_low in [false, true] {
        cluster.consensus(0).set_disk_low(is_disk_low);
        sleep_virtual(Duration::from_secs(700)).await;
        assert_eq!(engine.persisted(Space::Meta, b"marker").expect("reads").is_some(), is_disk_low);
    }
}

#[tokio::test(start_paused = true)]
async fn full_member_flushes_once_after_a_restart_to_remove_compacted_rows() {
    let mut cluster = TestCluster::started(1).await;
    cluster.put(0, "key", "v").await.expect("accepted");
    let compaction = CompactionRequest { revision: 2, physical: false };
    let request = Some(log::command::Request::Compaction(compaction));
    cluster.consensus(0).propose(log::Command { header: None, request }).await.expect("accepted");
    cluster.stop(0).await;
    cluster.start(0).await.expect("starts");
    let full = DiskBudget { growth_bytes: 0, follow_bytes: 0, ..DiskBudget::UNLIMITED };
    cluster.consensus(0).set_disk_budget(full);
    let engine = cluster.nodes[0].engines.current();
    for (marker, is_flushed) in [(b"one", true), (b"two", false)] {
        let mut batch = WriteBatch::new();
        batch.put(Space::Meta, marker.to_vec(), vec![1]);
        engine.write(batch).expect("writes");
        sleep_virtual(Duration::from_secs(700)).await;
        assert_eq!(engine.persisted(Space::Meta, marker).expect("reads").is_some(), is_flushed);
    }
}

/// While the flag is set, blocking work runs after five seconds, and returns after five more.
struct SlowDisk(AtomicBool);

impl Scheduler for SlowDisk {
    fn adopt(self: Arc<Self>, task: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        Box::pin(SCHEDULER.scope(self as Arc<dyn Scheduler>, task))
    }

    fn delay(&self, step: ThreadStep) -> Option<Duration> {
        let is_slow = step == ThreadStep::Blocking && self.0.load(Ordering::Relaxed);
        is_slow.then_some(Duration::from_secs(10))
    }
}

#[tokio::test(start_paused = true)]
async fn idle_member_repeats_a_flush_that_was_requested_during_another() {
    let mut cluster = TestCluster::new(1);
    cluster.nodes[0].config.retention.flush_bytes = 1000;
    let disk = Arc::new(SlowDisk(AtomicBool::new(false)));
    SCHEDULER.scope(Arc::clone(&disk) as Arc<dyn Scheduler>, cluster.start_all()).await;
    sleep_virtual(Duration::from_secs(700)).await;
    let (member, engine) = (cluster.consensus(0), cluster.nodes[0].engines.current());
    let read_state = || engine.persisted(Space::Meta, b"state").expect("reads");
    let before = (member.metrics().flushed_index, read_state());

    disk.0.store(true, Ordering::Relaxed);
    cluster.put(0, "first", &"v".repeat(2000)).await.expect("accepted");
    eventually("a flush", || (read_state() != before.1).then_some(())).await;
    disk.0.store(false, Ordering::Relaxed);
    cluster.put(0, "second", &"v".repeat(2000)).await.expect("accepted");
    sleep_virtual(Duration::from_secs(1)).await;
    assert_eq!(member.metrics().flushed_index, before.0, "the first flush has not returned");

    let applied_index = member.metrics().applied_index;
    sleep_virtual(Duration::from_secs(40)).await;
    assert_eq!(member.metrics().flushed_index, applied_index);
}
