//! Implements openraft's network traits on top of the transport interface.
//!
//! Invariants: every call has a deadline; pre-vote requests are actually sent (openraft's default
//! grants them locally); every call identifies the cluster, the sender, the receiver and the
//! sender's data directory; a snapshot is created only for a peer that responds. Must not know:
//! sockets.

pub(crate) mod acknowledgements;
pub(crate) mod log_floor;
pub(crate) mod outages;
mod replication;
mod send_snapshot;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt as _, stream};
use openraft::OptionalSend;
use openraft::base::{BoxFuture, BoxStream as RaftBoxStream};
use openraft::errors::{
    NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable,
};
use openraft::network::{Backoff, RPCOption, RPCTypes, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use raft_proto::peer;
use store::MemberId;

use crate::apply::digest::Digests;
use crate::apply::machine::SnapshotData;
use crate::errors::PeerError;
use crate::identity::local::LocalIdentity;
use crate::leadership::links::LeaderLinks;
use crate::limits::PipelineLimits;
use crate::peer::{Lane, PeerAddress, PeerHandler, Transport, convert};
use crate::runtime::blocking::BlockingRunner;
use crate::types::{PeerNode, TypeConfig, Vote};
use acknowledgements::Acknowledgements;
use log_floor::LogFloor;
use outages::Outages;

/// The timeout for a peer to identify itself.
const HELLO_TIMEOUT: Duration = Duration::from_secs(1);

/// The waits between attempts to send a snapshot, in seconds; the last one is repeated.
const SNAPSHOT_RETRIES_S: [u64; 3] = [1, 2, 5];

/// The factory that creates peer clients for openraft.
pub(crate) struct Network {
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) shared: Arc<NetworkContext>,
}

/// The state shared by the clients of all peers.
pub(crate) struct NetworkContext {
    pub(crate) identity: Arc<LocalIdentity>,
    pub(crate) digests: Arc<Digests>,
    pub(crate) acknowledged: Acknowledgements,
    pub(crate) links: Arc<LeaderLinks>,
    pub(crate) log_floor: LogFloor,
    pub(crate) outages: Outages,
    pub(crate) space: Arc<crate::space::SpaceLedger>,
    pub(crate) blocking: BlockingRunner,
    pub(crate) limits: PipelineLimits,
}

