//! One test for each published bypass of etcd's permissions, and tests for the cases in which
//! Engram is stricter.

use std::time::Duration;

use pb::request_op::Request as Operation;
use pb::watch_request::RequestUnion;
use proto::authpb::permission::Type;
use proto::etcdserverpb as pb;
use proto::v3electionpb::{CampaignRequest, LeaderRequest};
use proto::v3lockpb::{LockRequest, UnlockRequest};
use services::etcdserverpb::watch_client::WatchClient;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::auth::{FLAGS, TestCaller, add_user, auth, enable_auth, grant, login};
use crate::support::{TEST_TIMEOUT, TestMember, eventually, one_with};

const DENIED: &str = "etcdserver: permission denied";

/// Starts a member with authentication enabled and two users: root, and `ann`, who may read `r`,
/// write `w`, and read and write `b`.
async fn member_with_auth() -> (TestMember, TestCaller, TestCaller) {
    let node = one_with(FLAGS).await;
    let root = enable_auth(&node).await;
    add_user(&node, &root, "ann").await;
    for (kind, key) in [(Type::Read, "r"), (Type::Write, "w"), (Type::Readwrite, "b")] {
        grant(&node, &root, ("ann", kind, key, "")).await;
    }
    let ann = login(&node, "ann").await;
    (node, root, ann)
}

fn put(key: &str) -> pb::PutRequest {
    pb::PutRequest { key: key.to_owned().into(), ..Default::default() }
}

fn range(key: &str) -> pb::RangeRequest {
    pb::RangeRequest { key: key.to_owned().into(), ..Default::default() }
}

fn delete(key: &str) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest { key: key.to_owned().into(), ..Default::default() }
}

/// Builds a transaction with `operation` nested `depth` levels deep, in the failure branch of each
/// inner transaction.
fn nested(operation: Operation, depth: usize) -> pb::TxnRequest {
    let mut operations = vec![pb::RequestOp { request: Some(operation) }];
    for _ in 0..depth {
        let inner = pb::TxnRequest { failure: operations, ..Default::default() };
        operations = vec![pb::RequestOp { request: Some(Operation::RequestTxn(inner)) }];
    }
    pb::TxnRequest { success: operations, ..Default::default() }
}

fn result<T>(response: Result<T, Status>) -> String {
    response.map_or_else(|status| status.message().to_owned(), |_| "ok".to_owned())
}

/// CVE-2026-33343: permissions were not checked for operations in nested transactions.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn permissions_are_checked_in_nested_transactions() {
    let (node, _, ann) = member_with_auth().await;
    for depth in 0..4 {
        for operation in [
            Operation::RequestRange(range("secret")),
            Operation::RequestPut(put("secret")),
            Operation::RequestDeleteRange(delete("secret")),
        ] {
            let txn = nested(operation, depth);
            assert_eq!(result(node.kv().txn(ann.request(txn)).await), DENIED, "depth {depth}");
        }
        let allowed = nested(Operation::RequestPut(put("b")), depth);
        assert_eq!(result(node.kv().txn(ann.request(allowed)).await), "ok", "depth {depth}");
    }
    let compare = pb::Compare { key: "secret".into(), ..Default::default() };
    let inner = pb::TxnRequest { compare: vec![compare], ..Default::default() };
    let txn = nested(Operation::RequestTxn(inner), 2);
    assert_eq!(result(node.kv().txn(ann.request(txn)).await), DENIED);
}

/// CVE-2026-44283: reading previous values and using other users' leases needs permission, inside
/// and outside of transactions.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn previous_values_and_leases_need_their_own_permission() {
    let (node, root, ann) = member_with_auth().await;
    let grant = pb::LeaseGrantRequest { ttl: 100, id: 77 };
    node.lease().lease_grant(root.request(grant)).await.expect("granted");
    let leased = pb::PutRequest { lease: 77, ..put("secret") };
    node.kv().put(root.request(leased)).await.expect("attached");

    let previous = |key: &str| pb::PutRequest { prev_kv: true, ..put(key) };
    let leased = |key: &str| pb::PutRequest { lease: 77, ..put(key) };
    for (request, expected) in [
        (put("w"), "ok"),
        (previous("w"), DENIED),
        (previous("b"), "ok"),
        (leased("w"), DENIED),
        (leased("b"), DENIED),
    ] {
        assert_eq!(result(node.kv().put(ann.request(request.clone())).await), expected);
        let txn = nested(Operation::RequestPut(request), 3);
        assert_eq!(result(node.kv().txn(ann.request(txn)).await), expected);
    }
    for (key, expected) in [("w", DENIED), ("b", "ok")] {
        let request = pb::DeleteRangeRequest { prev_kv: true, ..delete(key) };
        assert_eq!(result(node.kv().delete_range(ann.request(request.clone())).await), expected);
        let txn = nested(Operation::RequestDeleteRange(request), 1);
        assert_eq!(result(node.kv().txn(ann.request(txn)).await), expected);
    }
    let revoke = pb::LeaseRevokeRequest { id: 77 };
    assert_eq!(result(node.lease().lease_revoke(ann.request(revoke)).await), DENIED);
}

