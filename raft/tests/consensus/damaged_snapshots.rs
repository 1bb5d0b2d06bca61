//! Tests that a damaged snapshot replaces nothing, and that only a damaged member is blamed for it.

use std::ops::ControlFlow;
use std::time::Duration;

use engram_raft::DiskBudget;
use engram_raft::PeerError;
use futures::{StreamExt as _, stream};
use raft_proto::log::{Command, StateMachineVersion, command};
use raft_proto::peer::snapshot_chunk::Part;
use store::engine::{Direction, Engine as _, Space, WriteBatch};

use crate::cluster::{TestCluster, eventually, get, sleep_virtual};
use crate::snapshots::{start_with_short_log, write_until_purged};

/// A cluster with a stopped member that needs a snapshot.
struct Lagging {
    cluster: TestCluster,
    leader: usize,
    behind: usize,
}

impl Lagging {
    /// Prepares a cluster whose members are known to verify the snapshots that they receive.
    async fn prepare() -> Self {
        let cluster = start_with_short_log(3).await;
        let version = store::limits::IDENTITY_VERSION;
        let raise = command::Request::StateMachineVersion(StateMachineVersion { version });
        let leader = cluster.consensus(cluster.leader().await);
        leader.propose(Command { header: None, request: Some(raise) }).await.expect("accepted");
        Self::leave_one_behind(cluster).await
    }

    async fn leave_one_behind(mut cluster: TestCluster) -> Self {
        let (leader, behind) = (cluster.leader().await, cluster.follower().await);
        cluster.put(leader, "before", "value").await.expect("accepted");
        cluster.assert_consistent().await;
        let seen = cluster.consensus(behind).metrics().last_log_index;
        cluster.nodes[behind].engines.current().flush().expect("flushed");
        cluster.stop(behind).await;
        write_until_purged(&cluster, leader, seen + 10).await;
        Self { cluster, leader, behind }
    }

    /// Replaces the leader's oldest history row, or removes it.
    fn damage_leader(&self, row: Option<&'static [u8]>) {
        let engine = self.cluster.nodes[self.leader].engines.current();
        let mut batch = WriteBatch::new();
        let change_first = &mut |name: &[u8], _: &[u8]| {
            match row {
                Some(row) => batch.put(Space::KeyValues, name.to_vec(), row),
                None => batch.delete(Space::KeyValues, name.to_vec()),
            }
            ControlFlow::Break(())
        };
        engine.scan(Space::KeyValues, &[], None, Direction::Ascending, change_first).expect("read");
        engine.write(batch).expect("written");
    }

    async fn start_lagging_member(&mut self) {
        self.cluster.start(self.behind).await.expect("the member starts again");
    }

    fn assert_nothing_was_installed(&self) {
        assert!(self.cluster.nodes[self.behind].published.installs.lock().is_empty());
        assert_eq!(get(self.cluster.reader(self.behind), "before").as_deref(), Some("value"));
    }
}

#[tokio::test(start_paused = true)]
async fn member_keeps_its_state_and_catches_up_from_a_sound_member_after_a_damaged_snapshot() {
    for row in [Some(&b"\xff\xff"[..]), None] {
        let mut lagging = Lagging::prepare().await;
        lagging.damage_leader(row);
        lagging.start_lagging_member().await;
        sleep_virtual(Duration::from_secs(5)).await;
        assert!(!lagging.cluster.wire.sent().is_empty());
        lagging.assert_nothing_was_installed();
        let Lagging { mut cluster, leader, behind } = lagging;
        cluster.stop(behind).await;
        cluster.start(behind).await.expect("its stored state is sound too");
        // The server does this for a member that has recorded damage.
        cluster.consensus(leader).set_unfit_to_lead(true);
        eventually("a snapshot", || get(cluster.reader(behind), "key0")).await;
        assert_eq!(cluster.get(behind, "before").await.as_deref(), Some("value"));
        assert_eq!(cluster.reader(behind).damage(), None);
    }
}

