//! A step of the protocol completes, or never begins, when its caller goes away.

use std::time::Duration;

use engram_raft::MemberChange;
use tokio::time::{Instant, timeout};

use crate::cluster::{TestCluster, eventually, get, put, sleep_virtual};

const LATENCY: Duration = Duration::from_millis(10);

#[tokio::test(start_paused = true)]
async fn leader_uses_a_new_peer_url_although_the_update_was_cancelled() {
    let mut cluster = TestCluster::settled(3).await;
    cluster.wire.set_latency(LATENCY, Duration::ZERO);
    let (leader, moving) = (cluster.leader().await, cluster.follower().await);
    let (id, consensus) = (cluster.nodes[moving].id, cluster.consensus(leader).clone());
    cluster.stop(moving).await;
    let peer_urls = vec!["http://moved:2380".to_owned()];
    let change = MemberChange::UpdatePeerUrls { id, peer_urls: peer_urls.clone() };
    let is_written = || consensus.members().into_iter().find(|it| it.peer_urls == peer_urls);
    tokio::select! {
        result = consensus.change_members(change) => panic!("not cancelled: {result:?}"),
        _ = eventually("the new membership", is_written) => {}
    }
    cluster.network.move_away(id, &peer_urls);
    cluster.start_at(moving, &peer_urls).await.expect("the member starts");
    cluster.put(leader, "key", "value").await.expect("accepted");
    eventually("the write on the moved member", || get(cluster.reader(moving), "key")).await;
    assert!(consensus.leadership().is_leader);
}

#[tokio::test(start_paused = true)]
async fn cancelled_transfer_costs_no_election_timeout_and_fails_no_write() {
    for steps in 1..=10 {
        let cluster = TestCluster::settled(3).await;
        cluster.wire.set_latency(LATENCY, Duration::ZERO);
        let (leader, target) = (cluster.leader().await, cluster.follower().await);
        let consensus = cluster.consensus(leader);
        let transfer = consensus.transfer_leader(Some(cluster.nodes[target].id));
        drop(timeout(steps * LATENCY / 2, transfer).await);
        for _ in 0..10 {
            let began = Instant::now();
            let result = consensus.propose(put("key", "value")).await;
            assert!(result.is_ok(), "cancelled after {steps} steps: {result:?}");
            let took = began.elapsed();
            assert!(took < 50 * LATENCY, "cancelled after {steps} steps: a put took {took:?}");
            sleep_virtual(LATENCY).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn read_that_is_no_longer_polled_delays_no_other_read() {
    let cluster = TestCluster::settled(3).await;
    let consensus = cluster.consensus(cluster.leader().await);
    let mut stalled = std::pin::pin!(consensus.read_index());
    assert!(futures::FutureExt::now_or_never(&mut stalled).is_none());
    consensus.read_index().await.expect("confirmed");
}
