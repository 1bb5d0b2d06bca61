//! The simulated link from one member to another. It carries unary calls, and streams with TCP
//! semantics.
//!
//! Invariants: the messages of a stream arrive complete and in order. When a connection breaks,
//! each end sees the failure after the messages that it had already received. A cut link delays
//! messages, like TCP retransmission, and breaks the connection if the cut lasts.
//!
//! Must not know: the content of the messages.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _};
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt as _};
use prost::Message;
use raft::{Lane, PeerError, PeerHandler};
use raft_proto::peer;
use raft_proto::peer::ask_leader_request::Request as LeaderRequest;
use tokio::sync::{mpsc, watch as channel};
use tokio::task::AbortHandle;
use tokio::time::Instant;

use super::{ListeningProcess, SharedNetwork};
use crate::canary::Canary;
use crate::clock;
use crate::observer::Observer;
use crate::triggers::Trigger;

/// The time between two heartbeats of a leader.
const HEARTBEAT: Duration = Duration::from_millis(100);

/// A simulated link from one process to the member `to`.
pub(crate) struct Link {
    pub(crate) shared: Arc<SharedNetwork>,
    /// The observer of the sending process.
    pub(crate) observer: Arc<Observer>,
    pub(crate) to: usize,
    pub(crate) url: String,
    pub(crate) lane: Lane,
}

type AppendResponses = BoxStream<'static, Result<peer::AppendResponse, PeerError>>;

/// A stream's connection, shared by its two directions.
#[derive(Clone)]
struct Connection {
    broken: Arc<channel::Sender<bool>>,
}

impl Connection {
    /// Creates a connection that also breaks when either of the two processes dies.
    fn new(ends: [Arc<Observer>; 2]) -> (Self, TaskGuard) {
        let connection = Self { broken: Arc::new(channel::Sender::new(false)) };
        let watched = connection.clone();
        let watch = tokio::spawn(async move {
            let [one, other] = ends;
            tokio::select! {
                biased;
                () = one.died() => {}
                () = other.died() => {}
            }
            watched.sever();
        });
        (connection, TaskGuard(watch.abort_handle()))
    }

    fn sever(&self) {
        self.broken.send_replace(true);
    }

    fn is_broken(&self) -> bool {
        *self.broken.borrow()
    }

    async fn wait_until_broken(&self) {
        let mut broken = self.broken.subscribe();
        drop(broken.wait_for(|broken| *broken).await);
    }
}

/// A guard that aborts a task when it is dropped.
struct TaskGuard(AbortHandle);

