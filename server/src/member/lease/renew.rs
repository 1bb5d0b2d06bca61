//! Lease keep-alive and time-to-live requests. The leader handles them, and other members forward
//! them to the leader. Both requests are safe to repeat, so a member tries again after every
//! failure, and as soon as the leader is replaced.

use std::sync::Weak;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use proto::etcdserverpb::{
    AlarmMember, AlarmType, LeaseCheckpoint, LeaseCheckpointRequest, LeaseKeepAliveRequest,
    LeaseKeepAliveResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};
use proto::status::EtcdError;
use raft_proto::log::command;
use raft_proto::peer::ask_leader_request::Request as LeaderRequest;
use raft_proto::peer::ask_leader_response::Response as LeaderResponse;
use raft_proto::peer::refusal::Reason;
use raft_proto::peer::{
    AskLeaderRequest, AskLeaderResponse, Inquiry, Refusal, RenewLeasesRequest, RenewLeasesResponse,
    Report,
};
use store::limits::SUCCESSION_VERSION;
use store::{LeaseId, MemberId};

use super::deadlines::Renewal;
use super::succession::may_rely_on_leader_lease;
use super::{ForwardQueue, LeaseExpiry};
use crate::limits::LEASE_RENEWAL_BATCH_MAX;
use crate::member::Member;
use crate::member::auth::Caller;
use crate::member::error::ServeError;

/// The delay before a member retries forwarding a request to the leader. *Source*: etcd.
const FORWARD_RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// The state machine version from which every member accepts a batch of renewals.
const BATCH_VERSION: u32 = 4;

/// Compat: the TTL that etcd reports in a time-to-live response for a lease that does not exist.
const MISSING_LEASE_TTL_S: i64 = -1;

/// The reason why this member could not handle a lease request as the leader.
enum LeaseRequestError {
    /// This member is not the leader, or cannot act as the leader at the moment. Another attempt
    /// may succeed, here or at another member.
    NotLeading,
    Stopped,
}

/// The checkpoints that the log must clear before their leases' renewals are acknowledged.
struct UnclearedCheckpoints {
    term: u64,
    /// Each lease, with the round of its checkpoint.
    rounds: Vec<(LeaseId, u64)>,
}

impl From<ServeError> for LeaseRequestError {
    fn from(error: ServeError) -> Self {
        match error {
            ServeError::Etcd(EtcdError::Stopped) => LeaseRequestError::Stopped,
            _ => LeaseRequestError::NotLeading,
        }
    }
}

impl LeaseExpiry {
    /// Renews leases, locally or through the leader. Returns the TTL of each lease in seconds, or 0
    /// if it does not exist.
    ///
    /// *Shape*: `ids` has at most [`renewal_batch_max`] items. *Errors*: a former primary
    /// acknowledges only the renewals of its successor, which decides when a lease ends.
    pub(crate) async fn keep_alive(
        &self,
        member: &Member,
        caller: &Caller,
        queue: &ForwardQueue,
        ids: &[i64],
    ) -> Result<Vec<i64>, ServeError> {
        let attempt = || async move {
            match self.renew_locally(member, ids).await {
                Err(LeaseRequestError::NotLeading) => {}
                result => return Ok((result?, is_superseded(member))),
            }
            let forwarded = match *ids {
                [id] => LeaderRequest::LeaseKeepAlive(LeaseKeepAliveRequest { id }),
                _ => LeaderRequest::RenewLeases(RenewLeasesRequest { ids: ids.to_vec() }),
            };
            let renewed = match queue.forward(member, forwarded).await {
                Some(LeaderResponse::LeaseKeepAlive(result)) => (vec![result.ttl], false),
                Some(LeaderResponse::RenewLeases(result)) => (result.ttls, result.is_superseded),
                _ => return Err(LeaseRequestError::NotLeading),
            };
            Some(renewed).filter(|it| it.0.len() == ids.len()).ok_or(LeaseRequestError::NotLeading)
        };
        let (ttls, is_superseded) = retry_until_timeout(member, attempt).await?;
        if is_superseded && caller.successor_id() == 0 {
            return Err(EtcdError::FormerPrimary.into());
        }
        Ok(ttls)
    }

