//! A call of the KV service has the same result whether or not tonic decodes it, however its
//! request is framed or damaged.

use bytes::Bytes;
use engram_server::client_service;
use futures::StreamExt as _;
use http::HeaderMap;
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use prost::Message as _;
use proto::admin::LoadRequest;
use proto::etcdserverpb as pb;
use services::admin::admin_client::AdminClient;
use tonic::body::Body;
use tonic::{Code, Status};
use tower::ServiceExt as _;

use crate::support::{PublishGate, TestMember, cluster_with_gates, http, one, one_with};

#[derive(Clone, Debug)]
enum BodyPart {
    Data(Vec<u8>),
    Trailers,
    Error(Code),
}

#[derive(Debug, PartialEq)]
struct CallResult {
    /// The headers and the trailers.
    metadata: HeaderMap,
    body: Bytes,
    new_revisions: i64,
}

fn with_prefix(flag: u8, message: &[u8]) -> Vec<u8> {
    let length = u32::try_from(message.len()).expect("short").to_be_bytes();
    [&[flag], &length[..], message].concat()
}

/// Returns bodies that hold a message in every valid and invalid way.
fn list_bodies(message: &[u8]) -> Vec<Vec<BodyPart>> {
    use BodyPart::{Data, Error, Trailers};
    let whole = with_prefix(0, message);
    let mut bodies = vec![
        vec![],
        vec![Trailers],
        vec![Error(Code::Unavailable)],
        vec![Error(Code::Cancelled)],
        vec![Data(whole.clone())],
        vec![Data(whole.repeat(2))],
        vec![Data([&whole[..], &[0]].concat())],
        vec![Data(with_prefix(0, &[]))],
        vec![Data(with_prefix(0, &[0xff]))],
        vec![Data(with_prefix(1, message))],
        vec![Data(with_prefix(2, message))],
    ];
    // tonic takes a cancellation for the end of the body.
    let ends = [Trailers, Error(Code::Unavailable), Error(Code::Cancelled)];
    for next in [Data(whole.clone()), Data(vec![7]), Data(vec![])].into_iter().chain(ends) {
        bodies.push(vec![Data(whole.clone()), next]);
    }
    for (start, end) in (0..whole.len()).map(|cut| whole.split_at(cut)) {
        bodies.push(vec![Data(start.to_vec())]);
        bodies.push(vec![Data(start.to_vec()), Data(end.to_vec())]);
    }
    bodies
}

/// A request that names its encoding always goes to tonic.
fn build_request(method: &str, body: Body, by_tonic: bool) -> http::Request<Body> {
    let mut request = http::Request::post(format!("/etcdserverpb.KV/{method}"))
        .version(http::Version::HTTP_2)
        .header("content-type", "application/grpc");
    if by_tonic {
        request = request.header("grpc-encoding", "identity");
    }
    request.body(body).expect("valid")
}

async fn call(node: &TestMember, method: &str, parts: &[BodyPart], by_tonic: bool) -> CallResult {
    let frames = Vec::from_iter(parts.iter().map(|part| match part {
        BodyPart::Data(data) => Ok(Frame::data(Bytes::copy_from_slice(data))),
        BodyPart::Trailers => Ok(Frame::trailers(HeaderMap::new())),
        BodyPart::Error(code) => Err(Status::new(*code, "the stream was cut")),
    }));
    let body = Body::new(StreamBody::new(futures::stream::iter(frames)));
    let before = node.member.reader().revision().0;
    let response = client_service(&node.member).oneshot(build_request(method, body, by_tonic));
    let (head, body) = response.await.expect("a response").into_parts();
    let body = body.collect().await.expect("a whole body");
    let mut metadata = head.headers;
    metadata.extend(body.trailers().cloned().unwrap_or_default());
    let new_revisions = node.member.reader().revision().0 - before;
    CallResult { metadata, body: body.to_bytes(), new_revisions }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_framing_of_a_request_gets_the_result_of_the_generated_service() {
    // Two members with equal histories return equal revisions.
    let (direct, generated) = (one().await, one().await);
    let put = pb::PutRequest { key: "k".into(), value: "v".into(), ..Default::default() };
    let range = pb::RangeRequest { key: "k".into(), ..Default::default() };
    let operation =
        pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put.clone())) };
    let txn = pb::TxnRequest { success: vec![operation], ..Default::default() };
    for (method, message) in [
        ("Put", put.encode_to_vec()),
        ("Txn", txn.encode_to_vec()),
        ("Range", range.encode_to_vec()),
    ] {
        let mut successes = 0;
        for parts in list_bodies(&message) {
            let result = call(&direct, method, &parts, false).await;
            assert_eq!(result, call(&generated, method, &parts, true).await, "{method} {parts:?}");
            successes += usize::from(result.metadata["grpc-status"] == "0");
        }
        assert!(successes > message.len(), "{method} succeeded {successes} times");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn request_in_one_frame_is_rejected_above_the_size_limit() {
    let node = one_with("--max-request-bytes=1000").await;
    let range = pb::RangeRequest { key: vec![b'k'; 1 << 20].into(), ..Default::default() };
    let parts = [BodyPart::Data(with_prefix(0, &range.encode_to_vec()))];
    assert_eq!(call(&node, "Range", &parts, false).await.metadata["grpc-status"], "8");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bytes_after_the_message_count_towards_the_load_of_their_client() {
    let node = one().await;
    let range = pb::RangeRequest { key: "k".into(), ..Default::default() }.encode_to_vec();
    let parts = [BodyPart::Data(with_prefix(0, &range)), BodyPart::Data(vec![7; 1 << 20])];
    assert_eq!(call(&node, "Range", &parts, false).await.metadata["grpc-status"], "0");
    let load = AdminClient::new(node.channel.clone()).load(LoadRequest {}).await.expect("a report");
    let rows = load.get_ref().tables.iter().flat_map(|table| &table.rows);
    assert!(rows.map(|row| row.received_bytes_per_minute).max() > Some(100_000), "{load:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_canceled_put_takes_effect_once_after_its_request_has_ended_and_never_before() {
    let put = pb::PutRequest { key: "k".into(), value: "v".into(), ..Default::default() };
    let data = Bytes::from(with_prefix(0, &put.encode_to_vec()));
    for (by_tonic, has_ended) in [(false, false), (false, true), (true, false), (true, true)] {
        let gates = [PublishGate::default()];
        let node = cluster_with_gates(&gates, "").await.remove(0);
        let before = node.put("first", "").await;
        let rest = futures::stream::pending().take(usize::from(!has_ended));
        let frames = futures::stream::iter([Ok::<_, Status>(Frame::data(data.clone()))]);
        let request =
            build_request("Put", Body::new(StreamBody::new(frames.chain(rest))), by_tonic);
        let gate = gates[0].lock().await;
        let mut response = Box::pin(client_service(&node.member).oneshot(request));
        assert!(futures::poll!(&mut response).is_pending());
        drop((response, gate));

        let writes = node.put("last", "").await - before - 1;
        assert_eq!(writes, i64::from(has_ended), "by tonic: {by_tonic}");
        let (_, metrics) = http(&node.address, "GET", "/metrics").await;
        let canceled = r#"grpc_server_handled_total{grpc_code="Canceled",grpc_method="Put""#;
        let line = metrics.lines().find(|it| it.starts_with(canceled));
        assert!(line.is_some_and(|it| it.ends_with(" 1")), "{line:?}");
    }
}
