//! Leadership transfers, and members that are unfit to lead.

use std::time::Duration;

use engram_raft::{DiskWaits, TransferError};
use tokio::time::Instant;

use crate::cluster::{TestCluster, eventually, put, sleep_virtual};

const ELECTION: Duration = Duration::from_secs(1);

/// Asserts that a transfer to `target` fails, and that the leader serves throughout.
async fn assert_transfer_fails_harmlessly(cluster: &TestCluster, leader: usize, target: usize) {
    let consensus = cluster.consensus(leader).clone();
    let (before, target) = (consensus.leadership(), cluster.nodes[target].id);
    let transfer = tokio::spawn(async move { consensus.transfer_leader(Some(target)).await });
    for _ in 0..100 {
        sleep_virtual(ELECTION / 10).await;
        let began = Instant::now();
        cluster.put(leader, "key", "value").await.expect("the write is accepted");
        cluster.get(leader, "key").await;
        assert!(began.elapsed() < ELECTION / 10, "{:?}", began.elapsed());
    }
    assert_eq!(transfer.await.expect("no panic"), Err(TransferError::TimedOut));
    assert_eq!(cluster.consensus(leader).leadership(), before);
}

#[tokio::test(start_paused = true)]
async fn a_transfer_to_a_dead_member_fails_and_the_leader_keeps_serving() {
    let mut cluster = TestCluster::settled(3).await;
    let (leader, target) = (cluster.leader().await, cluster.follower().await);
    cluster.kill(target).await;
    assert_transfer_fails_harmlessly(&cluster, leader, target).await;
    assert!(cluster.consensus(leader).leads_by_lease().await);
}

#[tokio::test(start_paused = true)]
async fn a_transfer_to_a_lagging_member_fails_and_the_leader_keeps_serving() {
    let cluster = TestCluster::settled(3).await;
    let (leader, target) = (cluster.leader().await, cluster.follower().await);
    cluster.wire.throttle_log(cluster.nodes[target].id, 100);
    cluster.put(leader, "large", &"x".repeat(10_000)).await.expect("the write is accepted");
    assert_transfer_fails_harmlessly(&cluster, leader, target).await;
}

#[tokio::test(start_paused = true)]
async fn transfer_to_an_unfit_member_fails_and_invalidates_the_leader_lease() {
    let cluster = TestCluster::settled(3).await;
    let (leader, target) = (cluster.leader().await, cluster.follower().await);
    cluster.consensus(target).set_unfit_to_lead(true);
    assert_transfer_fails_harmlessly(&cluster, leader, target).await;
    assert!(!cluster.consensus(leader).leads_by_lease().await);
}

#[tokio::test(start_paused = true)]
async fn each_transfer_under_load_takes_one_term_and_fails_no_write() {
    let cluster = TestCluster::settled(3).await;
    cluster.wire.set_latency(Duration::from_millis(5), Duration::from_millis(30));
    let writers = (0..6).map(|number| {
        let consensus = cluster.consensus(number % 3).clone();
        tokio::spawn(async move {
            loop {
                consensus.propose(put("key", "value")).await.expect("the write is accepted");
            }
        })
    });
    let writers: Vec<_> = writers.collect();
    let (mut leader, first_term) = (cluster.leader().await, cluster.consensus(0).term());
    for round in 1..=40 {
        let target = (leader + 1 + round % 2) % 3;
        let transfer = cluster.consensus(leader).transfer_leader(Some(cluster.nodes[target].id));
        transfer.await.expect("the leadership moves");
        sleep_virtual(ELECTION / 5).await;
        leader = cluster.leader().await;
        assert_eq!((leader, cluster.consensus(leader).term()), (target, first_term + round as u64));
    }
    for writer in writers {
        assert!(!writer.is_finished(), "a write failed");
        writer.abort();
    }
}