impl Drop for TaskGuard {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// One direction of a stream.
#[derive(Clone)]
struct StreamDirection {
    shared: Arc<SharedNetwork>,
    connection: Connection,
    number: u64,
    name: &'static str,
    lane: Lane,
    from: usize,
    to: usize,
    carries_requests: bool,
    /// The number of resets at both ends when the stream began.
    resets: u64,
}

impl StreamDirection {
    /// Transmits `items` and returns the stream of messages as the receiver sees them.
    fn carry<T: Send + 'static>(
        self,
        items: BoxStream<'static, T>,
        bytes: fn(&T) -> Vec<u8>,
    ) -> impl Stream<Item = T> + Send + 'static {
        let (sender, receiver) = mpsc::unbounded_channel();
        let sending = tokio::spawn(self.clone().send(items, sender));
        let guard = TaskGuard(sending.abort_handle());
        stream::unfold(
            (self, receiver, guard),
            move |(direction, mut receiver, guard)| async move {
                let item = direction.next(&mut receiver).await?;
                direction.shared.note(
                    direction.number,
                    direction.from,
                    direction.to,
                    direction.name,
                    &bytes(&item),
                );
                Some((item, (direction, receiver, guard)))
            },
        )
    }

    async fn next<T>(&self, receiver: &mut mpsc::UnboundedReceiver<InTransit<T>>) -> Option<T> {
        let arrival = async {
            let InTransit { item, sent, arrives, breaks } = receiver.recv().await?;
            clock::until(arrives).await;
            self.shared.pass_gate(self.from, self.to, self.lane).await;
            let resets = self.shared.resets_of(self.from) + self.shared.resets_of(self.to);
            if breaks || resets != self.resets || !self.wait_until_restored().await {
                self.connection.sever();
                return None;
            }
            if self.carries_requests {
                self.shared.record_delivery(sent);
            }
            Some(item)
        };
        tokio::select! {
            biased;
            () = self.connection.wait_until_broken() => None,
            item = arrival => item,
        }
    }

    /// Sends each item as soon as it is available, and schedules it to arrive no earlier than the
    /// previous item.
    async fn send<T>(
        self,
        mut items: BoxStream<'static, T>,
        sender: mpsc::UnboundedSender<InTransit<T>>,
    ) {
        let mut last = Instant::now();
        while let Some(item) = items.next().await {
            let fate = self.shared.fate(self.from, self.to);
            let sent = Instant::now();
            let arrives = last.max(sent + fate.latency);
            last = arrives;
            // TCP retransmits a lost segment after a delay, so the stream stalls.
            let arrives = if fate.is_lost { arrives + fate.timeout / 4 } else { arrives };
            last = last.max(arrives);
            if sender.send(InTransit { item, sent, arrives, breaks: fate.is_reset }).is_err() {
                return;
            }
        }
    }

    /// Waits while the link is cut. Returns false if the wait times out.
    async fn wait_until_restored(&self) -> bool {
        let is_cut = || self.shared.is_cut(self.from, self.to);
        if !is_cut() {
            return true;
        }
        let timeout = self.shared.fate(self.from, self.to).timeout;
        tokio::time::timeout(timeout, self.shared.wait_while(is_cut)).await.is_ok()
    }
}

struct InTransit<T> {
    item: T,
    sent: Instant,
    arrives: Instant,
    breaks: bool,
}

impl Link {
    fn directions(
        &self,
        name: &'static str,
        connection: &Connection,
    ) -> (StreamDirection, StreamDirection) {
        let (from, to) = (self.observer.process.member, self.to);
        let direction = StreamDirection {
            shared: Arc::clone(&self.shared),
            connection: connection.clone(),
            number: self.shared.number(),
            name,
            lane: self.lane,
            from,
            to,
            carries_requests: true,
            resets: self.shared.resets_of(from) + self.shared.resets_of(to),
        };
        let back =
            StreamDirection { from: to, to: from, carries_requests: false, ..direction.clone() };
        (direction, back)
    }

    /// Connects to the target member and returns its handler and observer.
    async fn connect(&self) -> Result<(Arc<dyn PeerHandler>, Arc<Observer>), PeerError> {
        let from = self.observer.process.member;
        let fate = self.shared.fate(from, self.to);
        clock::pass(fate.latency).await;
        let is_cut = self.shared.is_cut(from, self.to) || self.shared.is_cut(self.to, from);
        let is_blocked = self.is_blocked();
        if fate.is_lost || is_cut || is_blocked || self.observer.is_dead() {
            clock::pass(fate.timeout).await;
            return Err(PeerError::Unreachable(format!("m{} does not respond", self.to)));
        }
        let listening = self.shared.process(self.to);
        let listening = listening
            .ok_or_else(|| PeerError::Unreachable(format!("m{} is not running", self.to)))?;
        Ok((listening.handler, listening.observer))
    }

