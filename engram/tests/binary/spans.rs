//! Compares the trace spans that a collector receives from Engram with those from etcd.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use proto::etcdserverpb as pb;
use rustix::process::Signal;
use tokio::sync::mpsc;
use tonic::body::Body;
use tonic::codegen::{BoxFuture, http};
use tonic::metadata::MetadataValue;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response};
use tonic_prost::ProstCodec;
use wire::{AttributeValue, ExportRequest, ExportResponse, KeyValue, Span};

use crate::support::*;
use crate::tls::etcdctl;

/// The message definitions with which Engram encodes spans. etcd's spans are decoded with them too,
/// so a wrong field number would be noticed.
#[path = "../../../server/src/spans/wire.rs"]
#[expect(dead_code, reason = "a collector has no use for the names of what is sent")]
mod wire;

/// A span as a collector receives it: its resource attributes, its scope name and the span itself.
type CollectedSpan = (BTreeMap<String, String>, String, Span);

/// A collector that forwards the spans it receives to a channel.
#[derive(Clone)]
struct Collector(mpsc::UnboundedSender<CollectedSpan>);

impl tonic::server::UnaryService<ExportRequest> for Collector {
    type Response = ExportResponse;
    type Future = BoxFuture<Response<ExportResponse>, tonic::Status>;

    fn call(&mut self, request: Request<ExportRequest>) -> Self::Future {
        for of_resource in request.into_inner().resource_spans {
            let resource = texts(&of_resource.resource.unwrap_or_default().attributes);
            for of_scope in of_resource.scope_spans {
                let scope = of_scope.scope.unwrap_or_default().name;
                for span in of_scope.spans {
                    // The send fails only if the test has stopped reading.
                    drop(self.0.send((resource.clone(), scope.clone(), span)));
                }
            }
        }
        Box::pin(async { Ok(Response::new(ExportResponse::default())) })
    }
}

impl tonic::codegen::Service<http::Request<Body>> for Collector {
    type Response = http::Response<Body>;
    type Error = std::convert::Infallible;
    type Future = BoxFuture<Self::Response, Self::Error>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        assert_eq!(request.uri().path(), wire::EXPORT);
        let collector = self.clone();
        Box::pin(async move {
            let codec = ProstCodec::<ExportResponse, ExportRequest>::default();
            let mut grpc = tonic::server::Grpc::new(codec)
                .accept_compressed(tonic::codec::CompressionEncoding::Gzip);
            Ok(grpc.unary(collector, request).await)
        })
    }
}

fn texts(attributes: &[KeyValue]) -> BTreeMap<String, String> {
    let text = |attribute: &KeyValue| match attribute.value.clone().and_then(|value| value.value) {
        Some(AttributeValue::Text(text)) => text,
        other => format!("{other:?}"),
    };
    attributes.iter().map(|attribute| (attribute.key.clone(), text(attribute))).collect()
}

/// Starts a collector; returns its port and the spans that it receives.
async fn collector() -> (u16, mpsc::UnboundedReceiver<CollectedSpan>) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("bound").port();
    let (sender, received) = mpsc::unbounded_channel();
    let server = tonic::transport::Server::builder();
    tokio::spawn(server.serve_with_incoming(Collector(sender), TcpIncoming::from(listener)));
    (port, received)
}

/// Starts a member with tracing enabled.
async fn traced(program: &Path, folder: &Path, port: u16, more: &str) -> Server {
    let more = format!("--enable-distributed-tracing {more}");
    let mut command = MemberSpec::single(folder, port).with(&more).command(program);
    let child = command.env("OTEL_BSP_SCHEDULE_DELAY", "100").spawn().expect("it starts");
    Server::once_logged(child, port, READY).await
}

/// The contents of a call's span, without the values that differ from run to run.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct SpanSummary {
    name: String,
    kind: i32,
    attributes: BTreeMap<String, String>,
    status: (i32, String),
    parent: Vec<u8>,
    flags: u32,
    in_trace_of_caller: bool,
}

