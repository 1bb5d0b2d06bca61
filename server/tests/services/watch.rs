//! The Watch service as a client sees it.

use crate::support::{TEST_TIMEOUT, TestMember, one, one_with};
use pb::watch_request::RequestUnion;
use proto::etcdserverpb as pb;
use services::etcdserverpb::watch_client::WatchClient;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};

struct TestStream {
    requests: mpsc::Sender<pb::WatchRequest>,
    responses: Streaming<pb::WatchResponse>,
}

impl TestStream {
    async fn open(node: &TestMember) -> Self {
        Self::open_on(node.watch()).await
    }

    async fn open_on(mut client: WatchClient<Channel>) -> Self {
        let (requests, receiver) = mpsc::channel(16);
        let responses = client.watch(ReceiverStream::new(receiver)).await.expect("opened");
        TestStream { requests, responses: responses.into_inner() }
    }

    async fn send(&self, request: RequestUnion) {
        let request = pb::WatchRequest { request_union: Some(request) };
        self.requests.send(request).await.expect("the stream is open");
    }

    async fn create(&mut self, create: pb::WatchCreateRequest) -> pb::WatchResponse {
        self.send(RequestUnion::CreateRequest(create)).await;
        let response = self.next().await;
        assert!(response.created);
        response
    }

    async fn receive(&mut self) -> Result<Option<pb::WatchResponse>, Status> {
        tokio::time::timeout(TEST_TIMEOUT, self.responses.message())
            .await
            .expect("a response in time")
    }

    async fn next(&mut self) -> pb::WatchResponse {
        self.receive().await.expect("no error").expect("not the end")
    }
}

