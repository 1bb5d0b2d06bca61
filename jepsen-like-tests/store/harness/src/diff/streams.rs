//! The watch streams of one server, collected in the background and read at quiet points.
//!
//! Invariants: a stream's events are kept in order and per watch; a quiet point is reached when
//! each stream has responded to a progress request at or beyond the wanted revision, so no events
//! are in flight.
//!
//! Must not know: the other server.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{
    WatchCancelRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use services::etcdserverpb::watch_client::WatchClient;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Request, Status};

use super::call::{self, DiffCall};
use crate::diff::gateway::streams as websocket;
use crate::process::POLL;

/// How long a stream may take to deliver all pending events.
const QUIET_DEADLINE: Duration = Duration::from_secs(20);

/// The retry interval for progress requests. The server drops a progress request while a watcher is
/// busy.
const PROGRESS_AGAIN: Duration = Duration::from_millis(100);

/// The ID of the idle watch that exists only so that progress responses are sent. Generated IDs
/// never reach it.
const IDLE_WATCH: i64 = 1_000_000;

/// The output of each watch as comparable lines, keyed by watch ID.
pub(crate) type DeliveredLines = BTreeMap<i64, Vec<String>>;

/// The transport of a watch stream.
#[derive(Debug, Clone)]
pub(crate) enum StreamSource {
    /// The stream uses gRPC.
    Grpc(Channel),
    /// The stream uses JSON over a WebSocket to the member with this URL.
    Json(String),
}

/// A watch stream, with the output that it has delivered since the last `take`.
pub(crate) struct DiffStream {
    requests: mpsc::Sender<WatchRequest>,
    collected: Arc<Mutex<StreamRecord>>,
}

#[derive(Default)]
struct StreamRecord {
    delivered: DeliveredLines,
    /// The number of responses to create requests so far.
    created: usize,
    progress_revision: i64,
    progress_responses: usize,
    ended: Option<String>,
}

impl DiffStream {
    /// Opens a stream with one watch on a key that is never written.
    ///
    /// Compat: etcd responds to a progress request through one of the stream's watches, so the
    /// stream needs at least one.
    pub(crate) async fn open(source: StreamSource, token: Option<&str>) -> Result<Self> {
        let stream = Self::without_watches(source, token);
        let key = "nobody writes this".into();
        let idle =
            WatchCreateRequest { key, watch_id: IDLE_WATCH, ..WatchCreateRequest::default() };
        stream.create(idle).await?;
        Ok(stream)
    }

    /// Opens a stream that has no watch yet.
    pub(crate) fn without_watches(source: StreamSource, token: Option<&str>) -> Self {
        let (requests, outgoing) = mpsc::channel(64);
        let collected = Arc::new(Mutex::new(StreamRecord::default()));
        let token = token.map(str::to_owned);
        tokio::spawn(collect(source, token, outgoing, Arc::clone(&collected)));
        Self { requests, collected }
    }

    /// Returns the number of progress responses received so far.
    pub(crate) fn progress_responses(&self) -> usize {
        self.with_record(|collected| collected.progress_responses)
    }

    /// Creates a watch and waits for the server's confirmation.
    pub(crate) async fn create(&self, create: WatchCreateRequest) -> Result<()> {
        let before = self.with_record(|collected| collected.created);
        self.send(RequestUnion::CreateRequest(create)).await?;
        self.until("a response to a watch request", |collected| collected.created > before).await
    }

    pub(crate) async fn cancel(&self, watch_id: i64) -> Result<()> {
        self.send(RequestUnion::CancelRequest(WatchCancelRequest { watch_id })).await
    }

    /// Sends one progress request and does not wait.
    pub(crate) async fn progress(&self) -> Result<()> {
        self.send(RequestUnion::ProgressRequest(WatchProgressRequest {})).await
    }

    /// Waits until everything up to `revision` is delivered.
    pub(crate) async fn wait_until_quiet(&self, revision: i64) -> Result<()> {
        self.with_record(|collected| collected.progress_revision = 0);
        let deadline = Instant::now() + QUIET_DEADLINE;
        while Instant::now() < deadline {
            self.progress().await?;
            let again = Instant::now() + PROGRESS_AGAIN;
            while Instant::now() < again {
                if self.with_record(|collected| collected.progress_revision >= revision) {
                    return Ok(());
                }
                crate::pause::pause(Duration::from_millis(1)).await;
            }
        }
        bail!("no progress response at revision {revision} within {QUIET_DEADLINE:?}")
    }

    /// Takes the output delivered since the previous call.
    pub(crate) fn take(&self) -> DeliveredLines {
        self.with_record(|collected| std::mem::take(&mut collected.delivered))
    }

