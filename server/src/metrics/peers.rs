//! Counts the traffic to and from other members, independently of the transport.
//!
//! Invariants: calls are passed on unchanged; the number of tracked members is bounded, because
//! caller IDs are not verified here. Byte counts cover the messages, without HTTP/2 overhead. Must
//! not know: what a call means, names of series.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt as _, StreamExt as _};
use parking_lot::RwLock;
use prost::Message;
use raft::{
    Lane, PeerAddress, PeerError, PeerFuture, PeerHandler, PeerResponseStream, PeerUrl, Transport,
};
use raft_proto::peer::{self, PeerHeader};

use super::histogram::{Histogram, PEER_BOUNDS, TENTH_BOUNDS};
use crate::clock::Stopwatch;

/// The maximum number of members whose traffic is tracked.
const PEERS_MAX: usize = 64;

/// The traffic counters for one peer.
#[derive(Debug)]
pub(crate) struct PeerMeter {
    pub(crate) sent_bytes: AtomicU64,
    pub(crate) received_bytes: AtomicU64,
    pub(crate) send_failures: AtomicU64,
    /// The number of heartbeats sent. Each heartbeat that gets a response is also recorded as a
    /// round trip.
    pub(crate) heartbeats: AtomicU64,
    pub(crate) round_trips: Histogram,
    /// Whether the latest call to the peer got a response.
    pub(crate) active: AtomicBool,
    /// How often the peer stopped responding.
    pub(crate) disconnects: AtomicU64,
    pub(crate) snapshots_in_flight: AtomicU64,
    pub(crate) snapshots_failed: AtomicU64,
    /// The durations of successfully sent snapshots.
    pub(crate) snapshots: Histogram,
}

impl PeerMeter {
    fn new() -> Self {
        let zero = || AtomicU64::new(0);
        PeerMeter {
            sent_bytes: zero(),
            received_bytes: zero(),
            send_failures: zero(),
            heartbeats: zero(),
            round_trips: Histogram::new(&PEER_BOUNDS),
            active: AtomicBool::new(false),
            disconnects: zero(),
            snapshots_in_flight: zero(),
            snapshots_failed: zero(),
            snapshots: Histogram::new(&TENTH_BOUNDS),
        }
    }

    fn record_sent(&self, message: &impl Message) {
        self.sent_bytes.fetch_add(message.encoded_len() as u64, Ordering::Relaxed);
    }

    fn record_received(&self, message: &impl Message) {
        self.received_bytes.fetch_add(message.encoded_len() as u64, Ordering::Relaxed);
    }

    /// Records the end of a call. A peer that rejected the call still counts as reachable.
    fn record_call_end(&self, lost: bool) {
        if lost {
            self.send_failures.fetch_add(1, Ordering::Relaxed);
        }
        let was_active = self.active.swap(!lost, Ordering::Relaxed);
        self.disconnects.fetch_add(u64::from(was_active && lost), Ordering::Relaxed);
    }
}

/// The traffic counters for all peers.
#[derive(Debug, Default)]
pub(crate) struct PeerMeters(RwLock<BTreeMap<u64, Arc<PeerMeter>>>);

impl PeerMeters {
    /// Returns the counters for a member, creating them if it is new. If too many members are
    /// tracked, returns counters that are not exported.
    pub(crate) fn for_member(&self, member_id: u64) -> Arc<PeerMeter> {
        if let Some(known) = self.0.read().get(&member_id) {
            return Arc::clone(known);
        }
        let mut meters = self.0.write();
        if meters.len() >= PEERS_MAX && !meters.contains_key(&member_id) {
            return Arc::new(PeerMeter::new());
        }
        Arc::clone(meters.entry(member_id).or_insert_with(|| Arc::new(PeerMeter::new())))
    }
}

/// A transport whose calls are counted.
pub(crate) struct MeteredTransport {
    inner: Arc<dyn Transport>,
    meters: Arc<PeerMeters>,
}

impl MeteredTransport {
    /// Wraps `inner` so that its calls are counted.
    pub(crate) fn new(inner: Arc<dyn Transport>, meters: Arc<PeerMeters>) -> Self {
        MeteredTransport { inner, meters }
    }
}

