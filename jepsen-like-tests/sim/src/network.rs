//! The simulated peer transport, with links that delay, drop, duplicate and partition messages.
//!
//! Invariants: all traffic between members passes through here. A call to or from a dead process
//! has no effect and no response. Faults that TCP rules out are not injected: a proposal is not
//! duplicated, and a stream is not reordered. The network also checks from replication messages
//! that each term has one leader.
//!
//! Must not know: the state of members.

mod gates;
mod wire;

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use prost::Message;
use raft::{Lane, PeerAddress, PeerError, PeerHandler, Transport};
use raft_proto::log::entry::Payload;
use raft_proto::peer;
use raft_proto::peer::ask_leader_request::Request as LeaderRequest;
use raft_proto::peer::ask_leader_response::Response as LeaderResponse;
use store::MemberId;
use tokio::sync::Notify;
use tokio::time::Instant;

use self::wire::Link;
use crate::batches;
use crate::canary::Canary;
use crate::clock;
use crate::features::Feature;
use crate::observer::Observer;
use crate::random::Dice;
use crate::trace::fnv;
use crate::triggers::Trigger;
use crate::world::SimWorld;

/// The connection timeout of the production peer transport, which the simulation imitates.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The number of calls of one kind up to which that kind counts as rare.
const RARE_CALLS_MAX: u64 = 5;

/// The value of a put that was corrupted in transit.
pub(crate) const ALTERED: &[u8] = b"altered";

/// The behaviour of links. *Units*: times in milliseconds, the resolution of virtual time, and
/// probabilities per thousand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LinkConditions {
    /// The minimum and maximum latency of a message.
    pub(crate) latency_ms: (u64, u64),
    /// The probability that a message or its response is lost.
    pub(crate) lost: u32,
    /// The probability that a message is delivered twice, if its type is safe to duplicate.
    pub(crate) repeated: u32,
    /// The probability that a stream's connection is reset at a message.
    pub(crate) reset: u32,
}

impl LinkConditions {
    /// The conditions of a healthy local network.
    pub(crate) const CALM: LinkConditions =
        LinkConditions { latency_ms: (0, 1), lost: 0, repeated: 0, reset: 0 };
}

/// The simulated network that connects the members. Clones refer to the same network.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) shared: Arc<SharedNetwork>,
}

pub(crate) struct SharedNetwork {
    pub(crate) world: Arc<SimWorld>,
    state: Mutex<NetworkState>,
    /// Notified when links are cut or restored, and when processes start or stop.
    changed: Notify,
    numbers: AtomicU64,
}

struct NetworkState {
    /// The only peer URLs that can be reached. Until this is set, members listen on all ports.
    open_urls: Option<BTreeSet<String>>,
    gates: Vec<Arc<gates::Gate>>,
    /// The latest term of each leader, by its ID.
    last_terms: BTreeMap<u64, u64>,
    /// The running processes, by member.
    processes: Vec<Option<ListeningProcess>>,
    /// The (sender, receiver) pairs whose messages are dropped.
    cut: Vec<(usize, usize)>,
    /// The (caller, callee) pairs whose calls are blocked. Calls in the other direction still work.
    blocked: Vec<(usize, usize)>,
    /// The number of times that the streams of each member were reset.
    resets: Vec<u64>,
    /// The number of responses to each kind of call under the faults.
    responses: BTreeMap<&'static str, u64>,
    weather: LinkConditions,
    /// The base latency between two members, to which the link conditions add a random delay.
    distances: BTreeMap<(usize, usize), Duration>,
    dice: Dice,
    /// The latest renewal response for each lease, kept only for the `RememberedRenewal` canary.
    renewals: BTreeMap<i64, peer::AskLeaderResponse>,
    /// The member whose next replicated put is corrupted in transit.
    corrupted_next: Option<usize>,
    /// The latest time at which a leader has sent a request that has arrived.
    newest_delivered: Option<Instant>,
}

/// A process that peers can reach.
#[derive(Clone)]
pub(crate) struct ListeningProcess {
    pub(crate) handler: Arc<dyn PeerHandler>,
    pub(crate) observer: Arc<Observer>,
    /// Whether the process runs under the ID of a member whose data it has lost.
    is_impostor: bool,
}

/// The randomly chosen delay and faults for one message.
pub(crate) struct MessageOutcome {
    pub(crate) latency: Duration,
    pub(crate) is_lost: bool,
    pub(crate) is_repeated: bool,
    pub(crate) is_reset: bool,
    /// How long the caller waits on a silent connection before giving up.
    pub(crate) timeout: Duration,
}