const CALLER: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
const UNWANTED: &str = "00-1af7651916cd43dd8448eb211c80319d-b7ad6b7169203331-00";
const CALLERS_TRACE: [u8; 16] = [
    0x0a, 0xf7, 0x65, 0x19, 0x16, 0xcd, 0x43, 0xdd, 0x84, 0x48, 0xeb, 0x21, 0x1c, 0x80, 0x31, 0x9c,
];
const OTELGRPC: &str =
    "go.opentelemetry.io/contrib/instrumentation/google.golang.org/grpc/otelgrpc";

fn summarize(span: Span, port: u16) -> SpanSummary {
    let mut attributes = texts(&span.attributes);
    let address = attributes.insert("server.port".to_owned(), "masked".to_owned());
    assert_eq!(address, Some(format!("{:?}", Some(AttributeValue::Number(i64::from(port))))));
    let status = span.status.unwrap_or_default();
    assert_eq!((span.trace_id.len(), span.span_id.len()), (16, 8));
    assert!(span.start_time_unix_nano < span.end_time_unix_nano, "it takes time");
    SpanSummary {
        name: span.name,
        kind: span.kind,
        attributes,
        status: (status.code, status.message),
        parent: span.parent_span_id,
        flags: span.flags,
        in_trace_of_caller: span.trace_id == CALLERS_TRACE,
    }
}

/// Sends a put with a `traceparent` header, which marks the caller's trace as sampled or not
/// sampled.
async fn put_within(process: &Server, key: &str, traceparent: &'static str) {
    let key = key.to_owned().into();
    let mut request = Request::new(pb::PutRequest { key, ..Default::default() });
    request.metadata_mut().insert("traceparent", MetadataValue::from_static(traceparent));
    process.kv().await.put(request).await.expect("accepted");
}

