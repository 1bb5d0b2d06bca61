//! Tests that members with high network latency or slow disks keep their leader as long as it is
//! alive.

use std::time::Duration;

use engram_raft::Timing;
use tokio::time::Instant;

use crate::cluster::{TestCluster, sleep_virtual};

const fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

/// Starts three members with the given network latency and waits for a stable leader.
async fn start_with_latency(timing: Timing, least: Duration, jitter: Duration) -> TestCluster {
    let mut cluster = TestCluster::new(3);
    for node in &mut cluster.nodes {
        node.config.timing = timing;
    }
    settled(cluster, least, jitter).await
}

async fn settled(mut cluster: TestCluster, least: Duration, jitter: Duration) -> TestCluster {
    cluster.wire.set_latency(least, jitter);
    cluster.start_all().await;
    cluster.leader().await;
    sleep_virtual(ms(2000)).await;
    cluster
}

/// Asserts that all members keep the same leader and term during 30 idle seconds, and then during
/// 30 seconds with a put every 0.8 s.
async fn assert_leader_is_stable(cluster: &TestCluster) {
    let leader = cluster.leader().await;
    let first = cluster.consensus(leader).leadership();
    let unchanged = |when: &str| {
        for number in cluster.running() {
            let now = cluster.consensus(number).leadership();
            assert_eq!((now.leader, now.term), (first.leader, first.term), "{number}, {when}");
        }
    };
    for _ in 0..600 {
        sleep_virtual(ms(50)).await;
        unchanged("at rest");
    }
    for round in 0..38 {
        let began = Instant::now();
        cluster.put(round % 3, "key", "value").await.expect("accepted");
        unchanged("after a write");
        sleep_virtual(ms(800).saturating_sub(began.elapsed())).await;
        unchanged("under writes");
    }
}

#[tokio::test(start_paused = true)]
async fn members_60_ms_apart_keep_one_leader_with_the_default_timers() {
    let cluster = start_with_latency(Timing::default(), ms(60), ms(0)).await;
    assert_leader_is_stable(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn leader_is_stable_with_timers_tuned_for_a_150_ms_round_trip() {
    let timing = Timing { heartbeat_ms: 150, election_ms: 1500 };
    let cluster = start_with_latency(timing, ms(55), ms(40)).await;
    assert_leader_is_stable(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn members_whose_syncs_take_300_ms_keep_one_leader() {
    let mut cluster = TestCluster::new(3);
    for node in &mut cluster.nodes {
        node.sync_takes = ms(300);
    }
    let cluster = settled(cluster, ms(60), ms(20)).await;
    assert_leader_is_stable(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn dead_leader_is_replaced_within_two_election_timeouts_at_any_latency() {
    for distance in [ms(0), ms(60)] {
        let mut cluster = start_with_latency(Timing::default(), distance, distance / 4).await;
        for _ in 0..10 {
            let leader = cluster.leader().await;
            cluster.kill(leader).await;
            let died = Instant::now();
            cluster.leader().await;
            // Allow two election timeouts, plus the latency of a pre-vote, a vote and the first
            // heartbeats.
            let most = ms(2000) + 8 * distance;
            assert!(died.elapsed() <= most, "{:?} at {distance:?}", died.elapsed());
            cluster.start(leader).await.expect("the member starts again");
            sleep_virtual(ms(2000)).await;
        }
    }
}