impl Network {
    pub(crate) fn new(world: &Arc<SimWorld>, size: usize) -> Self {
        let state = NetworkState {
            processes: vec![None; size],
            open_urls: None,
            gates: Vec::new(),
            last_terms: BTreeMap::new(),
            cut: Vec::new(),
            blocked: Vec::new(),
            resets: vec![0; size],
            responses: BTreeMap::new(),
            weather: LinkConditions::CALM,
            distances: BTreeMap::new(),
            dice: world.dice("network"),
            renewals: BTreeMap::new(),
            corrupted_next: None,
            newest_delivered: None,
        };
        let shared = SharedNetwork {
            world: Arc::clone(world),
            state: Mutex::new(state),
            changed: Notify::new(),
            numbers: AtomicU64::new(0),
        };
        Self { shared: Arc::new(shared) }
    }

    /// Returns the peer transport through which the observer's process calls other members.
    pub(crate) fn transport(&self, observer: &Arc<Observer>) -> Arc<dyn Transport> {
        Arc::new(SimTransport { network: self.clone(), observer: Arc::clone(observer) })
    }

    /// Lets peers reach a member's process.
    pub(crate) fn attach(
        &self,
        handler: Arc<dyn PeerHandler>,
        observer: &Arc<Observer>,
        is_impostor: bool,
    ) {
        let listening = ListeningProcess { handler, observer: Arc::clone(observer), is_impostor };
        self.change(|state| state.processes[observer.process.member] = Some(listening));
    }

    /// Disconnects a member's process from the network.
    pub(crate) fn detach(&self, member: usize) {
        self.change(|state| state.processes[member] = None);
    }

    /// Cuts or restores the link from `from` to `to`.
    pub(crate) fn set_cut(&self, from: usize, to: usize, is_cut: bool) {
        self.shared
            .world
            .note(format_args!("link m{from}>m{to} {}", if is_cut { "cut" } else { "restored" }));
        self.change(|state| count_fault(&mut state.cut, (from, to), is_cut));
    }

    /// Cuts links, and restores them after `span`.
    pub(crate) async fn cut_for(&self, links: &[(usize, usize)], span: Duration) {
        links.iter().for_each(|(from, to)| self.set_cut(*from, *to, true));
        clock::pass(span).await;
        links.iter().for_each(|(from, to)| self.set_cut(*from, *to, false));
    }

    /// Cuts all links of a member, and restores them after `span`.
    pub(crate) async fn isolate_for(&self, member: usize, span: Duration) {
        let size = self.shared.state.lock().processes.len();
        let others = (0..size).filter(|other| *other != member);
        let links = Vec::from_iter(others.flat_map(|other| [(member, other), (other, member)]));
        self.cut_for(&links, span).await;
    }

    /// Makes all other peer URLs unreachable.
    pub(crate) fn keep_only(&self, urls: BTreeSet<String>) {
        self.change(|state| state.open_urls = Some(urls));
    }

    /// Returns the latest term in which a member has sent a request as the leader.
    pub(crate) fn last_term_led_by(&self, id: MemberId) -> Option<u64> {
        self.shared.state.lock().last_terms.get(&id.0).copied()
    }

    /// Returns whether a member has received a request that a leader sent at `time` or later.
    pub(crate) fn has_delivered_since(&self, time: Instant) -> bool {
        self.shared.state.lock().newest_delivered >= Some(time)
    }

    /// Blocks or allows new calls of `from` to `to`, as a firewall in front of a port does.
    pub(crate) fn set_blocked(&self, from: usize, to: usize, is_blocked: bool) {
        self.shared.world.note(format_args!("calls m{from}>m{to} blocked: {is_blocked}"));
        self.change(|state| count_fault(&mut state.blocked, (from, to), is_blocked));
    }

    /// Breaks each stream to or from a member at its next message.
    pub(crate) fn reset_streams(&self, member: usize) {
        self.change(|state| state.resets[member] += 1);
    }

    /// Restores every link.
    pub(crate) fn restore_all_links(&self) {
        self.shared.world.note(format_args!("all links restored"));
        self.change(|state| {
            state.cut.clear();
            state.blocked.clear();
        });
    }

