//! Handles calls from peers.
//!
//! Invariants: a call is handled only after its cluster, its receiver and the sender's data
//! directory have been checked; a forwarded command is never forwarded again.
//!
//! Must not know: how calls arrive.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::future::{BoxFuture, FutureExt as _};
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt as _};
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::Fatal;
use openraft::raft::{AppendEntriesRequest, AppendError};
use parking_lot::Mutex;
use raft_proto::peer;
use store::MemberId;
use tokio::time::Instant;

use super::Core;
use super::election::raft_clock::wins_tie;
use super::superseded::stop_if_superseded;
use crate::apply::machine::SnapshotData;
use crate::apply::waiters::{Receipt, WaitGuard};
use crate::errors::{PeerError, ProposeError, ReadIndexError};
use crate::identity::epoch;
use crate::identity::proofs::is_former_member;
use crate::limits::BATCH_COMMANDS_MAX;
use crate::network::acknowledgements::rollback_message;
use crate::peer::{PeerFuture, PeerHandler, PeerResponseStream, convert};
use crate::snapshot;
use crate::types::{Runtime, TypeConfig, Vote};

/// The handler for calls from peers.
pub(crate) struct Handler {
    core: Arc<Core>,
}

type AppendResult = Result<peer::AppendResponse, PeerError>;

impl Handler {
    pub(crate) fn new(core: Arc<Core>) -> Self {
        Self { core }
    }

    async fn check(&self, header: Option<&peer::PeerHeader>) -> Result<MemberId, PeerError> {
        if self.core.is_stopped() {
            return Err(PeerError::Rejected("the member stops".to_owned()));
        }
        stop_if_superseded(&self.core, header);
        let identity = &self.core.identity;
        let from = header.map(|header| MemberId(header.from_member_id));
        // A former member may have another log. Release 0.3.0 forced a cluster without a new epoch.
        if let Some(from) = from.filter(|from| is_former_member(&*self.core, *from)) {
            return Err(PeerError::Identity(format!("member {from} was removed from the cluster")));
        }
        if from.is_none_or(|from| identity.known_mark(from).is_some()) {
            return identity.check(header);
        }
        let (identity, header) = (Arc::clone(identity), header.cloned());
        let checked = self.core.blocking.run(move || identity.check(header.as_ref())).await;
        checked.map_err(stopped)?
    }

    /// Checks a call of a leader or a candidate. The caller may be unknown, because this member may
    /// lag, but it must not be from before `--force-new-cluster`.
    ///
    /// Raft would reject such a caller too, but with this member's term. The former members would
    /// then elect a leader in a higher term, which would overwrite this member's log.
    async fn check_with_vote(
        &self,
        header: Option<&peer::PeerHeader>,
        vote: Option<&peer::Vote>,
    ) -> Result<MemberId, PeerError> {
        let from = self.check(header).await?;
        let logged = self.core.log.last_log_id().term;
        if vote.is_some_and(|vote| epoch::is_earlier(vote.term, logged)) {
            return Err(PeerError::Identity(format!(
                "member {from} belongs to a cluster that was replaced with --force-new-cluster"
            )));
        }
        Ok(from)
    }