    async fn open_append(
        &self,
        requests: BoxStream<'static, peer::AppendRequest>,
    ) -> Result<AppendResponses, PeerError> {
        let (handler, receiver) = self.connect().await?;
        let (connection, guard) = Connection::new([Arc::clone(&self.observer), receiver]);
        let (forward, back) = self.directions("append", &connection);
        let (shared, from, to) = (Arc::clone(&self.shared), forward.from, self.to);
        let requests = self.observer.schedule.run_stream(requests);
        let requests = forward.carry(requests, Message::encode_to_vec).map(move |mut request| {
            shared.inspect(from, to, &mut request);
            request
        });
        // The handler returns its response stream only after the first request has arrived.
        let requests = requests.boxed();
        let handler_task = tokio::spawn(async move { handler.append(requests).await });
        let _abort_on_drop = TaskGuard(handler_task.abort_handle());
        let responses = tokio::select! {
            biased;
            () = connection.wait_until_broken() => {
                Err(PeerError::NoResponse("the connection broke".to_owned()))
            }
            responses = handler_task => responses.unwrap_or_else(|_| Err(PeerError::NoResponse(
                "the call was canceled".to_owned(),
            ))),
        }?;
        let responses = back.carry(responses, |reply| match reply {
            Ok(response) => response.encode_to_vec(),
            Err(error) => error.to_string().into_bytes(),
        });
        let end = async move {
            let _held = guard;
            let broken = || PeerError::NoResponse("the connection broke".to_owned());
            connection.is_broken().then(|| Err(broken()))
        };
        Ok(responses.chain(stream::once(end).filter_map(|last| async { last })).boxed())
    }

    async fn send_snapshot(
        &self,
        chunks: BoxStream<'static, peer::SnapshotChunk>,
    ) -> Result<peer::SnapshotResponse, PeerError> {
        let (handler, receiver) = self.connect().await?;
        let (connection, _guard) = Connection::new([Arc::clone(&self.observer), receiver]);
        let (forward, back) = self.directions("snapshot", &connection);
        let (world, to) = (Arc::clone(&self.shared.world), self.to);
        let chunks = self.observer.schedule.run_stream(chunks);
        let chunks = forward.carry(chunks, Message::encode_to_vec);
        let chunks = chunks.inspect(move |_| world.signal(Trigger::Snapshot, to)).boxed();
        let handler_task = tokio::spawn(async move { handler.snapshot(chunks).await });
        let _abort_on_drop = TaskGuard(handler_task.abort_handle());
        let reply = tokio::select! {
            biased;
            () = connection.wait_until_broken() => {
                return Err(PeerError::NoResponse("broken".to_owned()));
            }
            reply = handler_task => reply,
        };
        let reply = reply.map_err(|_| PeerError::NoResponse("canceled".to_owned()))?;
        let reply = stream::iter([reply]).boxed();
        let mut reply = Box::pin(back.carry(reply, |reply| match reply {
            Ok(response) => response.encode_to_vec(),
            Err(error) => error.to_string().into_bytes(),
        }));
        let lost = || Err(PeerError::NoResponse("the response was lost".to_owned()));
        let reply = reply.next().await.unwrap_or_else(lost);
        if matches!(reply, Err(PeerError::Damaged(_))) {
            self.observer.check_damaged_snapshot(to);
        }
        reply
    }
}

macro_rules! calls {
    ($($name:ident($request:ident) -> $response:ident, repeated: $repeated:expr;)*) => {$(
        fn $name(
            &self,
            request: peer::$request,
        ) -> BoxFuture<'_, Result<peer::$response, PeerError>> {
            let carried = request.clone();
            let call = Arc::new(move |there: ListeningProcess| {
                let request = carried.clone();
                async move { there.handler.$name(request).await }.boxed()
            });
            async move { self.call(stringify!($name), $repeated, &request, call).await }.boxed()
        }
    )*};
}

impl PeerHandler for Link {
    calls! {
        pre_vote(VoteRequest) -> VoteResponse, repeated: true;
        // A duplicated proposal would be applied twice, so no transport may repeat it.
        propose(ProposeRequest) -> ProposeResponse, repeated: false;
        read_index(ReadIndexRequest) -> ReadIndexResponse, repeated: true;
    }

