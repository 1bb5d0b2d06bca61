//! A fault-injecting transport for tests. It can delay messages, drop log entries, and count,
//! interrupt or corrupt snapshot transfers.
//!
//! All other traffic passes through unchanged. Must not know: how members respond.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use engram_raft::{
    Lane, PeerAddress, PeerError, PeerFuture, PeerHandler, PeerResponseStream, PeerUrl, Transport,
};
use futures::StreamExt as _;
use futures::future::{BoxFuture, FutureExt as _};
use futures::stream::BoxStream;
use parking_lot::Mutex;
use prost::Message as _;
use raft_proto::peer::{self, snapshot_chunk::Part};
use store::MemberId;

use crate::held_streams::{ResponseGate, buffered};

/// The statistics of one snapshot transfer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TransferRecord {
    /// The number of file bytes that were sent.
    pub(crate) bytes: u64,
    /// The total size of the announced files, in bytes.
    pub(crate) total: u64,
    /// Whether the transfer completed.
    pub(crate) whole: bool,
}

/// Messages of the leader that a test delivers by itself.
#[derive(Clone, Default)]
pub(crate) struct Recording {
    /// The entries that were sent to any member, by index.
    pub(crate) entries: BTreeMap<u64, raft_proto::log::Entry>,
    /// The chunks of the snapshot that was held back, if any.
    pub(crate) snapshot: Vec<peer::SnapshotChunk>,
}

#[derive(Default)]
struct WireState {
    recording: Option<Recording>,
    sent: Vec<TransferRecord>,
    /// The number of snapshot chunks to pass before the connection breaks. Triggers once.
    breaks_after: Option<u64>,
    /// The number of snapshot chunks to pass before one is corrupted. Triggers once.
    alters_at: Option<u64>,
    /// The number of calls that sent or offered a snapshot, whether or not they succeeded.
    snapshot_calls: u64,
    /// The number of snapshot transfers that are still to be reported as damaged.
    false_rejections: u64,
    pre_votes: u64,
    propose_calls: u64,
    /// The member whose log replication is throttled, and the rate in bytes per second.
    throttle: Option<(MemberId, u64)>,
    /// The member whose request lane is delayed, and the delay per call.
    request_delay: Option<(MemberId, Duration)>,
    /// The gate of the newest append stream to each member, if streams have gates.
    gates: Option<BTreeMap<u64, ResponseGate>>,
}

/// The fault injection settings and counters shared by all transports of a test cluster.
#[derive(Default)]
pub(crate) struct TestWire {
    state: Arc<Mutex<WireState>>,
    switches: Arc<Switches>,
    distance: Arc<Mutex<Distance>>,
}

#[derive(Default)]
struct Switches {
    loses_entries: AtomicBool,
    first_release: AtomicBool,
    previous_release: AtomicBool,
}

/// The simulated one-way network latency.
#[derive(Default)]
struct Distance {
    least: Duration,
    jitter: Duration,
    sent: u32,
}

impl Distance {
    /// Returns the latency of the next message. The jitter is deterministic, so it is the same in
    /// every run.
    fn next(&mut self) -> Duration {
        self.sent = self.sent.wrapping_add(1);
        self.least + self.jitter * (self.sent.wrapping_mul(7) % 11) / 10
    }
}

async fn simulate_latency(distance: &Mutex<Distance>) {
    let latency = distance.lock().next();
    if !latency.is_zero() {
        tokio::time::sleep(latency).await;
    }
}

/// Delays each item of a stream by its own latency, while preserving the order.
fn delayed<T: Send + 'static>(
    items: BoxStream<'static, T>,
    distance: &Arc<Mutex<Distance>>,
) -> BoxStream<'static, T> {
    let distance = Arc::clone(distance);
    let arrives = move |item| {
        let distance = Arc::clone(&distance);
        async move {
            simulate_latency(&distance).await;
            item
        }
    };
    items.map(arrives).buffered(1000).boxed()
}

impl TestWire {
    /// Returns the number of calls that have forwarded commands since this was last called.
    pub(crate) fn take_propose_calls(&self) -> u64 {
        std::mem::take(&mut self.state.lock().propose_calls)
    }

