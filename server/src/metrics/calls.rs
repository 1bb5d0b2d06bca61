//! Counts of calls per RPC and code, with handles that are found once per path.
//!
//! Invariant: every series exists from the first scrape, at zero: dashboards subtract
//! `grpc_server_handled_total` from `grpc_server_started_total`.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body::{Frame, SizeHint};
use tonic::body::Body;

use super::call_record::{CallRecord, GatewayClient};
use super::histogram::{
    Bounds, CALL_BOUNDS, Histogram, LONG_BOUNDS, MILLISECOND_BOUNDS, RANGE_BOUNDS, TENTH_BOUNDS,
};
use super::messages::{MessageReader, MessageTotals};
use super::page::MetricsPage;
use crate::doors::ConnectionInfo;
use crate::methods::{CallType, METHODS, Method, Service};
use crate::spans::CallSpan;

/// gRPC's codes by number, as grpc-go names them.
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

/// The counts of one RPC.
#[derive(Debug)]
pub(crate) struct CallCounts {
    pub(crate) method: &'static Method,
    started: AtomicU64,
    handled: [AtomicU64; CODES.len()],
    seconds: Histogram,
    received: MessageTotals,
    sent: MessageTotals,
    /// Times of failed and of good ones, under etcd's name for the request.
    request: Option<(&'static str, [Histogram; 2])>,
    /// A series of etcd's that is about this RPC alone.
    own: Option<(Own, Histogram)>,
}

/// A histogram of one RPC under a name of its own.
#[derive(Debug, Clone, Copy)]
struct Own {
    name: &'static str,
    help: &'static str,
    /// Whether successful ones have a label; failed ones are not counted.
    labels: &'static [(&'static str, &'static str)],
}

/// etcd's series that are about one RPC. Compat: the whole call is measured here, in etcd the work
/// behind it.
const OWN: &[(Service, &str, Own, &Bounds)] = &[
    (
        Service::Kv,
        "Range",
        Own {
            name: "etcd_server_range_duration_seconds",
            help: "Time until a range was answered",
            labels: &[("success", "true")],
        },
        &RANGE_BOUNDS,
    ),
    (
        Service::Maintenance,
        "Hash",
        Own {
            name: "etcd_mvcc_hash_duration_seconds",
            help: "Time of hashing the whole state",
            labels: &[],
        },
        &LONG_BOUNDS,
    ),
    (
        Service::Maintenance,
        "HashKV",
        Own {
            name: "etcd_mvcc_hash_rev_duration_seconds",
            help: "Time of hashing the keys up to a revision",
            labels: &[],
        },
        &LONG_BOUNDS,
    ),
    (
        Service::Maintenance,
        "Snapshot",
        Own {
            name: "etcd_disk_backend_snapshot_duration_seconds",
            help: "Time until a snapshot was sent to a client",
            labels: &[],
        },
        &LONG_BOUNDS,
    ),
    (
        Service::Maintenance,
        "Defragment",
        Own {
            name: "etcd_disk_backend_defrag_duration_seconds",
            help: "Time of compacting the files of the state",
            labels: &[],
        },
        &TENTH_BOUNDS,
    ),
];

impl CallCounts {
    fn new(method: &'static Method) -> Arc<Self> {
        Arc::new(CallCounts {
            method,
            started: AtomicU64::new(0),
            handled: Default::default(),
            seconds: Histogram::new(&CALL_BOUNDS),
            received: MessageTotals::default(),
            sent: MessageTotals::default(),
            request: request_type(method)
                .map(|name| (name, [(); 2].map(|()| Histogram::new(&MILLISECOND_BOUNDS)))),
            own: OWN
                .iter()
                .find(|(service, name, ..)| (*service, *name) == (method.service, method.name))
                .map(|(_, _, own, bounds)| (*own, Histogram::new(bounds))),
        })
    }

    /// Begins to count one call. A unary one that takes longer than `slow` is logged; `span` ends
    /// with it.
    pub(crate) fn start(
        self: &Arc<Self>,
        slow: Option<Duration>,
        span: Option<Box<CallSpan>>,
    ) -> CallInProgress {
        self.started.fetch_add(1, Ordering::Relaxed);
        let slow = slow.filter(|_| self.method.call_type == CallType::Unary);
        CallInProgress {
            counts: Arc::clone(self),
            since: Instant::now(),
            slow,
            span,
            record: None,
            response: MessageReader::default(),
            response_bytes: 0,
            done: false,
        }
    }