/// Receives spans until both instances have sent `wanted` call spans, and returns the spans of each
/// instance.
async fn spans_from_both(
    received: &mut mpsc::UnboundedReceiver<CollectedSpan>,
    instances: [(&str, u16); 2],
    wanted: usize,
) -> [Vec<SpanSummary>; 2] {
    let mut spans = [Vec::new(), Vec::new()];
    while spans.iter().any(|spans| spans.len() < wanted) {
        let next = tokio::time::timeout(TIMEOUT, received.recv()).await;
        let (resource, scope, span) = next
            .unwrap_or_else(|_| panic!("no more spans after {spans:#?}"))
            .expect("the collector lives");
        assert_eq!(resource["service.name"], "store");
        assert_eq!(resource.len(), 2, "{resource:?}");
        let by = resource["service.instance.id"].as_str();
        let at = instances.iter().position(|(name, _)| *name == by).expect("one of both");
        // etcd also sends spans for the steps within a call, under its own scope, and for streams,
        // whose end the test does not control.
        if scope == OTELGRPC && !span.name.ends_with("/Watch") {
            spans[at].push(summarize(span, instances[at].1));
        }
    }
    spans.map(|mut spans| {
        spans.sort();
        spans
    })
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn a_collector_receives_the_same_call_spans_as_from_etcd() {
    let peers = rig::peers_with(&["etcd", "etcdctl"]);
    let folder = tempfile::tempdir().expect("a folder");
    let (port, mut received) = collector().await;
    let (own, upstream) = (free_ports(), free_ports());
    let more = |instance: &str| {
        format!(
            "--distributed-tracing-address 127.0.0.1:{port} --distributed-tracing-service-name \
             store --distributed-tracing-instance-id {instance} \
             --distributed-tracing-sampling-rate 1000000"
        )
    };
    let (own_more, upstream_more) = (more("own"), more("upstream"));
    let (own_folder, upstream_folder) = (folder.path().join("own"), folder.path().join("upstream"));
    let etcd = peers.join("etcd");
    let members = tokio::join!(
        traced(engram(), &own_folder, own, &own_more),
        traced(&etcd, &upstream_folder, upstream, &upstream_more)
    );
    for process in [&members.0, &members.1] {
        for (line, code) in [
            ("put a 1", 0),
            ("get a", 0),
            ("del a", 0),
            ("lease revoke 5", 1),
            ("compaction 9", 1),
            ("member list", 0),
            ("alarm list", 0),
        ] {
            let line = format!("--endpoints http://127.0.0.1:{} {line}", process.port);
            assert_eq!(etcdctl(&peers, &line).await.0, code, "{line}");
        }
        put_within(process, "b", UNWANTED).await;
        put_within(process, "c", CALLER).await;
    }
    let instances = [("own", own), ("upstream", upstream)];
    let [engram_spans, etcd_spans] = spans_from_both(&mut received, instances, 8).await;
    assert_eq!(engram_spans, etcd_spans);
    let names: BTreeSet<_> = engram_spans.iter().map(|span| span.name.as_str()).collect();
    assert!(names.contains("etcdserverpb.KV/Put"), "{names:?}");
    let with_parent: Vec<_> = engram_spans.iter().filter(|span| !span.parent.is_empty()).collect();
    assert_eq!(with_parent.len(), 1, "{engram_spans:#?}");
    assert!(with_parent[0].in_trace_of_caller, "{with_parent:#?}");
    assert!(engram_spans.iter().any(|span| {
        span.attributes["rpc.response.status_code"] == "NOT_FOUND" && span.status.0 == 0
    }));
}

#[tokio::test]
async fn without_a_sampling_rate_only_calls_sampled_by_the_caller_are_exported() {
    let folder = tempfile::tempdir().expect("a folder");
    let (port, mut received) = collector().await;
    let more = format!("--distributed-tracing-address 127.0.0.1:{port}");
    let own = free_ports();
    let process = traced(engram(), folder.path(), own, &more).await;
    for _ in 0..20 {
        process.put("a", "1").await;
    }
    put_within(&process, "b", UNWANTED).await;
    put_within(&process, "c", CALLER).await;
    let (resource, _, span) = in_time("a response", received.recv()).await.expect("exported spans");
    assert_eq!(resource, BTreeMap::from([("service.name".to_owned(), "etcd".to_owned())]));
    assert_eq!(span.trace_id, CALLERS_TRACE);
    assert!(received.try_recv().is_err(), "no other span is sent");
}

mod alone {
    use super::*;

    /// Checks that requests stay fast and that the member stops in time with this collector.
    async fn assert_unaffected_by_collector(folder: &Path, collector: &str) {
        std::fs::create_dir_all(folder).expect("a folder");
        let more = format!(
            "--distributed-tracing-sampling-rate 1000000 --distributed-tracing-address {collector}"
        );
        let port = free_ports();
        let log = folder.join("log");
        let more = format!("{more} --log-outputs stderr,{}", log.display());
        let mut process = traced(engram(), &folder.join("data"), port, &more).await;
        let mut kv = process.kv().await;
        let mut slowest = Duration::ZERO;
        // Send more requests than the span queue holds.
        for _ in 0..3000 {
            let began = Instant::now();
            let request =
                pb::RangeRequest { key: "a".into(), serializable: true, ..Default::default() };
            kv.range(request).await.expect("a response");
            slowest = slowest.max(began.elapsed());
        }
        assert!(slowest < Duration::from_secs(5), "{slowest:?}: a collector's deadline is 10 s");
        let (status, took) = process.stop(Signal::TERM).await;
        assert!(status.success() && took < Duration::from_secs(5), "{status} after {took:?}");
        let log_text = std::fs::read_to_string(&log).expect("a log");
        let complaints = log_text.matches("spans cannot be sent to the collector").count();
        assert!(complaints <= 1, "logged once, not {complaints} times");
    }

    #[tokio::test]
    async fn an_unreachable_or_silent_collector_delays_neither_requests_nor_shutdown() {
        let folder = tempfile::tempdir().expect("a folder");
        let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let silent_at = silent.local_addr().expect("bound").to_string();
        let away_at = format!("127.0.0.1:{}", free_ports());
        let [one, other] = ["silent", "away"].map(|name| folder.path().join(name));
        tokio::join!(
            assert_unaffected_by_collector(&one, &silent_at),
            assert_unaffected_by_collector(&other, &away_at)
        );
    }
}