    fn transfer_leader(
        &self,
        request: peer::TransferLeaderRequest,
    ) -> BoxFuture<'_, Result<peer::TransferLeaderResponse, PeerError>> {
        self.shared.world.signal(Trigger::Transfer, self.to);
        let carried = request.clone();
        let call = Arc::new(move |target: ListeningProcess| {
            let request = carried.clone();
            async move { target.handler.transfer_leader(request).await }.boxed()
        });
        async move { self.call("transfer_leader", true, &request, call).await }.boxed()
    }

    fn vote(
        &self,
        request: peer::VoteRequest,
    ) -> BoxFuture<'_, Result<peer::VoteResponse, PeerError>> {
        let carried = (request.clone(), Arc::clone(&self.shared), Arc::clone(&self.observer));
        let call = Arc::new(move |target: ListeningProcess| {
            let (request, shared, candidate) = carried.clone();
            async move {
                let reply = target.handler.vote(request).await;
                reply.inspect(|reply| {
                    target.observer.check_vote(reply);
                    if reply.vote_granted {
                        shared.check_voter(&candidate, &target);
                        shared.world.signal(Trigger::Vote, target.observer.process.member);
                    }
                })
            }
            .boxed()
        });
        async move { self.call("vote", true, &request, call).await }.boxed()
    }

    fn hello(
        &self,
        request: peer::HelloRequest,
    ) -> BoxFuture<'_, Result<peer::HelloResponse, PeerError>> {
        let carried = request.clone();
        let call = Arc::new(move |target: ListeningProcess| {
            let request = carried.clone();
            async move { target.handler.hello(request).await }.boxed()
        });
        async move {
            let mut reply = self.call("hello", true, &request, call).await?;
            // A member stops only when a leader reports a committed membership without it.
            reply.members_committed &= !self.shared.world.is_planted(Canary::SilentRemoval);
            Ok(reply)
        }
        .boxed()
    }

    fn heartbeat(
        &self,
        mut request: peer::AppendRequest,
    ) -> BoxFuture<'_, Result<peer::AppendResponse, PeerError>> {
        self.shared.inspect(self.observer.process.member, self.to, &mut request);
        let carried = request.clone();
        let shared = Arc::clone(&self.shared);
        let sent = Instant::now();
        let call = Arc::new(move |target: ListeningProcess| {
            shared.record_delivery(sent);
            let request = carried.clone();
            async move { target.handler.heartbeat(request).await }.boxed()
        });
        async move {
            let reply = self.call("heartbeat", true, &request, call);
            if !self.shared.world.is_planted(Canary::HastyHeartbeat) {
                return reply.await;
            }
            let late = || PeerError::NoResponse("the next heartbeat is due".to_owned());
            tokio::time::timeout(HEARTBEAT, reply).await.unwrap_or_else(|_| Err(late()))
        }
        .boxed()
    }

    fn ask_leader(
        &self,
        request: peer::AskLeaderRequest,
    ) -> BoxFuture<'_, Result<peer::AskLeaderResponse, PeerError>> {
        async move {
            if let Some(remembered) = self.shared.remembered(&request) {
                return Ok(remembered);
            }
            let carried = request.clone();
            let call = Arc::new(move |target: ListeningProcess| {
                let request = carried.clone();
                async move { target.handler.ask_leader(request).await }.boxed()
            });
            let name = match request.request {
                Some(LeaderRequest::MemberAdd(_)) => "member_add",
                Some(LeaderRequest::MemberRemove(_)) => "member_remove",
                Some(LeaderRequest::MemberUpdate(_)) => "member_update",
                Some(LeaderRequest::MemberPromote(_)) => "member_promote",
                _ => "ask_leader",
            };
            let reply = self.call(name, false, &request, call).await;
            if let Ok(reply) = &reply {
                self.shared.remember(reply);
            }
            reply
        }
        .boxed()
    }

    fn append(
        &self,
        requests: BoxStream<'static, peer::AppendRequest>,
    ) -> BoxFuture<'_, Result<AppendResponses, PeerError>> {
        self.open_append(requests).boxed()
    }

    fn snapshot(
        &self,
        chunks: BoxStream<'static, peer::SnapshotChunk>,
    ) -> BoxFuture<'_, Result<peer::SnapshotResponse, PeerError>> {
        self.send_snapshot(chunks).boxed()
    }
}