#[tokio::test(start_paused = true)]
async fn sender_of_a_rejected_snapshot_finds_its_damage_and_does_not_send_it_again() {
    let mut lagging = Lagging::prepare().await;
    lagging.damage_leader(Some(b"\xff\xff"));
    lagging.start_lagging_member().await;
    let Lagging { cluster, leader, .. } = lagging;
    eventually("damage", || cluster.reader(leader).damage()).await;
    sleep_virtual(Duration::from_secs(5)).await;
    assert_eq!(cluster.wire.sent().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn sound_sender_is_not_blamed_when_a_faulty_member_rejects_its_snapshots() {
    let mut lagging = Lagging::prepare().await;
    lagging.cluster.wire.report_snapshots_as_damaged(3);
    lagging.start_lagging_member().await;
    let Lagging { cluster, leader, .. } = lagging;
    let term = cluster.consensus(leader).leadership().term;
    cluster.assert_consistent().await;
    assert!(cluster.wire.snapshot_calls() >= 8, "four offers and four transfers");
    assert_eq!(cluster.reader(leader).damage(), None);
    assert_eq!(cluster.consensus(leader).leadership().term, term);
}

#[tokio::test(start_paused = true)]
async fn damaged_snapshot_is_not_sent_while_members_may_run_an_earlier_release() {
    let mut cluster = TestCluster::new(3);
    cluster.wire.emulate_first_release(true);
    for node in &mut cluster.nodes {
        node.config.retention.flush_bytes = 2000;
        node.config.retention.keep_entries = 5;
    }
    cluster.start_all().await;
    let mut lagging = Lagging::leave_one_behind(cluster).await;
    lagging.damage_leader(Some(b"\xff\xff"));
    lagging.start_lagging_member().await;
    eventually("damage", || lagging.cluster.reader(lagging.leader).damage()).await;
    sleep_virtual(Duration::from_secs(5)).await;
    assert_eq!(lagging.cluster.wire.snapshot_calls(), 0);
    lagging.assert_nothing_was_installed();
}

#[tokio::test(start_paused = true)]
async fn snapshot_that_differs_from_its_announcement_is_rejected() {
    let mut lagging = Lagging::prepare().await;
    lagging.cluster.wire.start_recording();
    lagging.start_lagging_member().await;
    let cluster = &lagging.cluster;
    eventually("a snapshot", || cluster.wire.recording().snapshot.pop()).await;
    for alters_checksum in [true, false] {
        let mut chunks = cluster.wire.recording().snapshot;
        let Some(Part::Begin(begin)) = &mut chunks[0].part else { panic!("no header") };
        if alters_checksum {
            begin.files[0].crc32c ^= 1;
        } else {
            begin.last_log_id.as_mut().expect("the state is not empty").index += 1;
        }
        let handler = cluster.consensus(lagging.behind).peer_handler();
        let response = handler.snapshot(stream::iter(chunks).boxed()).await;
        assert!(matches!(response, Err(PeerError::Damaged(_))), "{response:?}");
        lagging.assert_nothing_was_installed();
    }
}

#[tokio::test(start_paused = true)]
async fn leader_keeps_no_checkpoint_for_a_member_without_space_for_it() {
    let mut lagging = Lagging::prepare().await;
    lagging.start_lagging_member().await;
    let Lagging { cluster, leader, behind } = &lagging;
    let full = DiskBudget { growth_bytes: 0, follow_bytes: 0, reserve_bytes: 0 };
    cluster.consensus(*behind).set_disk_budget(full);
    sleep_virtual(Duration::from_secs(10)).await;
    let flushed =
        || cluster.nodes[*leader].engines.current().persisted(Space::Meta, b"state").expect("read");
    let before = flushed().expect("a flushed state");
    cluster.put(*leader, "key", "value").await.expect("accepted");
    sleep_virtual(Duration::from_secs(10)).await;
    assert_eq!(flushed(), Some(before), "an offer has flushed the state");
    for _ in 0..100 {
        cluster.put(*leader, "key", "value").await.expect("accepted");
    }
    sleep_virtual(Duration::from_secs(60)).await;
    lagging.assert_nothing_was_installed();
    // A checkpoint keeps the log that follows it, as well as its files.
    let metrics = cluster.consensus(*leader).metrics();
    assert!(metrics.last_log_index - metrics.cut_index < 10, "{metrics:?}");
    cluster.consensus(*behind).set_disk_budget(DiskBudget::UNLIMITED);
    cluster.assert_consistent().await;
}