    /// Assigns each pair of members a one-way base latency of at most `most_ms`.
    pub(crate) fn set_distances(&self, most_ms: u64, dice: &mut Dice) {
        let size = self.shared.state.lock().processes.len();
        let pairs = (0..size).flat_map(|one| (0..one).map(move |other| (other, one)));
        // Most pairs get the maximum, because a close pair would form a quorum without the others.
        let near =
            |dice: &mut Dice| if dice.chance(300) { dice.between(0, most_ms) } else { most_ms };
        let distances: BTreeMap<_, _> =
            pairs.map(|pair| (pair, Duration::from_millis(near(dice)))).collect();
        self.shared.world.note(format_args!("distances {distances:?}"));
        self.change(|state| state.distances = distances);
    }

    /// Corrupts the next put that is replicated to a member, so that the member's state diverges
    /// from the other members' states.
    pub(crate) fn corrupt(&self, member: usize) {
        self.shared.world.note(format_args!("the next put for m{member} will be altered"));
        self.change(|state| state.corrupted_next = Some(member));
    }

    pub(crate) fn set_weather(&self, weather: LinkConditions) {
        self.shared.world.note(format_args!("weather {weather:?}"));
        self.change(|state| state.weather = weather);
    }

    fn change(&self, change: impl FnOnce(&mut NetworkState)) {
        change(&mut self.shared.state.lock());
        self.shared.changed.notify_waiters();
    }
}

impl SharedNetwork {
    /// Randomly chooses the delay and faults for the next message between two members.
    pub(crate) fn fate(&self, from: usize, to: usize) -> MessageOutcome {
        let mut state = self.state.lock();
        let pair = (from.min(to), from.max(to));
        let distance = state.distances.get(&pair).copied().unwrap_or_default();
        let LinkConditions { latency_ms: (low, high), lost, repeated, reset } = state.weather;
        let dice = &mut state.dice;
        MessageOutcome {
            latency: distance + Duration::from_millis(dice.between(low, high)),
            is_lost: dice.chance(lost),
            is_repeated: dice.chance(repeated),
            is_reset: dice.chance(reset),
            timeout: dice.millis(300, 3000),
        }
    }

    /// Decides whether a response is lost because its kind of call is rare, or the seed has singled
    /// it out. The weather hardly ever loses the response to a rare call.
    fn loses_response_of(&self, call: &'static str) -> bool {
        let world = &self.world;
        if !(world.has(Feature::LostResponses) && world.is_disturbed.load(Ordering::Relaxed)) {
            return false;
        }
        let state = &mut *self.state.lock();
        let earlier = state.responses.entry(call).or_default();
        *earlier += 1;
        let is_rare = *earlier <= RARE_CALLS_MAX;
        (is_rare || world.dice(&format!("responses of {call}")).chance(200))
            && state.dice.chance(400)
    }

    /// Returns how often the streams of a member were reset.
    fn resets_of(&self, member: usize) -> u64 {
        self.state.lock().resets[member]
    }

    pub(crate) fn is_cut(&self, from: usize, to: usize) -> bool {
        self.state.lock().cut.contains(&(from, to))
    }

    /// Returns the member's running process, or `None` if the member is down.
    pub(crate) fn process(&self, member: usize) -> Option<ListeningProcess> {
        self.state.lock().processes[member].clone()
    }

    /// Records the arrival of a request that a leader has sent at `sent`.
    fn record_delivery(&self, sent: Instant) {
        let mut state = self.state.lock();
        state.newest_delivered = state.newest_delivered.max(Some(sent));
    }

    /// Checks that a wiped member neither grants nor gets a vote.
    fn check_voter(&self, candidate: &Observer, voter: &ListeningProcess) {
        let caller = self.process(candidate.process.member).filter(|_| !candidate.is_dead());
        if caller.is_some_and(|it| it.is_impostor != voter.is_impostor) {
            let (voter, candidate) = (voter.observer.process, candidate.process);
            self.world
                .report(format_args!("{voter} votes for {candidate}, but one of them is wiped"));
        }
    }

    /// Waits until `holds` returns false.
    pub(crate) async fn wait_while(&self, mut holds: impl FnMut() -> bool) {
        loop {
            let changed = self.changed.notified();
            let mut changed = std::pin::pin!(changed);
            changed.as_mut().enable();
            if !holds() {
                return;
            }
            changed.await;
        }
    }