impl Transport for MeteredTransport {
    fn peer(&self, address: &PeerAddress, lane: Lane) -> Arc<dyn PeerHandler> {
        let inner = self.inner.peer(address, lane);
        // A member's ID is unknown (0) until the hello exchange, so such calls are not counted.
        match address.member_id.0 {
            0 => inner,
            id => Arc::new(MeteredPeer { inner, meter: self.meters.for_member(id) }),
        }
    }

    fn resolve<'a>(&'a self, url: &'a PeerUrl) -> BoxFuture<'a, Vec<IpAddr>> {
        self.inner.resolve(url)
    }
}

/// A client for one peer that counts its traffic.
struct MeteredPeer {
    inner: Arc<dyn PeerHandler>,
    meter: Arc<PeerMeter>,
}

macro_rules! sent {
    ($($name:ident: $request:ident => $response:ident;)*) => {$(
        fn $name(&self, request: peer::$request) -> PeerFuture<'_, peer::$response> {
            async move {
                self.meter.record_sent(&request);
                let call = MeteredCall::begin(&self.meter);
                let response = self.inner.$name(request).await;
                call.finish(&response);
                if let Ok(response) = &response {
                    self.meter.record_received(response);
                }
                response
            }
            .boxed()
        }
    )*};
}

impl PeerHandler for MeteredPeer {
    sent! {
        vote: VoteRequest => VoteResponse;
        pre_vote: VoteRequest => VoteResponse;
        transfer_leader: TransferLeaderRequest => TransferLeaderResponse;
        propose: ProposeRequest => ProposeResponse;
        read_index: ReadIndexRequest => ReadIndexResponse;
        ask_leader: AskLeaderRequest => AskLeaderResponse;
        hello: HelloRequest => HelloResponse;
    }

    fn heartbeat(&self, request: peer::AppendRequest) -> PeerFuture<'_, peer::AppendResponse> {
        async move {
            self.meter.record_sent(&request);
            self.meter.heartbeats.fetch_add(1, Ordering::Relaxed);
            let (call, since) = (MeteredCall::begin(&self.meter), Stopwatch::start());
            let response = self.inner.heartbeat(request).await;
            call.finish(&response);
            if let Ok(response) = &response {
                self.meter.round_trips.observe(since.elapsed());
                self.meter.record_received(response);
            }
            response
        }
        .boxed()
    }

    fn append(
        &self,
        requests: BoxStream<'static, peer::AppendRequest>,
    ) -> PeerFuture<'_, PeerResponseStream<peer::AppendResponse>> {
        let (sending, receiving) = (Arc::clone(&self.meter), Arc::clone(&self.meter));
        let requests = requests.inspect(move |request| sending.record_sent(request)).boxed();
        async move {
            let call = MeteredCall::begin(&self.meter);
            let responses = self.inner.append(requests).await;
            call.finish(&responses);
            let counted = move |response: &Result<peer::AppendResponse, PeerError>| match response {
                Ok(response) => receiving.record_received(response),
                Err(_) => receiving.record_call_end(true),
            };
            Ok(responses?.inspect(counted).boxed())
        }
        .boxed()
    }

    fn snapshot(
        &self,
        chunks: BoxStream<'static, peer::SnapshotChunk>,
    ) -> PeerFuture<'_, peer::SnapshotResponse> {
        let sending = Arc::clone(&self.meter);
        let chunks = chunks.inspect(move |chunk| sending.record_sent(chunk)).boxed();
        async move {
            let in_flight = InFlightGuard::begin(&self.meter.snapshots_in_flight);
            let (call, since) = (MeteredCall::begin(&self.meter), Stopwatch::start());
            let response = self.inner.snapshot(chunks).await;
            drop(in_flight);
            call.finish(&response);
            match &response {
                Ok(_) => self.meter.snapshots.observe(since.elapsed()),
                Err(_) => drop(self.meter.snapshots_failed.fetch_add(1, Ordering::Relaxed)),
            }
            response
        }
        .boxed()
    }
}