    async fn handle_append(
        &self,
        mut requests: BoxStream<'static, peer::AppendRequest>,
    ) -> Result<BoxStream<'static, AppendResult>, PeerError> {
        let Some(first) = requests.next().await else { return Ok(stream::empty().boxed()) };
        let from = self.check_with_vote(first.header.as_ref(), first.vote.as_ref()).await?;
        let decode_error = Arc::new(Mutex::new(None));
        let pending = Arc::new(Mutex::new(PendingAppends::default()));
        let requests = stream::iter([first]).chain(requests);
        let requests = super::disk_space::admit_appends(&self.core, requests, &decode_error);
        let input = decode_appends(
            requests,
            from,
            &self.core,
            Arc::clone(&pending),
            Arc::clone(&decode_error),
        );
        let responses = self.in_raft_scope(|| self.core.raft.stream_append(input));
        let core = Arc::clone(&self.core);
        let responses = responses.map(move |result| respond_to_next(&core, &pending, result));
        // A malformed request ends the stream with its error.
        let reason = stream::once(async move { decode_error.lock().take() });
        Ok(responses.chain(reason.filter_map(|error| async move { error.map(Err) })).boxed())
    }

    /// Runs `make` on the member's runtime and in the scope of its random seed, whichever task
    /// polls this call. openraft spawns a task to drive the append stream, and that task must
    /// inherit both.
    fn in_raft_scope<T>(&self, make: impl FnOnce() -> T) -> T {
        let _on = self.core.runtime.enter();
        let scoped = Runtime::scope(self.core.config.seed, async { make() });
        scoped.now_or_never().expect("creating a stream does not wait")
    }

    async fn handle_heartbeat(&self, request: peer::AppendRequest) -> AppendResult {
        let from = self.check_with_vote(request.header.as_ref(), request.vote.as_ref()).await?;
        if let Some(digest_report) = &request.applied {
            self.core.digests.record_peer_report(from, digest_report);
        }
        let (sequence, budget) = (request.sequence, request.budget);
        let request = convert::append_from_message(request)?;
        self.core.space.record_leader(request.vote.leader_id.term, budget);
        let (vote, is_heartbeat) = (request.vote, request.entries.is_empty());
        let result = self.core.raft.append_entries(request).await.map_err(stopped)?;
        if is_heartbeat && let Err(AppendError::Conflict { log_id, .. }) = result {
            // A heartbeat refers to an entry that this member has acknowledged to the same leader,
            // so a conflict means lost data.
            self.core.stop_with_fault(rollback_message(self.core.identity.member_id(), log_id));
        }
        Ok(respond(&self.core, sequence, vote, &result))
    }

    async fn handle_vote(
        &self,
        request: peer::VoteRequest,
        pre: bool,
    ) -> Result<peer::VoteResponse, PeerError> {
        self.check_with_vote(request.header.as_ref(), request.vote.as_ref()).await?;
        let own = self.core.raft.with_raft_state(|state| *state.vote_ref()).await;
        let request = convert::vote_request_from_message(&request, own.map_err(stopped)?)?;
        let response = if pre {
            let rival = (request.vote.leader_id.voted_for, request.last_log_id);
            self.core.raft.pre_vote(request).await.map(|mut response| {
                response.vote_granted &= !wins_tie(&self.core, response.last_log_id, rival);
                if response.last_log_id > rival.1 {
                    self.core.rival_lags.notify_one();
                }
                response
            })
        } else {
            self.core.raft.vote(request).await
        };
        response.map(|response| convert::vote_response_to_message(&response)).map_err(stopped)
    }

    /// Rejects a leader from an older term, so that it cannot displace a snapshot that a newer
    /// leader is sending.
    fn check_term(&self, vote: Option<&peer::Vote>) -> Result<(), PeerError> {
        let term = convert::vote_from_message(vote)?.leader_id.term;
        let newest = self.core.metrics.borrow_watched().current_term;
        if term < newest {
            return Err(PeerError::Rejected(format!(
                "the sender's term is older than the current term {newest}"
            )));
        }
        Ok(())
    }

    async fn handle_snapshot(
        &self,
        mut chunks: BoxStream<'static, peer::SnapshotChunk>,
    ) -> Result<peer::SnapshotResponse, PeerError> {
        let Some(peer::snapshot_chunk::Part::Begin(begin)) =
            chunks.next().await.and_then(|chunk| chunk.part)
        else {
            return Err(convert::malformed("a snapshot without a header"));
        };
        let from = self.check_with_vote(begin.header.as_ref(), begin.vote.as_ref()).await?;
        self.check_term(begin.vote.as_ref())?;
        let turn = self.core.receiving.acquire_turn().await?;
        if begin.is_offer {
            let total_bytes =
                begin.files.iter().fold(0, |sum, it| it.size_bytes.saturating_add(sum));
            let held_bytes = self
                .core
                .receiving
                .received_bytes_per_file(&snapshot::announced_files(begin.files));
            super::disk_space::admit_snapshot(&self.core, total_bytes, &held_bytes)?;
            return Ok(peer::SnapshotResponse { vote: None, held_bytes });
        }
        tracing::info!(peer = %from, files = begin.files.len(), "receiving a snapshot");
        let receiver = snapshot::Receiver {
            receiving: Arc::clone(&self.core.receiving),
            engines: Arc::clone(&self.core.engines),
            blocking: self.core.blocking,
        };
        let received = receiver.receive(&turn, begin, chunks).await?;
        let snapshot = SnapshotData::Received(received.sink, received.files);
        let snapshot = openraft::Snapshot { meta: received.meta, snapshot };
        let installed = self.core.raft.install_full_snapshot(received.vote, snapshot).await;
        let vote = Some(convert::vote_to_message(&installed.map_err(stopped)?.vote));
        Ok(peer::SnapshotResponse { vote, held_bytes: Vec::new() })
    }

    async fn handle_transfer(
        &self,
        request: peer::TransferLeaderRequest,
    ) -> Result<peer::TransferLeaderResponse, PeerError> {
        self.check_with_vote(request.header.as_ref(), request.from_leader.as_ref()).await?;
        let request = convert::transfer_from_message(&request)?;
        let is_target = *request.to_node_id() == self.core.identity.member_id().0;
        if is_target && self.core.is_unfit.load(Ordering::Relaxed) {
            return Err(PeerError::Rejected("the member is unfit to lead".to_owned()));
        }
        let response = self.core.raft.handle_transfer_leader(request).await;
        let response = response.map_err(|error| PeerError::Rejected(error.to_string()))?;
        Ok(convert::transfer_response_to_message(&response))
    }

    async fn handle_propose(
        &self,
        request: peer::ProposeRequest,
    ) -> Result<peer::ProposeResponse, PeerError> {
        self.check(request.header.as_ref()).await?;
        let peer::ProposeRequest { command, term, batch, delegated, .. } = request;
        if let Some(command) = delegated {
            let result = match super::delegation::serve(&self.core, command).await {
                Ok(outcome) => peer::propose_response::Result::Outcome(outcome),
                Err(error) => peer::propose_response::Result::Refusal(self.rejection_for(error)),
            };
            return Ok(peer::ProposeResponse { result: Some(result), ..Default::default() });
        }
        let deadline = Instant::now() + self.core.config.timing.request_timeout();
        let leadership = self.core.leadership();
        let enqueue = |command: raft_proto::log::Command| {
            if !leadership.is_leader || leadership.term != term {
                return Err(ProposeError::NoLeader);
            }
            let id = command.header.as_ref().map_or(0, |header| header.id);
            let waiting = self.core.waiters.wait_forwarded(id, term);
            self.core.batcher.enqueue(command, term).map(|_| waiting)
        };
        let mut response = match command {
            Some(command) => self.respond_when_applied(enqueue(command), deadline).await,
            None if batch.is_empty() => return Err(convert::malformed("no command")),
            None if batch.len() > BATCH_COMMANDS_MAX => {
                return Err(convert::malformed("too many commands"));
            }
            None => {
                let mut response = peer::ProposeResponse::default();
                // Order: queue all commands before waiting, so that they share a log entry.
                for waiting in Vec::from_iter(batch.into_iter().map(enqueue)) {
                    response.batch.push(self.respond_when_applied(waiting, deadline).await);
                }
                response
            }
        };
        response.accepts_batches = true;
        Ok(response)
    }

    async fn respond_when_applied(
        &self,
        waiting: Result<WaitGuard<Receipt>, ProposeError>,
        deadline: Instant,
    ) -> peer::ProposeResponse {
        let receipt = async {
            let receipt = tokio::time::timeout_at(deadline, &mut waiting?.receiver).await;
            receipt.ok().and_then(Result::ok).unwrap_or(Err(ProposeError::TimedOut))
        };
        let result = match receipt.await {
            Ok(log_id) => peer::propose_response::Result::Outcome(peer::Outcome {
                log_id: Some(peer::LogId { term: log_id.term, index: log_id.index }),
                ..Default::default()
            }),
            Err(error) => peer::propose_response::Result::Refusal(self.rejection_for(error)),
        };
        peer::ProposeResponse { result: Some(result), ..Default::default() }
    }

    fn rejection_for(&self, error: ProposeError) -> peer::Refusal {
        use peer::refusal::Reason;
        let reason = match error {
            ProposeError::NoLeader => Reason::NotLeader,
            ProposeError::TooManyRequests => Reason::TooManyRequests,
            ProposeError::TooLarge => Reason::TooLarge,
            ProposeError::LeaderChanged
            | ProposeError::TimedOut
            | ProposeError::ConnectionLost
            | ProposeError::Stopped => Reason::OutcomeUnknown,
        };
        self.reject(reason, error.to_string())
    }

    fn reject(&self, reason: peer::refusal::Reason, detail: String) -> peer::Refusal {
        let leadership = self.core.leadership();
        peer::Refusal {
            reason: reason.into(),
            leader_id: leadership.leader.map_or(0, |leader| leader.0),
            term: leadership.term,
            detail,
        }
    }

    async fn handle_read_index(
        &self,
        request: peer::ReadIndexRequest,
    ) -> Result<peer::ReadIndexResponse, PeerError> {
        self.check(request.header.as_ref()).await?;
        let confirmed = if self.core.leadership().is_leader {
            // Share one read index round among all members' reads, because each round contacts
            // every follower.
            self.core.read_index.join_for_peer().await
        } else {
            Err(ReadIndexError::LeaderChanged)
        };
        let result = match confirmed {
            Ok(log_id) => {
                let read_log_id = log_id.map(|id| peer::LogId { term: id.term, index: id.index });
                peer::read_index_response::Result::Confirmed(peer::ReadIndexConfirmed {
                    read_log_id,
                })
            }
            Err(error) => {
                let reason = match error {
                    ReadIndexError::Stopped => peer::refusal::Reason::Stopping,
                    ReadIndexError::TimedOut => peer::refusal::Reason::Unspecified,
                    ReadIndexError::NoLeader | ReadIndexError::LeaderChanged => {
                        peer::refusal::Reason::NotLeader
                    }
                };
                let rejection = self.reject(reason, error.to_string());
                peer::read_index_response::Result::Refusal(rejection)
            }
        };
        Ok(peer::ReadIndexResponse { result: Some(result) })
    }

    async fn handle_leader_call(
        &self,
        request: peer::AskLeaderRequest,
    ) -> Result<peer::AskLeaderResponse, PeerError> {
        self.check(request.header.as_ref()).await?;
        let calls = self.core.leader_calls.get();
        if let Some(calls) = calls.filter(|_| self.core.leadership().is_leader) {
            return Ok(calls.handle(request).await);
        }
        let rejection = self.reject(peer::refusal::Reason::NotLeader, String::new());
        let response = Some(peer::ask_leader_response::Response::Refusal(rejection));
        Ok(peer::AskLeaderResponse { log_id: None, response })
    }

    fn connected_ms(&self) -> u64 {
        let connected = self.core.contact.quorum.duration(self.core.config.timing);
        u64::try_from(connected.as_millis()).unwrap_or(u64::MAX)
    }

    async fn handle_hello(&self, request: peer::HelloRequest) -> peer::HelloResponse {
        stop_if_superseded(&self.core, request.header.as_ref());
        let report = match (request.inquiry, self.core.leader_calls.get()) {
            (Some(inquiry), Some(calls)) => calls.report(inquiry).await,
            _ => None,
        };
        let identity = self.core.identity.identity();
        let caller = request.header.as_ref().map_or(0, |header| header.from_member_id);
        let seen = self.core.identity.known_mark(MemberId(caller));
        let seen = seen.map(|mark| bytes::Bytes::copy_from_slice(&mark.0));
        let members = crate::Consensus { core: Arc::clone(&self.core) }.members();
        peer::HelloResponse {
            cluster_id: identity.cluster_id.0,
            member_id: identity.member_id.0,
            identity: bytes::Bytes::copy_from_slice(&identity.data_mark.0),
            started: true,
            version: String::new(),
            state_machine_version_max: store::limits::STATE_MACHINE_VERSION,
            members: members.into_iter().map(peer_member).collect(),
            asker_identity: seen.unwrap_or_default(),
            leads: self.core.leadership().is_leader,
            members_committed: self.core.is_membership_committed(),
            connected_ms: Some(self.connected_ms()),
            report,
            asker_was_removed: Some(self.core.reader.is_removed(MemberId(caller))),
        }
    }
}

