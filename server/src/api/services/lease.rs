//! etcd's Lease service.

use std::pin::Pin;
use std::sync::Arc;

use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _};
use proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    LeaseLeasesRequest, LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, ResponseHeader,
};
use proto::status::EtcdError;
use raft_proto::log::command;
use services::etcdserverpb::lease_server::Lease;
use store::auth::Call;
use store::{LeaseId, validate};
use tokio::task::JoinSet;
use tonic::{Request, Response, Status, Streaming};

use super::kv::mismatched_response;
use super::status::status;
use super::stream_end::StreamEnd;
use crate::member::Member;
use crate::member::auth::Caller;
use crate::member::error::ServeError;
use crate::member::lease::{ForwardQueue, renewal_batch_max};

/// The Lease service of one member.
pub(crate) struct LeaseService(pub(crate) Arc<Member>);

type KeepAlives = Pin<Box<dyn Stream<Item = Result<LeaseKeepAliveResponse, Status>> + Send>>;

#[tonic::async_trait]
#[outline::bodies]
impl Lease for LeaseService {
    async fn lease_grant(
        &self,
        request: Request<LeaseGrantRequest>,
    ) -> Result<Response<LeaseGrantResponse>, Status> {
        let (caller, mut request) = (Caller::from_request(&request), request.into_inner());
        if let Err(invalid) = validate::check_lease_grant(&request) {
            // Compat: etcd checks the caller before the quota.
            self.0.authorize(&caller, Call::LeaseGrant).await?;
            let full = self.0.reader().check_alarms(&command::Request::LeaseGrant(request));
            return Err(status(full.err().unwrap_or(invalid)));
        }
        request.ttl = request.ttl.max(self.0.config().min_lease_ttl_s());
        while request.id == 0 {
            request.id = self.0.new_lease_id().0;
        }
        let outcome = self.0.propose(&caller, command::Request::LeaseGrant(request)).await?;
        let store::Response::LeaseGrant { id, ttl } = outcome.response else {
            return Err(mismatched_response());
        };
        Ok(Response::new(LeaseGrantResponse {
            header: Some(self.0.header_at(outcome.revision)),
            id: id.0,
            ttl,
            error: String::new(),
        }))
    }

    async fn lease_revoke(
        &self,
        request: Request<LeaseRevokeRequest>,
    ) -> Result<Response<LeaseRevokeResponse>, Status> {
        let (caller, request) = (Caller::from_request(&request), request.into_inner());
        let outcome = self.0.propose(&caller, command::Request::LeaseRevoke(request)).await?;
        Ok(Response::new(LeaseRevokeResponse { header: Some(self.0.header_at(outcome.revision)) }))
    }

    type LeaseKeepAliveStream = KeepAlives;

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<LeaseKeepAliveRequest>>,
    ) -> Result<Response<KeepAlives>, Status> {
        let (member, caller) = (Arc::clone(&self.0), Caller::from_request(&request));
        let end = StreamEnd::new(&self.0, request.metadata());
        let queue = Arc::new(ForwardQueue::default());
        let batches = batch_requests(Arc::clone(&member), request.into_inner());
        let renewals = batches.map(move |requests| {
            let queue = Arc::clone(&queue);
            let (member, caller) = (Arc::clone(&member), caller.clone());
            run_on_own_task(Box::pin(
                async move { renew(&member, &caller, &queue, requests).await },
            ))
        });
        let responses = renewals.buffered(CONCURRENT_BATCHES_MAX).flat_map(RenewedBatch::responses);
        let stream = OpenKeepAlive { end, responses: responses.boxed() };
        Ok(Response::new(Box::pin(futures::stream::unfold(Some(stream), OpenKeepAlive::step))))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<LeaseTimeToLiveRequest>,
    ) -> Result<Response<LeaseTimeToLiveResponse>, Status> {
        let (caller, request) = (Caller::from_request(&request), request.into_inner());
        let call = Call::LeaseTimeToLive { id: LeaseId(request.id), keys: request.keys };
        if request.keys {
            self.0.check_can_authorize()?;
        }
        let auth_revision = self.0.reader().auth_revision();
        self.0.authorize(&caller, call).await?;
        let locally = || self.0.leases().time_to_live(&self.0, request);
        let mut response = self.0.call_leases("Lease/LeaseTimeToLive", request, locally).await?;
        if request.keys && self.0.follower.is_active() {
            self.0.refresh_permissions().await?;
            self.0.authorize(&caller, call).await?;
        }
        // Compat: if users or roles changed while the keys were listed, fail instead of returning
        // the keys.
        let reader = self.0.reader();
        if request.keys && reader.auth_enabled() && reader.auth_revision() != auth_revision {
            return Err(status(EtcdError::AuthOldRevision));
        }
        response.header = Some(self.0.header());
        Ok(Response::new(response))
    }

    async fn lease_leases(
        &self,
        request: Request<LeaseLeasesRequest>,
    ) -> Result<Response<LeaseLeasesResponse>, Status> {
        self.0.authorize(&Caller::from_request(&request), Call::LeaseLeases).await?;
        let locally = || async {
            let ids = self.0.leases().in_order_of_expiry(self.0.reader());
            let leases = ids.into_iter().map(|LeaseId(id)| LeaseStatus { id }).collect();
            Ok(LeaseLeasesResponse { header: None, leases })
        };
        let leases = self.0.call_leases("Lease/LeaseLeases", (), locally).await?.leases;
        Ok(Response::new(LeaseLeasesResponse { header: Some(self.0.header()), leases }))
    }
}

