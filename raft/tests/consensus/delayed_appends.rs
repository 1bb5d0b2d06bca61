//! Tests a snapshot that races with a delayed append of the same and later entries. Each test
//! delivers the append at every point at which the snapshot's handler waits.

use std::pin::Pin;
use std::time::Duration;

use futures::future::maybe_done;
use futures::{FutureExt as _, StreamExt as _, stream};
use raft_proto::peer::{self, snapshot_chunk::Part};

use crate::cluster::{TestCluster, eventually, get, sleep_virtual};
use crate::snapshots::{start_with_short_log, write_until_purged};

/// The time in which a member's tasks do all work that needs no sync.
const STEP: Duration = Duration::from_millis(1);
/// The duration of a sync on the lagging member, which is longer than all steps together.
const SYNC: Duration = Duration::from_millis(50);
/// A number of steps after which the snapshot's handler has finished.
const STEPS_MAX: usize = 6;

/// An isolated member that lags behind, and the leader's messages that have not reached it yet.
struct Race {
    cluster: TestCluster,
    behind: usize,
    snapshot: Vec<peer::SnapshotChunk>,
    /// The number of log entries that the snapshot covers.
    snapshot_entries: u64,
    /// An append of all entries that the member lacks, which commits none of them.
    append: peer::AppendRequest,
}

impl Race {
    async fn prepare() -> Self {
        let mut cluster = start_with_short_log(3).await;
        let (leader, behind) = (cluster.leader().await, cluster.follower().await);
        cluster.put(leader, "before", "value").await.expect("accepted");
        sleep_virtual(SYNC).await;
        let seen = cluster.consensus(behind).metrics().last_log_index;
        cluster.kill(behind).await;
        cluster.wire.start_recording();
        write_until_purged(&cluster, leader, seen + 10).await;
        cluster.start(behind).await.expect("the member starts again");
        eventually("a snapshot", || cluster.wire.recording().snapshot.pop()).await;
        cluster.put(leader, "after", "value").await.expect("accepted");
        // The restart makes the member forget the commit position that heartbeats have brought.
        cluster.kill(behind).await;
        cluster.isolate(behind);
        cluster.nodes[behind].sync_takes = SYNC;
        cluster.start(behind).await.expect("the member starts again");
        let recording = cluster.wire.recording();
        let Some(Part::Begin(begin)) = recording.snapshot[0].part.clone() else {
            panic!("a snapshot starts with its header")
        };
        let last = begin.last_log_id.expect("the state is not empty");
        let append = peer::AppendRequest {
            header: begin.header,
            vote: begin.vote,
            prev_log_id: Some(peer::LogId { term: last.term, index: seen - 1 }),
            entries: recording.entries.into_values().filter(|entry| entry.index >= seen).collect(),
            ..Default::default()
        };
        let (snapshot, snapshot_entries) = (recording.snapshot, last.index + 1);
        Self { cluster, behind, snapshot, snapshot_entries, append }
    }

    /// Polls the snapshot's handler `steps` times, delivers the append, and returns as soon as the
    /// member has acknowledged the snapshot.
    async fn run(&self, steps: usize) {
        let handler = self.cluster.consensus(self.behind).peer_handler();
        let mut install = maybe_done(handler.snapshot(stream::iter(self.snapshot.clone()).boxed()));
        let mut is_finished = false;
        for _ in 0..steps {
            is_finished = (&mut install).now_or_never().is_some();
            sleep_virtual(STEP).await;
        }
        assert!(
            is_finished || steps < STEPS_MAX,
            "the handler waits at more points than are tried"
        );
        let responses = handler.append(stream::iter([self.append.clone()]).boxed()).await;
        let _responses = responses.expect("the append is accepted");
        sleep_virtual(STEP).await;
        (&mut install).await;
        let response = Pin::new(&mut install).take_output().expect("the handler has finished");
        assert_eq!(response.expect("the snapshot is accepted").vote, self.append.vote);
    }
}

#[tokio::test(start_paused = true)]
async fn acknowledged_snapshot_survives_a_crash_whenever_a_delayed_append_arrives() {
    for steps in 0..=STEPS_MAX {
        let mut race = Race::prepare().await;
        race.run(steps).await;
        race.cluster.kill(race.behind).await;
        race.cluster.start(race.behind).await.expect("the member starts again");
        let kept = race.cluster.consensus(race.behind).metrics().last_log_index;
        let acknowledged = race.snapshot_entries;
        assert!(kept >= acknowledged, "after {steps} steps: {kept} of {acknowledged} entries");
    }
}

#[tokio::test(start_paused = true)]
async fn entries_after_a_snapshot_are_applied_whenever_their_delayed_append_arrives() {
    for steps in 0..=STEPS_MAX {
        let race = Race::prepare().await;
        race.run(steps).await;
        let last = race.append.entries.last();
        let last = last.map(|entry| peer::LogId { term: entry.term, index: entry.index });
        let heartbeat = peer::AppendRequest {
            prev_log_id: last,
            entries: Vec::new(),
            leader_commit: last,
            ..race.append.clone()
        };
        let handler = race.cluster.consensus(race.behind).peer_handler();
        handler.heartbeat(heartbeat).await.expect("the heartbeat is accepted");
        eventually("last entry", || get(race.cluster.reader(race.behind), "after")).await;
    }
}