    /// Returns the remaining TTL of a lease, locally or from the leader. The caller fills in the
    /// response header.
    pub(crate) async fn time_to_live(
        &self,
        member: &Member,
        request: LeaseTimeToLiveRequest,
    ) -> Result<LeaseTimeToLiveResponse, ServeError> {
        let attempt = || async move {
            match self.time_to_live_locally(member, &request).await {
                Err(LeaseRequestError::NotLeading) => {}
                result => return result,
            }
            let forwarded = LeaderRequest::LeaseTimeToLive(request);
            match self.queries.forward(member, forwarded).await {
                Some(LeaderResponse::LeaseTimeToLive(result)) => Ok(result),
                _ => Err(LeaseRequestError::NotLeading),
            }
        };
        retry_until_timeout(member, attempt).await
    }

    async fn renew_locally(
        &self,
        member: &Member,
        ids: &[i64],
    ) -> Result<Vec<i64>, LeaseRequestError> {
        // Order: the deadlines move before the leadership is checked, so that a slow disk or quorum
        // delays only the acknowledgement. Extending a lease is always safe.
        let is_known = |id: &i64| member.reader().lease(LeaseId(*id)).is_some();
        if !self.extend_deadlines(member, ids).await && ids.iter().any(is_known) {
            return Err(LeaseRequestError::NotLeading);
        }
        // The leader's own lease is enough to renew a lease without asking peers. If there is a
        // newer leader anyway, it was elected after a quorum had acknowledged this one, less than
        // `LEASE_EXTENSION_MIN` ago. It gives every lease its full TTL plus that time, so no lease
        // expires before the time promised here. A lease that is missing here proves nothing,
        // though: a newer leader may have granted it.
        if !(self.leads_by_lease(member).await && ids.iter().all(is_known)) {
            self.confirm_leadership(member).await?;
        }
        let mut ttls = vec![None; ids.len()];
        loop {
            let changed = self.changed.notified();
            let uncleared = self.settle_renewals(member, ids, &mut ttls)?;
            if let Some(ttls) = ttls.iter().copied().collect::<Option<Vec<i64>>>() {
                let renewed = ttls.iter().filter(|ttl| **ttl != 0).count();
                self.renewed.fetch_add(renewed as u64, Ordering::Relaxed);
                return Ok(ttls);
            }
            match uncleared {
                Some(uncleared) => self.clear_checkpoints(member, uncleared).await?,
                None => changed.await,
            }
        }
    }

    /// Fills in the TTL of each further renewal that may be acknowledged. Returns the checkpoints
    /// that keep other renewals waiting.
    fn settle_renewals(
        &self,
        member: &Member,
        ids: &[i64],
        ttls: &mut [Option<i64>],
    ) -> Result<Option<UnclearedCheckpoints>, LeaseRequestError> {
        let mut uncleared = None;
        let current_term = member.consensus().term();
        // The lock is held throughout, so that all checkpoints belong to one term.
        let (mut deadlines, now) = (self.deadlines.lock(), self.clock.now());
        for (&id, ttl) in ids.iter().zip(ttls).filter(|(_, ttl)| ttl.is_none()) {
            let Some(lease) = member.reader().lease(LeaseId(id)) else {
                *ttl = Some(0);
                continue;
            };
            match deadlines.renew_in_term(current_term, lease.id, now) {
                Renewal::NotLeading | Renewal::Unknown => {
                    return Err(LeaseRequestError::NotLeading);
                }
                // Compat: the renewal of an expired lease waits until it is revoked.
                Renewal::Expired | Renewal::Checkpointing => {}
                Renewal::Checkpointed { term, round } => {
                    let empty = UnclearedCheckpoints { term, rounds: Vec::new() };
                    uncleared.get_or_insert(empty).rounds.push((lease.id, round));
                }
                Renewal::Renewed => *ttl = Some(lease.granted_ttl_s),
            }
        }
        Ok(uncleared)
    }

    async fn clear_checkpoints(
        &self,
        member: &Member,
        UnclearedCheckpoints { term, rounds }: UnclearedCheckpoints,
    ) -> Result<(), ServeError> {
        let cleared = rounds.iter().map(|(id, _)| LeaseCheckpoint { id: id.0, remaining_ttl: 0 });
        let request = LeaseCheckpointRequest { checkpoints: cleared.collect() };
        member.propose_fenced(command::Request::LeaseCheckpoint(request), term).await?;
        let mut deadlines = self.deadlines.lock();
        for (id, round) in rounds {
            deadlines.on_cleared(id, round);
        }
        Ok(())
    }

