//! The handle to one member's Raft node, for proposals, linearizable reads and leadership queries.
//!
//! Invariants: a result returned by [`Consensus::propose`] has been applied on this member; an
//! error indicates whether the command may still take effect; every wait has a deadline.
//!
//! Must not know: the meaning of commands, or its callers.

mod delegation;
pub(crate) mod disk_space;
pub(crate) mod election;
pub(crate) mod forward;
mod inquiry;
pub(crate) mod membership;
pub(crate) mod metrics;
mod peer_handler;
pub(crate) mod read_index;
pub(crate) mod retention;
mod shutdown;
pub(crate) mod superseded;
mod verification;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use raft_proto::log::Command;
use raft_proto::peer;
use store::engine::Engines;
use store::{LogId, MemberId, Outcome, Reader};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::Raft;
use crate::apply::ApplyCounters;
use crate::apply::digest::Digests;
use crate::apply::machine::Flusher;
use crate::apply::task::ApplyTask;
use crate::apply::waiters::Waiters;
use crate::config::MemberConfig;
use crate::errors::{PeerError, ProposeError, ReadIndexError};
use crate::identity::ClusterId;
use crate::identity::local::LocalIdentity;
use crate::leadership::{self, Contact, Leadership, MetricsWatch};
use crate::network::log_floor::LogFloor;
use crate::peer::{Lane, LeaderCalls, PeerAddress, PeerHandler, Transport};
use crate::propose::admission::Admission;
use crate::propose::batcher::Batcher;
use crate::runtime::blocking::BlockingRunner;
use crate::runtime::tasks;
use crate::snapshot::state_copies::SnapshotsUnderWay;
use crate::types::membership::{is_learner, is_pending};
use crate::types::to_store;
use openraft::async_runtime::WatchReceiver as _;
use peer_handler::Handler;
use read_index::ReadIndex;

/// The handle to the local member's Raft node. Clones share the node.
#[derive(Clone)]
pub struct Consensus {
    pub(crate) core: Arc<Core>,
}

/// A member as recorded in the cluster's membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterMember {
    /// The member's ID.
    pub id: MemberId,
    /// The URLs at which peers reach the member.
    pub peer_urls: Vec<String>,
    /// Whether the member is a learner, which receives the log but does not vote.
    pub is_learner: bool,
    /// Whether the member was added as a voter but cannot vote yet, because it has not started or
    /// caught up.
    pub is_pending: bool,
}

/// The state that all tasks of a member share.
pub(crate) struct Core {
    pub(crate) config: MemberConfig,
    pub(crate) raft: Raft,
    pub(crate) log: Arc<crate::log::RunningLog>,
    pub(crate) identity: Arc<LocalIdentity>,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) engines: Arc<dyn Engines>,
    pub(crate) waiters: Waiters,
    pub(crate) admission: Admission,
    pub(crate) batcher: Batcher,
    pub(crate) forwarder: forward::Forwarder,
    pub(crate) read_index: ReadIndex,
    pub(crate) digests: Arc<Digests>,
    pub(crate) counters: Arc<ApplyCounters>,
    pub(crate) apply: ApplyTask,
    pub(crate) reader: Reader,
    pub(crate) applied: watch::Receiver<Option<LogId>>,
    pub(crate) flusher: Flusher,
    pub(crate) metrics: MetricsWatch,
    pub(crate) contact: Arc<Contact>,
    pub(crate) leadership_changes: watch::Receiver<Leadership>,
    pub(crate) snapshots_under_way: SnapshotsUnderWay,
    pub(crate) copies: crate::snapshot::state_copies::StateCopies,
    pub(crate) log_floor: LogFloor,
    pub(crate) receiving: Arc<crate::snapshot::receiving::SnapshotReceiver>,
    /// The lock that serializes membership changes.
    pub(crate) changing: tokio::sync::Mutex<()>,
    pub(crate) removal: crate::consensus::membership::removal::Removal,
    pub(crate) blocking: BlockingRunner,
    pub(crate) runtime: tokio::runtime::Handle,
    pub(crate) leader_calls: OnceLock<Arc<dyn LeaderCalls>>,
    /// Whether this member's log disk hangs, so that it must not stay the leader.
    pub(crate) log_disk_hangs: AtomicBool,
    /// Whether this member is unfit to lead; see [`Consensus::set_unfit_to_lead`].
    pub(crate) is_unfit: AtomicBool,
    /// Whether this member is low on disk space; see [`Consensus::set_disk_low`].
    pub(crate) is_disk_low: AtomicBool,
    pub(crate) space: Arc<crate::space::SpaceLedger>,
    /// Signals a pre-vote from a member with a shorter log, which cannot get this member's vote.
    pub(crate) rival_lags: tokio::sync::Notify,
    /// The time at which this member last requested pre-votes.
    pub(crate) campaigned_at: parking_lot::Mutex<Option<Instant>>,
    pub(crate) transfers: crate::consensus::election::transfer::Transfers,
    pub(crate) links: Arc<crate::leadership::links::LeaderLinks>,
    /// The reason why this member stopped itself, which it does if its data was rolled back or
    /// lost.
    pub(crate) fault: OnceLock<String>,
    pub(crate) next_id: AtomicU64,
    pub(crate) stopping: AtomicBool,
    pub(crate) stop: watch::Sender<bool>,
    pub(crate) thread: parking_lot::Mutex<Option<crate::runtime::thread::RaftThread>>,
}

