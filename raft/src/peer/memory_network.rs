//! An in-memory network for tests and simulation, whose links can be cut in one or both directions.
//!
//! Invariants: a call over a cut link fails immediately; a call in flight when its link is cut gets
//! no response; streams end when their link is cut. Messages are never delayed, truncated or
//! reordered. Must not know: the contents of a call.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::Arc;

use futures::StreamExt as _;
use futures::future::FutureExt as _;
use futures::stream::{self, BoxStream};
use parking_lot::Mutex;
use raft_proto::peer;
use store::MemberId;
use tokio::sync::watch;

use super::{Lane, PeerAddress, PeerFuture, PeerHandler, PeerResponseStream, Transport};
use crate::errors::PeerError;

/// An in-memory network between members. Clones share the same network.
#[derive(Clone)]
pub struct MemoryNetwork {
    state: Arc<watch::Sender<Topology>>,
    handlers: Arc<Mutex<BTreeMap<u64, Arc<dyn PeerHandler>>>>,
}

#[derive(Default)]
struct Topology {
    addresses: BTreeMap<String, u64>,
    cut: BTreeSet<(u64, u64)>,
    /// Pairs in which the first member cannot call the second, although calls in the other
    /// direction work.
    blocked: BTreeSet<(u64, u64)>,
}

impl Default for MemoryNetwork {
    fn default() -> Self {
        Self { state: Arc::new(watch::Sender::new(Topology::default())), handlers: Arc::default() }
    }
}

impl MemoryNetwork {
    /// Creates an empty network.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the transport for `member`, and registers `peer_urls` as the member's addresses.
    pub fn transport(&self, member: MemberId, peer_urls: &[String]) -> Arc<dyn Transport> {
        self.state.send_modify(|state| {
            state.addresses.extend(peer_urls.iter().map(|url| (url.clone(), member.0)));
        });
        Arc::new(MemoryTransport { network: self.clone(), from: member.0 })
    }

    /// Lets peers call `member`.
    pub fn attach(&self, member: MemberId, handler: Arc<dyn PeerHandler>) {
        self.handlers.lock().insert(member.0, handler);
    }

    /// Takes `member` off the network.
    pub fn detach(&self, member: MemberId) {
        self.handlers.lock().remove(&member.0);
        // Wake open streams so that they recheck their link.
        self.state.send_modify(|_| {});
    }

    /// Makes `member` unreachable at all of its addresses except `peer_urls`.
    pub fn move_away(&self, member: MemberId, peer_urls: &[String]) {
        self.state.send_modify(|state| {
            for (url, owner) in &mut state.addresses {
                // No member has the id 0.
                if *owner == member.0 && !peer_urls.contains(url) {
                    *owner = 0;
                }
            }
        });
    }

    /// Cuts the link from `from` to `to`.
    pub fn cut(&self, from: MemberId, to: MemberId) {
        self.state.send_modify(|state| {
            state.cut.insert((from.0, to.0));
        });
    }

    /// Fails the calls of `from` to `to`, as a firewall does. Calls the other way still work.
    pub fn block_calls(&self, from: MemberId, to: MemberId) {
        self.state.send_modify(|state| {
            state.blocked.insert((from.0, to.0));
        });
    }

    /// Cuts `member` off from all of `others`, both ways.
    pub fn isolate(&self, member: MemberId, others: impl IntoIterator<Item = MemberId>) {
        for other in others {
            self.cut(member, other);
            self.cut(other, member);
        }
    }

    /// Restores every link.
    pub fn restore_all_links(&self) {
        self.state.send_modify(|state| {
            state.cut.clear();
            state.blocked.clear();
        });
    }

    fn is_cut(&self, from: u64, to: u64) -> bool {
        let state = self.state.borrow();
        let is_cut = state.cut.contains(&(from, to)) || state.cut.contains(&(to, from));
        is_cut || state.blocked.contains(&(from, to))
    }
}

struct MemoryTransport {
    network: MemoryNetwork,
    from: u64,
}

impl Transport for MemoryTransport {
    fn peer(&self, address: &PeerAddress, _lane: Lane) -> Arc<dyn PeerHandler> {
        Arc::new(Link {
            network: self.network.clone(),
            from: self.from,
            to: address.member_id.0,
            peer_urls: address.peer_urls.clone(),
        })
    }
}

/// A connection from one member to another.
struct Link {
    network: MemoryNetwork,
    from: u64,
    to: u64,
    peer_urls: Vec<String>,
}

impl Link {
    /// Returns the ID of the member at the address. Behind a proxy, this may not be the intended
    /// member.
    fn receiver(&self) -> u64 {
        let state = self.network.state.borrow();
        let found = self.peer_urls.iter().find_map(|url| state.addresses.get(url));
        found.copied().unwrap_or(self.to)
    }

    fn reach(&self) -> Result<Arc<dyn PeerHandler>, PeerError> {
        let to = self.receiver();
        let handler = self.network.handlers.lock().get(&to).cloned();
        if self.network.is_cut(self.from, to) {
            return Err(PeerError::Unreachable(format!("link to {to:x} is cut")));
        }
        handler.ok_or_else(|| PeerError::Unreachable(format!("member {to:x} is not running")))
    }

    /// Resolves when the link is cut or the receiver leaves.
    async fn wait_until_broken(&self) {
        let mut state = self.network.state.subscribe();
        while self.reach().is_ok() && state.changed().await.is_ok() {}
    }

    async fn call<T, F>(&self, call: impl FnOnce(Arc<dyn PeerHandler>) -> F) -> Result<T, PeerError>
    where
        F: Future<Output = Result<T, PeerError>>,
    {
        let peer = self.reach()?;
        tokio::select! {
            biased;
            () = self.wait_until_broken() => Err(PeerError::NoResponse("link was cut".to_owned())),
            response = call(peer) => response,
        }
    }

    fn duplicate(&self) -> Link {
        Link {
            network: self.network.clone(),
            from: self.from,
            to: self.to,
            peer_urls: self.peer_urls.clone(),
        }
    }

    fn until_broken<T: Send + 'static>(
        &self,
        items: BoxStream<'static, T>,
    ) -> BoxStream<'static, T> {
        let link = self.duplicate();
        let broken = Box::pin(async move { link.wait_until_broken().await });
        items.take_until(broken).boxed()
    }
}

macro_rules! forward {
    ($($name:ident: $request:ident => $response:ident;)*) => {$(
        fn $name(
            &self,
            request: peer::$request,
        ) -> PeerFuture<'_, peer::$response> {
            self.call(|peer| async move { peer.$name(request).await }).boxed()
        }
    )*};
}

impl PeerHandler for Link {
    forward! {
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
        let requests = self.until_broken(requests);
        let call = self.call(|peer| async move { peer.append(requests).await });
        async move {
            let responses = self.until_broken(call.await?);
            let link = self.duplicate();
            let end = stream::once(async move { link.reach().err() });
            Ok(responses.chain(end.filter_map(|error| async move { error.map(Err) })).boxed())
        }
        .boxed()
    }

    fn snapshot(
        &self,
        chunks: BoxStream<'static, peer::SnapshotChunk>,
    ) -> PeerFuture<'_, peer::SnapshotResponse> {
        let chunks = self.until_broken(chunks);
        self.call(|peer| async move { peer.snapshot(chunks).await }).boxed()
    }
}