/// A peer call in progress. If it is dropped without a response, the caller gave up and the call
/// counts as failed.
struct MeteredCall<'a>(Option<&'a PeerMeter>);

impl<'a> MeteredCall<'a> {
    fn begin(meter: &'a PeerMeter) -> Self {
        MeteredCall(Some(meter))
    }

    fn finish<T>(mut self, response: &Result<T, PeerError>) {
        if let Some(meter) = self.0.take() {
            meter.record_call_end(matches!(
                response,
                Err(PeerError::Unreachable(_) | PeerError::NoResponse(_))
            ));
        }
    }
}

impl Drop for MeteredCall<'_> {
    fn drop(&mut self) {
        if let Some(meter) = self.0.take() {
            meter.record_call_end(true);
        }
    }
}

/// A guard that increments a gauge until it is dropped, because a call can be cancelled at any
/// point.
struct InFlightGuard<'a>(&'a AtomicU64);

impl<'a> InFlightGuard<'a> {
    fn begin(count: &'a AtomicU64) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        InFlightGuard(count)
    }
}

impl Drop for InFlightGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A handler for calls from other members that counts their traffic.
pub(crate) struct MeteredHandler {
    inner: Arc<dyn PeerHandler>,
    meters: Arc<PeerMeters>,
}

impl MeteredHandler {
    /// Wraps `inner` so that the calls it receives are counted.
    pub(crate) fn new(inner: Arc<dyn PeerHandler>, meters: Arc<PeerMeters>) -> Self {
        MeteredHandler { inner, meters }
    }

    fn sender_meter(&self, header: Option<&PeerHeader>) -> Option<Arc<PeerMeter>> {
        let id = header.map_or(0, |header| header.from_member_id);
        (id != 0).then(|| self.meters.for_member(id))
    }
}

macro_rules! meter_incoming {
    ($($name:ident: $request:ident => $response:ident;)*) => {$(
        fn $name(&self, request: peer::$request) -> PeerFuture<'_, peer::$response> {
            async move {
                let meter = self.sender_meter(request.header.as_ref());
                if let Some(meter) = &meter {
                    meter.record_received(&request);
                }
                let response = self.inner.$name(request).await;
                if let (Some(meter), Ok(response)) = (&meter, &response) {
                    meter.record_sent(response);
                }
                response
            }
            .boxed()
        }
    )*};
}

impl PeerHandler for MeteredHandler {
    meter_incoming! {
        heartbeat: AppendRequest => AppendResponse;
        vote: VoteRequest => VoteResponse;
        pre_vote: VoteRequest => VoteResponse;
        transfer_leader: TransferLeaderRequest => TransferLeaderResponse;
        propose: ProposeRequest => ProposeResponse;
        read_index: ReadIndexRequest => ReadIndexResponse;
        ask_leader: AskLeaderRequest => AskLeaderResponse;
        hello: HelloRequest => HelloResponse;
    }

    fn append(
        &self,
        requests: BoxStream<'static, peer::AppendRequest>,
    ) -> PeerFuture<'_, PeerResponseStream<peer::AppendResponse>> {
        let meters = Arc::clone(&self.meters);
        let mut from = None;
        let counted = move |request: &peer::AppendRequest| {
            // Only the first request names the sender.
            if let Some(header) = &request.header {
                from = Some(meters.for_member(header.from_member_id));
            }
            if let Some(meter) = &from {
                meter.record_received(request);
            }
        };
        self.inner.append(requests.inspect(counted).boxed())
    }

    fn snapshot(
        &self,
        chunks: BoxStream<'static, peer::SnapshotChunk>,
    ) -> PeerFuture<'_, peer::SnapshotResponse> {
        let meters = Arc::clone(&self.meters);
        let mut from = None;
        let counted = move |chunk: &peer::SnapshotChunk| {
            if let Some(peer::snapshot_chunk::Part::Begin(begin)) = &chunk.part
                && let Some(header) = &begin.header
            {
                from = Some(meters.for_member(header.from_member_id));
            }
            if let Some(meter) = &from {
                meter.record_received(chunk);
            }
        };
        self.inner.snapshot(chunks.inspect(counted).boxed())
    }
}