    /// Wraps a transport with fault injection and counting.
    pub(crate) fn wrap(&self, inner: Arc<dyn Transport>) -> Arc<dyn Transport> {
        let (state, switches) = (Arc::clone(&self.state), Arc::clone(&self.switches));
        Arc::new(WatchedTransport { inner, state, switches, distance: Arc::clone(&self.distance) })
    }

    /// Sets the latency of every message to at least `least`, plus up to `jitter`.
    pub(crate) fn set_latency(&self, least: Duration, jitter: Duration) {
        *self.distance.lock() = Distance { least, jitter, sent: 0 };
    }

    /// Sets whether append streams that carry entries are blackholed. Heartbeats are always
    /// delivered.
    pub(crate) fn lose_entries(&self, lose: bool) {
        self.switches.loses_entries.store(lose, Ordering::Relaxed);
    }

    /// Sets whether `Hello` responses look like those of the first release.
    pub(crate) fn emulate_first_release(&self, first: bool) {
        self.switches.first_release.store(first, Ordering::Relaxed);
    }

    /// Sets whether `Hello` responses look like those of release 0.3.0.
    pub(crate) fn emulate_previous_release(&self, previous: bool) {
        self.switches.previous_release.store(previous, Ordering::Relaxed);
    }

    /// Throttles log replication to `member` to `bytes_per_s`. Heartbeats and snapshots are not
    /// throttled.
    pub(crate) fn throttle_log(&self, member: MemberId, bytes_per_s: u64) {
        self.state.lock().throttle = Some((member, bytes_per_s));
    }

    /// Delays each call to `member` on the request lane by `delay`.
    pub(crate) fn delay_requests(&self, member: MemberId, delay: Duration) {
        self.state.lock().request_delay = Some((member, delay));
    }

    /// Gives every append stream that is opened from now on a [`ResponseGate`].
    pub(crate) fn gate_append_streams(&self) {
        self.state.lock().gates = Some(BTreeMap::new());
    }

    /// Returns the gate of the newest append stream to `member`.
    pub(crate) fn gate_to(&self, member: MemberId) -> ResponseGate {
        self.state.lock().gates.as_ref().expect("streams have gates")[&member.0].clone()
    }

    /// Breaks the connection of the next snapshot transfer after `pieces` chunks.
    pub(crate) fn break_after_pieces(&self, pieces: u64) {
        self.state.lock().breaks_after = Some(pieces);
    }

    /// Corrupts a single snapshot chunk, after `number` chunks have passed.
    pub(crate) fn alter_piece(&self, number: u64) {
        self.state.lock().alters_at = Some(number);
    }

    /// Responds to the next `count` snapshot transfers as a member with faulty memory might.
    pub(crate) fn report_snapshots_as_damaged(&self, count: u64) {
        self.state.lock().false_rejections = count;
    }

    /// Starts to record log entries and snapshots. A recorded snapshot is never delivered.
    pub(crate) fn start_recording(&self) {
        self.state.lock().recording = Some(Recording::default());
    }

    /// Returns the messages that were recorded so far.
    pub(crate) fn recording(&self) -> Recording {
        self.state.lock().recording.clone().expect("the recording was started")
    }

    /// Returns how often a snapshot was offered or sent. Each offer implies a new checkpoint.
    pub(crate) fn snapshot_calls(&self) -> u64 {
        self.state.lock().snapshot_calls
    }

    /// How many pre-votes were requested so far.
    pub(crate) fn pre_votes(&self) -> u64 {
        self.state.lock().pre_votes
    }

    /// Returns the snapshot transfers so far, excluding the offers that preceded them.
    pub(crate) fn sent(&self) -> Vec<TransferRecord> {
        self.state.lock().sent.clone()
    }
}

struct WatchedTransport {
    inner: Arc<dyn Transport>,
    state: Arc<Mutex<WireState>>,
    switches: Arc<Switches>,
    distance: Arc<Mutex<Distance>>,
}

impl Transport for WatchedTransport {
    fn peer(&self, address: &PeerAddress, lane: Lane) -> Arc<dyn PeerHandler> {
        let inner = self.inner.peer(address, lane);
        let (state, switches) = (Arc::clone(&self.state), Arc::clone(&self.switches));
        let distance = Arc::clone(&self.distance);
        Arc::new(WatchedPeer { to: address.member_id, lane, inner, state, switches, distance })
    }

