//! Leases while disks are slow, leaders are replaced, and callers go away.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use proto::etcdserverpb as pb;
use raft_proto::log::command::Request;
use raft_proto::log::{Command, StateMachineVersion};
use store::limits::LEASE_FENCE_VERSION;
use store::{LeaseId, LeaseInfo};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tokio_stream::StreamExt as _;

use crate::paused::{PausedCluster, pass_ms};

const ID: i64 = 5;

async fn renew(cluster: &PausedCluster, at: usize) -> tonic::Result<i64> {
    let requests = tokio_stream::once(pb::LeaseKeepAliveRequest { id: ID });
    let mut responses = cluster.lease(at).lease_keep_alive(requests).await?.into_inner();
    Ok(responses.message().await?.expect("a response").ttl)
}

/// Sends many renewals on one stream to a follower, and waits for the first response.
async fn renew_often(cluster: &PausedCluster, id: i64, count: usize) {
    let requests = tokio_stream::iter(vec![pb::LeaseKeepAliveRequest { id }; count]);
    let mut responses = cluster.lease(1).lease_keep_alive(requests).await.expect("opened");
    responses.get_mut().message().await.expect("renewed");
}

/// Sends renewals together on one stream, and returns the ID and the TTL of each response.
async fn renew_together(cluster: &PausedCluster, at: usize, ids: &[i64]) -> Vec<(i64, i64)> {
    let requests = Vec::from_iter(ids.iter().map(|&id| pb::LeaseKeepAliveRequest { id }));
    let opened = cluster.lease(at).lease_keep_alive(tokio_stream::iter(requests)).await;
    let responses = opened.expect("opened").into_inner().map(|it| it.expect("renewed"));
    responses.map(|response| (response.id, response.ttl)).collect().await
}

fn stored(cluster: &PausedCluster, at: usize) -> Option<LeaseInfo> {
    cluster.members[at].reader().lease(LeaseId(ID))
}

async fn propose(cluster: &PausedCluster, request: Request) {
    let command = Command { header: None, request: Some(request) };
    let outcome = cluster.members[0].consensus().propose(command).await.expect("applied");
    outcome.result.expect("accepted");
}

#[tokio::test(start_paused = true)]
async fn renewals_continue_after_a_transfer_whose_checkpoints_were_slow() {
    let cluster = PausedCluster::start(3).await;
    cluster.grant(0, ID, 5).await;
    pass_ms(1500).await;
    cluster.set_sync_ms(700);
    cluster.isolate(2);
    // The handover times out, and the caller goes away while the transfer waits for its target.
    timeout(Duration::from_millis(600), cluster.move_leader(0, 2)).await.expect_err("too slow");
    cluster.set_sync_ms(1);
    for _ in 0..8 {
        assert_eq!(renew(&cluster, 0).await.expect("renewed"), 5);
        pass_ms(1000).await;
    }
}

#[tokio::test(start_paused = true)]
async fn timely_renewal_keeps_its_lease_while_the_checkpoint_is_cleared_slowly() {
    let cluster = PausedCluster::start(3).await;
    cluster.grant(0, ID, 12).await;
    pass_ms(10_000).await;
    assert_ne!(stored(&cluster, 0).expect("alive").remaining_ttl_s, 0);
    cluster.set_sync_ms(3000);
    assert_eq!(renew(&cluster, 0).await.expect("renewed"), 12);
    assert_eq!(stored(&cluster, 0).expect("alive").remaining_ttl_s, 0);
}