fn peer_member(member: crate::ClusterMember) -> peer::PeerMember {
    peer::PeerMember {
        member_id: member.id.0,
        name: String::new(),
        peer_urls: member.peer_urls,
        is_learner: member.is_learner,
    }
}

/// The sequence number and vote of each append request that was passed to the core and has no
/// response yet.
#[derive(Default)]
struct PendingAppends(std::collections::VecDeque<(u64, Vote)>);

fn decode_appends(
    requests: impl Stream<Item = peer::AppendRequest> + Send + 'static,
    from: MemberId,
    core: &Arc<Core>,
    pending: Arc<Mutex<PendingAppends>>,
    decode_error: Arc<Mutex<Option<PeerError>>>,
) -> impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + 'static {
    let digests = Arc::clone(&core.digests);
    requests
        .scan((), move |(), message| {
            if let Some(digest_report) = &message.applied {
                digests.record_peer_report(from, digest_report);
            }
            let sequence = message.sequence;
            let request = match convert::append_from_message(message) {
                Ok(request) => {
                    pending.lock().0.push_back((sequence, request.vote));
                    Some(request)
                }
                Err(error) => {
                    *decode_error.lock() = Some(error);
                    None
                }
            };
            async move { request }
        })
        .fuse()
}

fn respond_to_next(
    core: &Core,
    pending: &Mutex<PendingAppends>,
    result: Result<openraft::raft::AppendResult<TypeConfig>, Fatal<TypeConfig>>,
) -> AppendResult {
    let result = result.map_err(stopped)?;
    let next = pending.lock().0.pop_front();
    let (sequence, vote) =
        next.ok_or_else(|| convert::malformed("a response without a request"))?;
    Ok(respond(core, sequence, vote, &result))
}