    /// Gives the name `mN` the address `10.0.0.N`.
    fn resolve<'a>(&'a self, url: &'a PeerUrl) -> BoxFuture<'a, Vec<IpAddr>> {
        let number = url.name().and_then(|(name, _)| name.strip_prefix('m')?.parse().ok());
        let addresses = number.map(|number| IpAddr::from([10, 0, 0, number]));
        std::future::ready(addresses.into_iter().collect()).boxed()
    }
}

struct WatchedPeer {
    to: MemberId,
    lane: Lane,
    inner: Arc<dyn PeerHandler>,
    state: Arc<Mutex<WireState>>,
    switches: Arc<Switches>,
    distance: Arc<Mutex<Distance>>,
}

impl WatchedPeer {
    async fn wait_in_lane(&self) {
        let slow = self.state.lock().request_delay.filter(|_| self.lane == Lane::Requests);
        if let Some((_, delay)) = slow.filter(|(member, _)| *member == self.to) {
            tokio::time::sleep(delay).await;
        }
    }
}

impl WireState {
    /// Counts a snapshot chunk and returns it as it arrives, possibly corrupted. Returns `None` if
    /// the connection breaks.
    fn pass(&mut self, mut chunk: peer::SnapshotChunk) -> Option<peer::SnapshotChunk> {
        match chunk.part.as_mut()? {
            Part::Begin(begin) if begin.is_offer => {}
            Part::Begin(begin) => {
                let total = begin.files.iter().map(|file| file.size_bytes).sum();
                self.sent.push(TransferRecord { total, ..TransferRecord::default() });
            }
            Part::Data(piece) => {
                if is_due(&mut self.breaks_after) {
                    return None;
                }
                if is_due(&mut self.alters_at) {
                    piece.crc32c ^= 1;
                    self.alters_at = None;
                }
                self.sent.last_mut()?.bytes += piece.data.len() as u64;
            }
            Part::End(_) => self.sent.last_mut()?.whole = true,
        }
        Some(chunk)
    }
}

/// Responds to an offer as a member that has no files does, and holds back the snapshot itself.
async fn record_snapshot(
    state: Arc<Mutex<WireState>>,
    chunks: BoxStream<'static, peer::SnapshotChunk>,
) -> Result<peer::SnapshotResponse, PeerError> {
    let chunks: Vec<_> = chunks.collect().await;
    let is_offer = chunks.len() == 1;
    if is_offer {
        return Ok(peer::SnapshotResponse::default());
    }
    state.lock().recording.get_or_insert_default().snapshot = chunks;
    std::future::pending().await
}

/// Decrements a countdown. Returns true once when it has reached zero, and false afterwards.
fn is_due(left: &mut Option<u64>) -> bool {
    match left {
        Some(0) => {
            *left = None;
            true
        }
        Some(left) => {
            *left -= 1;
            false
        }
        None => false,
    }
}

macro_rules! forward {
    ($($name:ident: $request:ident => $response:ident;)*) => {$(
        fn $name(&self, request: peer::$request) -> PeerFuture<'_, peer::$response> {
            async move {
                self.wait_in_lane().await;
                simulate_latency(&self.distance).await;
                let response = self.inner.$name(request).await;
                simulate_latency(&self.distance).await;
                response
            }
            .boxed()
        }
    )*};
}

impl PeerHandler for WatchedPeer {
    forward! {
        heartbeat: AppendRequest => AppendResponse;
        vote: VoteRequest => VoteResponse;
        transfer_leader: TransferLeaderRequest => TransferLeaderResponse;
        read_index: ReadIndexRequest => ReadIndexResponse;
        ask_leader: AskLeaderRequest => AskLeaderResponse;
    }

