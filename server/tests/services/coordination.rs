//! The Lock and Election services: who waits, who acquires the lock or leadership, and which keys
//! remain.

use proto::etcdserverpb as pb;
use proto::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, ProclaimRequest, ResignRequest,
};
use proto::v3lockpb::{LockRequest, UnlockRequest};
use tonic::{Code, Status};

use crate::support::{TestMember, cluster_with_gates, eventually, one};

async fn lease(node: &TestMember, id: i64) -> i64 {
    let request = pb::LeaseGrantRequest { id, ttl: 600 };
    node.lease().lease_grant(request).await.expect("granted").into_inner().id
}

fn lock_request(name: &str, lease: i64) -> LockRequest {
    LockRequest { name: name.to_owned().into(), lease }
}

async fn keys_under(node: &TestMember, prefix: &str) -> i64 {
    let mut end = prefix.to_owned().into_bytes();
    *end.last_mut().expect("not empty") += 1;
    let request = pb::RangeRequest {
        key: prefix.to_owned().into(),
        range_end: end.into(),
        count_only: true,
        ..Default::default()
    };
    node.kv().range(request).await.expect("counted").into_inner().count
}

/// Waits until the queue has this many callers.
async fn wait_for_queue_length(node: &TestMember, prefix: &str, count: i64) {
    eventually("callers in the queue", || async {
        (keys_under(node, prefix).await == count).then_some(())
    })
    .await;
}