#[tokio::test(start_paused = true)]
async fn a_restarted_member_that_has_heard_a_leader_waits_a_whole_election_timeout() {
    let mut cluster = TestCluster::settled(3).await;
    for _ in 0..10 {
        let (leader, follower) = (cluster.leader().await, cluster.follower().await);
        cluster.kill(follower).await;
        cluster.start(follower).await.expect("the member starts");
        sleep_virtual(2 * ELECTION).await;
        let pre_votes = cluster.wire.pre_votes();
        cluster.isolate(leader);
        // Wait only 85% of the election timeout, because the last heartbeat may have arrived up to
        // a tenth of the timeout before the isolation.
        sleep_virtual(ELECTION * 85 / 100).await;
        assert_eq!(cluster.wire.pre_votes(), pre_votes);
        cluster.network.restore_all_links();
        sleep_virtual(5 * ELECTION).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_vote_counts_when_the_voters_sync_takes_most_of_an_election_timeout() {
    let mut cluster = TestCluster::new(3);
    for node in &mut cluster.nodes {
        node.sync_takes = ELECTION * 85 / 100;
    }
    cluster.start_all().await;
    cluster.leader().await;
}

#[tokio::test(start_paused = true)]
async fn a_transfer_to_any_voter_skips_members_that_have_just_died() {
    for offset in [1, 2] {
        let mut cluster = TestCluster::settled(5).await;
        let leader = cluster.leader().await;
        cluster.kill((leader + offset) % 5).await;
        cluster.kill((leader + offset + 2) % 5).await;
        cluster.consensus(leader).transfer_leader(None).await.expect("the leadership moves");
    }
}

#[tokio::test(start_paused = true)]
async fn an_unfit_leader_gives_way_to_the_only_fit_voter() {
    for offset in [1, 2] {
        let cluster = TestCluster::settled(3).await;
        let leader = cluster.leader().await;
        let (fit, term) = ((leader + offset) % 3, cluster.consensus(leader).term());
        cluster.consensus(3 - leader - fit).set_unfit_to_lead(true);
        cluster.consensus(leader).set_unfit_to_lead(true);
        sleep_virtual(ELECTION / 2).await;
        assert_eq!((cluster.leader().await, cluster.consensus(fit).term()), (fit, term + 1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_fit_voter_is_elected_before_an_unfit_one() {
    let mut cluster = TestCluster::settled(3).await;
    let unfit = cluster.follower().await;
    cluster.consensus(unfit).set_unfit_to_lead(true);
    for _ in 0..10 {
        sleep_virtual(3 * ELECTION).await;
        let leader = cluster.leader().await;
        cluster.kill(leader).await;
        assert_ne!(cluster.leader().await, unfit);
        cluster.start(leader).await.expect("the member starts");
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_of_unfit_members_keeps_its_leader_and_replaces_a_dead_one() {
    let mut cluster = TestCluster::settled(3).await;
    let leader = cluster.leader().await;
    let before = cluster.consensus(leader).leadership();
    (0..3).for_each(|member| cluster.consensus(member).set_unfit_to_lead(true));
    sleep_virtual(20 * ELECTION).await;
    assert_eq!(cluster.consensus(leader).leadership(), before);
    cluster.kill(leader).await;
    cluster.put(cluster.leader().await, "key", "value").await.expect("the write is accepted");
}

#[tokio::test(start_paused = true)]
async fn disk_waits_show_the_age_of_an_unfinished_sync() {
    let mut cluster = TestCluster::new(1);
    cluster.nodes[0].sync_takes = ELECTION / 2;
    cluster.start_all().await;
    cluster.put(0, "key", "value").await.expect("the write is accepted");
    let consensus = cluster.consensus(0).clone();
    eventually("an idle disk", || (consensus.disk_waits() == DiskWaits::default()).then_some(()))
        .await;
    let write = tokio::spawn(async move { consensus.propose(put("key", "value")).await });
    sleep_virtual(ELECTION / 4).await;
    assert_eq!(cluster.consensus(0).disk_waits().log_sync, ELECTION / 4);
    write.await.expect("no panic").expect("the write is accepted");
    assert_eq!(cluster.consensus(0).disk_waits(), DiskWaits::default());
}
