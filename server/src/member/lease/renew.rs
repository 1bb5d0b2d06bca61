//! Lease keep-alive and time-to-live requests. The leader handles them, and other members forward
//! them to the leader.

use std::sync::Weak;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use proto::etcdserverpb::{
    LeaseCheckpoint, LeaseCheckpointRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};
use proto::log::command;
use proto::peer::ask_leader_request::Request as LeaderRequest;
use proto::peer::ask_leader_response::Response as LeaderResponse;
use proto::peer::refusal::Reason;
use proto::peer::{AskLeaderRequest, AskLeaderResponse, Inquiry, Refusal, Report};
use proto::status::EtcdError;
use store::LeaseId;

use super::LeaseExpiry;
use super::deadlines::Renewal;
use crate::member::Member;
use crate::member::error::ServeError;

/// The delay before a member retries forwarding a request to the leader. *Source*: etcd.
const FORWARD_RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Compat: the TTL that etcd reports in a time-to-live response for a lease that does not exist.
const MISSING_LEASE_TTL_S: i64 = -1;

/// The reason why this member could not handle a lease request as the leader.
enum LeaseRequestError {
    /// This member is not the leader, or not yet. Another member may be.
    NotLeading,
    Failed(ServeError),
}

impl From<ServeError> for LeaseRequestError {
    fn from(error: ServeError) -> Self {
        LeaseRequestError::Failed(error)
    }
}

impl LeaseExpiry {
    /// Renews a lease, locally or through the leader. Returns its TTL in seconds, or 0 if the lease
    /// does not exist.
    pub(crate) async fn keep_alive(&self, member: &Member, id: LeaseId) -> Result<i64, ServeError> {
        let attempts = async {
            loop {
                match self.renew_locally(member, id).await {
                    Ok(ttl_s) => return Ok(ttl_s),
                    Err(LeaseRequestError::Failed(error)) => return Err(error),
                    Err(LeaseRequestError::NotLeading) => {}
                }
                let forwarded = LeaderRequest::LeaseKeepAlive(LeaseKeepAliveRequest { id: id.0 });
                if let Some(LeaderResponse::LeaseKeepAlive(result)) =
                    forward_to_leader(member, forwarded).await?
                {
                    return Ok(result.ttl);
                }
                tokio::time::sleep(FORWARD_RETRY_INTERVAL).await;
            }
        };
        within_request_timeout(member, attempts).await
    }

    /// Returns the remaining TTL of a lease, locally or from the leader. The caller fills in the
    /// response header.
    pub(crate) async fn time_to_live(
        &self,
        member: &Member,
        request: LeaseTimeToLiveRequest,
    ) -> Result<LeaseTimeToLiveResponse, ServeError> {
        let attempts = async {
            loop {
                match self.time_to_live_locally(member, &request).await {
                    Ok(result) => return Ok(result),
                    Err(LeaseRequestError::Failed(error)) => return Err(error),
                    Err(LeaseRequestError::NotLeading) => {}
                }
                let forwarded = LeaderRequest::LeaseTimeToLive(request);
                if let Some(LeaderResponse::LeaseTimeToLive(result)) =
                    forward_to_leader(member, forwarded).await?
                {
                    return Ok(result);
                }
                tokio::time::sleep(FORWARD_RETRY_INTERVAL).await;
            }
        };
        within_request_timeout(member, attempts).await
    }