impl Core {
    /// Returns the current leadership.
    pub(crate) fn leadership(&self) -> Leadership {
        leadership::derive(&self.metrics.borrow_watched(), &self.contact, self.config.timing)
    }

    /// Returns a client for calling a cluster member on the given lane (a dedicated connection).
    pub(crate) fn peer(&self, member: MemberId, lane: Lane) -> Option<Arc<dyn PeerHandler>> {
        let metrics = self.metrics.borrow_watched();
        let node = metrics.membership_config.get_node(&member.0)?;
        let address = PeerAddress { member_id: member, peer_urls: node.peer_urls.clone() };
        Some(self.transport.peer(&address, lane))
    }

    /// Completes when the member stops.
    pub(crate) async fn stopped(&self) {
        let mut stop = self.stop.subscribe();
        // An error means that the sender is gone, which is a stop as well.
        drop(stop.wait_for(|stopped| *stopped).await);
    }

    pub(crate) fn is_stopped(&self) -> bool {
        *self.stop.borrow()
    }

    /// Returns whether the latest membership that this member knows is committed.
    pub(crate) fn is_membership_committed(&self) -> bool {
        let metrics = self.metrics.borrow_watched();
        let at = metrics.membership_config.log_id();
        at.is_some() && *at <= metrics.local_committed
    }

    /// Returns the ID of the last log entry that was applied to the state machine.
    pub(crate) fn applied_log_id(&self) -> Option<LogId> {
        *self.applied.borrow()
    }

    /// Returns the indexes up to which the state is flushed and the log is purged.
    pub(crate) fn flushed_and_purged(&self) -> Option<(u64, u64)> {
        let metrics = self.metrics.borrow_watched();
        let flushed = to_store(metrics.snapshot.as_ref()?).index;
        Some((flushed, metrics.purged.as_ref().map_or(0, |purged| to_store(purged).index)))
    }

    /// Waits until this member has applied `index`.
    pub(crate) async fn wait_applied(&self, index: u64) -> Result<(), ReadIndexError> {
        let mut applied = self.applied.clone();
        let reached = applied.wait_for(|at| at.is_some_and(|at| at.index >= index)).await;
        reached.map(|_| ()).map_err(|_| ReadIndexError::Stopped)
    }

    /// Waits until the leadership differs from `seen`, but at most one heartbeat interval, because
    /// a peer may learn of a new leader before this member does.
    pub(crate) async fn wait_for_change(&self, seen: Leadership) {
        let mut changes = self.leadership_changes.clone();
        changes.mark_unchanged();
        if self.leadership() != seen {
            return;
        }
        let interval = Duration::from_millis(self.config.timing.heartbeat_ms);
        if let Ok(Err(_)) = tokio::time::timeout(interval, changes.changed()).await {
            // The core has stopped and sends no more updates: a caller that retries must not spin.
            tokio::time::sleep(interval).await;
        }
    }