fn code_and_message<T: std::fmt::Debug>(result: Result<T, Status>) -> (Code, String) {
    let status = result.expect_err("rejected");
    (status.code(), status.message().to_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_is_held_by_one_client_at_a_time() {
    let node = one().await;
    let (first, second) = (lease(&node, 0x1f).await, lease(&node, 0x2f).await);
    let held = node.lock().lock(lock_request("job", first)).await.expect("free").into_inner();
    assert_eq!(held.key, "job/1f");
    let again = node.lock().lock(lock_request("job", first)).await.expect("its own").into_inner();
    assert_eq!(again.key, held.key);

    let mut waiting = {
        let mut client = node.lock();
        tokio::spawn(async move { client.lock(lock_request("job", second)).await })
    };
    wait_for_queue_length(&node, "job/", 2).await;
    assert!(!waiting.is_finished(), "the lock is held");
    let unlock = UnlockRequest { key: held.key };
    let header = node.lock().unlock(unlock).await.expect("unlocked").into_inner().header;
    let next = (&mut waiting).await.expect("no panic").expect("its turn").into_inner();
    assert_eq!(next.key, "job/2f");
    let (freed, taken) = (header.expect("a header"), next.header.expect("a header"));
    assert!(taken.revision >= freed.revision, "{taken:?} after {freed:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revoking_the_holders_lease_passes_the_lock_to_the_next_waiter() {
    let node = one().await;
    let (first, second) = (lease(&node, 1).await, lease(&node, 2).await);
    node.lock().lock(lock_request("job", first)).await.expect("free");
    let waiting = {
        let mut client = node.lock();
        tokio::spawn(async move { client.lock(lock_request("job", second)).await })
    };
    wait_for_queue_length(&node, "job/", 2).await;
    node.lease().lease_revoke(pb::LeaseRevokeRequest { id: first }).await.expect("revoked");
    waiting.await.expect("no panic").expect("its turn");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_caller_whose_lease_ends_while_it_waits_gets_no_lock() {
    let node = one().await;
    let (first, second) = (lease(&node, 1).await, lease(&node, 2).await);
    let held = node.lock().lock(lock_request("job", first)).await.expect("free").into_inner();
    let waiting = {
        let mut client = node.lock();
        tokio::spawn(async move { client.lock(lock_request("job", second)).await })
    };
    wait_for_queue_length(&node, "job/", 2).await;
    node.lease().lease_revoke(pb::LeaseRevokeRequest { id: second }).await.expect("revoked");
    node.lock().unlock(UnlockRequest { key: held.key }).await.expect("unlocked");
    let ended = code_and_message(waiting.await.expect("no panic"));
    assert_eq!(ended, (Code::Unknown, "mutex: session is expired".to_owned()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disconnected_waiter_is_removed_from_the_lock_queue() {
    let node = one().await;
    let (first, second) = (lease(&node, 1).await, lease(&node, 2).await);
    node.lock().lock(lock_request("job", first)).await.expect("free");
    let waiting = {
        let mut client = node.lock();
        tokio::spawn(async move { client.lock(lock_request("job", second)).await })
    };
    wait_for_queue_length(&node, "job/", 2).await;
    waiting.abort();
    wait_for_queue_length(&node, "job/", 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiter_that_disconnects_while_its_key_is_written_is_removed_from_the_queue() {
    let gates = [std::sync::Arc::default()];
    let node = &cluster_with_gates(&gates, "").await[0];
    let (first, second) = (lease(node, 1).await, lease(node, 2).await);
    node.lock().lock(lock_request("job", first)).await.expect("free");
    let closed = gates[0].lock().await;
    let mut client = node.lock();
    let waiting = tokio::spawn(async move { client.lock(lock_request("job", second)).await });
    let is_stored = || async { node.member.reader().lease_keys(store::LeaseId(second)).pop() };
    eventually("the key is stored", is_stored).await;
    waiting.abort();
    // These round trips let the cancellation arrive before the write returns.
    for _ in 0..20 {
        let read = pb::RangeRequest { key: "k".into(), serializable: true, ..Default::default() };
        node.kv().range(read).await.expect("read");
    }
    drop(closed);
    wait_for_queue_length(node, "job/", 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stop_deletes_a_waiting_callers_key_and_then_fails_its_call_as_unavailable() {
    let node = one().await;
    let (first, second) = (lease(&node, 1).await, lease(&node, 2).await);
    node.lock().lock(lock_request("job", first)).await.expect("free");
    let mut client = node.lock();
    let waiting = tokio::spawn(async move { client.lock(lock_request("job", second)).await });
    wait_for_queue_length(&node, "job/", 2).await;
    let call = async {
        let error = code_and_message(waiting.await.expect("no panic"));
        (error, node.member.reader().lease_keys(store::LeaseId(second)))
    };
    let ((error, keys), ()) = tokio::join!(call, node.member.stop());
    assert_eq!(error, (Code::Unavailable, "etcdserver: server stopped".to_owned()));
    assert!(keys.is_empty(), "{keys:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_and_election_errors_have_etcd_messages_and_code_unknown() {
    let node = one().await;
    let unknown_lease = code_and_message(node.lock().lock(lock_request("job", 12345)).await);
    let unknown = |text: &str| (Code::Unknown, text.to_owned());
    assert_eq!(unknown_lease, unknown("etcdserver: requested lease not found"));
    let no_key = code_and_message(node.lock().unlock(UnlockRequest::default()).await);
    assert_eq!(no_key, unknown("etcdserver: key is not provided"));
    let mut election = node.election();
    let leader_request = LeaderRequest { name: "job".into() };
    assert_eq!(
        code_and_message(election.leader(leader_request).await),
        unknown("election: no leader")
    );
    let no_leader = unknown("\"leader\" field must be provided");
    assert_eq!(code_and_message(election.proclaim(ProclaimRequest::default()).await), no_leader);
    assert_eq!(code_and_message(election.resign(ResignRequest::default()).await), no_leader);
    let never = LeaderKey { name: "job".into(), key: "job/1".into(), rev: 7, lease: 0 };
    let proclaim = ProclaimRequest { leader: Some(never), value: "x".into() };
    assert_eq!(
        code_and_message(election.proclaim(proclaim).await),
        unknown("election: not leader")
    );
    assert_eq!(keys_under(&node, "job/").await, 0, "nothing was written");
}

async fn campaign(node: &TestMember, lease: i64, value: &str) -> CampaignResponse {
    let request = CampaignRequest { name: "el".into(), lease, value: value.to_owned().into() };
    node.election().campaign(request).await.expect("elected").into_inner()
}

async fn leader_value(node: &TestMember) -> String {
    let request = LeaderRequest { name: "el".into() };
    let leader = node.election().leader(request).await.expect("a leader").into_inner();
    String::from_utf8_lossy(&leader.kv.expect("its key").value).into_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_election_leader_can_proclaim_a_value_and_resign() {
    let node = one().await;
    let (first, second) = (lease(&node, 1).await, lease(&node, 2).await);
    let one = campaign(&node, first, "one").await.leader;
    assert_eq!(leader_value(&node).await, "one");
    // A leader that campaigns again changes its value.
    let same = campaign(&node, first, "one again").await.leader;
    assert_eq!(same, one);
    assert_eq!(leader_value(&node).await, "one again");
    let proclaim = ProclaimRequest { leader: one.clone(), value: "more".into() };
    node.election().proclaim(proclaim).await.expect("it leads");
    assert_eq!(leader_value(&node).await, "more");

    let waiting = {
        let mut client = node.election();
        let request = CampaignRequest { name: "el".into(), lease: second, value: "two".into() };
        tokio::spawn(async move { client.campaign(request).await })
    };
    wait_for_queue_length(&node, "el/", 2).await;
    assert_eq!(leader_value(&node).await, "more");
    node.election().resign(ResignRequest { leader: one.clone() }).await.expect("resigned");
    waiting.await.expect("no panic").expect("elected");
    assert_eq!(leader_value(&node).await, "two");
    let late = ProclaimRequest { leader: one, value: "late".into() };
    let late = code_and_message(node.election().proclaim(late).await);
    assert_eq!(late, (Code::Unknown, "election: not leader".to_owned()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn observe_reports_every_leader_and_proclaimed_value() {
    let node = one().await;
    let request = LeaderRequest { name: "el".into() };
    let mut observed = node.election().observe(request).await.expect("open").into_inner();
    let (first, second) = (lease(&node, 1).await, lease(&node, 2).await);
    let mut next = async || {
        let response = observed.message().await.expect("no error").expect("open");
        let (header, kv) = (response.header.expect("a header"), response.kv.expect("a key"));
        assert_eq!(header.revision, kv.mod_revision);
        String::from_utf8_lossy(&kv.value).into_owned()
    };
    let one = campaign(&node, first, "one").await.leader;
    assert_eq!(next().await, "one");
    let proclaim = ProclaimRequest { leader: one.clone(), value: "more".into() };
    node.election().proclaim(proclaim).await.expect("it leads");
    assert_eq!(next().await, "more");
    node.election().resign(ResignRequest { leader: one }).await.expect("resigned");
    campaign(&node, second, "two").await;
    assert_eq!(next().await, "two");
}

#[tokio::test]
async fn leader_with_a_large_value_stays_the_only_leader() {
    let node = one().await;
    let campaign = CampaignRequest { name: "e".into(), lease: 0, value: vec![7; 600_000].into() };
    node.election().campaign(campaign.clone()).await.unwrap();
    let leader = node.election().leader(LeaderRequest { name: "e".into() }).await.unwrap();
    assert_eq!(leader.into_inner().kv.unwrap().value, campaign.value);
    let mut second = tonic::Request::new(campaign);
    second.set_timeout(std::time::Duration::from_millis(500));
    assert!(node.election().campaign(second).await.is_err());
}
