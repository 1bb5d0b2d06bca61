//! Leadership transfer, as in section 3.10 of Ongaro's dissertation.
//!
//! The leader waits until the target has responded and caught up, pauses new writes until the
//! target has the whole log, and then requests that it campaign. openraft's own transfer is not
//! used, because it cannot be aborted: the leader would serve nothing until another leader is
//! elected.
//!
//! Invariants: a dead or lagging target is never requested to campaign, so the leader keeps its
//! term; reads and heartbeats continue throughout; a leader that has requested a campaign does not
//! trust its lease again in that term, because the request may arrive at any later time. Must not
//! know: why the leadership moves.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::TransferLeaderRequest;
use openraft::type_config::TypeConfigExt as _;
use store::MemberId;
use tokio::time::timeout;

use crate::consensus::{Consensus, Core};
use crate::errors::TransferError;
use crate::leadership::was_heard;
use crate::limits;
use crate::peer::{Lane, convert};
use crate::runtime::tasks;
use crate::types::{CoreMetrics, RaftLogId, TypeConfig};

/// The state of the leadership transfers that this member initiates.
#[derive(Default)]
pub(crate) struct Transfers {
    /// The lock that is held while a leadership transfer runs.
    running: Arc<tokio::sync::Mutex<()>>,
    /// The lock that is held while the log must not grow, because the target needs all of it.
    pub(crate) final_log: tokio::sync::Mutex<()>,
    /// The newest term in which this member asked another member to campaign.
    requested_in_term: AtomicU64,
}

impl Transfers {
    /// Returns whether another member may be elected even though the lease of the leader of `term`
    /// is still valid.
    pub(crate) fn may_override_lease(&self, term: u64) -> bool {
        self.requested_in_term.load(Ordering::SeqCst) >= term
    }
}

impl Consensus {
    /// Moves the leadership from this member to `to`, or to the first voter that is ready for it.
    /// Returns once this member has heard from the new leader.
    ///
    /// *Errors*: [`TransferError`]. If the target is dead, lags or is unfit to lead, this member
    /// still leads. If the target fails during its election, there may briefly be no leader.
    pub async fn transfer_leader(&self, to: Option<MemberId>) -> Result<(), TransferError> {
        self.transfer_within(to, self.core.config.timing.request_timeout()).await
    }

    pub(crate) async fn transfer_within(
        &self,
        to: Option<MemberId>,
        limit: Duration,
    ) -> Result<(), TransferError> {
        let (core, own) = (&self.core, self.ids().1);
        if !self.leadership().is_leader {
            return Err(TransferError::NotLeader);
        }
        let candidates = match to {
            Some(to) if to == own => return Ok(()),
            Some(to) if is_voter(core, to) => vec![to],
            Some(_) => return Err(TransferError::BadTransferee),
            None => active_voters(core),
        };
        let transfer = async {
            // Half of the request timeout, so that the error arrives before etcdctl's deadline.
            let catch_up_max = limit.min(core.config.timing.request_timeout() / 2);
            let target = match step_down_for(core, candidates, catch_up_max).await {
                // Compat: etcd reports a timeout for a target that is dead or lags.
                Err(TransferError::Unhealthy) if to.is_some() => Err(TransferError::TimedOut),
                result => result,
            }?;
            let mut changes = self.leadership_changes();
            let moved = changes.wait_for(|now| now.leader == Some(target)).await;
            moved.map(|_| target).map_err(|_| TransferError::Stopped)
        };
        let target = timeout(limit, transfer).await.map_err(|_| TransferError::TimedOut)??;
        tracing::info!(
            "old-leader-member-id" = %own,
            "new-leader-member-id" = %target,
            "leadership transfer finished"
        );
        Ok(())
    }
}

fn is_voter(core: &Core, member: MemberId) -> bool {
    core.metrics.borrow_watched().membership_config.voter_ids().any(|voter| voter == member.0)
}

/// Returns the other voters that responded within a lease.
pub(crate) fn active_voters(core: &Core) -> Vec<MemberId> {
    let lease = core.config.timing.lease();
    let metrics = core.metrics.borrow_watched();
    let others = metrics.membership_config.voter_ids().filter(|voter| *voter != metrics.id);
    others.filter(|voter| was_heard(&metrics, *voter, lease)).map(MemberId).collect()
}

