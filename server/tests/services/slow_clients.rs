//! Streams whose clients read late, or send requests without waiting for the responses.

use pb::watch_request::RequestUnion;
use proto::authpb::permission::Type;
use proto::etcdserverpb as pb;
use services::etcdserverpb::kv_client::KvClient;
use services::etcdserverpb::watch_client::WatchClient;
use tonic::Streaming;
use tonic::transport::Channel;

use crate::auth::{FLAGS, TestCaller, add_user, auth, enable_auth, grant, login};
use crate::support::{TEST_TIMEOUT, TestMember, one, one_with};

/// Starts a member on which `ann` may read only `secret`. Returns it with the callers root and ann.
async fn member_with_reader() -> (TestMember, TestCaller, TestCaller) {
    let node = one_with(FLAGS).await;
    let root = enable_auth(&node).await;
    add_user(&node, &root, "ann").await;
    grant(&node, &root, ("ann", Type::Read, "secret", "")).await;
    let ann = login(&node, "ann").await;
    (node, root, ann)
}

/// Opens a connection on which the member can send little to a stream that is not read.
async fn narrow_channel(node: &TestMember) -> Channel {
    let endpoint = Channel::from_shared(format!("http://{}", node.address)).expect("a valid URL");
    let endpoint = endpoint.initial_stream_window_size(16 << 10);
    endpoint.initial_connection_window_size(16 << 20).connect().await.expect("connected")
}

/// Opens a stream and sends all create requests at once.
async fn watch(
    channel: &Channel,
    caller: &TestCaller,
    creates: Vec<pb::WatchCreateRequest>,
) -> Streaming<pb::WatchResponse> {
    let wrap = |it| pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(it)) };
    let requests = tokio_stream::iter(Vec::from_iter(creates.into_iter().map(wrap)));
    let mut client = WatchClient::new(channel.clone());
    client.watch(caller.request(requests)).await.expect("opened").into_inner()
}

fn key(key: &'static str) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest { key: key.into(), ..Default::default() }
}

async fn next<T>(stream: &mut Streaming<T>) -> T {
    let response = tokio::time::timeout(TEST_TIMEOUT, stream.message()).await;
    response.expect("in time").expect("no error").expect("not the end")
}

/// Puts 200 keys with the prefix `k`.
async fn fill(node: &TestMember, value: &str) {
    for first in (0..200).step_by(5) {
        let put = |number| {
            let (key, value) = (format!("k{number:03}").into(), value.to_owned().into());
            let put = pb::PutRequest { key, value, ..Default::default() };
            pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) }
        };
        let success = (first..first + 5).map(put).collect();
        node.kv().txn(pb::TxnRequest { success, ..Default::default() }).await.expect("accepted");
    }
}

/// Deletes the keys of [`fill`], and returns the revision.
async fn delete_all(node: &TestMember) -> i64 {
    let request = pb::DeleteRangeRequest { key: "k".into(), range_end: "l".into(), prev_kv: false };
    let response = node.kv().delete_range(request).await.expect("accepted").into_inner();
    response.header.expect("a header").revision
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paused_stream_gets_no_event_that_follows_the_deletion_of_its_user() {
    check_streams_of_deleted_user(async |_, _| ()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paused_stream_does_not_pass_to_a_new_user_with_the_same_name() {
    check_streams_of_deleted_user(async |node, root| {
        let role = pb::AuthRoleDeleteRequest { role: "ann-role".into() };
        auth(node).role_delete(root.request(role)).await.expect("deleted");
        add_user(node, root, "ann").await;
        grant(node, root, ("ann", Type::Read, "secret", "")).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paused_stream_does_not_regain_its_permission_when_auth_is_disabled() {
    check_streams_of_deleted_user(async |node, root| {
        auth(node).auth_disable(root.request(pb::AuthDisableRequest {})).await.expect("disabled");
    })
    .await;
}

async fn check_streams_of_deleted_user(afterwards: impl AsyncFnOnce(&TestMember, &TestCaller)) {
    let (node, root, ann) = member_with_reader().await;
    let channel = narrow_channel(&node).await;
    // A stream chooses at random among the sources that are ready, so the test needs many streams.
    let mut streams = Vec::new();
    for _ in 0..24 {
        streams.push(watch(&channel, &ann, vec![key("secret")]).await);
    }
    for stream in &mut streams {
        assert!(!next(stream).await.canceled);
    }
    let put = async |value: Vec<u8>| {
        let put =
            pb::PutRequest { key: "secret".into(), value: value.into(), ..Default::default() };
        let response = node.kv().put(root.request(put)).await.expect("accepted").into_inner();
        response.header.expect("a header").revision
    };
    for _ in 0..8 {
        put(vec![7; 70_000]).await;
    }
    let request = pb::AuthUserDeleteRequest { name: "ann".into() };
    auth(&node).user_delete(root.request(request)).await.expect("deleted");
    let too_late = put(Vec::new()).await;
    afterwards(&node, &root).await;
    for stream in &mut streams {
        loop {
            let response = next(stream).await;
            if response.canceled {
                assert!(response.cancel_reason.ends_with("permission denied"), "{response:?}");
                break;
            }
            let mut kvs = response.events.iter().filter_map(|event| event.kv.as_ref());
            assert!(kvs.all(|kv| kv.mod_revision < too_late), "an event follows the deletion");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn confirmations_and_rejections_of_watches_keep_the_order_of_their_requests() {
    let (node, _, ann) = member_with_reader().await;
    let creates = (0..100).flat_map(|_| [key("secret"), key("forbidden")]).collect();
    let mut stream = watch(&node.channel, &ann, creates).await;
    for id in 0..100 {
        let responses = [next(&mut stream).await, next(&mut stream).await];
        assert_eq!(responses.map(|it| (it.watch_id, it.canceled)), [(id, false), (-1, true)]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_deletion_arrives_with_its_previous_values() {
    let node = one().await;
    fill(&node, "old").await;
    let create = pb::WatchCreateRequest { range_end: "l".into(), prev_kv: true, ..key("k") };
    let mut stream = watch(&node.channel, &TestCaller::anonymous(), vec![create]).await;
    assert!(next(&mut stream).await.created);
    delete_all(&node).await;
    let events = next(&mut stream).await.events;
    let values = events.into_iter().filter_map(|event| Some(event.prev_kv?.value));
    assert_eq!(Vec::from_iter(values), ["old"; 200]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paused_range_stream_survives_a_compaction() {
    // The limit keeps the chunks small, so that most are read after the compaction.
    let node = one_with("--max-request-bytes 60000").await;
    fill(&node, &"v".repeat(10_000)).await;
    let request = pb::RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() };
    let mut client = KvClient::new(narrow_channel(&node).await);
    let mut stream = client.range_stream(request).await.expect("opened").into_inner();
    let mut chunk = next(&mut stream).await.range_response.expect("a range");
    let revision = delete_all(&node).await;
    node.kv().compact(pb::CompactionRequest { revision, physical: true }).await.expect("accepted");
    let mut keys = chunk.kvs.len();
    while chunk.header.is_none() {
        chunk = next(&mut stream).await.range_response.expect("a range");
        keys += chunk.kvs.len();
    }
    assert_eq!((keys, chunk.count), (200, 200));
}