    /// Extends the deadlines of leases. Returns false if this member keeps no deadlines.
    ///
    /// A new leader sets its deadlines after one commit. Renewals wait for that, because their
    /// repetitions would delay the commit.
    async fn extend_deadlines(&self, member: &Member, ids: &[i64]) -> bool {
        let extend = || {
            let (mut deadlines, now) = (self.deadlines.lock(), self.clock.now());
            ids.iter().all(|id| deadlines.renew(LeaseId(*id), now) != Renewal::NotLeading)
        };
        let changed = self.changed.notified();
        if extend() {
            return true;
        }
        member.leadership().is_leader
            && tokio::time::timeout(member.config().election_timeout, changed).await.is_ok()
            && extend()
    }

    async fn leads_by_lease(&self, member: &Member) -> bool {
        let _turn = self.leadership_checks.acquire().await;
        let confirmed_at = *self.confirmed_at.lock();
        may_rely_on_leader_lease(member.config().election_timeout, confirmed_at, self.clock.now())
            && member.consensus().leads_by_lease().await
    }

    async fn time_to_live_locally(
        &self,
        member: &Member,
        request: &LeaseTimeToLiveRequest,
    ) -> Result<LeaseTimeToLiveResponse, LeaseRequestError> {
        self.confirm_leadership(member).await?;
        let id = LeaseId(request.id);
        let mut result = LeaseTimeToLiveResponse { id: id.0, ..Default::default() };
        let Some(lease) = member.reader().lease(id) else {
            result.ttl = MISSING_LEASE_TTL_S;
            return Ok(result);
        };
        let term = member.consensus().term();
        let remaining = {
            // The deadlines of an earlier term lack the renewals that other leaders handled since.
            let deadlines = self.deadlines.lock();
            deadlines.remaining(id, self.clock.now()).filter(|_| deadlines.term() == Some(term))
        };
        let remaining = remaining.ok_or(LeaseRequestError::NotLeading)?;
        result.ttl = i64::try_from(remaining.as_secs()).unwrap_or(i64::MAX);
        result.granted_ttl = lease.granted_ttl_s;
        if request.keys {
            result.keys = member.reader().lease_keys(id);
        }
        Ok(result)
    }

    /// Confirms with a quorum that this member is the leader and has applied all lease grants.
    async fn confirm_leadership(&self, member: &Member) -> Result<(), LeaseRequestError> {
        if !member.leadership().is_leader {
            return Err(LeaseRequestError::NotLeading);
        }
        let began = self.clock.now();
        member.read_index().await.map_err(ServeError::from)?;
        if !member.leadership().is_leader {
            return Err(LeaseRequestError::NotLeading);
        }
        *self.confirmed_at.lock() = Some(began);
        Ok(())
    }
}

/// Returns the number of renewals that [`LeaseExpiry::keep_alive`] accepts at once. A leader of
/// release 0.3.0, and the source of a following cluster, take them one at a time.
pub(crate) fn renewal_batch_max(member: &Member) -> usize {
    let is_supported = member.reader().state_machine_version() >= BATCH_VERSION;
    if is_supported && !member.follower.is_active() { LEASE_RENEWAL_BATCH_MAX } else { 1 }
}

/// Repeats an attempt until it has a result. Gives up an attempt once there is a leader of a later
/// term, because a frozen leader never responds.
async fn retry_until_timeout<T, F: Future<Output = Result<T, LeaseRequestError>>>(
    member: &Member,
    attempt: impl Fn() -> F,
) -> Result<T, ServeError> {
    let attempts = async move {
        loop {
            let term = member.consensus().term();
            let result = tokio::select! {
                biased;
                result = attempt() => result,
                error = wait_for_next_leader(member, term) => Err(error),
            };
            match result {
                Ok(response) => return Ok(response),
                Err(LeaseRequestError::Stopped) => return Err(EtcdError::Stopped.into()),
                Err(LeaseRequestError::NotLeading) => {}
            }
            tokio::time::sleep(FORWARD_RETRY_INTERVAL).await;
            // Attempts without a leader would only take processor time from the election.
            drop(
                member.consensus().leadership_changes().wait_for(|now| now.leader.is_some()).await,
            );
        }
    };
    match tokio::time::timeout(member.config().request_timeout(), attempts).await {
        Ok(result) => result,
        Err(_) if member.leadership().leader.is_none() => Err(EtcdError::NoLeader.into()),
        Err(_) => Err(EtcdError::Timeout.into()),
    }
}

