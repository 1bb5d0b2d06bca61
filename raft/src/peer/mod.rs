//! The RPCs between members, and the transport interface that carries them.
//!
//! A member calls a remote peer through the same trait that it serves: [`PeerHandler`]. A transport
//! connects the two ends, over sockets in production and in memory in tests.
//!
//! Invariants: the responses of an append stream arrive in request order; the handler checks the
//! identities in each call, so the transport does not have to. Must not know: sockets, gRPC,
//! openraft.

pub(crate) mod convert;
pub(crate) mod memory_network;
pub(crate) mod url;

use std::net::IpAddr;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use raft_proto::peer;
use store::MemberId;

use crate::errors::PeerError;
use url::PeerUrl;

/// A future that resolves to the response of a peer call.
pub type PeerFuture<'a, T> = BoxFuture<'a, Result<T, PeerError>>;

/// The responses to a stream of peer requests, in request order.
pub type PeerResponseStream<T> = BoxStream<'static, Result<T, PeerError>>;

/// Selects which of the connections to a peer a call uses, so that one kind of traffic never queues
/// behind another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Lane {
    /// The lane for small, urgent messages: heartbeats, votes and read confirmations.
    Heartbeat,
    /// The lane for log replication.
    Log,
    /// The lane for snapshots, which are large and can tolerate delay.
    Snapshot,
    /// The lane for commands and queries that a follower forwards to the leader.
    Requests,
}

/// The ID and URLs of a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerAddress {
    /// The peer's member ID, or 0 if it is not known yet (only for [`PeerHandler::hello`]).
    pub member_id: MemberId,
    /// The peer's URLs, which are tried in order.
    pub peer_urls: Vec<String>,
}

/// Provides connections to peers.
pub trait Transport: Send + Sync {
    /// Returns a handle for calling a peer on one lane. The handle connects on first use and
    /// reconnects as needed; it is normal for the peer not to be running yet.
    fn peer(&self, address: &PeerAddress, lane: Lane) -> Arc<dyn PeerHandler>;

    /// Looks up the host name in `url`.
    ///
    /// *Shape*: empty if the URL has no name, the lookup fails, or the transport has no names.
    fn resolve<'a>(&'a self, _url: &'a PeerUrl) -> BoxFuture<'a, Vec<IpAddr>> {
        Box::pin(std::future::ready(Vec::new()))
    }
}

/// The RPCs that one member can send to another.
///
/// *Errors*: [`PeerError`] indicates whether the call may have been handled. *Cancellation*:
/// dropping a future abandons the call; the peer may still handle it.
pub trait PeerHandler: Send + Sync {
    /// Replicates entries. The first request carries the header.
    fn append(
        &self,
        requests: BoxStream<'static, peer::AppendRequest>,
    ) -> PeerFuture<'_, PeerResponseStream<peer::AppendResponse>>;

    /// Sends a single append request, as a heartbeat, without opening a stream.
    fn heartbeat(&self, request: peer::AppendRequest) -> PeerFuture<'_, peer::AppendResponse>;

    /// Requests a vote.
    fn vote(&self, request: peer::VoteRequest) -> PeerFuture<'_, peer::VoteResponse>;

    /// Checks whether the peer would grant a vote, without changing its state.
    fn pre_vote(&self, request: peer::VoteRequest) -> PeerFuture<'_, peer::VoteResponse>;

    /// Sends a complete snapshot. The peer responds once it has installed the snapshot.
    fn snapshot(
        &self,
        chunks: BoxStream<'static, peer::SnapshotChunk>,
    ) -> PeerFuture<'_, peer::SnapshotResponse>;

    /// Notifies the peer of a leadership transfer.
    fn transfer_leader(
        &self,
        request: peer::TransferLeaderRequest,
    ) -> PeerFuture<'_, peer::TransferLeaderResponse>;

    /// Forwards a command to the leader, which responds once it has applied the command.
    fn propose(&self, request: peer::ProposeRequest) -> PeerFuture<'_, peer::ProposeResponse>;

    /// Requests from the leader the log index that must be applied before a linearizable read.
    fn read_index(
        &self,
        request: peer::ReadIndexRequest,
    ) -> PeerFuture<'_, peer::ReadIndexResponse>;

    /// Sends a request that only the leader can handle.
    fn ask_leader(
        &self,
        request: peer::AskLeaderRequest,
    ) -> PeerFuture<'_, peer::AskLeaderResponse>;

    /// Requests the peer's identity and its record of the caller.
    fn hello(&self, request: peer::HelloRequest) -> PeerFuture<'_, peer::HelloResponse>;
}

/// Handles leader-only requests whose contents this crate does not interpret, such as lease and
/// member requests.
pub trait LeaderCalls: Send + Sync {
    /// Handles `request`, whose identities have already been checked. Rejects it if this member is
    /// not the leader.
    fn handle(&self, request: peer::AskLeaderRequest) -> BoxFuture<'_, peer::AskLeaderResponse>;

    /// Builds the report for a `Hello` call, on any member. The caller's identity is not checked,
    /// because a member that has lost its data has none.
    fn report(&self, _: peer::Inquiry) -> BoxFuture<'_, Option<peer::Report>> {
        Box::pin(std::future::ready(None))
    }
}