/// CVE-2023-32082, CVE-2026-33413: a lease could be used to list and delete keys without
/// permission.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lease_calls_require_permission_on_the_attached_keys() {
    let (node, root, ann) = member_with_auth().await;
    let grant = pb::LeaseGrantRequest { ttl: 100, id: 77 };
    node.lease().lease_grant(root.request(grant)).await.expect("granted");
    let leased = pb::PutRequest { lease: 77, ..put("secret") };
    node.kv().put(root.request(leased)).await.expect("attached");
    let ttl_request = |keys| pb::LeaseTimeToLiveRequest { id: 77, keys };
    assert_eq!(
        result(node.lease().lease_time_to_live(ann.request(ttl_request(true))).await),
        DENIED
    );
    assert_eq!(
        result(node.lease().lease_time_to_live(ann.request(ttl_request(false))).await),
        "ok"
    );
    assert_eq!(
        result(node.lease().lease_leases(ann.request(pb::LeaseLeasesRequest {})).await),
        DENIED
    );
    assert_eq!(
        result(node.lease().lease_leases(root.request(pb::LeaseLeasesRequest {})).await),
        "ok"
    );
    for (caller, expected) in [(&ann, DENIED), (&root, "ok")] {
        let requests = tokio_stream::iter([pb::LeaseKeepAliveRequest { id: 77 }]);
        let stream = node.lease().lease_keep_alive(caller.request(requests)).await;
        let first = stream.expect("opened").into_inner().message().await;
        assert_eq!(result(first), expected);
    }
}

#[tokio::test]
async fn renewal_without_permission_is_rejected_in_the_middle_of_a_batch() {
    let (node, root, ann) = member_with_auth().await;
    for (id, key) in [(1, "b"), (2, "secret")] {
        let grant = pb::LeaseGrantRequest { ttl: 100, id };
        node.lease().lease_grant(root.request(grant)).await.expect("granted");
        let leased = pb::PutRequest { lease: id, ..put(key) };
        node.kv().put(root.request(leased)).await.expect("attached");
    }
    let has_batches =
        || async { (node.member.reader().state_machine_version() >= 4).then_some(()) };
    eventually("the member accepts batches", has_batches).await;
    let requests = tokio_stream::iter([1, 1, 2, 1].map(|id| pb::LeaseKeepAliveRequest { id }));
    let opened = node.lease().lease_keep_alive(ann.request(requests)).await;
    let mut responses = opened.expect("opened").into_inner();
    for expected in ["ok", "ok", DENIED] {
        assert_eq!(result(responses.message().await), expected);
    }
}

struct Watch {
    _requests: mpsc::Sender<pb::WatchRequest>,
    responses: Streaming<pb::WatchResponse>,
}

impl Watch {
    async fn open(
        node: &TestMember,
        caller: &TestCaller,
        key: &str,
        range_end: &'static [u8],
    ) -> Self {
        let (requests, receiver) = mpsc::channel(4);
        let create = pb::WatchCreateRequest {
            key: key.to_owned().into(),
            range_end: range_end.into(),
            ..Default::default()
        };
        let union = Some(RequestUnion::CreateRequest(create));
        requests.send(pb::WatchRequest { request_union: union }).await.expect("open");
        let stream = node.watch().watch(caller.request(ReceiverStream::new(receiver))).await;
        Watch { _requests: requests, responses: stream.expect("opened").into_inner() }
    }

    async fn next(&mut self) -> pb::WatchResponse {
        let response = tokio::time::timeout(TEST_TIMEOUT, self.responses.message()).await;
        response.expect("in time").expect("no error").expect("not the end")
    }
}

/// CVE-2026-73499: a watch with an open-ended range was authorized as if it covered a single key.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_ended_watch_needs_read_permission_on_the_whole_range() {
    let (node, _, ann) = member_with_auth().await;
    for (key, range_end, allowed) in [
        ("r", &b""[..], true),
        ("r", b"\0", false),
        ("r", b"s", false),
        ("", b"\0", false),
        ("w", b"", false),
    ] {
        let response = Watch::open(&node, &ann, key, range_end).await.next().await;
        assert_eq!((response.created, response.canceled), (true, !allowed), "{key} {range_end:?}");
        if !allowed {
            let reason = format!("rpc error: code = PermissionDenied desc = {DENIED}");
            assert_eq!((response.watch_id, response.cancel_reason), (-1, reason));
        }
    }
    let response = Watch::open(&node, &TestCaller::anonymous(), "r", b"").await.next().await;
    let reason = "rpc error: code = InvalidArgument desc = etcdserver: user name is empty";
    assert_eq!(response.cancel_reason, reason);
}