    /// Allocates the sequence number that identifies a new message or stream in the trace.
    pub(crate) fn number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed)
    }

    /// Adds a line with a message's name and the hash of its bytes to the trace.
    pub(crate) fn note(&self, number: u64, from: usize, to: usize, name: &str, message: &[u8]) {
        let hash = fnv(0, message);
        self.world.note(format_args!("n{number} m{from}>m{to} {name} {hash:016x}"));
    }

    /// Returns the cached response to a renewal, if the `RememberedRenewal` canary is planted.
    pub(crate) fn remembered(
        &self,
        request: &peer::AskLeaderRequest,
    ) -> Option<peer::AskLeaderResponse> {
        if !self.world.is_planted(Canary::RememberedRenewal) {
            return None;
        }
        let Some(LeaderRequest::LeaseKeepAlive(renewal)) = &request.request else { return None };
        self.state.lock().renewals.get(&renewal.id).cloned()
    }

    /// Caches the response to a renewal, if the `RememberedRenewal` canary is planted.
    pub(crate) fn remember(&self, response: &peer::AskLeaderResponse) {
        if self.world.is_planted(Canary::RememberedRenewal)
            && let Some(LeaderResponse::LeaseKeepAlive(renewal)) = &response.response
        {
            self.state.lock().renewals.insert(renewal.id, response.clone());
        }
    }

    /// Checks the leader of a replication request before delivery, and corrupts its entries if a
    /// canary or fault requires it.
    pub(crate) fn inspect(&self, from: usize, to: usize, request: &mut peer::AppendRequest) {
        let mut payloads = request.entries.iter().flat_map(|entry| &entry.payload);
        if payloads.any(|it| matches!(it, Payload::Membership(_) | Payload::MarkedMembership(_))) {
            self.world.signal(Trigger::MemberChange, to);
        }
        if let Some(vote) = request.vote.as_ref().filter(|vote| vote.committed) {
            let noted = self.world.ledger.lock().leads(vote.term, vote.voted_for);
            if matches!(noted, Ok(true)) {
                self.world.note(format_args!("term {} led by {:x}", vote.term, vote.voted_for));
                self.world.signal(Trigger::Election, from);
                let mut state = self.state.lock();
                let last = state.last_terms.entry(vote.voted_for).or_default();
                *last = vote.term.max(*last);
            }
            self.world.check("network", noted.map(drop));
            batches::record_states(&self.world, vote, request);
        }
        if self.world.is_planted(Canary::AlteredEntry)
            && to == 2
            && self.state.lock().dice.chance(20)
        {
            for entry in &mut request.entries {
                alter(entry);
            }
        }
        let mut state = self.state.lock();
        if state.corrupted_next == Some(to) && request.entries.iter_mut().any(alter) {
            state.corrupted_next = None;
        }
    }
}

/// Returns the peer URL that a member has after the update with this number, or at first for 0.
pub(crate) fn peer_url(member: usize, update: u16) -> String {
    format!("http://m{member}:{}", 2380 + update)
}

/// Returns the member to which a peer URL leads.
pub(crate) fn member_at(url: &str) -> usize {
    let member = url.strip_prefix("http://m").and_then(|it| it.split(':').next()?.parse().ok());
    member.expect("members know only each other's addresses")
}

/// Encodes a response without a member's measurements of itself, which the seed does not decide.
fn encode_for_trace<T: Message + 'static>(response: &T) -> Vec<u8> {
    let any: &dyn Any = response;
    let Some(mut hello) = any.downcast_ref::<peer::HelloResponse>().cloned() else {
        return response.encode_to_vec();
    };
    if let Some(report) = &mut hello.report {
        report.load = None;
        report.overview = None;
    }
    hello.encode_to_vec()
}

/// Lists a link once for each of its faults, so that it works only when all of them have ended.
fn count_fault(links: &mut Vec<(usize, usize)>, link: (usize, usize), begins: bool) {
    if begins {
        links.push(link);
    } else if let Some(index) = links.iter().position(|other| *other == link) {
        links.swap_remove(index);
    }
}

/// Changes the value of the entry's first command if that is a put, and returns whether it did.
fn alter(entry: &mut raft_proto::log::Entry) -> bool {
    if let Some(mut decoded) = batches::decode(entry)
        && let Some(raft_proto::log::command::Request::Put(put)) =
            decoded.commands.first_mut().and_then(|command| command.request.as_mut())
    {
        put.value = bytes::Bytes::from_static(ALTERED);
        entry.payload = Some(Payload::Batch(decoded.encode_to_vec().into()));
        return true;
    }
    false
}

struct SimTransport {
    network: Network,
    observer: Arc<Observer>,
}