/// The number of batches of one stream that are handled concurrently. A client renews all its
/// leases on one stream, so the renewals share one quorum round trip, however long it takes. A
/// further batch extends its leases only once an earlier batch is acknowledged.
const CONCURRENT_BATCHES_MAX: usize = 1024;

/// Groups the requests that have already arrived. No request waits for another, so batches grow
/// with the load, and a renewal gets cheaper when the processor is short.
fn batch_requests(
    member: Arc<Member>,
    requests: Streaming<LeaseKeepAliveRequest>,
) -> impl Stream<Item = Vec<Result<LeaseKeepAliveRequest, Status>>> {
    requests
        .ready_chunks(member.tuning.lease_renewal_batch_max)
        .flat_map(move |arrived| futures::stream::iter(arrived).chunks(renewal_batch_max(&member)))
}

/// The responses to a batch of keep-alive requests.
#[derive(Default)]
struct RenewedBatch {
    header: Option<ResponseHeader>,
    ids: Vec<i64>,
    /// The TTL for each of `ids`, or none if the renewals failed.
    ttls: Vec<i64>,
    /// The error that follows the responses.
    error: Option<Status>,
}

impl RenewedBatch {
    fn responses(self) -> impl Stream<Item = Result<LeaseKeepAliveResponse, Status>> {
        let Self { header, ids, ttls, error } = self;
        let renewed = ids.into_iter().zip(ttls);
        let renewed = renewed.map(move |(id, ttl)| Ok(LeaseKeepAliveResponse { header, id, ttl }));
        futures::stream::iter(renewed.chain(error.map(Err)))
    }
}

/// Runs a batch of renewals until it ends or is dropped. A stream is not polled while its client
/// does not read, and its renewals would keep their turn at the locks that all clients share.
async fn run_on_own_task(
    renewal: impl Future<Output = RenewedBatch> + Send + 'static,
) -> RenewedBatch {
    let ended = JoinSet::from_iter([raft::tasks::adopt(renewal)]).join_next().await;
    let stopped = || RenewedBatch { error: Some(status(EtcdError::Stopped)), ..Default::default() };
    ended.and_then(Result::ok).unwrap_or_else(stopped)
}

/// Renews the leases of a batch, up to the first request that is invalid or not permitted.
async fn renew(
    member: &Member,
    caller: &Caller,
    queue: &ForwardQueue,
    requests: Vec<Result<LeaseKeepAliveRequest, Status>>,
) -> RenewedBatch {
    // Order: the header is filled before the renewal, so that its revision is never above a
    // revision at which the lease was already gone.
    let mut batch = RenewedBatch { header: Some(member.header()), ..Default::default() };
    for request in requests {
        match authorize_renewal(member, caller, request).await {
            Ok(id) => batch.ids.push(id),
            Err(rejection) => {
                batch.error = Some(rejection);
                break;
            }
        }
    }
    match renew_authorized(member, caller, queue, &batch.ids).await {
        Ok(ttls) => batch.ttls = ttls,
        Err(error) => batch.error = Some(error.into()),
    }
    batch
}

/// Returns the ID of the request's lease if the caller may renew it.
async fn authorize_renewal(
    member: &Member,
    caller: &Caller,
    request: Result<LeaseKeepAliveRequest, Status>,
) -> Result<i64, Status> {
    let id = request?.id;
    if member.reader().auth_enabled() {
        member.check_can_authorize()?;
    }
    member.authorize(caller, Call::LeaseKeepAlive(LeaseId(id))).await?;
    Ok(id)
}

async fn renew_authorized(
    member: &Member,
    caller: &Caller,
    queue: &ForwardQueue,
    ids: &[i64],
) -> Result<Vec<i64>, ServeError> {
    if ids.len() > 1 && !member.follower.is_active() {
        return member.leases().keep_alive(member, caller, queue, ids).await;
    }
    let mut ttls = Vec::new();
    for &id in ids {
        let locally = || async {
            let ttl = member.leases().keep_alive(member, caller, queue, &[id]).await?[0];
            Ok(LeaseKeepAliveResponse { header: None, id, ttl })
        };
        let request = LeaseKeepAliveRequest { id };
        ttls.push(member.call_leases("Lease/LeaseKeepAlive", request, locally).await?.ttl);
    }
    Ok(ttls)
}

/// An open keep-alive stream. Responses are sent in request order, and the first error ends the
/// stream.
struct OpenKeepAlive {
    end: StreamEnd,
    responses: BoxStream<'static, Result<LeaseKeepAliveResponse, Status>>,
}

type KeepAliveStep = Option<(Result<LeaseKeepAliveResponse, Status>, Option<OpenKeepAlive>)>;

impl OpenKeepAlive {
    async fn step(stream: Option<Self>) -> KeepAliveStep {
        let mut stream = stream?;
        let response = tokio::select! {
            biased;
            end = stream.end.wait() => Err(end),
            response = stream.responses.next() => response?,
        };
        let continues = response.is_ok();
        Some((response, continues.then_some(stream)))
    }
}
