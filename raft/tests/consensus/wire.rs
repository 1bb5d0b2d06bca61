//! A transport that delays what members send each other, counts what snapshots send, breaks or
//! alters one of them on request, and loses entries of the log.
//!
//! Everything else passes through. It must not know how members answer.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use engram_raft::{
    Lane, PeerAddress, PeerAnswer, PeerAnswers, PeerError, PeerHandler, PeerUrl, Transport,
};
use futures::StreamExt as _;
use futures::future::{BoxFuture, FutureExt as _};
use futures::stream::BoxStream;
use parking_lot::Mutex;
use prost::Message as _;
use proto::peer::{self, snapshot_chunk::Part};
use store::MemberId;

/// What one transfer sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TransferRecord {
    /// Bytes of files.
    pub(crate) bytes: u64,
    /// All that was announced.
    pub(crate) total: u64,
    /// It came to its end.
    pub(crate) whole: bool,
}

#[derive(Default)]
struct WireState {
    sent: Vec<TransferRecord>,
    /// Pieces until the connection breaks; once.
    breaks_after: Option<u64>,
    /// Pieces until one is altered; once.
    alters_at: Option<u64>,
    /// Calls that bring a snapshot or offer one, answered or not.
    snapshot_calls: u64,
    pre_votes: u64,
    /// Who gets the log slowly, and how slowly, in bytes a second.
    narrow: Option<(MemberId, u64)>,
    /// The member whose lane for requests is slow, and how long a call waits on it.
    request_delay: Option<(MemberId, Duration)>,
}

/// See the module's page.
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
}

/// How long a message is on its way.
#[derive(Default)]
struct Distance {
    least: Duration,
    jitter: Duration,
    sent: u32,
}

impl Distance {
    /// The way of one message: it varies, alike in every run.
    fn next(&mut self) -> Duration {
        self.sent = self.sent.wrapping_add(1);
        self.least + self.jitter * (self.sent.wrapping_mul(7) % 11) / 10
    }
}

async fn travel(distance: &Mutex<Distance>) {
    let way = distance.lock().next();
    if !way.is_zero() {
        tokio::time::sleep(way).await;
    }
}

/// Each item arrives after its own way, but none before the one sent earlier.
fn delayed<T: Send + 'static>(
    items: BoxStream<'static, T>,
    distance: &Arc<Mutex<Distance>>,
) -> BoxStream<'static, T> {
    let distance = Arc::clone(distance);
    let arrives = move |item| {
        let distance = Arc::clone(&distance);
        async move {
            travel(&distance).await;
            item
        }
    };
    items.map(arrives).buffered(1000).boxed()
}

impl TestWire {
    /// The transport, watched.
    pub(crate) fn over(&self, inner: Arc<dyn Transport>) -> Arc<dyn Transport> {
        let (state, switches) = (Arc::clone(&self.state), Arc::clone(&self.switches));
        Arc::new(WatchedTransport { inner, state, switches, distance: Arc::clone(&self.distance) })
    }

    /// From now on every message takes at least `least` to arrive, and up to `jitter` more.
    pub(crate) fn set_distance(&self, least: Duration, jitter: Duration) {
        *self.distance.lock() = Distance { least, jitter, sent: 0 };
    }

    /// From now on streams of entries end in nothing, or new ones get through again; heartbeats
    /// always do.
    pub(crate) fn lose_entries(&self, lose: bool) {
        self.switches.loses_entries.store(lose, Ordering::Relaxed);
    }

    /// Whether members introduce themselves as the first release did.
    pub(crate) fn speak_as_first_release(&self, first: bool) {
        self.switches.first_release.store(first, Ordering::Relaxed);
    }

    /// From now on `member` gets no more than so many bytes of the log a second; heartbeats and
    /// snapshots are as quick as ever.
    pub(crate) fn narrow_log(&self, member: MemberId, bytes_per_s: u64) {
        self.state.lock().narrow = Some((member, bytes_per_s));
    }