impl Network {
    fn client(&self, target: u64, node: &PeerNode, lane: Lane) -> LaneClient {
        let address =
            PeerAddress { member_id: MemberId(target), peer_urls: node.peer_urls.clone() };
        LaneClient {
            target,
            lane,
            peer: self.transport.peer(&address, lane),
            urgent: self.transport.peer(&address, Lane::Heartbeat),
            shared: Arc::clone(&self.shared),
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = LaneClient;

    async fn new_client(&mut self, target: u64, node: &PeerNode) -> LaneClient {
        self.client(target, node, Lane::Log)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &PeerNode) -> LaneClient {
        self.client(target, node, Lane::Heartbeat)
    }

    async fn new_snapshot_client(&mut self, target: u64, node: &PeerNode) -> LaneClient {
        self.client(target, node, Lane::Snapshot)
    }
}

/// The openraft network client for one peer on one lane. openraft replaces it when the peer's URLs
/// change.
pub(crate) struct LaneClient {
    target: u64,
    lane: Lane,
    pub(crate) peer: Arc<dyn PeerHandler>,
    /// The heartbeat lane. Votes and leadership transfers always use it, even from a client created
    /// for log replication.
    urgent: Arc<dyn PeerHandler>,
    pub(crate) shared: Arc<NetworkContext>,
}

impl LaneClient {
    pub(crate) fn target(&self) -> MemberId {
        MemberId(self.target)
    }

    /// Returns the header for a call. Before the first call, queries the peer for the identity of
    /// its data directory, so that every call can include it.
    pub(crate) async fn header(&self) -> Result<Option<peer::PeerHeader>, RPCError<TypeConfig>> {
        let target = MemberId(self.target);
        let identity = &self.shared.identity;
        if identity.known_mark(target).is_none() {
            let header = Some(identity.header_to(target));
            let request = self.urgent.hello(peer::HelloRequest { header, inquiry: None });
            let response = self
                .call_with_deadline(Lane::Heartbeat, HELLO_TIMEOUT, RPCTypes::Vote, request)
                .await?;
            // Recording the peer's identity writes to disk, so it runs on the blocking runner.
            let learner = Arc::clone(identity);
            let learned = self.shared.blocking.run(move || learner.learn(target, &response)).await;
            let failed = |error: std::io::Error| PeerError::Rejected(error.to_string());
            learned.map_err(failed).flatten().map_err(rpc_error)?;
        }
        Ok(Some(identity.header_to(target)))
    }

    async fn vote_message(
        &self,
        request: &VoteRequest<TypeConfig>,
    ) -> Result<peer::VoteRequest, RPCError<TypeConfig>> {
        let header = self.header().await?;
        Ok(peer::VoteRequest { header, ..convert::vote_request_to_message(request) })
    }

    async fn await_vote_response(
        &self,
        call: impl Future<Output = Result<peer::VoteResponse, PeerError>>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let deadline = option.hard_ttl().saturating_sub(Duration::from_millis(1));
        let response =
            self.call_with_deadline(Lane::Heartbeat, deadline, RPCTypes::Vote, call).await?;
        convert::vote_response_from_message(&response).map_err(rpc_error)
    }

    /// Waits for a response until the deadline, and records whether the peer is reachable.
    pub(crate) async fn call_with_deadline<T>(
        &self,
        lane: Lane,
        deadline: Duration,
        action: RPCTypes,
        call: impl Future<Output = Result<T, PeerError>>,
    ) -> Result<T, RPCError<TypeConfig>> {
        let response = tokio::time::timeout(deadline, call).await;
        let late =
            || PeerError::NoResponse(format!("no response within {} ms", deadline.as_millis()));
        match &response {
            Ok(response) => self.report(lane, response.as_ref().err()),
            Err(_) => self.report(lane, Some(&late())),
        }
        match response {
            Ok(response) => response.map_err(rpc_error),
            Err(_) => Err(RPCError::Timeout(Timeout {
                action,
                id: self.shared.identity.member_id().0,
                target: self.target,
                timeout: deadline,
            })),
        }
    }

    /// Records the outcome of a call on `lane` for outage logging.
    pub(crate) fn report(&self, lane: Lane, error: Option<&PeerError>) {
        self.shared.outages.record(MemberId(self.target), lane, error);
    }

    pub(crate) fn record_response(&self, response: &peer::AppendResponse) {
        self.shared.links.record(self.target(), response);
        self.shared.space.record_follower(self.target, response.budget);
        if let Some(digest) = &response.applied {
            self.shared.digests.record_peer_report(MemberId(self.target), digest);
        }
    }

    async fn send_heartbeat(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        deadline: Duration,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let (term, acknowledged) = (request.vote.leader_id.term, request.prev_log_id);
        let mut message = convert::append_to_message(request);
        message.header = self.header().await?;
        message.applied = self.shared.digests.newest();
        message.budget = self.shared.space.report_to_followers();
        let call = self.urgent.heartbeat(message);
        let response = self
            .call_with_deadline(Lane::Heartbeat, deadline, RPCTypes::AppendEntries, call)
            .await?;
        self.record_response(&response);
        // A heartbeat carries the log position that openraft knows this peer to have, including
        // through a snapshot.
        self.shared.acknowledged.note(self.target(), term, acknowledged);
        self.interpret_response(term, &response).map_err(rpc_error)
    }

    /// Interprets an append response for the leader of `term`.
    ///
    /// *Errors*: the peer has lost entries that it acknowledged, or its response is invalid.
    pub(crate) fn interpret_response(
        &self,
        term: u64,
        response: &peer::AppendResponse,
    ) -> Result<AppendResult<TypeConfig>, PeerError> {
        let result = convert::append_result_from_message(response)?;
        let acknowledged = &self.shared.acknowledged;
        match &result {
            Ok(matched) => acknowledged.note(self.target(), term, *matched),
            Err(AppendError::Conflict { log_id: missing, .. }) => {
                acknowledged.check_missing(self.target(), term, *missing)?;
            }
            Err(AppendError::HigherVote(_)) => {}
        }
        Ok(result)
    }
}

/// Wraps an error as `Unreachable`, so that openraft backs off before it retries the snapshot. With
/// any other error it would retry immediately.
fn retry_after_backoff(error: impl std::error::Error + 'static) -> StreamingError<TypeConfig> {
    StreamingError::Unreachable(Unreachable::new(&error))
}

/// Returns the timeout for a call. It is slightly shorter than openraft's, so that this crate can
/// report why the call failed.
fn response_timeout(option: &RPCOption) -> Duration {
    option.hard_ttl() * 19 / 20
}

pub(crate) fn rpc_error(error: PeerError) -> RPCError<TypeConfig> {
    match error {
        PeerError::NoResponse(_) => RPCError::Network(NetworkError::new(&error)),
        // openraft waits before it tries an unreachable peer again.
        PeerError::Unreachable(_)
        | PeerError::Identity(_)
        | PeerError::Rejected(_)
        | PeerError::Damaged(_) => RPCError::Unreachable(Unreachable::new(&error)),
    }
}

impl RaftNetworkV2<TypeConfig> for LaneClient {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        self.send_heartbeat(request, response_timeout(&option)).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        mut input: S,
        option: RPCOption,
    ) -> BoxFuture<
        's,
        Result<
            RaftBoxStream<'s, Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>>,
            RPCError<TypeConfig>,
        >,
    >
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            if self.lane != Lane::Heartbeat {
                return self.replicate(input.boxed()).await;
            }
            // A heartbeat is one request: it needs no stream.
            let Some(request) = input.next().await else {
                return Ok(stream::empty().boxed());
            };
            let response = self.send_heartbeat(request, response_timeout(&option)).await?;
            Ok(stream::iter([Ok(response)]).boxed())
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let message = self.vote_message(&request).await?;
        let call = self.urgent.vote(message);
        self.await_vote_response(call, option).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let message = self.vote_message(&request).await?;
        let call = self.urgent.pre_vote(message);
        self.await_vote_response(call, option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: openraft::alias::SnapshotOf<TypeConfig, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let SnapshotData::Local(copies) = snapshot.snapshot else {
            let text = "only this member's own state can be sent";
            return Err(StreamingError::Network(NetworkError::from_string(text)));
        };
        // The data directory of a peer that was never called is not known yet.
        self.header().await.map_err(retry_after_backoff)?;
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            response = self.send_snapshot(&copies, snapshot.meta.last_log_id, vote) => {
                let response = response.map_err(retry_after_backoff)?;
                let vote = convert::vote_from_message(response.vote.as_ref())
                    .map_err(retry_after_backoff)?;
                Ok(SnapshotResponse::new(vote))
            }
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        let [.., last] = SNAPSHOT_RETRIES_S;
        let waits = SNAPSHOT_RETRIES_S.into_iter().chain(std::iter::repeat(last));
        let waits = waits.map(Duration::from_secs);
        (self.lane == Lane::Snapshot).then(|| Backoff::new(waits))
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let mut message = convert::transfer_to_message(&request);
        message.header = self.header().await?;
        let call = self.urgent.transfer_leader(message);
        let response = self
            .call_with_deadline(
                Lane::Heartbeat,
                response_timeout(&option),
                RPCTypes::TransferLeader,
                call,
            )
            .await?;
        convert::transfer_response_from_message(&response).map_err(rpc_error)
    }
}