impl Transport for SimTransport {
    fn peer(&self, address: &PeerAddress, lane: Lane) -> Arc<dyn PeerHandler> {
        let url = address.peer_urls[0].clone();
        let to = member_at(&url);
        let shared = Arc::clone(&self.network.shared);
        Arc::new(Link { shared, observer: Arc::clone(&self.observer), to, url, lane })
    }
}

/// A unary call, as it runs on the receiving process.
type UnaryCall<T> = Arc<dyn Fn(ListeningProcess) -> LinkFuture<T> + Send + Sync>;
type LinkFuture<T> = BoxFuture<'static, Result<T, PeerError>>;

impl Link {
    /// Returns whether a firewall blocks calls on this link, or its URL is no longer in use.
    fn is_blocked(&self) -> bool {
        let state = self.shared.state.lock();
        state.blocked.contains(&(self.observer.process.member, self.to))
            || state.open_urls.as_ref().is_some_and(|urls| !urls.contains(&self.url))
    }

    /// Delivers a request and returns its response.
    ///
    /// A delivered call runs to completion, even if the caller stops waiting.
    pub(crate) async fn call<T: Message + 'static>(
        &self,
        name: &'static str,
        may_repeat: bool,
        request: &impl Message,
        call: UnaryCall<T>,
    ) -> Result<T, PeerError> {
        let (from, to) = (self.observer.process.member, self.to);
        let number = self.shared.number();
        let there = self.shared.fate(from, to);
        clock::pass(there.latency).await;
        self.shared.pass_gate(from, to, self.lane).await;
        if self.is_blocked() {
            self.shared.world.note(format_args!("n{number} m{from}>m{to} {name} blocked"));
            // A firewall drops the attempt to connect, so the caller waits for its own timeout.
            clock::pass(CONNECT_TIMEOUT).await;
            return Err(PeerError::Unreachable(format!("cannot connect to m{to}")));
        }
        if self.observer.is_dead() || there.is_lost || self.shared.is_cut(from, to) {
            self.shared.world.note(format_args!("n{number} m{from}>m{to} {name} lost"));
            clock::pass(there.timeout).await;
            return Err(PeerError::NoResponse("the request was lost".to_owned()));
        }
        self.shared.note(number, from, to, name, &request.encode_to_vec());
        let Some(listening) = self.shared.process(to) else {
            let back = self.shared.fate(to, from);
            clock::pass(back.latency).await;
            return Err(PeerError::Unreachable(format!("m{to} does not run")));
        };
        if may_repeat && there.is_repeated {
            self.repeat(number, name, &listening, &call);
        }
        let handling = tokio::spawn(call(listening.clone()));
        let response = tokio::select! {
            biased;
            () = listening.observer.died() => None,
            response = handling => response.ok(),
        };
        self.bring_back(number, name, response).await
    }

    fn repeat<T: Message + 'static>(
        &self,
        number: u64,
        name: &'static str,
        listening: &ListeningProcess,
        call: &UnaryCall<T>,
    ) {
        let later = self.shared.fate(self.observer.process.member, self.to);
        let (shared, listening, call) =
            (Arc::clone(&self.shared), listening.clone(), Arc::clone(call));
        tokio::spawn(async move {
            clock::pass(later.latency).await;
            if !listening.observer.is_dead() {
                shared.world.note(format_args!("n{number} {name} repeated"));
                drop(call(listening).await);
            }
        });
    }

    async fn bring_back<T: Message + 'static>(
        &self,
        number: u64,
        name: &'static str,
        response: Option<Result<T, PeerError>>,
    ) -> Result<T, PeerError> {
        let (from, to) = (self.observer.process.member, self.to);
        let back = self.shared.fate(to, from);
        clock::pass(back.latency).await;
        self.shared.pass_gate(to, from, self.lane).await;
        let Some(response) = response else {
            return Err(PeerError::NoResponse(format!("m{to} died")));
        };
        let is_lost = back.is_lost || self.shared.loses_response_of(name);
        if self.observer.is_dead() || is_lost || self.shared.is_cut(to, from) {
            self.shared.world.note(format_args!("n{number} m{to}>m{from} {name} response lost"));
            clock::pass(back.timeout).await;
            return Err(PeerError::NoResponse("the response was lost".to_owned()));
        }
        match &response {
            Ok(message) => self.shared.note(number, to, from, name, &encode_for_trace(message)),
            Err(error) => {
                self.shared.world.note(format_args!("n{number} m{to}>m{from} {name} {error}"));
            }
        }
        response
    }
}
