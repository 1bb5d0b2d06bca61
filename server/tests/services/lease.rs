//! The Lease service as a client sees it, alone and in a cluster.

use std::sync::Arc;
use std::time::Duration;

use crate::support::{
    MemberDisks, SteppedClock, TEST_TIMEOUT, TestMember, cluster, cluster_with_clock, eventually,
    one, one_on,
};
use proto::etcdserverpb as pb;
use raft_proto::log::Command;
use raft_proto::log::command::Request;
use tokio_stream::StreamExt as _;
use tonic::Code;

async fn grant(node: &TestMember, id: i64, ttl: i64) -> pb::LeaseGrantResponse {
    let request = pb::LeaseGrantRequest { id, ttl };
    node.lease().lease_grant(request).await.expect("granted").into_inner()
}

async fn time_to_live(node: &TestMember, id: i64) -> pb::LeaseTimeToLiveResponse {
    let request = pb::LeaseTimeToLiveRequest { id, keys: true };
    node.lease().lease_time_to_live(request).await.expect("a response").into_inner()
}

async fn keep_alive(node: &TestMember, id: i64) -> i64 {
    let requests = tokio_stream::once(pb::LeaseKeepAliveRequest { id });
    let responses = node.lease().lease_keep_alive(requests).await.expect("opened");
    let response = responses.into_inner().next().await.expect("a response").expect("no error");
    assert_eq!(response.id, id);
    response.ttl
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grant_raises_small_ttls_and_rejects_too_large_ones() {
    let node = one().await;
    for ttl in [-5, 0, 1] {
        assert_eq!(grant(&node, 0, ttl).await.ttl, 1, "1.5 elections, rounded up");
    }
    let request = pb::LeaseGrantRequest { id: 0, ttl: 9_000_000_001 };
    let rejected = node.lease().lease_grant(request).await.expect_err("rejected");
    assert_eq!(
        (rejected.code(), rejected.message()),
        (Code::OutOfRange, "etcdserver: too large lease TTL")
    );
    assert!(grant(&node, 0, 60).await.id > 0, "the member chooses a positive id");
    assert_eq!(grant(&node, 7, 60).await.id, 7);
    let again = node.lease().lease_grant(pb::LeaseGrantRequest { id: 7, ttl: 60 }).await;
    let rejected = again.expect_err("rejected");
    let text = "etcdserver: lease already exists";
    assert_eq!((rejected.code(), rejected.message()), (Code::FailedPrecondition, text));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revoke_keep_alive_and_time_to_live_each_report_a_missing_lease() {
    let node = one().await;
    let rejected = node.lease().lease_revoke(pb::LeaseRevokeRequest { id: 9 }).await;
    assert_eq!(rejected.expect_err("rejected").code(), Code::NotFound);
    assert_eq!(keep_alive(&node, 9).await, 0);
    let response = time_to_live(&node, 9).await;
    assert_eq!((response.id, response.ttl, response.granted_ttl), (9, -1, 0));
}

#[tokio::test(start_paused = true)]
async fn revoking_a_lease_deletes_its_keys() {
    let node = one().await;
    grant(&node, 5, 100).await;
    node.put_with_lease("b", "x", 5).await;
    node.put_with_lease("a", "x", 5).await;
    let response = time_to_live(&node, 5).await;
    assert_eq!((response.granted_ttl, response.keys.len()), (100, 2));
    assert!((98..=100).contains(&response.ttl), "{}", response.ttl);
    let listed = node.lease().lease_leases(pb::LeaseLeasesRequest {}).await.expect("listed");
    assert_eq!(listed.into_inner().leases.iter().map(|l| l.id).collect::<Vec<_>>(), [5]);
    let revoked = node.lease().lease_revoke(pb::LeaseRevokeRequest { id: 5 }).await;
    assert_eq!(revoked.expect("revoked").into_inner().header.expect("a header").revision, 4);
    assert_eq!(node.get("a").await, None);
}

#[tokio::test(start_paused = true)]
async fn an_expired_lease_is_deleted_with_its_keys() {
    let node = one().await;
    grant(&node, 5, 1).await;
    node.put_with_lease("a", "x", 5).await;
    eventually("the key is gone", || async { node.get("a").await.is_none().then_some(()) }).await;
    assert_eq!(time_to_live(&node, 5).await.ttl, -1);
}

#[tokio::test(start_paused = true)]
async fn a_lease_that_is_kept_alive_does_not_expire() {
    let node = one().await;
    grant(&node, 5, 1).await;
    node.put_with_lease("a", "x", 5).await;
    let mut pause = tokio::time::interval(Duration::from_millis(300));
    for _ in 0..8 {
        pause.tick().await;
        assert_eq!(keep_alive(&node, 5).await, 1);
    }
    assert_eq!(node.get("a").await.as_deref(), Some("x"));
}

fn leader_of(nodes: &[TestMember]) -> Option<usize> {
    nodes.iter().position(|node| node.member.leadership().is_leader)
}

#[tokio::test(start_paused = true)]
async fn any_member_keeps_leases_alive_through_the_leader() {
    let nodes = cluster(3).await;
    let leader = eventually("a leader", || async { leader_of(&nodes) }).await;
    let follower = &nodes[(leader + 1) % 3];
    grant(follower, 5, 60).await;
    assert_eq!(keep_alive(follower, 5).await, 60);
    assert_eq!(keep_alive(follower, 6).await, 0);
    assert!(time_to_live(follower, 5).await.ttl >= 58);
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_expires_leases_granted_by_the_old_leader() {
    let nodes = cluster(3).await;
    let leader = eventually("a leader", || async { leader_of(&nodes) }).await;
    grant(&nodes[leader], 5, 2).await;
    nodes[leader].put_with_lease("a", "x", 5).await;
    nodes[leader].member.stop().await;
    let other = &nodes[(leader + 1) % 3];
    let gone = eventually("the lease ends at the new leader", || async {
        other.member.reader().lease(store::LeaseId(5)).is_none().then_some(())
    });
    tokio::time::timeout(TEST_TIMEOUT, gone).await.expect("in time");
    assert_eq!(other.get("a").await, None);
}

/// Returns the checkpointed remaining TTL of a lease, or 0 if it has its full TTL.
fn checkpointed_ttl(node: &TestMember, id: i64) -> i64 {
    let lease = node.member.reader().lease(store::LeaseId(id));
    lease.expect("the lease is there").remaining_ttl_s
}

/// Grants lease 5 with a TTL of 1000 s, and advances the clock by 310 s.
async fn grant_and_step(node: &TestMember, clock: &SteppedClock) {
    grant(node, 5, 1000).await;
    // A new leader may grant a lease before it tracks deadlines. This call returns only once it
    // does.
    time_to_live(node, 5).await;
    clock.step(Duration::from_secs(310));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_checkpointed_ttl_survives_a_restart_and_a_renewal_resets_it() {
    let clock = Arc::new(SteppedClock::default());
    let disks = MemberDisks::new(Arc::clone(&clock) as _);
    let node = one_on(&disks).await;
    grant_and_step(&node, &clock).await;
    eventually("a checkpoint after 300 s", || async {
        (checkpointed_ttl(&node, 5) == 690).then_some(())
    })
    .await;
    node.member.stop().await;

    let clock = Arc::new(SteppedClock::default());
    let disks = disks.with_clock(Arc::clone(&clock) as _);
    let node = one_on(&disks).await;
    let left = time_to_live(&node, 5).await;
    assert!((690..=692).contains(&left.ttl), "{} of 1000 s are left after the restart", left.ttl);
    assert_eq!(keep_alive(&node, 5).await, 1000);
    assert_eq!(checkpointed_ttl(&node, 5), 0, "cleared in the log before the renewal returns");
    node.member.stop().await;

    let disks = disks.with_clock(Arc::new(SteppedClock::default()));
    let left = time_to_live(&one_on(&disks).await, 5).await;
    assert!(left.ttl >= 1000, "a leader after the renewal gives it {} s", left.ttl);
}

/// Transfers leadership to the next member and returns that member's index.
async fn transfer_leadership(nodes: &[TestMember]) -> usize {
    let leader = eventually("a leader", || async { leader_of(nodes) }).await;
    let next = (leader + 1) % nodes.len();
    let target_id = nodes[next].member.ids().member_id;
    let request = pb::MoveLeaderRequest { target_id };
    nodes[leader].maintenance().move_leader(request).await.expect("moved");
    next
}

#[tokio::test(start_paused = true)]
async fn a_leases_remaining_ttl_survives_a_leader_change() {
    let clock = Arc::new(SteppedClock::default());
    let nodes = cluster_with_clock(&clock, 3).await;
    grant_and_step(&nodes[0], &clock).await;
    let all_have = |left_s: i64| {
        let nodes = &nodes;
        eventually("the checkpoint on every member", move || async move {
            nodes.iter().all(|node| checkpointed_ttl(node, 5) == left_s).then_some(())
        })
    };
    all_have(690).await;
    let leader = transfer_leadership(&nodes).await;
    let left = eventually("the new leader keeps time", || async {
        Some(time_to_live(&nodes[(leader + 1) % 3], 5).await.ttl).filter(|left| *left > 0)
    })
    .await;
    assert!((690..=692).contains(&left), "{left} of 1000 s are left at the new leader");
    // A renewal sent through a follower clears the checkpoint for the next leader.
    assert_eq!(keep_alive(&nodes[(leader + 1) % 3], 5).await, 1000);
    all_have(0).await;
    transfer_leadership(&nodes).await;
    let left = time_to_live(&nodes[0], 5).await.ttl;
    assert!(left >= 1000, "a leader after the renewal gives it {left} s");
}

/// Time is simulated here, so the bounds do not depend on the machine.
#[tokio::test]
async fn many_leases_expire_together_without_holding_up_other_writes() {
    const LEASES: i64 = 14_000;
    let clock = Arc::new(SteppedClock::default());
    let node = one_on(&MemberDisks::new(Arc::clone(&clock) as _)).await;
    // Once a renewal succeeds, the leader keeps the deadlines of new leases.
    grant(&node, LEASES + 1, 10).await;
    assert_eq!(keep_alive(&node, LEASES + 1).await, 10);
    tokio::time::pause();
    let propose =
        |request| node.member.consensus().propose(Command { header: None, request: Some(request) });
    let grant = |id| propose(Request::LeaseGrant(pb::LeaseGrantRequest { id, ttl: 10 }));
    futures::future::try_join_all((1..=LEASES).map(grant)).await.expect("granted");

    clock.step(Duration::from_secs(11));
    let start = tokio::time::Instant::now();
    let exists = |id| node.member.reader().lease(store::LeaseId(id)).is_some();
    let mut writes_during_expiry = 0;
    while exists(LEASES + 1) {
        assert!(start.elapsed() < Duration::from_secs(2), "the last lease is still there");
        let had_begun = !exists(1);
        let put = pb::PutRequest { key: "a".into(), ..Default::default() };
        propose(Request::Put(put)).await.expect("written");
        writes_during_expiry += usize::from(had_begun && exists(LEASES + 1));
    }
    assert!(writes_during_expiry > 0);
    assert!(node.member.reader().leases().is_empty());
}