fn respond(
    core: &Core,
    sequence: u64,
    vote: Vote,
    result: &openraft::raft::AppendResult<TypeConfig>,
) -> peer::AppendResponse {
    if !matches!(result, Err(AppendError::HigherVote(_))) {
        core.contact.record_heard(vote.leader_id.term, vote.leader_id.voted_for);
    }
    let mut response = convert::append_result_to_message(sequence, result);
    response.applied = core.digests.newest();
    response.budget = core.space.report_to_leader();
    core.links.report(vote.leader_id.term, &mut response);
    response
}

fn stopped(error: impl std::fmt::Display) -> PeerError {
    PeerError::Rejected(format!("the member stops: {error}"))
}

impl PeerHandler for Handler {
    fn append(
        &self,
        requests: BoxStream<'static, peer::AppendRequest>,
    ) -> PeerFuture<'_, PeerResponseStream<peer::AppendResponse>> {
        self.handle_append(requests).boxed()
    }

    fn heartbeat(&self, request: peer::AppendRequest) -> BoxFuture<'_, AppendResult> {
        self.handle_heartbeat(request).boxed()
    }

    fn vote(&self, request: peer::VoteRequest) -> PeerFuture<'_, peer::VoteResponse> {
        self.handle_vote(request, false).boxed()
    }

    fn pre_vote(&self, request: peer::VoteRequest) -> PeerFuture<'_, peer::VoteResponse> {
        self.handle_vote(request, true).boxed()
    }

    fn snapshot(
        &self,
        chunks: BoxStream<'static, peer::SnapshotChunk>,
    ) -> PeerFuture<'_, peer::SnapshotResponse> {
        self.handle_snapshot(chunks).boxed()
    }

    fn transfer_leader(
        &self,
        request: peer::TransferLeaderRequest,
    ) -> PeerFuture<'_, peer::TransferLeaderResponse> {
        self.handle_transfer(request).boxed()
    }

    fn propose(&self, request: peer::ProposeRequest) -> PeerFuture<'_, peer::ProposeResponse> {
        self.handle_propose(request).boxed()
    }

    fn read_index(
        &self,
        request: peer::ReadIndexRequest,
    ) -> PeerFuture<'_, peer::ReadIndexResponse> {
        self.handle_read_index(request).boxed()
    }

    fn ask_leader(
        &self,
        request: peer::AskLeaderRequest,
    ) -> PeerFuture<'_, peer::AskLeaderResponse> {
        self.handle_leader_call(request).boxed()
    }

    fn hello(&self, request: peer::HelloRequest) -> PeerFuture<'_, peer::HelloResponse> {
        async move { Ok(self.handle_hello(request).await) }.boxed()
    }
}
