//! Watchers on all keys of the benchmark, which count the events that they receive.
//!
//! Invariants: every watcher is created before the load begins; watchers have their own
//! connections, so that no response to the load is queued behind an event.
//!
//! Must not know: the workload.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{WatchCreateRequest, WatchRequest};
use proto::key_range::prefix_end;
use services::codec::FittedCodec;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic::{Request, Streaming};

use super::{LoadOptions, load};
use crate::ToolError;

const WATCH: &str = "/etcdserverpb.Watch/Watch";

/// All watchers of a benchmark run. Dropping this value stops them.
pub(crate) struct Watchers {
    events: Arc<AtomicU64>,
    _streams: JoinSet<()>,
}

impl Watchers {
    /// Creates `load.watchers` watchers, spread over `load.connections` streams.
    pub(crate) async fn open(load: &LoadOptions) -> Result<Self, ToolError> {
        let events = Arc::new(AtomicU64::new(0));
        let mut streams = JoinSet::new();
        if load.watchers > 0 {
            let channels = load::open(load).await?;
            for (number, channel) in channels.into_iter().enumerate() {
                let extra = usize::from(number < load.watchers % load.connections);
                let count = load.watchers / load.connections + extra;
                if count > 0 {
                    let stream = OpenStream::open(channel, &load.prefix, count).await?;
                    streams.spawn(stream.count(Arc::clone(&events)));
                }
            }
        }
        Ok(Self { events, _streams: streams })
    }

    /// Returns the total number of events that the watchers have received.
    pub(crate) fn events(&self) -> u64 {
        self.events.load(Ordering::Relaxed)
    }
}

/// The fields of a `WatchResponse` that the benchmark needs. Decoding the whole message would make
/// the client slower than the server.
#[derive(Clone, PartialEq, prost::Message)]
struct EventCount {
    #[prost(bool, tag = "3")]
    created: bool,
    #[prost(bytes = "bytes", repeated, tag = "11")]
    events: Vec<Bytes>,
}

/// A watch stream and the watchers on it.
struct OpenStream {
    responses: Streaming<EventCount>,
    /// The request sender, which is kept because dropping it would close the stream.
    _requests: mpsc::Sender<WatchRequest>,
}

impl OpenStream {
    async fn open(channel: Channel, prefix: &str, watchers: usize) -> Result<Self, ToolError> {
        let (requests, receiver) = mpsc::channel(watchers.max(1));
        let create = WatchCreateRequest {
            key: Bytes::from(prefix.to_owned()),
            range_end: prefix_end(prefix.as_bytes()).into(),
            ..WatchCreateRequest::default()
        };
        for _ in 0..watchers {
            let request_union = Some(RequestUnion::CreateRequest(create.clone()));
            let request = WatchRequest { request_union };
            requests.try_send(request).expect("the channel has capacity for all requests");
        }
        let mut client = Grpc::new(channel).max_decoding_message_size(usize::MAX);
        client.ready().await.map_err(|error| ToolError::Unhealthy(error.to_string()))?;
        let request_stream = Request::new(ReceiverStream::new(receiver));
        let (path, codec) = (PathAndQuery::from_static(WATCH), FittedCodec::default());
        let responses = client.streaming(request_stream, path, codec).await?;
        let mut responses: Streaming<EventCount> = responses.into_inner();
        let mut created = 0;
        while created < watchers {
            let response = responses.message().await?.ok_or_else(|| {
                ToolError::Unhealthy("the server closed the watch stream".to_owned())
            })?;
            created += usize::from(response.created);
        }
        Ok(Self { responses, _requests: requests })
    }

    async fn count(mut self, events: Arc<AtomicU64>) {
        while let Ok(Some(response)) = self.responses.message().await {
            events.fetch_add(response.events.len() as u64, Ordering::Relaxed);
        }
    }
}