    async fn until(&self, what: &str, mut met: impl FnMut(&StreamRecord) -> bool) -> Result<()> {
        let deadline = Instant::now() + QUIET_DEADLINE;
        while !self.with_record(|collected| met(collected)) {
            if Instant::now() > deadline {
                bail!("{what} did not come within {QUIET_DEADLINE:?}");
            }
            crate::pause::pause(POLL / 20).await;
        }
        Ok(())
    }

    async fn send(&self, request: RequestUnion) -> Result<()> {
        if let Some(end) = self.with_record(|collected| collected.ended.clone()) {
            bail!("the watch stream ended: {end}");
        }
        Ok(self.requests.send(WatchRequest { request_union: Some(request) }).await?)
    }

    fn with_record<T>(&self, read: impl FnOnce(&mut StreamRecord) -> T) -> T {
        read(&mut self.collected.lock().unwrap_or_else(std::sync::PoisonError::into_inner))
    }
}

async fn collect(
    source: StreamSource,
    token: Option<String>,
    requests: mpsc::Receiver<WatchRequest>,
    collected: Arc<Mutex<StreamRecord>>,
) {
    let end = match source {
        StreamSource::Grpc(channel) => over_grpc(channel, token, requests, &collected).await,
        StreamSource::Json(url) => match over_json(&url, token, requests, &collected).await {
            Ok(()) => Status::ok("the server closed it"),
            Err(error) => Status::unknown(format!("{error:#}")),
        },
    };
    lock(&collected).ended = Some(format!("{:?}: {}", end.code(), end.message()));
}

fn lock(collected: &Mutex<StreamRecord>) -> std::sync::MutexGuard<'_, StreamRecord> {
    collected.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}

async fn over_grpc(
    channel: Channel,
    token: Option<String>,
    requests: mpsc::Receiver<WatchRequest>,
    collected: &Mutex<StreamRecord>,
) -> Status {
    let mut client = WatchClient::new(channel).max_decoding_message_size(usize::MAX);
    let mut requests = Request::new(ReceiverStream::new(requests));
    if let Some(token) = token.and_then(|token| token.parse().ok()) {
        requests.metadata_mut().insert("token", token);
    }
    let mut responses = match client.watch(requests).await {
        Ok(responses) => responses.into_inner(),
        Err(status) => return status,
    };
    loop {
        match responses.message().await {
            Ok(Some(response)) => {
                let events = response.events.iter().map(|event| format!("{event:?}")).collect();
                note(&mut lock(collected), &response, events);
            }
            Ok(None) => return Status::ok("the server closed it"),
            Err(status) => return status,
        }
    }
}

async fn over_json(
    url: &str,
    token: Option<String>,
    mut requests: mpsc::Receiver<WatchRequest>,
    collected: &Mutex<StreamRecord>,
) -> Result<()> {
    let mut socket = websocket::socket(url, "/v3/watch", token.as_deref()).await?;
    let method = call::method("etcdserverpb.Watch/Watch")?;
    loop {
        tokio::select! {
            request = requests.recv() => {
                let Some(request) = request else { return Ok(()) };
                let call = DiffCall::new("etcdserverpb.Watch/Watch", &request);
                let request = call::value(&call::decode_dynamic(method.input(), &call.request)?)?;
                websocket::send(&mut socket, request.to_string()).await?;
            }
            line = websocket::next(&mut socket) => {
                let line: serde_json::Value = serde_json::from_str(&line?)?;
                let result = line.get("result").with_context(|| line.to_string())?;
                let message = call::read(method.output(), result)?;
                let response: WatchResponse = message.transcode_to()?;
                // Keep the events as raw JSON, so that details that protobuf does not preserve are
                // compared too.
                let events = result["events"].as_array().map(Vec::as_slice).unwrap_or_default();
                let events = events.iter().map(serde_json::Value::to_string).collect();
                note(&mut lock(collected), &response, events);
            }
        }
    }
}

fn note(collected: &mut StreamRecord, response: &WatchResponse, events: Vec<String>) {
    let bare = response.events.is_empty() && !response.created && !response.canceled;
    if bare && response.watch_id == -1 {
        let revision = response.header.as_ref().map_or(0, |header| header.revision);
        collected.progress_revision = revision;
        collected.progress_responses += 1;
        return;
    }
    let lines = collected.delivered.entry(response.watch_id).or_default();
    if response.created {
        collected.created += 1;
        lines.push("created".to_owned());
    }
    if response.canceled {
        lines.push(format!(
            "canceled, compact_revision {}, reason {:?}",
            response.compact_revision, response.cancel_reason
        ));
    }
    lines.extend(events);
}
