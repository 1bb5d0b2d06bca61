//! Partitions in which members can call each other in one direction only.

use std::time::Duration;

use tokio::time::Instant;

use crate::cluster::{TestCluster, eventually, sleep_virtual};

const ELECTION: Duration = Duration::from_secs(1);

/// Returns the leader and the followers.
async fn roles(cluster: &TestCluster) -> (usize, Vec<usize>) {
    let leader = cluster.leader().await;
    (leader, cluster.running().filter(|member| *member != leader).collect())
}

fn block_calls(cluster: &TestCluster, callers: &[usize], to: usize) {
    for from in callers {
        cluster.network.block_calls(cluster.nodes[*from].id, cluster.nodes[to].id);
    }
}

/// Asserts that `members` serve within five election timeouts, and then keep their leader.
async fn assert_serving(cluster: &TestCluster, members: &[usize]) {
    let began = Instant::now();
    for member in members {
        cluster.put(*member, "key", "value").await.expect("the write is accepted");
        assert_eq!(cluster.get(*member, "key").await.as_deref(), Some("value"));
    }
    assert!(began.elapsed() <= 5 * ELECTION, "{:?}", began.elapsed());
    let leadership = cluster.consensus(members[0]).leadership();
    sleep_virtual(20 * ELECTION).await;
    assert_eq!(cluster.consensus(members[0]).leadership(), leadership);
}

#[tokio::test(start_paused = true)]
async fn the_followers_serve_when_the_leaders_peer_port_is_closed() {
    for size in [3, 5] {
        let cluster = TestCluster::settled(size).await;
        let (leader, followers) = roles(&cluster).await;
        block_calls(&cluster, &followers, leader);
        assert_serving(&cluster, &followers).await;
        cluster.network.restore_all_links();
        cluster.assert_consistent().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_majority_serves_when_the_leader_is_left_with_a_minority() {
    let mut cluster = TestCluster::settled(5).await;
    let (leader, followers) = roles(&cluster).await;
    cluster.kill(followers[3]).await;
    block_calls(&cluster, &followers[..2], leader);
    assert_serving(&cluster, &followers[..3]).await;
}

#[tokio::test(start_paused = true)]
async fn followers_serve_when_neither_can_call_the_leader_and_it_reaches_only_one() {
    let cluster = TestCluster::settled(3).await;
    let (leader, followers) = roles(&cluster).await;
    block_calls(&cluster, &followers, leader);
    block_calls(&cluster, &[leader], followers[0]);
    assert_serving(&cluster, &followers).await;
}

#[tokio::test(start_paused = true)]
async fn the_leader_stays_when_one_follower_cannot_call_it() {
    let mut cluster = TestCluster::settled(3).await;
    let (leader, followers) = roles(&cluster).await;
    let before = cluster.consensus(leader).leadership();
    block_calls(&cluster, &followers[..1], leader);
    assert_serving(&cluster, &[leader, followers[1]]).await;
    // Kill the follower that can call the leader. The remaining follower could not win an election,
    // so the leader must stay.
    cluster.kill(followers[1]).await;
    assert_serving(&cluster, &[leader]).await;
    assert_eq!(cluster.consensus(leader).leadership(), before);
}

#[tokio::test(start_paused = true)]
async fn the_leader_stays_when_its_port_is_closed_for_a_moment() {
    let cluster = TestCluster::settled(3).await;
    let (leader, followers) = roles(&cluster).await;
    let before = cluster.consensus(leader).leadership();
    for _ in 0..10 {
        block_calls(&cluster, &followers, leader);
        sleep_virtual(ELECTION).await;
        cluster.network.restore_all_links();
        sleep_virtual(ELECTION).await;
    }
    assert_eq!(cluster.consensus(leader).leadership(), before);
}

#[tokio::test(start_paused = true)]
async fn the_followers_serve_when_the_leader_cannot_call_them() {
    let cluster = TestCluster::settled(3).await;
    let (leader, followers) = roles(&cluster).await;
    for follower in &followers {
        block_calls(&cluster, &[leader], *follower);
    }
    let leads = |member: &&usize| cluster.consensus(**member).leadership().is_leader;
    eventually("another leader", || followers.iter().find(leads)).await;
    assert_serving(&cluster, &followers).await;
}

#[tokio::test(start_paused = true)]
async fn the_leader_stays_when_forwarded_writes_are_slow_but_succeed() {
    let cluster = TestCluster::settled(3).await;
    let (leader, followers) = roles(&cluster).await;
    let before = cluster.consensus(leader).leadership();
    cluster.wire.delay_requests(cluster.nodes[leader].id, 4 * ELECTION);
    for follower in followers.repeat(4) {
        cluster.put(follower, "key", "value").await.expect("the write is accepted");
    }
    assert_eq!(cluster.consensus(leader).leadership(), before);
}

#[tokio::test(start_paused = true)]
async fn the_followers_serve_again_when_only_their_forwarded_writes_get_lost() {
    let cluster = TestCluster::settled(3).await;
    let (leader, followers) = roles(&cluster).await;
    cluster.wire.delay_requests(cluster.nodes[leader].id, 1000 * ELECTION);
    // Wait long enough for two probes of the leader to hit the request timeout.
    sleep_virtual(15 * ELECTION).await;
    assert_serving(&cluster, &followers).await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_falls_silent_repeatedly_is_replaced_whatever_timeouts_were_drawn() {
    let mut cluster = TestCluster::new(3);
    // This member's lease outlasts the isolation, so the test alone decides when it is silent.
    cluster.nodes[0].config.timing.election_ms = 3_000;
    cluster.start_all().await;
    // With only one candidate, about every second round draws a timeout that outlasts the silence.
    cluster.consensus(2).set_unfit_to_lead(true);
    for round in 0..10 {
        sleep_virtual(3 * ELECTION).await;
        let leader = cluster.leader().await;
        if leader != 0 {
            cluster.consensus(leader).transfer_leader(Some(cluster.nodes[0].id)).await.unwrap();
        }
        for _ in 0..2 {
            sleep_virtual(2 * ELECTION).await;
            cluster.isolate(0);
            sleep_virtual(Duration::from_millis(1_420)).await;
            cluster.network.restore_all_links();
        }
        sleep_virtual(ELECTION).await;
        assert_ne!(cluster.leader().await, 0, "round {round}");
    }
}