    /// Logs a fatal error for the operator and shuts down the Raft core.
    pub(crate) fn stop_with_fault(self: &Arc<Self>, fault: String) {
        tracing::error!("{fault}");
        if self.fault.set(fault).is_ok() {
            let raft = self.raft.clone();
            // Shut down on a separate task, because the core is often waiting for the caller that
            // stops it.
            drop(self.runtime.spawn(tasks::adopt(async move { raft.shutdown().await })));
        }
    }

    fn new_id(&self) -> u64 {
        let count = self.next_id.fetch_add(1, Ordering::Relaxed);
        // The member ID in the upper bits keeps the command IDs of different members distinct.
        (self.identity.member_id().0 << 48) | (count & 0xffff_ffff_ffff)
    }
}

impl Consensus {
    /// Proposes a command and waits until it is applied on this member.
    ///
    /// On a follower the command goes to the leader in one hop. The header's id is filled in. If a
    /// leader dies with the command, it is proposed to the next leader as soon as an entry of the
    /// new term proves that the first attempt was lost. It never takes effect twice.
    ///
    /// *Errors*: [`ProposeError::is_outcome_unknown`] returns whether the command may still take
    /// effect. *Cancellation*: dropping the future does not withdraw the command.
    /// *Durability*: on return a quorum has stored the command.
    pub async fn propose(&self, mut command: Command) -> Result<Outcome, ProposeError> {
        let core = &self.core;
        let deadline = Instant::now() + core.config.timing.request_timeout();
        let mut attempt = ProposalAttempt { core, maybe_accepted: None };
        let route = attempt.run(&mut command);
        match tokio::time::timeout_at(deadline, route).await {
            Ok(result) => result,
            Err(_) => Err(attempt.maybe_accepted.unwrap_or(ProposeError::TimedOut)),
        }
    }

    /// Sets how many commands, and how many bytes of them, may be unfinished on this member before
    /// a proposal fails with [`ProposeError::TooManyRequests`]. One command of any size fits.
    pub fn set_pending_limits(&self, commands_max: usize, bytes_max: usize) {
        self.core.admission.set_limits(commands_max, bytes_max);
    }

    /// Waits until a read of the local store sees every entry that was committed before the call.
    ///
    /// *Errors*: retrying is safe.
    pub async fn read_index(&self) -> Result<(), ReadIndexError> {
        let core = &self.core;
        if let Some(index) = self.sole_voter_commit() {
            return core.wait_applied(index).await;
        }
        let confirmed = async {
            loop {
                let seen = core.leadership();
                match core.read_index.join().await {
                    Ok(None) => return Ok(()),
                    Ok(Some(log_id)) => return core.wait_applied(log_id.index).await,
                    Err(ReadIndexError::Stopped) => return Err(ReadIndexError::Stopped),
                    Err(_) if core.is_stopped() => return Err(ReadIndexError::Stopped),
                    // This read index round failed. Nothing was read, so it is safe to retry.
                    Err(_) => core.wait_for_change(seen).await,
                }
            }
        };
        let deadline = core.config.timing.request_timeout();
        match tokio::time::timeout(deadline, confirmed).await {
            Ok(result) => result,
            Err(_) if core.leadership().leader.is_none() => Err(ReadIndexError::NoLeader),
            Err(_) => Err(ReadIndexError::TimedOut),
        }
    }

    /// Returns the commit index if this member is the sole voter and has committed in its own term,
    /// in which case a read needs no confirmation from peers.
    ///
    /// No other member can be elected without this member's vote: a second voter counts only after
    /// an entry that this member wrote, and a third only after that entry is committed. By then the
    /// core's metrics list more than one voter.
    pub(crate) fn sole_voter_commit(&self) -> Option<u64> {
        let metrics = self.core.metrics.borrow_watched();
        let leads = metrics.state == openraft::ServerState::Leader;
        if !leads || !leadership::is_sole_voter(&metrics) {
            return None;
        }
        let committed = metrics.local_committed.as_ref()?;
        (committed.leader_id.term == metrics.current_term).then(|| to_store(committed).index)
    }