    async fn renew_locally(&self, member: &Member, id: LeaseId) -> Result<i64, LeaseRequestError> {
        // The leader's own lease is enough to renew a lease without asking peers. If there is a
        // newer leader anyway, it was elected after a quorum had acknowledged this one, less than
        // an election timeout ago. It gives every lease its full TTL plus an election timeout, so
        // no lease expires before the time promised here. A lease that is missing here proves
        // nothing, though: a newer leader may have granted it.
        let is_known = || member.reader().lease(id).is_some();
        if !(member.consensus().leads_by_lease().await && is_known()) {
            self.confirm_leadership(member).await?;
        }
        loop {
            let changed = self.changed.notified();
            let Some(lease) = member.reader().lease(id) else { return Ok(0) };
            let now = self.clock.now();
            let (result, term, (issued, uncleared)) = {
                let deadlines = self.deadlines.lock();
                (deadlines.may_renew(id, now), deadlines.term(), deadlines.checkpoint_status(id))
            };
            match result {
                Renewal::NotLeading | Renewal::Unknown => {
                    return Err(LeaseRequestError::NotLeading);
                }
                // Compat: the renewal of an expired lease waits until it is revoked.
                Renewal::Expired | Renewal::Checkpointing => changed.await,
                Renewal::Renewed => {
                    if lease.remaining_ttl_s > 0 || uncleared {
                        clear_checkpoint(member, id, term.unwrap_or(0)).await?;
                    }
                    let renewed = self.deadlines.lock().renew(id, issued, self.clock.now());
                    match renewed {
                        Renewal::Renewed => {
                            self.renewed.fetch_add(1, Ordering::Relaxed);
                            return Ok(lease.granted_ttl_s);
                        }
                        // Another checkpoint was issued in the meantime, so try again.
                        Renewal::Checkpointing => {}
                        _ => return Err(LeaseRequestError::NotLeading),
                    }
                }
            }
        }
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
        let remaining = self.deadlines.lock().remaining(id, self.clock.now());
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
        member.read_index().await.map_err(ServeError::from)?;
        match member.leadership().is_leader {
            true => Ok(()),
            false => Err(LeaseRequestError::NotLeading),
        }
    }
}

async fn clear_checkpoint(member: &Member, id: LeaseId, term: u64) -> Result<(), ServeError> {
    let cleared = LeaseCheckpoint { id: id.0, remaining_ttl: 0 };
    let request = LeaseCheckpointRequest { checkpoints: vec![cleared] };
    member.propose_fenced(command::Request::LeaseCheckpoint(request), term).await.map(drop)
}

/// Forwards a request to the leader once. Returns `None` if there was no result and the caller may
/// retry.
async fn forward_to_leader(
    member: &Member,
    forwarded: LeaderRequest,
) -> Result<Option<LeaderResponse>, ServeError> {
    if member.leadership().is_leader {
        return Ok(None);
    }
    let Ok(AskLeaderResponse { response, .. }) = member.consensus().call_leader(forwarded).await
    else {
        return Ok(None);
    };
    match response {
        Some(LeaderResponse::Error(text)) => match EtcdError::from_message(&text) {
            Some(error) => Err(error.into()),
            None => Err(ServeError::Storage(text)),
        },
        Some(LeaderResponse::Refusal(_)) | None => Ok(None),
        other => Ok(other),
    }
}

async fn within_request_timeout<T>(
    member: &Member,
    attempts: impl Future<Output = Result<T, ServeError>>,
) -> Result<T, ServeError> {
    match tokio::time::timeout(member.config().request_timeout(), attempts).await {
        Ok(result) => result,
        Err(_) if member.leadership().leader.is_none() => Err(EtcdError::NoLeader.into()),
        Err(_) => Err(EtcdError::Timeout.into()),
    }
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
            let ttl = member.leases().renew_locally(member, LeaseId(request.id)).await?;
            let header = None;
            Ok(LeaderResponse::LeaseKeepAlive(LeaseKeepAliveResponse {
                header,
                id: request.id,
                ttl,
            }))
        }
        Some(LeaderRequest::LeaseTimeToLive(request)) => {
            let result = member.leases().time_to_live_locally(member, &request).await?;
            Ok(LeaderResponse::LeaseTimeToLive(result))
        }
        _ => Ok(rejection(Reason::Unspecified, "unknown type of forwarded request")),
    }
}

fn error_response(failure: LeaseRequestError) -> LeaderResponse {
    match failure {
        LeaseRequestError::NotLeading => rejection(Reason::NotLeader, "does not lead"),
        LeaseRequestError::Failed(error) => LeaderResponse::Error(error.to_string()),
    }
}

fn rejection(reason: Reason, detail: &str) -> LeaderResponse {
    let detail = detail.to_owned();
    LeaderResponse::Refusal(Refusal { reason: reason.into(), detail, ..Default::default() })
}