/// Asks one of `candidates` to campaign, and returns it once this member no longer leads.
///
/// *Errors*: [`TransferError::Unhealthy`] if no candidate caught up within `catch_up_max` and
/// accepted. *Cancellation*: once a target is chosen, the transfer continues. If writes resumed
/// during its campaign, its log would be too short to win, and the cluster would have no leader.
pub(crate) async fn step_down_for(
    core: &Arc<Core>,
    mut candidates: Vec<MemberId>,
    catch_up_max: Duration,
) -> Result<MemberId, TransferError> {
    let term = core.leadership().term;
    let only_transfer = Arc::new(Arc::clone(&core.transfers.running).lock_owned().await);
    while !candidates.is_empty() {
        let ready = timeout(catch_up_max, first_ready(core, term, &candidates)).await;
        let target = ready.map_err(|_| TransferError::Unhealthy)??;
        let (owned, only_transfer) = (Arc::clone(core), Arc::clone(&only_transfer));
        let requested = core.runtime.spawn(tasks::adopt(async move {
            let _held = only_transfer;
            request_campaign(&owned, term, target).await
        }));
        match requested.await.unwrap_or(Err(TransferError::Stopped)) {
            Err(TransferError::Unhealthy) => candidates.retain(|other| *other != target),
            result => return result.map(|()| target),
        }
    }
    Err(TransferError::Unhealthy)
}

/// Waits for a candidate that responds to a new heartbeat and has replicated the leader's current
/// log. Writes continue in the meantime.
async fn first_ready(
    core: &Core,
    term: u64,
    candidates: &[MemberId],
) -> Result<MemberId, TransferError> {
    let began = TypeConfig::now();
    let last_index = core.metrics.borrow_watched().last_log_index;
    core.raft.trigger().heartbeat().await.map_err(|_| TransferError::Stopped)?;
    while_leading(core, term, |metrics| {
        let has_responded = |member: &&MemberId| {
            let sent = metrics.heartbeat.as_ref().and_then(|beats| *beats.get(&member.0)?);
            sent.is_some_and(|sent| sent.into_inner() >= began)
        };
        let progress = candidates.iter().filter(has_responded);
        let progress = progress.map(|member| (matched(metrics, *member), *member));
        let (matched, member) = progress.max()?;
        (matched.map(|matched| matched.index) >= last_index).then_some(member)
    })
    .await
}

/// Holds writes back until `target` has the whole log, asks it to campaign, and waits until this
/// member no longer leads.
///
/// *Errors*: [`TransferError::Unhealthy`] if the target certainly does not campaign.
async fn request_campaign(core: &Core, term: u64, target: MemberId) -> Result<(), TransferError> {
    let pause_max = core.config.timing.election().max(limits::TRANSFER_PAUSE_MIN);
    // Block membership changes too, because they append entries without going through the batcher.
    let locks = async { (core.changing.lock().await, core.transfers.final_log.lock().await) };
    let _no_changes = timeout(pause_max, locks).await.map_err(|_| TransferError::TimedOut)?;
    let pause = core.batcher.pause();
    let has_whole_log = while_leading(core, term, |metrics| {
        let matched = matched(metrics, target);
        let is_whole = pause.is_drained() && matched.map(|at| at.index) == metrics.last_log_index;
        is_whole.then(|| TransferLeaderRequest::new(metrics.vote, target.0, matched))
    });
    let request =
        timeout(pause_max, has_whole_log).await.map_err(|_| TransferError::Unhealthy)??;
    let peer = core.peer(target, Lane::Heartbeat).ok_or(TransferError::BadTransferee)?;
    let mut message = convert::transfer_to_message(&request);
    message.header = Some(core.identity.header_to(target));
    tracing::info!(
        "current-leader-member-id" = %core.identity.member_id(),
        "transferee-member-id" = %target,
        "leadership transfer starting"
    );
    // Order: the lease is given up before the target can hear of the transfer.
    core.transfers.requested_in_term.fetch_max(term, Ordering::SeqCst);
    let rejected = async {
        let is_rejected = match peer.transfer_leader(message).await {
            Ok(response) => {
                matches!(convert::transfer_response_from_message(&response), Ok(Err(_)))
            }
            Err(error) => error.is_certainly_not_handled(),
        };
        if !is_rejected {
            std::future::pending::<()>().await;
        }
    };
    tokio::select! {
        biased;
        ended = while_leading(core, term, |_| None::<()>) => match ended {
            Err(TransferError::NotLeader) => Ok(()),
            other => other,
        },
        () = rejected => Err(TransferError::Unhealthy),
        () = tokio::time::sleep(2 * pause_max) => Err(TransferError::TimedOut),
    }
}

fn matched(metrics: &CoreMetrics, member: MemberId) -> Option<RaftLogId> {
    *metrics.replication.as_ref()?.get(&member.0)?
}

/// Calls `check` on each Raft metrics update until it returns a value.
///
/// *Errors*: this member is no longer the leader in `term`, or has stopped.
async fn while_leading<T>(
    core: &Core,
    term: u64,
    check: impl Fn(&CoreMetrics) -> Option<T>,
) -> Result<T, TransferError> {
    let mut reports = core.metrics.clone();
    loop {
        {
            let metrics = reports.borrow_watched();
            if metrics.running_state.is_err() {
                return Err(TransferError::Stopped);
            }
            if metrics.state != ServerState::Leader || metrics.current_term != term {
                return Err(TransferError::NotLeader);
            }
            if let Some(found) = check(&metrics) {
                return Ok(found);
            }
        }
        reports.changed().await.map_err(|_| TransferError::Stopped)?;
    }
}