    fn finish(&self, code: usize, took: Duration) {
        self.handled[code.min(CODES.len() - 1)].fetch_add(1, Ordering::Relaxed);
        self.seconds.observe(took);
        if let Some((_, times)) = &self.request {
            times[usize::from(code == 0)].observe(took);
        }
        if let Some((_, times)) = self.own.as_ref().filter(|_| code == 0) {
            times.observe(took);
        }
    }

    /// Calls that were started and have not ended.
    fn under_way(&self) -> u64 {
        let handled: u64 = self.handled.iter().map(|count| count.load(Ordering::Relaxed)).sum();
        self.started.load(Ordering::Relaxed).saturating_sub(handled)
    }

    fn labels(&self) -> [(&'static str, &'static str); 3] {
        [
            ("grpc_method", self.method.name),
            ("grpc_service", self.method.service.name()),
            ("grpc_type", self.method.call_type.label()),
        ]
    }
}

/// A call that was started; dropped without a code it counts as canceled by the client.
#[derive(Debug)]
pub(crate) struct CallInProgress {
    counts: Arc<CallCounts>,
    since: Instant,
    slow: Option<Duration>,
    span: Option<Box<CallSpan>>,
    /// `None` for a stream.
    record: Option<Arc<CallRecord>>,
    response: MessageReader,
    response_bytes: u64,
    done: bool,
}

impl CallInProgress {
    /// The shape of the call.
    pub(crate) fn call_type(&self) -> CallType {
        self.counts.method.call_type
    }

    /// Counts the messages of the request. A unary request also gets a [`CallRecord`] as an
    /// extension.
    pub(crate) fn attach(&mut self, request: &mut http::Request<Body>) {
        if self.call_type() == CallType::Unary {
            let remote = match request.extensions().get::<ConnectionInfo>() {
                Some(info) => info.remote,
                None => request.extensions().get::<GatewayClient>().and_then(|client| client.0),
            };
            let record = self.record.insert(Arc::new(CallRecord::new(remote)));
            request.extensions_mut().insert(Arc::clone(record));
        }
        *request.body_mut() = Body::new(CountedBody {
            body: std::mem::take(request.body_mut()),
            reader: MessageReader::default(),
            counts: Arc::clone(&self.counts),
            record: self.record.clone(),
        });
    }

    /// Counts the next part of the response's body.
    pub(crate) fn count_sent(&mut self, data: &[u8]) {
        self.response_bytes += self.response.count(data, &self.counts.sent);
    }

    /// Records the status sent to the client, from headers or trailers.
    pub(crate) fn record_status(&mut self, headers: &http::HeaderMap) {
        if let Some(span) = &mut self.span {
            span.record_status(headers);
        }
    }

    /// The call ended with this gRPC code.
    pub(crate) fn end(mut self, code: usize) {
        self.finish(code);
    }

    fn finish(&mut self, code: usize) {
        self.done = true;
        if let Some(span) = self.span.take() {
            span.end(code);
        }
        let took = self.since.elapsed();
        self.counts.finish(code, took);
        if self.slow.is_some_and(|slow| took > slow) {
            self.log_slow(code, took);
        }
    }

