//! Watch streams, and a watch that outlives them.
//!
//! Invariant: a watch whose stream breaks or whose endpoint falls silent resumes, also at another
//! endpoint, after the last event that it returned. No event is lost or returned twice.
//!
//! Must not know: what the events are used for.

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

/// One watch, on as many streams as it takes.
pub(super) struct ResumingWatch<'a> {
    global: &'a Global,
    /// The request for the next stream.
    create: WatchCreateRequest,
    /// Until the cluster has responded once, a failure may be a wrong flag and is not retried.
    has_reached_cluster: bool,
    stream: Option<OpenWatch>,
}

struct OpenWatch {
    /// Compat: etcd ends a stream's watches when its request side closes.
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

    /// Returns the next response, which may be the one that cancels the watch.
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
            response = stream.responses.recv() => response.ok_or_else(ended)??,
            status = &mut stream.silence => return Err(status.into()),
        };
        self.has_reached_cluster = true;
        // A batch of the past carries the current revision in its header, not that of its events.
        let seen = match response.events.last().and_then(|event| event.kv.as_ref()) {
            Some(kv) => kv.mod_revision,
            None if response.created && self.create.start_revision > 0 => 0,
            None => response.header.map_or(0, |header| header.revision),
        };
        self.create.start_revision = self.create.start_revision.max(seen + 1);
        Ok(response)
    }
}

impl OpenWatch {
    async fn open(global: &Global, create: WatchCreateRequest) -> Result<Self, ToolError> {
        // A full queue holds the server up, as a slow reader should.
        let (forward, responses) = mpsc::channel(16);
        let wire = connect(global).await?;
        let requests = open(global, wire.clone(), forward);
        ask(&requests, RequestUnion::CreateRequest(create)).await?;
        let silence = Box::pin(async move { wire.fail_over().await });
        Ok(Self { _requests: requests, responses, silence })
    }
}

/// Connects without a timeout for requests.
pub(super) async fn connect(global: &Global) -> Result<Wire, ToolError> {
    let mut unhurried = global.clone();
    unhurried.dialing.request_timeout = None;
    unhurried.channel().await
}

/// Opens a stream, whose responses and final error go to `forward`. etcd responds to the call only
/// with the first created watch, so the call runs in a task and does not hold up the requests.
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
        while let Some(answer) = stream.message().await.transpose() {
            let is_last = answer.is_err();
            if forward.send(answer).await.is_err() || is_last {
                return;
            }
        }
        drop(forward.send(Err(ended())).await);
    });
    requests
}

/// Returns the error of a stream that the server has closed.
pub(super) fn ended() -> Status {
    Status::unavailable("the watch stream ended")
}

/// Sends a request on a stream.
pub(super) async fn ask(
    requests: &mpsc::Sender<WatchRequest>,
    union: RequestUnion,
) -> Result<(), ToolError> {
    let request = WatchRequest { request_union: Some(union) };
    let closed = |_| ToolError::Rpc(ended());
    requests.send(request).await.map_err(closed)
}