#[tokio::test(start_paused = true)]
async fn timely_renewals_of_many_leases_on_one_stream_share_a_slow_commit() {
    const LEASES: i64 = 500;
    let cluster = PausedCluster::start(3).await;
    futures::future::join_all((1..=LEASES).map(|id| cluster.grant(0, id, 12))).await;
    pass_ms(10_000).await;
    cluster.set_sync_ms(1000);
    // The pauses keep the renewals from forming batches.
    let requests = tokio_stream::iter((1..=LEASES).map(|id| pb::LeaseKeepAliveRequest { id }));
    let requests = requests.throttle(Duration::from_millis(1));
    let mut responses =
        cluster.lease(1).lease_keep_alive(requests).await.expect("opened").into_inner();
    for id in 1..=LEASES {
        assert_eq!(
            responses.message().await.expect("renewed").expect("a response").ttl,
            12,
            "{id}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn renewal_does_not_shorten_the_extension_of_a_new_leader() {
    let cluster = PausedCluster::start(3).await;
    cluster.grant(0, ID, 5).await;
    cluster.move_leader(0, 1).await.expect("moved");
    assert_eq!(renew(&cluster, 1).await.expect("renewed"), 5);
    pass_ms(5800).await;
    assert!(stored(&cluster, 1).is_some());
}

#[tokio::test(start_paused = true)]
async fn stream_that_is_not_read_delays_no_renewal_of_another_client() {
    let cluster = PausedCluster::start(3).await;
    cluster.grant(0, ID, 5).await;
    let requests = tokio_stream::iter(vec![pb::LeaseKeepAliveRequest { id: ID }; 32 * 64]);
    let mut unread = cluster.lease(0).lease_keep_alive(requests).await.expect("opened");
    unread.get_mut().message().await.expect("renewed");
    assert_eq!(renew(&cluster, 1).await.expect("renewed"), 5);
}

#[tokio::test(start_paused = true)]
async fn follower_holds_back_a_burst_of_renewals_from_a_busy_leader() {
    let cluster = PausedCluster::start(3).await;
    let leader = cluster.freeze(0);
    let burst = futures::future::join_all((0..300).map(|_| renew_often(&cluster, ID, 1)));
    timeout(Duration::from_millis(500), burst).await.expect_err("no response");
    assert_eq!(leader.forwarded(), 256);
}

#[tokio::test(start_paused = true)]
async fn follower_holds_back_a_burst_of_batches_from_a_busy_leader() {
    let cluster = PausedCluster::start(3).await;
    let leader = cluster.freeze(0);
    let burst = renew_often(&cluster, ID, 300 * 64);
    timeout(Duration::from_millis(500), burst).await.expect_err("no response");
    assert_eq!(leader.forwarded(), 64);
}

#[tokio::test(start_paused = true)]
async fn renewals_that_arrive_together_share_a_call_to_the_leader() {
    let cluster = PausedCluster::start(3).await;
    let leader = cluster.freeze(0);
    let burst = renew_often(&cluster, ID, 128);
    timeout(Duration::from_millis(500), burst).await.expect_err("no response");
    assert_eq!(leader.forwarded(), 2);
}

#[tokio::test(start_paused = true)]
async fn renewals_are_forwarded_singly_while_a_member_may_run_an_earlier_release() {
    let cluster = PausedCluster::before_an_upgrade().await;
    let leader = cluster.freeze(0);
    let burst = renew_often(&cluster, ID, 128);
    timeout(Duration::from_millis(500), burst).await.expect_err("no response");
    assert_eq!(leader.forwarded(), 128);
}

#[tokio::test(start_paused = true)]
async fn each_renewal_of_a_batch_gets_the_result_for_its_own_lease() {
    for at in [0, 1] {
        let cluster = PausedCluster::start(3).await;
        let (checkpointed, also_checkpointed, expired, fresh, missing) = (1, 2, 3, 4, 9);
        cluster.grant(0, checkpointed, 12).await;
        cluster.grant(0, also_checkpointed, 13).await;
        pass_ms(7000).await;
        cluster.grant(0, expired, 2).await;
        cluster.grant(0, fresh, 30).await;
        // The revocation of the expired lease is not committed when the batch arrives.
        cluster.set_sync_ms(400);
        pass_ms(2100).await;
        let leases = || cluster.members[0].reader().leases();
        let remaining = || Vec::from_iter(leases().iter().map(|it| it.remaining_ttl_s > 0));
        assert_eq!(remaining(), [true, true, false, false]);
        let ids = [fresh, checkpointed, missing, expired, also_checkpointed, checkpointed];
        let expected = Vec::from_iter(ids.into_iter().zip([30, 12, 0, 0, 13, 12]));
        assert_eq!(renew_together(&cluster, at, &ids).await, expected);
        assert_eq!(remaining(), [false; 3]);
    }
}

#[tokio::test(start_paused = true)]
async fn renewals_of_many_streams_do_not_hold_back_the_heartbeats_of_the_leader() {
    const STREAMS: usize = 2000;
    let cluster = PausedCluster::start(3).await;
    cluster.grant(0, ID, 60).await;
    let (client, renewed) = (cluster.lease(0), Arc::new(AtomicUsize::new(0)));
    let renewals = JoinSet::from_iter((0..STREAMS).map(|_| {
        let (mut client, renewed) = (client.clone(), Arc::clone(&renewed));
        async move {
            let requests = tokio_stream::once(pb::LeaseKeepAliveRequest { id: ID });
            let mut responses = client.lease_keep_alive(requests).await.expect("opened");
            responses.get_mut().message().await.expect("renewed");
            renewed.fetch_add(1, Ordering::Relaxed);
        }
    }));
    while renewed.load(Ordering::Relaxed) == 0 {
        tokio::task::yield_now().await;
    }
    assert!(cluster.members[0].consensus().probe_leader().await);
    let renewed_before = renewed.load(Ordering::Relaxed);
    renewals.join_all().await;
    assert!(renewed_before < STREAMS / 4, "{renewed_before}");
}

#[tokio::test(start_paused = true)]
async fn renewal_waits_neither_for_the_burst_of_another_stream_nor_for_its_slow_commit() {
    const CHECKPOINTED: i64 = 6;
    let cluster = PausedCluster::start(3).await;
    cluster.grant(0, CHECKPOINTED, 12).await;
    pass_ms(10_000).await;
    cluster.grant(0, ID, 5).await;
    cluster.set_sync_ms(500);
    let other = async {
        pass_ms(5).await;
        // The burst needs four turns of 20 ms.
        timeout(Duration::from_millis(40), renew(&cluster, 1)).await.expect("in the second turn")
    };
    let ((), renewed) = tokio::join!(renew_often(&cluster, CHECKPOINTED, 16 * 1024), other);
    assert_eq!(renewed.expect("renewed"), 5);
}

#[tokio::test(start_paused = true)]
async fn sequential_renewals_need_no_quorum_round_trip() {
    let cluster = PausedCluster::start(3).await;
    cluster.grant(0, ID, 60).await;
    // No time passes, so the leader's lease stays valid, but any round trip would fail.
    cluster.isolate(0);
    for _ in 0..100 {
        assert_eq!(renew(&cluster, 0).await.expect("renewed"), 60);
    }
}

#[tokio::test(start_paused = true)]
async fn transfer_fails_no_renewal() {
    let cluster = PausedCluster::start(3).await;
    cluster.grant(0, ID, 30).await;
    cluster.set_sync_ms(20);
    // The renewal has to clear the checkpoint of the handover, at each stage of the transfer.
    for round in 0..12 {
        let (from, to) = (round % 3, (round + 1) % 3);
        pass_ms(3000).await;
        let renewal = async {
            pass_ms(5 * round as u64).await;
            renew(&cluster, from).await
        };
        let (moved, renewed) = tokio::join!(cluster.move_leader(from, to), renewal);
        moved.expect("moved");
        assert_eq!(renewed.expect("renewed"), 30);
    }
}

#[tokio::test(start_paused = true)]
async fn lease_requests_do_not_wait_for_a_leader_that_was_replaced() {
    let cluster = PausedCluster::start(3).await;
    cluster.grant(0, ID, 30).await;
    cluster.freeze(0);
    let (began, mut client) = (Instant::now(), cluster.lease(2));
    let left = client.lease_time_to_live(pb::LeaseTimeToLiveRequest { id: ID, keys: false });
    let (renewed, left) = tokio::join!(renew(&cluster, 1), left);
    assert_eq!(renewed.expect("renewed"), 30);
    assert_eq!(left.expect("a response").into_inner().granted_ttl, 30);
    assert!(began.elapsed() < Duration::from_secs(4), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn lease_does_not_expire_early_if_the_old_leader_has_a_longer_election_timeout() {
    let cluster = PausedCluster::with_election_timeouts(&[8000, 1000, 1000]).await;
    cluster.grant(1, ID, 5).await;
    assert_eq!(renew(&cluster, 0).await.expect("renewed"), 5);
    let mut acknowledged = Instant::now();
    cluster.isolate(0);
    loop {
        let sent = Instant::now();
        let Ok(Ok(5)) = timeout(Duration::from_millis(100), renew(&cluster, 0)).await else {
            break;
        };
        acknowledged = sent;
        pass_ms(200).await;
    }
    pass_ms(5000 - acknowledged.elapsed().as_millis() as u64).await;
    assert!(cluster.members[1].leadership().leader.is_some_and(|leader| leader != cluster.id(0)));
    assert!(stored(&cluster, 1).is_some());
}

/// Grants a lease. After `wait_ms`, revokes it and grants its ID for 1000 s, in an entry that takes
/// two seconds to commit. Returns the lease as it is a little later.
async fn grant_again_slowly(ttl: i64, wait_ms: u64) -> Option<LeaseInfo> {
    let cluster = PausedCluster::start(1).await;
    let raise = StateMachineVersion { version: LEASE_FENCE_VERSION };
    propose(&cluster, Request::StateMachineVersion(raise)).await;
    cluster.grant(0, ID, ttl).await;
    pass_ms(wait_ms).await;
    cluster.set_sync_ms(2000);
    tokio::join!(
        propose(&cluster, Request::LeaseRevoke(pb::LeaseRevokeRequest { id: ID })),
        propose(&cluster, Request::LeaseGrant(pb::LeaseGrantRequest { id: ID, ttl: 1000 })),
    );
    cluster.set_sync_ms(1);
    pass_ms(5000).await;
    stored(&cluster, 0)
}

#[tokio::test(start_paused = true)]
async fn late_expiry_spares_a_new_lease_with_the_same_id() {
    let lease = grant_again_slowly(3, 2900).await;
    assert_eq!(lease.expect("the new lease exists").granted_ttl_s, 1000);
}

#[tokio::test(start_paused = true)]
async fn late_checkpoint_does_not_shorten_a_new_lease_with_the_same_id() {
    let lease = grant_again_slowly(20, 9900).await;
    assert_eq!(lease.expect("the new lease exists").remaining_ttl_s, 0);
}

#[tokio::test(start_paused = true)]
async fn reads_do_not_wait_for_a_round_that_a_replaced_leader_never_ends() {
    let cluster = PausedCluster::start(3).await;
    cluster.grant(0, ID, 60).await;
    cluster.freeze(0);
    pass_ms(900).await;
    let query = async {
        while cluster.members[1].leadership().leader.is_none_or(|it| it == cluster.id(0)) {
            pass_ms(5).await;
        }
        let mut leases = cluster.lease(1);
        let query = leases.lease_time_to_live(pb::LeaseTimeToLiveRequest { id: ID, keys: false });
        timeout(Duration::from_millis(100), query).await.expect("in time")
    };
    tokio::try_join!(renew(&cluster, 1), renew(&cluster, 2), query).expect("served");
}

#[tokio::test(start_paused = true)]
async fn lease_request_makes_no_attempts_while_there_is_no_leader() {
    let cluster = PausedCluster::start(3).await;
    cluster.grant(0, ID, 60).await;
    cluster.isolate(1);
    pass_ms(5000).await;
    let mut client = cluster.lease(1);
    let request = pb::LeaseTimeToLiveRequest { id: ID, keys: false };
    let mut call = Box::pin(client.lease_time_to_live(request));
    let mut polls = 0;
    let counted = std::future::poll_fn(|context| {
        polls += 1;
        call.as_mut().poll(context)
    });
    assert_eq!(counted.await.expect_err("cut off").message(), "etcdserver: no leader");
    assert!(polls < 20, "{polls}");
}