    /// Returns the current leader, as far as this member can prove it.
    pub fn leadership(&self) -> Leadership {
        self.core.leadership()
    }

    /// Returns the latest term that this member knows.
    pub fn term(&self) -> u64 {
        self.core.metrics.borrow_watched().current_term
    }

    /// Returns a receiver that follows leadership changes.
    pub fn leadership_changes(&self) -> watch::Receiver<Leadership> {
        self.core.leadership_changes.clone()
    }

    /// Returns the cluster's members, sorted by ID.
    pub fn members(&self) -> Vec<ClusterMember> {
        let metrics = self.core.metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let nodes = membership.nodes();
        nodes
            .map(|(id, node)| ClusterMember {
                id: MemberId(*id),
                peer_urls: node.peer_urls.clone(),
                is_learner: is_learner(membership, *id),
                is_pending: is_pending(membership, *id),
            })
            .collect()
    }

    /// Returns whether this member is a learner, according to its own view of the membership.
    pub fn is_learner(&self) -> bool {
        let metrics = self.core.metrics.borrow_watched();
        is_learner(metrics.membership_config.membership(), metrics.id)
    }

    /// Returns the log index of the latest membership that this member knows, committed or not, or
    /// 0 if there is none.
    pub fn membership_index(&self) -> u64 {
        let metrics = self.core.metrics.borrow_watched();
        metrics.membership_config.log_id().as_ref().map_or(0, |at| to_store(at).index)
    }

    /// Returns which members have corrupt state, based on the digests that members continuously
    /// exchange. The leader receives the digests of all members.
    pub fn corruption(&self) -> crate::apply::digest::Corruption {
        let members: Vec<MemberId> = self.members().iter().map(|member| member.id).collect();
        self.core.digests.corruption(self.core.identity.member_id(), &members)
    }

    /// Returns the cluster ID and this member's ID.
    pub fn ids(&self) -> (ClusterId, MemberId) {
        let identity = self.core.identity.identity();
        (identity.cluster_id, identity.member_id)
    }

    /// Returns the handler for calls from peers, which the transport's listener must serve.
    pub fn peer_handler(&self) -> Arc<dyn PeerHandler> {
        Arc::new(Handler::new(Arc::clone(&self.core)))
    }

    /// Returns the runtime of the Raft core. The peer listener should run there too, so that client
    /// requests cannot delay heartbeats.
    pub fn runtime(&self) -> tokio::runtime::Handle {
        self.core.runtime.clone()
    }

    /// Sets the handler for leader-only calls. Later calls change nothing.
    pub fn serve_leader_calls(&self, calls: Arc<dyn LeaderCalls>) {
        drop(self.core.leader_calls.set(calls));
    }

    /// Sends a request that only the leader can handle, or handles it locally if this member is the
    /// leader.
    ///
    /// *Errors*: the call may have been handled unless the error indicates otherwise.
    pub async fn call_leader(
        &self,
        request: peer::ask_leader_request::Request,
    ) -> Result<peer::AskLeaderResponse, PeerError> {
        let core = &self.core;
        let leader = core.leadership().leader;
        let leader = leader.ok_or_else(|| PeerError::Rejected("no leader".to_owned()))?;
        let header = Some(core.identity.header_to(leader));
        let request = peer::AskLeaderRequest { header, request: Some(request) };
        if leader == core.identity.member_id() {
            let calls = core.leader_calls.get();
            let calls = calls.ok_or_else(|| PeerError::Rejected("not serving yet".to_owned()))?;
            return Ok(calls.handle(request).await);
        }
        let peer = core.peer(leader, Lane::Requests);
        let peer = peer.ok_or_else(|| PeerError::Rejected("no leader".to_owned()))?;
        let removes_this = removes(&request, core.identity.member_id());
        let response = peer.ask_leader(request).await?;
        if removes_this {
            // The leader sends nothing more to a removed member, not even the entry that removed
            // it.
            core.removal.check_now();
        } else if let Some(log_id) = &response.log_id {
            // Read your writes: apply the leader's change locally before returning the response.
            let waited = core.wait_applied(log_id.index);
            drop(tokio::time::timeout(core.config.timing.request_timeout(), waited).await);
        }
        Ok(response)
    }
}

