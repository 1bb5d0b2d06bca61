//! Watch streams, and a watch that resumes on a new stream after a failure.
//!
//! Invariant: if a watch's stream breaks or its endpoint stops responding, the watch resumes after
//! the last event that it returned, possibly at another endpoint. No event is lost or returned
//! twice.
//!
//! Must not know: how the events are used.

use futures::future::BoxFuture;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use proto::metadata::{REQUIRE_LEADER, REQUIRE_LEADER_ON};
use services::etcdserverpb::watch_client::WatchClient;
use tokio::sync::mpsc;
use tonic::Status;
use tonic::metadata::MetadataValue;

use super::global::Global;
use super::show::notice;
use crate::ToolError;
use crate::wire::{Wire, is_broken};

/// A watch that opens a new stream and resumes whenever its stream fails.
pub(super) struct ResumingWatch<'a> {
    global: &'a Global,
    /// The create request for the next stream, whose start revision advances as events arrive.
    create: WatchCreateRequest,
    /// Whether the cluster has responded at least once. Until then a failure may be due to a wrong
    /// flag, and is not retried.
    has_reached_cluster: bool,
    stream: Option<OpenWatch>,
}

struct OpenWatch {
    /// The request sender, kept so that the stream stays open. Compat: etcd ends a stream's watches
    /// when its request side closes.
    _requests: mpsc::Sender<WatchRequest>,
    responses: mpsc::Receiver<Result<WatchResponse, Status>>,
    silence: BoxFuture<'static, Status>,
}

impl<'a> ResumingWatch<'a> {
    /// Returns a watch that connects at the first call of [`Self::next`].
    pub(super) fn new(global: &'a Global, create: WatchCreateRequest) -> Self {
        Self { global, create, has_reached_cluster: false, stream: None }
    }

    /// Returns a watch that also retries its first stream, because a read has just succeeded.
    pub(super) fn after_read(global: &'a Global, create: WatchCreateRequest) -> Self {
        Self { has_reached_cluster: true, ..Self::new(global, create) }
    }

    /// Returns the next watch response, which may be a cancellation by the server.
    pub(super) async fn next(&mut self) -> Result<WatchResponse, ToolError> {
        loop {
            let reason = match self.receive().await {
                Err(error) if !self.has_reached_cluster => return Err(error),
                Err(ToolError::Rpc(status)) if is_broken(&status) => status.to_string(),
                Err(error @ ToolError::Connection { .. }) => error.to_string(),
                outcome => return outcome,
            };
            self.stream = None;
            notice(format!("connection lost ({reason}); watching again"));
            tokio::time::sleep(self.global.dialing.dial_timeout / 4).await;
        }
    }

    async fn receive(&mut self) -> Result<WatchResponse, ToolError> {
        let stream = match &mut self.stream {
            Some(stream) => stream,
            empty @ None => empty.insert(OpenWatch::open(self.global, self.create.clone()).await?),
        };
        let response = tokio::select! {
            biased;
            response = stream.responses.recv() => response.ok_or_else(stream_ended_error)??,
            status = &mut stream.silence => return Err(status.into()),
        };
        self.has_reached_cluster = true;
        advance_watch(&mut self.create.start_revision, &response);
        Ok(response)
    }
}

/// Moves the revision at which a watch would resume past a response, and returns the revision up
/// to which that response completes the events.
pub(super) fn advance_watch(start_revision: &mut i64, response: &WatchResponse) -> i64 {
    // A batch of historical events carries the store's current revision in its header, so the
    // resume point is taken from the events.
    let delivered_revision = match response.events.last().and_then(|event| event.kv.as_ref()) {
        Some(kv) => kv.mod_revision,
        None if response.created && *start_revision > 0 => 0,
        None => response.header.map_or(0, |header| header.revision),
    };
    *start_revision = (*start_revision).max(delivered_revision + 1);
    delivered_revision
}

impl OpenWatch {
    async fn open(global: &Global, create: WatchCreateRequest) -> Result<Self, ToolError> {
        // The bounded channel applies backpressure to the server when the reader is slow.
        let (forward, responses) = mpsc::channel(16);
        let wire = connect(global).await?;
        let requests = open(global, wire.clone(), forward);
        send_request(&requests, RequestUnion::CreateRequest(create)).await?;
        let silence = Box::pin(async move { wire.fail_over().await });
        Ok(Self { _requests: requests, responses, silence })
    }
}

/// Connects to the cluster without a request timeout.
pub(super) async fn connect(global: &Global) -> Result<Wire, ToolError> {
    let mut without_timeout = global.clone();
    without_timeout.dialing.request_timeout = None;
    without_timeout.channel().await
}

/// Opens a watch stream, and sends its responses and its final error to `forward`. etcd responds to
/// the call only when the first watch is created, so the call runs in a task and does not block the
/// sending of requests.
pub(super) fn open(
    global: &Global,
    wire: Wire,
    forward: mpsc::Sender<Result<WatchResponse, Status>>,
) -> mpsc::Sender<WatchRequest> {
    let (requests, outgoing) = mpsc::channel(16);
    let mut call = tonic::Request::new(tokio_stream::wrappers::ReceiverStream::new(outgoing));
    let on = MetadataValue::from_static(REQUIRE_LEADER_ON);
    call.metadata_mut().insert(REQUIRE_LEADER, on);
    let mut client = WatchClient::new(wire).max_decoding_message_size(global.receive_bytes_max);
    tokio::spawn(async move {
        let mut stream = match client.watch(call).await {
            Ok(stream) => stream.into_inner(),
            Err(status) => {
                // This fails only if the receiver is gone.
                drop(forward.send(Err(status)).await);
                return;
            }
        };
        while let Some(response) = stream.message().await.transpose() {
            let is_last = response.is_err();
            if forward.send(response).await.is_err() || is_last {
                return;
            }
        }
        drop(forward.send(Err(stream_ended_error())).await);
    });
    requests
}

/// Returns the error of a stream that the server has closed.
pub(super) fn stream_ended_error() -> Status {
    Status::unavailable("the watch stream ended")
}

/// Sends a request on a watch stream.
pub(super) async fn send_request(
    requests: &mpsc::Sender<WatchRequest>,
    union: RequestUnion,
) -> Result<(), ToolError> {
    let request = WatchRequest { request_union: Some(union) };
    let closed = |_| ToolError::Rpc(stream_ended_error());
    requests.send(request).await.map_err(closed)
}