/// Waits until a term after `term` has a leader, or consensus has stopped.
async fn wait_for_next_leader(member: &Member, term: u64) -> LeaseRequestError {
    let mut changes = member.consensus().leadership_changes();
    let is_replaced = changes.wait_for(|now| now.term > term && now.leader.is_some()).await.is_ok();
    if is_replaced { LeaseRequestError::NotLeading } else { LeaseRequestError::Stopped }
}

/// Handles the requests that followers forward to this member as the leader.
///
/// Invariant: the reference is weak, because the member owns the consensus layer, which owns this
/// handler.
pub(crate) struct LeaderCallHandler(pub(crate) Weak<Member>);

impl raft::LeaderCalls for LeaderCallHandler {
    fn report(&self, inquiry: Inquiry) -> BoxFuture<'_, Option<Report>> {
        Box::pin(async move {
            self.0.upgrade().filter(|member| !*member.stopped().borrow())?.report(inquiry).await
        })
    }

    fn handle(&self, request: AskLeaderRequest) -> BoxFuture<'_, AskLeaderResponse> {
        Box::pin(async move {
            let Some(member) = self.0.upgrade() else {
                let response = Some(rejection(Reason::Stopping, "the member stops"));
                return AskLeaderResponse { log_id: None, response };
            };
            let response = match request.request {
                Some(
                    forwarded @ (LeaderRequest::MemberAdd(_)
                    | LeaderRequest::MemberRemove(_)
                    | LeaderRequest::MemberUpdate(_)
                    | LeaderRequest::MemberPromote(_)),
                ) => return crate::member::membership::handle_forwarded(&member, &forwarded).await,
                forwarded => respond(&member, forwarded).await.unwrap_or_else(error_response),
            };
            AskLeaderResponse { log_id: None, response: Some(response) }
        })
    }
}

async fn respond(
    member: &Member,
    forwarded: Option<LeaderRequest>,
) -> Result<LeaderResponse, LeaseRequestError> {
    match forwarded {
        Some(LeaderRequest::LeaseKeepAlive(request)) => {
            let ttl = member.leases().renew_locally(member, &[request.id]).await?[0];
            if is_superseded(member) {
                let response = RenewLeasesResponse { ttls: vec![ttl], is_superseded: true };
                return Ok(LeaderResponse::RenewLeases(response));
            }
            let header = None;
            Ok(LeaderResponse::LeaseKeepAlive(LeaseKeepAliveResponse {
                header,
                id: request.id,
                ttl,
            }))
        }
        Some(LeaderRequest::RenewLeases(request)) => {
            let ttls = member.leases().renew_locally(member, &request.ids).await?;
            let is_superseded = is_superseded(member);
            Ok(LeaderResponse::RenewLeases(RenewLeasesResponse { ttls, is_superseded }))
        }
        Some(LeaderRequest::LeaseTimeToLive(request)) => {
            let result = member.leases().time_to_live_locally(member, &request).await?;
            Ok(LeaderResponse::LeaseTimeToLive(result))
        }
        _ => Ok(rejection(Reason::Unspecified, "unknown type of forwarded request")),
    }
}

/// Returns whether the cluster has a successor, or the fence of a switch: a CORRUPT alarm that
/// names no member. The leader decides this, because a follower may lag for longer than a TTL.
fn is_superseded(member: &Member) -> bool {
    let reader = member.reader();
    let is_fence = |alarm: &AlarmMember| {
        let id = MemberId(alarm.member_id);
        alarm.alarm() == AlarmType::Corrupt
            && id.0 != 0
            && !reader.is_removed(id)
            && member.consensus().members().iter().all(|it| it.id != id)
    };
    // Order: the successor is recorded before the fence is lifted.
    reader.state_machine_version() >= SUCCESSION_VERSION
        && (reader.alarms().iter().any(is_fence) || reader.follow_state().successor_id != 0)
}

fn error_response(failure: LeaseRequestError) -> LeaderResponse {
    match failure {
        LeaseRequestError::NotLeading => rejection(Reason::NotLeader, "does not lead"),
        LeaseRequestError::Stopped => rejection(Reason::Stopping, "the member stops"),
    }
}

fn rejection(reason: Reason, detail: &str) -> LeaderResponse {
    let detail = detail.to_owned();
    LeaderResponse::Refusal(Refusal { reason: reason.into(), detail, ..Default::default() })
}