fn removes(request: &peer::AskLeaderRequest, member: MemberId) -> bool {
    use peer::ask_leader_request::Request;
    matches!(&request.request, Some(Request::MemberRemove(remove)) if remove.id == member.0)
}

/// The state of one proposal while it is being routed to the leader.
struct ProposalAttempt<'a> {
    core: &'a Core,
    /// The error to return on timeout, set once a leader may have accepted the command.
    maybe_accepted: Option<ProposeError>,
}

/// The result of passing a command to the leader.
enum HandOverOutcome {
    /// The command may have been accepted; the result arrives when this member applies it. The
    /// error is returned on timeout.
    Awaited(ProposeError),
    /// The command was certainly not accepted, so it can be retried with another leader.
    NotAccepted,
    Rejected(ProposeError),
}

impl ProposalAttempt<'_> {
    async fn run(&mut self, command: &mut Command) -> Result<Outcome, ProposeError> {
        loop {
            if self.core.is_stopped() {
                return Err(ProposeError::Stopped);
            }
            let seen = self.core.leadership();
            // Invariant: each attempt has its own ID. An earlier attempt may still be in a queue,
            // and its rejection must not be taken for the rejection of this attempt.
            let id = self.core.new_id();
            command.header.get_or_insert_default().id = id;
            let mut waiting = self.core.waiters.wait_local(id, seen.term);
            let handed = tokio::select! {
                biased;
                result = &mut waiting.receiver => match result {
                    Ok(Err(ProposeError::NoLeader)) => HandOverOutcome::NotAccepted,
                    result => return result.unwrap_or(Err(ProposeError::Stopped)),
                },
                handed = self.hand_over(command, seen) => handed,
            };
            match handed {
                HandOverOutcome::Rejected(error) => return Err(error),
                HandOverOutcome::NotAccepted => {}
                HandOverOutcome::Awaited(timeout_error) => {
                    self.maybe_accepted = Some(timeout_error);
                    match (&mut waiting.receiver).await {
                        Ok(Err(ProposeError::NoLeader)) => {}
                        result => return result.unwrap_or(Err(ProposeError::Stopped)),
                    }
                }
            }
            self.maybe_accepted = None;
            self.core.wait_for_change(seen).await;
        }
    }

    async fn hand_over(&mut self, command: &Command, seen: Leadership) -> HandOverOutcome {
        let Some(leader) = seen.leader else { return HandOverOutcome::NotAccepted };
        if seen.is_leader {
            return match self.core.batcher.enqueue(command.clone(), seen.term) {
                Ok(wake_guard) => {
                    wake_guard.wake_after_yield().await;
                    HandOverOutcome::Awaited(ProposeError::TimedOut)
                }
                Err(error) => HandOverOutcome::Rejected(error),
            };
        }
        self.maybe_accepted = Some(ProposeError::ConnectionLost);
        match self.core.forwarder.forward(command.clone(), (leader, seen.term)).await {
            Ok(response) => classify_response(&response),
            Err(error) if error.is_certainly_not_handled() => HandOverOutcome::NotAccepted,
            // The command may be in the leader's log: only the applied entries will show it.
            Err(_) => HandOverOutcome::Awaited(ProposeError::ConnectionLost),
        }
    }
}

fn classify_response(response: &peer::ProposeResponse) -> HandOverOutcome {
    use peer::refusal::Reason;
    match &response.result {
        Some(peer::propose_response::Result::Outcome(_)) => {
            HandOverOutcome::Awaited(ProposeError::TimedOut)
        }
        Some(peer::propose_response::Result::Refusal(rejection)) => match rejection.reason() {
            Reason::NotLeader | Reason::Stopping => HandOverOutcome::NotAccepted,
            Reason::TooManyRequests => HandOverOutcome::Rejected(ProposeError::TooManyRequests),
            Reason::TooLarge => HandOverOutcome::Rejected(ProposeError::TooLarge),
            Reason::OutcomeUnknown | Reason::Unspecified => {
                HandOverOutcome::Awaited(ProposeError::LeaderChanged)
            }
        },
        None => HandOverOutcome::Awaited(ProposeError::ConnectionLost),
    }
}