    fn propose(&self, mut request: peer::ProposeRequest) -> PeerFuture<'_, peer::ProposeResponse> {
        self.state.lock().propose_calls += 1;
        let knows_batches = !self.switches.first_release.load(Ordering::Relaxed);
        request.batch.retain(|_| knows_batches);
        async move {
            self.wait_in_lane().await;
            simulate_latency(&self.distance).await;
            let response = self.inner.propose(request).await;
            simulate_latency(&self.distance).await;
            let mut response = response?;
            response.accepts_batches &= knows_batches;
            Ok(response)
        }
        .boxed()
    }

    fn pre_vote(&self, request: peer::VoteRequest) -> PeerFuture<'_, peer::VoteResponse> {
        self.state.lock().pre_votes += 1;
        async move {
            simulate_latency(&self.distance).await;
            let response = self.inner.pre_vote(request).await;
            simulate_latency(&self.distance).await;
            response
        }
        .boxed()
    }

    fn hello(&self, request: peer::HelloRequest) -> PeerFuture<'_, peer::HelloResponse> {
        let first_release = self.switches.first_release.load(Ordering::Relaxed);
        async move {
            self.wait_in_lane().await;
            simulate_latency(&self.distance).await;
            let mut response = self.inner.hello(request).await?;
            simulate_latency(&self.distance).await;
            if self.switches.previous_release.load(Ordering::Relaxed) {
                response.state_machine_version_max = 3;
                response.asker_was_removed = None;
            }
            if first_release {
                response.state_machine_version_max = 1;
                response.connected_ms = None;
            }
            Ok(response)
        }
        .boxed()
    }

    fn append(
        &self,
        requests: BoxStream<'static, peer::AppendRequest>,
    ) -> PeerFuture<'_, PeerResponseStream<peer::AppendResponse>> {
        let switches = Arc::clone(&self.switches);
        let requests = requests.then(move |request| {
            let lost =
                !request.entries.is_empty() && switches.loses_entries.load(Ordering::Relaxed);
            async move { if lost { std::future::pending().await } else { request } }
        });
        let (to, state) = (self.to, Arc::clone(&self.state));
        let requests = requests.then(move |request| {
            if let Some(recording) = &mut state.lock().recording {
                let entries = request.entries.iter().map(|entry| (entry.index, entry.clone()));
                recording.entries.extend(entries);
            }
            let throttle = state.lock().throttle.filter(|(member, _)| *member == to);
            let bytes = request.encoded_len() as u64;
            async move {
                if let Some((_, bytes_per_s)) = throttle {
                    tokio::time::sleep(Duration::from_millis(1000 * bytes / bytes_per_s)).await;
                }
                request
            }
        });
        let requests = delayed(requests.boxed(), &self.distance);
        if let Some(gates) = &mut self.state.lock().gates {
            let gate = ResponseGate::default();
            gates.insert(to.0, gate.clone());
            let call = self.inner.append(buffered(requests));
            return async move { Ok(gate.wrap(call.await?)) }.boxed();
        }
        async move { Ok(delayed(self.inner.append(requests).await?, &self.distance)) }.boxed()
    }

    fn snapshot(
        &self,
        chunks: BoxStream<'static, peer::SnapshotChunk>,
    ) -> PeerFuture<'_, peer::SnapshotResponse> {
        let state = Arc::clone(&self.state);
        state.lock().snapshot_calls += 1;
        if state.lock().recording.is_some() {
            return record_snapshot(state, chunks).boxed();
        }
        // Every second call is a transfer, which follows its offer.
        let is_transfer = state.lock().snapshot_calls.is_multiple_of(2);
        if is_transfer && state.lock().false_rejections > 0 {
            state.lock().false_rejections -= 1;
            return std::future::ready(Err(PeerError::Damaged("a bad block".to_owned()))).boxed();
        }
        let has_data = Arc::new(AtomicBool::new(false));
        let chunks = chunks.scan(Arc::clone(&has_data), move |has_data, chunk| {
            has_data.fetch_or(matches!(chunk.part, Some(Part::Data(_))), Ordering::Relaxed);
            let passed = state.lock().pass(chunk);
            async move { passed }
        });
        let response = self.inner.snapshot(chunks.boxed());
        async move {
            // Report the failure of a transfer as a missing response, because a broken connection
            // cannot deliver the peer's error.
            response.await.map_err(|error| match error {
                PeerError::Damaged(_) => error,
                PeerError::Rejected(_) if !has_data.load(Ordering::Relaxed) => error,
                _ => PeerError::NoResponse(error.to_string()),
            })
        }
        .boxed()
    }
}