    /// Compat: etcd's message and keys; `user` and `code` are additions.
    #[cold]
    fn log_slow(&self, code: usize, took: Duration) {
        let (method, record) = (self.counts.method, self.record.clone().unwrap_or_default());
        tracing::warn!(
            "time spent" = ?took,
            remote = record.remote(),
            user = record.user(),
            "response type" = format!("/{}/{}", method.service.name(), method.name),
            "request size" = record.request_bytes.load(Ordering::Relaxed),
            "response count" = record.response_count(),
            "response size" = self.response_bytes,
            "request content" = record.content(),
            code = CODES[code.min(CODES.len() - 1)],
            "request stats"
        );
    }
}

impl Drop for CallInProgress {
    fn drop(&mut self) {
        const CANCELED: usize = 1;
        if !self.done {
            self.finish(CANCELED);
        }
    }
}

/// The body of a request, which counts its messages.
struct CountedBody {
    body: Body,
    reader: MessageReader,
    counts: Arc<CallCounts>,
    record: Option<Arc<CallRecord>>,
}

impl http_body::Body for CountedBody {
    type Data = Bytes;
    type Error = tonic::Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let this = self.get_mut();
        let frame = std::task::ready!(Pin::new(&mut this.body).poll_frame(context));
        if let Some(data) = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref()) {
            let bytes = this.reader.count(data, &this.counts.received);
            if let Some(record) = &this.record {
                record.request_bytes.fetch_add(bytes, Ordering::Relaxed);
            }
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// The counts of all RPCs, by path.
#[derive(Debug)]
pub(crate) struct Calls {
    by_path: HashMap<String, Arc<CallCounts>>,
    in_order: Vec<Arc<CallCounts>>,
}

impl Calls {
    /// All at zero.
    pub(crate) fn new() -> Arc<Self> {
        let in_order: Vec<_> = METHODS.iter().map(CallCounts::new).collect();
        let by_path = in_order
            .iter()
            .map(|counts| {
                let method = counts.method;
                (format!("/{}/{}", method.service.name(), method.name), Arc::clone(counts))
            })
            .collect();
        Arc::new(Calls { by_path, in_order })
    }

    /// The counts of a path such as `/etcdserverpb.KV/Put`.
    pub(crate) fn find(&self, path: &str) -> Option<&Arc<CallCounts>> {
        self.by_path.get(path)
    }
}

/// Writes the series of all calls.
pub(super) fn write(calls: &Calls, page: &mut MetricsPage) {
    let calls = &calls.in_order;
    let mut family =
        page.family("grpc_server_started_total", "RPCs started on the server", "counter");
    for call in calls {
        family.sample("", &call.labels(), call.started.load(Ordering::Relaxed));
    }
    let help = "RPCs completed on the server, successful or not";
    let mut family = page.family("grpc_server_handled_total", help, "counter");
    for call in calls {
        let [method, service, kind] = call.labels();
        for (code, count) in CODES.iter().zip(&call.handled) {
            let labels = [("grpc_code", *code), method, service, kind];
            family.sample("", &labels, count.load(Ordering::Relaxed));
        }
    }
    let help = "Time until the server had handled an RPC";
    let mut family = page.family("grpc_server_handling_seconds", help, "histogram");
    for call in calls {
        family.histogram(&call.labels(), &call.seconds.snapshot());
    }
    let help = "Time until a request was answered, by request type";
    let mut family = page.family("etcd_server_request_duration_seconds", help, "histogram");
    for call in calls {
        let Some((kind, [failed, good])) = &call.request else { continue };
        for (success, times) in [("false", failed), ("true", good)] {
            family.histogram(&[("success", success), ("type", kind)], &times.snapshot());
        }
    }
    write_own(calls, page);
    write_messages(calls, page, "received", |call| &call.received);
    write_messages(calls, page, "sent", |call| &call.sent);
}

/// Writes the numbers and bytes of the messages in one direction.
fn write_messages(
    calls: &[Arc<CallCounts>],
    page: &mut MetricsPage,
    direction: &str,
    totals: fn(&CallCounts) -> &MessageTotals,
) {
    let name = format!("grpc_server_msg_{direction}_total");
    let help = format!("gRPC messages {direction} by the server");
    let mut family = page.family(&name, &help, "counter");
    for call in calls {
        family.sample("", &call.labels(), totals(call).messages.load(Ordering::Relaxed));
    }
    let bytes: u64 = calls.iter().map(|call| totals(call).bytes.load(Ordering::Relaxed)).sum();
    let name = format!("etcd_network_client_grpc_{direction}_bytes_total");
    page.counter(&name, &format!("Bytes of the {help}"), bytes);
}

/// Writes the series of etcd's that are about one RPC.
fn write_own(calls: &[Arc<CallCounts>], page: &mut MetricsPage) {
    for call in calls {
        if let Some((own, times)) = &call.own {
            page.family(own.name, own.help, "histogram").histogram(own.labels, &times.snapshot());
        }
        if call.method.name == "Defragment" {
            let help = "1 while the files of the state are compacted on request";
            page.gauge("etcd_disk_defrag_inflight", help, call.under_way().min(1));
        }
    }
}

/// How etcd names a request in its own times; `None` for calls it does not time.
fn request_type(method: &Method) -> Option<&'static str> {
    match (method.service, method.name) {
        (_, "Authenticate" | "LeaseTimeToLive" | "LeaseLeases") => None,
        (Service::Kv, "Compact") => Some("Compaction"),
        (Service::Kv | Service::Lease | Service::Auth, name)
            if method.call_type == CallType::Unary =>
        {
            Some(name)
        }
        (Service::Maintenance, "Alarm") => Some("Alarm"),
        _ => None,
    }
}

/// Measures how long something takes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Stopwatch(Instant);

impl Stopwatch {
    /// Begins now.
    pub(crate) fn start() -> Self {
        Stopwatch(Instant::now())
    }

    /// Time since the beginning.
    pub(crate) fn elapsed(self) -> Duration {
        self.0.elapsed()
    }
}