fn prefix(key: &str, start_revision: i64) -> pb::WatchCreateRequest {
    let mut end = key.as_bytes().to_vec();
    *end.last_mut().expect("not empty") += 1;
    let (key, range_end) = (key.to_owned().into(), end.into());
    pb::WatchCreateRequest { key, range_end, start_revision, ..Default::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_come_in_order_with_a_full_header() {
    let node = one().await;
    node.put("a1", "old").await;
    let mut stream = TestStream::open(&node).await;
    let created = stream.create(pb::WatchCreateRequest { prev_kv: true, ..prefix("a", 2) }).await;
    let header = created.header.expect("a header");
    assert_eq!((header.member_id, header.raft_term), (node.member.ids().member_id, 1));
    for value in ["1", "2", "3"] {
        node.put("a1", value).await;
    }
    let mut seen = Vec::new();
    while seen.len() < 4 {
        let response = stream.next().await;
        assert_eq!(response.watch_id, created.watch_id);
        seen.extend(response.events);
    }
    let revisions: Vec<i64> =
        seen.iter().map(|event| event.kv.as_ref().expect("a value").mod_revision).collect();
    assert_eq!(revisions, [2, 3, 4, 5]);
    assert_eq!(seen[3].prev_kv.as_ref().expect("the value before").value, "2");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_on_one_watch_stream_are_handled_in_order() {
    let node = one().await;
    node.put("a", "1").await;
    let mut stream = TestStream::open(&node).await;
    assert_eq!(stream.create(prefix("a", 0)).await.watch_id, 0);
    assert_eq!(stream.create(prefix("b", 0)).await.watch_id, 1);
    let negative = stream.create(prefix("a", -1)).await;
    assert_eq!((negative.watch_id, negative.canceled), (-1, true));
    assert_eq!(negative.cancel_reason, "etcdserver: mvcc: required revision has been compacted");
    stream.send(RequestUnion::ProgressRequest(pb::WatchProgressRequest {})).await;
    let progress = stream.next().await;
    assert_eq!((progress.watch_id, progress.header.expect("a header").revision), (-1, 2));
    stream.send(RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id: 1 })).await;
    let canceled = stream.next().await;
    assert_eq!((canceled.watch_id, canceled.canceled), (1, true));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_from_a_compacted_revision_is_canceled_with_the_compact_revision() {
    let node = one().await;
    for value in ["1", "2", "3"] {
        node.put("a", value).await;
    }
    let request = pb::CompactionRequest { revision: 4, physical: true };
    node.kv().compact(request).await.expect("accepted");
    let mut stream = TestStream::open(&node).await;
    assert!(!stream.create(prefix("a", 2)).await.canceled);
    let canceled = stream.next().await;
    assert!(canceled.canceled);
    assert_eq!((canceled.compact_revision, canceled.cancel_reason.as_str()), (4, ""));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_watcher_gets_periodic_progress_notifications() {
    let node = one_with("--watch-progress-notify-interval 100ms").await;
    let mut stream = TestStream::open(&node).await;
    stream.create(pb::WatchCreateRequest { progress_notify: true, ..prefix("a", 0) }).await;
    let progress = stream.next().await;
    assert_eq!((progress.watch_id, progress.events.len()), (0, 0));
    assert_eq!(progress.header.expect("a header").revision, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watches_continue_after_the_client_half_closes_the_stream() {
    let node = one().await;
    let mut stream = TestStream::open(&node).await;
    stream.create(prefix("a", 0)).await;
    drop(std::mem::replace(&mut stream.requests, mpsc::channel(1).0));
    node.put("a", "1").await;
    assert_eq!(stream.next().await.events.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_end_as_unavailable_when_the_member_stops() {
    let node = one().await;
    let mut stream = TestStream::open(&node).await;
    stream.create(prefix("a", 0)).await;
    node.member.stop().await;
    let ended = stream.receive().await.expect_err("an error sends clients elsewhere");
    assert_eq!(ended.code(), Code::Unavailable);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_above_the_limit_of_its_stream_is_rejected() {
    let node = one_with("--max-watches-per-stream 1").await;
    let mut stream = TestStream::open(&node).await;
    assert!(!stream.create(prefix("a", 0)).await.canceled);
    let rejected = stream.create(prefix("b", 0)).await;
    assert!(rejected.canceled);
    assert_eq!(rejected.cancel_reason, "etcdserver: too many requests");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_size_of_fragments_follows_the_request_limit() {
    let node = one_with("--max-request-bytes 210000").await;
    for _ in 0..4 {
        node.put("a", &"v".repeat(200_000)).await;
    }
    let mut stream = TestStream::open(&node).await;
    stream.create(pb::WatchCreateRequest { fragment: true, ..prefix("a", 2) }).await;
    let (first, last) = (stream.next().await, stream.next().await);
    assert_eq!((first.events.len(), first.fragment), (3, true));
    assert_eq!((last.events.len(), last.fragment), (1, false));
}

/// Pauses a watcher during 30 large writes and a compaction. Returns how many events it then gets.
async fn events_after_a_pause(flags: &str) -> usize {
    let node = one_with(flags).await;
    // The watcher uses its own connection, so that its unread stream cannot exhaust the
    // flow-control window of the writes.
    let endpoint = Channel::from_shared(format!("http://{}", node.address)).expect("a valid URL");
    let channel = endpoint.initial_stream_window_size(65_535).connect().await.expect("connected");
    let mut stream = TestStream::open_on(WatchClient::new(channel)).await;
    stream.create(prefix("a", 0)).await;
    let (value, mut revision) = ("v".repeat(400_000), 0);
    for _ in 0..30 {
        revision = node.put("a", &value).await;
    }
    node.kv().compact(pb::CompactionRequest { revision, physical: false }).await.expect("accepted");
    let mut events = 0;
    while events < 30 {
        let response = stream.next().await;
        if response.compact_revision != 0 {
            break;
        }
        events += response.events.len();
    }
    events
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paused_watcher_survives_a_compaction_within_its_buffer() {
    assert_eq!(events_after_a_pause("").await, 30);
    assert!(events_after_a_pause("--watch-stream-buffer-bytes 1000000").await < 30);
    assert!(events_after_a_pause("--watch-total-buffer-bytes 1000000").await < 30);
}
