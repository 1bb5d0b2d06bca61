//! etcd's Watch service. Each gRPC stream has one stream in the watch hub.
//!
//! Invariants: requests are handled in arrival order, and every response passes through the hub, so
//! responses keep that order. This module fills in the IDs and term of the header, and the hub
//! provides everything else. A client that does not read blocks only its own stream, because
//! responses are taken from the hub only when the connection can send them.

use std::pin::Pin;
use std::sync::Arc;

use futures::Stream;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{ResponseHeader, WatchCreateRequest, WatchRequest};
use proto::spliced::WatchResponse;
use proto::status::EtcdError;
use services::etcdserverpb::watch_server::Watch;
use tokio::sync::watch as channel;
use tokio::task::JoinSet;
use tonic::{Request, Response, Status, Streaming};

use super::status::status;
use super::stream_end::StreamEnd;
use super::watch_guard::{
    WatchGuard, WatchOwner, WatchedRange, check_on_auth_changes, go_status_text,
    missed_changes_status, watch_call,
};
use crate::member::Member;
use crate::member::auth::Caller;

/// The Watch service of one member.
pub(crate) struct WatchService(pub(crate) Arc<Member>);

/// Compat: the watch ID in the response for a watch that was not created, and in a progress
/// notification for all watches.
pub(super) const NO_WATCH: i64 = -1;

type WatchResponses = Pin<Box<dyn Stream<Item = Result<WatchResponse, Status>> + Send>>;

#[tonic::async_trait]
#[outline::bodies]
impl Watch for WatchService {
    type WatchStream = WatchResponses;

    async fn watch(
        &self,
        request: Request<Streaming<WatchRequest>>,
    ) -> Result<Response<WatchResponses>, Status> {
        let end = StreamEnd::new(&self.0, request.metadata());
        let (control, output) = self.0.hub().open_stream();
        let period = self.0.progress_period();
        let mut ticks = tokio::time::interval_at(tokio::time::Instant::now() + period, period);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let guard = Arc::new(Mutex::new(WatchGuard::default()));
        let stream = OpenWatch {
            member: Arc::clone(&self.0),
            caller: Caller::from_request(&request),
            requests: Some(request.into_inner()),
            handling: None,
            guard: Arc::clone(&guard),
            _checks: check_on_auth_changes(&self.0, move |now| guard.lock().record_losses(now)),
            auth_changes: self.0.auth_changes(),
            control,
            output,
            ticks,
            end,
        };
        // Boxed, because the stream state is moved for each response.
        let stream = Some(Box::new(stream));
        Ok(Response::new(Box::pin(futures::stream::unfold(stream, OpenWatch::step))))
    }
}

struct OpenWatch {
    member: Arc<Member>,
    caller: Caller,
    /// The client's requests. `None` after the client closed its half of the stream; its watches
    /// continue.
    requests: Option<Streaming<WatchRequest>>,
    /// The request being handled. It may block until the client has read responses, so it must not
    /// prevent this task from sending them.
    handling: Option<PendingRequest>,
    guard: Arc<Mutex<WatchGuard>>,
    _checks: JoinSet<()>,
    auth_changes: channel::Receiver<u64>,
    control: watch::WatchControl,
    output: watch::WatchOutput,
    ticks: tokio::time::Interval,
    end: StreamEnd,
}

/// A watch request in progress.
type PendingRequest = BoxFuture<'static, ()>;

type WatchStep = Option<(Result<WatchResponse, Status>, Option<Box<OpenWatch>>)>;

impl OpenWatch {
    /// Returns the next response, and the state with which the stream continues.
    async fn step(stream: Option<Box<Self>>) -> WatchStep {
        let mut stream = stream?;
        match stream.next().await {
            Ok(response) => Some((Ok(response), Some(stream))),
            Err(end) => Some((Err(end), None)),
        }
    }

    async fn next(&mut self) -> Result<WatchResponse, Status> {
        loop {
            // Fast path: when the same events go to many watchers, send the ready responses without
            // polling the other sources.
            if let Some(response) = self.output.next_ready() {
                match self.filter_response(response)? {
                    Some(response) => return Ok(response),
                    None => continue,
                }
            }
            tokio::select! {
                end = self.end.wait() => return Err(end),
                next = next_request(&mut self.requests, &mut self.handling) => match next {
                    Ok(Some(request)) => self.handling = self.handle(request),
                    // Compat: etcd keeps the watches of a half-closed stream.
                    Ok(None) => self.requests = None,
                    Err(error) => return Err(map_client_error(error)),
                },
                _ = self.ticks.tick() => self.control.tick_progress(),
                Ok(()) = self.auth_changes.changed() => self.cancel_unauthorized()?,
                response = self.output.next() => {
                    let response = response.ok_or_else(|| self.failure())?;
                    if let Some(response) = self.filter_response(response)? {
                        return Ok(response);
                    }
                }
            }
        }
    }