    /// From now on each call to `member` on the lane for requests is late by `delay`.
    pub(crate) fn delay_requests(&self, member: MemberId, delay: Duration) {
        self.state.lock().request_delay = Some((member, delay));
    }

    /// The next transfer's connection breaks after so many pieces.
    pub(crate) fn break_after_pieces(&self, pieces: u64) {
        self.state.lock().breaks_after = Some(pieces);
    }

    /// The piece of this number (from 1) comes altered, once.
    pub(crate) fn alter_piece(&self, number: u64) {
        self.state.lock().alters_at = Some(number);
    }

    /// How often a snapshot was offered or sent; each offer is of a new checkpoint.
    pub(crate) fn snapshot_calls(&self) -> u64 {
        self.state.lock().snapshot_calls
    }

    /// How many pre-votes were requested so far.
    pub(crate) fn pre_votes(&self) -> u64 {
        self.state.lock().pre_votes
    }

    /// The transfers so far, without the offers before them.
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
    /// Counts a chunk; gives what arrives of it, nothing when the connection breaks.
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

/// Counts down; true at the end, and no more after it.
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
        fn $name(&self, request: peer::$request) -> PeerAnswer<'_, peer::$response> {
            async move {
                self.wait_in_lane().await;
                travel(&self.distance).await;
                let answer = self.inner.$name(request).await;
                travel(&self.distance).await;
                answer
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
        propose: ProposeRequest => ProposeResponse;
        read_index: ReadIndexRequest => ReadIndexResponse;
        ask_leader: AskLeaderRequest => AskLeaderResponse;
    }

    fn pre_vote(&self, request: peer::VoteRequest) -> PeerAnswer<'_, peer::VoteResponse> {
        self.state.lock().pre_votes += 1;
        async move {
            travel(&self.distance).await;
            let response = self.inner.pre_vote(request).await;
            travel(&self.distance).await;
            response
        }
        .boxed()
    }

    fn hello(&self, request: peer::HelloRequest) -> PeerAnswer<'_, peer::HelloResponse> {
        let first_release = self.switches.first_release.load(Ordering::Relaxed);
        async move {
            self.wait_in_lane().await;
            travel(&self.distance).await;
            let mut answer = self.inner.hello(request).await?;
            travel(&self.distance).await;
            if first_release {
                answer.state_machine_version_max = 1;
                answer.connected_ms = None;
            }
            Ok(answer)
        }
        .boxed()
    }

    fn append(
        &self,
        requests: BoxStream<'static, peer::AppendRequest>,
    ) -> PeerAnswer<'_, PeerAnswers<peer::AppendResponse>> {
        let switches = Arc::clone(&self.switches);
        let requests = requests.then(move |request| {
            let lost =
                !request.entries.is_empty() && switches.loses_entries.load(Ordering::Relaxed);
            async move { if lost { std::future::pending().await } else { request } }
        });
        let (to, state) = (self.to, Arc::clone(&self.state));
        let requests = requests.then(move |request| {
            let narrow = state.lock().narrow.filter(|(member, _)| *member == to);
            let bytes = request.encoded_len() as u64;
            async move {
                if let Some((_, bytes_per_s)) = narrow {
                    tokio::time::sleep(Duration::from_millis(1000 * bytes / bytes_per_s)).await;
                }
                request
            }
        });
        let requests = delayed(requests.boxed(), &self.distance);
        async move { Ok(delayed(self.inner.append(requests).await?, &self.distance)) }.boxed()
    }

    fn snapshot(
        &self,
        chunks: BoxStream<'static, peer::SnapshotChunk>,
    ) -> PeerAnswer<'_, peer::SnapshotResponse> {
        let state = Arc::clone(&self.state);
        state.lock().snapshot_calls += 1;
        let chunks = chunks.scan((), move |(), chunk| {
            let passed = state.lock().pass(chunk);
            async move { passed }
        });
        let answer = self.inner.snapshot(chunks.boxed());
        async move {
            // A broken connection has no answer, whatever the other side made of it.
            answer.await.map_err(|error| PeerError::NoAnswer(error.to_string()))
        }
        .boxed()
    }
}