#[tokio::test(start_paused = true)]
async fn a_watch_is_canceled_within_a_second_of_losing_permission() {
    let (node, root, ann) = member_with_auth().await;
    let mut watch = Watch::open(&node, &ann, "r", b"").await;
    assert!(watch.next().await.created);
    node.kv().put(root.request(put("r"))).await.expect("put");
    assert_eq!(watch.next().await.events.len(), 1);

    let request = pb::AuthUserRevokeRoleRequest { name: "ann".into(), role: "ann-role".into() };
    auth(&node).user_revoke_role(root.request(request)).await.expect("revoked");
    let revoked = tokio::time::Instant::now();
    node.kv().put(root.request(put("r"))).await.expect("put");
    let end = watch.next().await;
    assert!(end.canceled && end.events.is_empty(), "{end:?}");
    assert_eq!(end.cancel_reason, format!("rpc error: code = PermissionDenied desc = {DENIED}"));
    assert!(revoked.elapsed() < Duration::from_secs(1), "{:?}", revoked.elapsed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_anonymous_watch_is_canceled_when_auth_is_enabled() {
    let node = one_with(FLAGS).await;
    let mut watch = Watch::open(&node, &TestCaller::anonymous(), "r", b"").await;
    assert!(watch.next().await.created);
    let root = enable_auth(&node).await;
    node.kv().put(root.request(put("r"))).await.expect("put");
    let end = watch.next().await;
    assert!(end.canceled && end.events.is_empty(), "{end:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_authenticated_by_certificate_continues_when_auth_is_enabled() {
    let node = one_with(FLAGS).await;
    let service = engram_server::client_service(&node.member).as_user("root");
    let create = pb::WatchCreateRequest { key: "r".into(), ..Default::default() };
    let union = Some(RequestUnion::CreateRequest(create));
    let requests = tokio_stream::iter([pb::WatchRequest { request_union: union }]);
    let opened = WatchClient::new(service).watch(requests).await;
    let mut responses = opened.expect("opened").into_inner();
    assert!(responses.message().await.expect("no error").expect("not the end").created);
    let root = enable_auth(&node).await;
    node.kv().put(root.request(put("r"))).await.expect("put");
    let response = tokio::time::timeout(TEST_TIMEOUT, responses.message()).await.expect("in time");
    let response = response.expect("no error").expect("not the end");
    assert_eq!((response.canceled, response.events.len()), (false, 1), "{response:?}");
}

/// Compat: etcd shares one watch among all waiting callers of a member, and that watch uses the
/// first caller's token. If that token is revoked, etcd rejects the other callers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_waiter_is_unaffected_when_another_callers_token_is_revoked() {
    let (node, root, ann) = member_with_auth().await;
    grant(&node, &root, ("ann", Type::Read, "elect/", "elect0")).await;
    for id in [1, 2, 3] {
        let request = root.request(pb::LeaseGrantRequest { id, ttl: 600 });
        node.lease().lease_grant(request).await.expect("granted");
    }
    let campaign = CampaignRequest { name: "elect".into(), lease: 1, value: "one".into() };
    node.election().campaign(root.request(campaign)).await.expect("nobody else leads");
    let observe = ann.request(LeaderRequest { name: "elect".into() });
    let mut observer = node.election().observe(observe).await.expect("she may").into_inner();
    observer.message().await.expect("no error").expect("who leads");

    let lock = |lease| root.request(LockRequest { name: "b/lock".into(), lease });
    let held = node.lock().lock(lock(2)).await.expect("free").into_inner();
    let request = pb::AuthUserDeleteRequest { name: "ann".into() };
    auth(&node).user_delete(root.request(request)).await.expect("deleted");
    let waiting = tokio::spawn({
        let (mut client, lock) = (node.lock(), lock(3));
        async move { client.lock(lock).await }
    });
    eventually("a place behind the holder", || async {
        let request = root.request(range("b/lock/3"));
        let response = node.kv().range(request).await.expect("root may").into_inner();
        (response.count == 1).then_some(())
    })
    .await;
    node.lock().unlock(root.request(UnlockRequest { key: held.key })).await.expect("unlocked");
    let next = waiting.await.expect("no panic").expect("its turn").into_inner();
    assert_eq!(next.key, "b/lock/3");
}