    /// Filters a response from the hub by permission and fills in its header. Returns `None` if it
    /// must not be sent.
    fn filter_response(
        &mut self,
        response: WatchResponse,
    ) -> Result<Option<WatchResponse>, Status> {
        // Order: a change of permissions is announced before later events are published, so this
        // check must come after the response was taken from the hub.
        if self.auth_changes.has_changed().unwrap_or(true) {
            self.auth_changes.mark_unchanged();
            self.cancel_unauthorized()?;
        }
        let Some(response) = self.guard.lock().filter(response) else { return Ok(None) };
        if response.created
            && self.guard.lock().has_lost_permission(self.member.reader(), response.watch_id)
        {
            self.output.cancel(response.watch_id);
        }
        if response.created && self.guard.lock().may_have_missed_loss(Some(response.watch_id)) {
            return Err(missed_changes_status());
        }
        Ok(Some(self.with_header(response)))
    }

    /// Cancels the watches whose users have lost read permission. Fails if that cannot be known.
    fn cancel_unauthorized(&mut self) -> Result<(), Status> {
        let lost = self.guard.lock().find_unauthorized(self.member.reader());
        for id in lost {
            self.output.cancel(id);
        }
        if self.guard.lock().may_have_missed_loss(None) {
            return Err(missed_changes_status());
        }
        Ok(())
    }

    fn handle(&mut self, request: WatchRequest) -> Option<PendingRequest> {
        let control = self.control.clone();
        // Compat: etcd ignores a request without content.
        Some(match request.request_union? {
            RequestUnion::CreateRequest(request) => {
                let (watched, owner) = WatchedRange::from_request(&request);
                self.guard.lock().on_requested(watched);
                let (member, caller) = (Arc::clone(&self.member), self.caller.clone());
                Box::pin(async move {
                    if let Err(rejection) =
                        authorize_watch(&member, &caller, &request, &owner).await
                    {
                        // Compat: as in etcd, the reason is the whole status as Go prints it.
                        return control.reject(go_status_text(&rejection)).await;
                    }
                    control.create(request).await;
                })
            }
            RequestUnion::CancelRequest(cancel) => Box::pin(async move {
                control.cancel(cancel.watch_id).await;
            }),
            RequestUnion::ProgressRequest(_) => Box::pin(async move {
                control.progress().await;
            }),
        })
    }

    fn with_header(&self, mut response: WatchResponse) -> WatchResponse {
        let revision = response.header.as_ref().map_or(0, |header| header.revision);
        let header = self.member.header_without_revision();
        response.header = Some(ResponseHeader { revision, ..header });
        response
    }

    fn failure(&self) -> Status {
        match self.output.failure() {
            Some(error) => Status::internal(format!("history cannot be read: {error}")),
            None => status(EtcdError::WatchCanceled),
        }
    }
}

/// Finishes the request in progress, then receives the client's next request. Returns `None` if the
/// client has closed its half of the stream.
async fn next_request(
    requests: &mut Option<Streaming<WatchRequest>>,
    handling: &mut Option<PendingRequest>,
) -> Result<Option<WatchRequest>, Status> {
    if let Some(pending) = handling {
        pending.await;
        *handling = None;
    }
    match requests {
        Some(requests) => requests.message().await,
        None => std::future::pending().await,
    }
}

/// Checks that the caller may create this watch, and records the watch's owner before it is
/// created.
async fn authorize_watch(
    member: &Member,
    caller: &Caller,
    create: &WatchCreateRequest,
    owner: &WatchOwner,
) -> Result<(), Status> {
    // Compat: a negative start revision is rejected by the hub, before any permission check.
    if create.start_revision < 0 {
        return Ok(());
    }
    let identity = member.authorize(caller, watch_call(create)).await?;
    owner.get_or_init(|| (caller.owner(identity), member.auth_cursor().into()));
    if let Some(record) = caller.record() {
        // The record outlives the request, and must not keep the connection's buffer alive.
        record.set_keys(&create.key.to_vec().into(), &create.range_end.to_vec().into());
        member.admit_watch(record).await;
    }
    Ok(())
}

/// Converts an error of the request stream. Compat: a client that disconnected is reported as
/// etcd's "watch canceled".
fn map_client_error(error: Status) -> Status {
    match error.code() {
        tonic::Code::Cancelled | tonic::Code::Unknown => status(EtcdError::WatchCanceled),
        _ => error,
    }
}
