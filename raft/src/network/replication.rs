//! The append stream that replicates the log to a peer.
//!
//! Invariants: the messages and bytes in flight are bounded; a stream is aborted if a pending
//! request gets no response in time. Must not know: sockets, which entries a peer needs.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt as _};
use openraft::base::BoxStream as RaftBoxStream;
use openraft::errors::RPCError;
use openraft::network::RPCTypes;
use openraft::raft::{AppendEntriesRequest, AppendResult};
use parking_lot::Mutex;
use raft_proto::peer;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{LaneClient, rpc_error};
use crate::apply::digest::Digests;
use crate::errors::PeerError;
use crate::limits::PipelineLimits;
use crate::peer::{Lane, convert};
use crate::types::{TypeConfig, plain_entry_bytes, to_store};

/// The timeout for an append response, after which the stream is aborted.
const APPEND_RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The interval at which a stream that is waiting for a response is checked.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The result of one append, for openraft.
type AppendStreamItem = Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>;

impl LaneClient {
    /// Sends the append requests in `input` and returns the responses in order, up to the first
    /// failure.
    pub(crate) async fn replicate<'s>(
        &'s mut self,
        mut input: BoxStream<'static, AppendEntriesRequest<TypeConfig>>,
    ) -> Result<RaftBoxStream<'s, AppendStreamItem>, RPCError<TypeConfig>> {
        // The first request names the term, which all requests of a stream share.
        let Some(first) = input.next().await else { return Ok(stream::empty().boxed()) };
        let term = first.vote.leader_id.term;
        let header = self.header().await?;
        let window = Window::new(&self.shared.limits);
        let requests = bounded_requests(
            stream::iter([first]).chain(input).boxed(),
            window.clone(),
            header,
            Arc::clone(&self.shared.digests),
        );
        let call = self.peer.append(requests.boxed());
        // The peer responds to the call only after it has received the first message, which may be
        // large.
        let responses = self
            .call_with_deadline(Lane::Log, APPEND_RESPONSE_TIMEOUT, RPCTypes::AppendEntries, call)
            .await?;
        let outcomes = AppendResponseStream { client: self, term, responses, window, index: None };
        let outcomes = stream::unfold(Some(outcomes), |outcomes| async move {
            let mut outcomes = outcomes?;
            let outcome = outcomes.next().await?;
            let should_continue = matches!(outcome, Ok(Ok(_)));
            Some((outcome, should_continue.then_some(outcomes)))
        });
        Ok(Box::pin(outcomes))
    }
}

/// A peer's responses on one append stream.
struct AppendResponseStream<'a> {
    client: &'a LaneClient,
    /// The term of the leader that opened the stream.
    term: u64,
    responses: BoxStream<'static, Result<peer::AppendResponse, PeerError>>,
    window: Window,
    /// The highest log index that the peer has acknowledged, if any.
    index: Option<u64>,
}

impl AppendResponseStream<'_> {
    /// Returns the next append result, or `None` at the end of the stream.
    async fn next(&mut self) -> Option<AppendStreamItem> {
        let response = self.response().await?;
        self.client.report(Lane::Log, response.as_ref().err());
        let interpreted = response.and_then(|response| {
            self.window.release_oldest();
            self.client.record_response(&response);
            self.client.interpret_response(self.term, &response)
        });
        if let Ok(Ok(matched)) = &interpreted {
            self.index = Some(matched.as_ref().map_or(0, |at| to_store(at).index));
        }
        let checked = interpreted.and_then(|outcome| self.check_log().map(|()| outcome));
        Some(checked.map_err(rpc_error))
    }

    async fn response(&mut self) -> Option<Result<peer::AppendResponse, PeerError>> {
        let mut waited = Duration::ZERO;
        loop {
            if let Ok(next) = tokio::time::timeout(POLL_INTERVAL, self.responses.next()).await {
                return next;
            }
            // openraft waits for the end of the responses, which a silent peer would never send.
            if self.window.is_closed.load(Ordering::Acquire) && self.window.is_empty() {
                return None;
            }
            // If no response is pending, the log is idle and the timeout does not run.
            waited = if self.window.is_empty() { Duration::ZERO } else { waited + POLL_INTERVAL };
            if waited >= APPEND_RESPONSE_TIMEOUT {
                let text = "timed out waiting for an append response".to_owned();
                return Some(Err(PeerError::NoResponse(text)));
            }
            if let Err(error) = self.check_log() {
                return Some(Err(error));
            }
        }
    }

    /// Fails if the peer needs entries that are due to be purged. An open stream prevents the
    /// purge, so the stream must end.
    fn check_log(&self) -> Result<(), PeerError> {
        match self.index {
            Some(index) if self.client.shared.log_floor.is_above(index) => {
                tracing::info!(peer = %self.client.target(), "peer is too far behind for the log");
                Err(PeerError::Rejected("the log is purged: a snapshot is needed".to_owned()))
            }
            _ => Ok(()),
        }
    }
}

/// Limits the number and total size of unacknowledged append requests to a peer.
#[derive(Clone)]
struct Window {
    messages: Arc<Semaphore>,
    bytes: Arc<Semaphore>,
    bytes_max: usize,
    sent: Arc<Mutex<VecDeque<(OwnedSemaphorePermit, OwnedSemaphorePermit)>>>,
    /// Whether openraft has sent its last request on this stream.
    is_closed: Arc<AtomicBool>,
}

impl Window {
    fn new(limits: &PipelineLimits) -> Self {
        Self {
            messages: Arc::new(Semaphore::new(limits.appends_in_flight_max)),
            bytes: Arc::new(Semaphore::new(limits.append_bytes_in_flight_max)),
            bytes_max: limits.append_bytes_in_flight_max,
            sent: Arc::default(),
            is_closed: Arc::default(),
        }
    }

    async fn acquire(&self, bytes: usize) {
        // One message larger than the whole window takes all of it.
        let bytes = bytes.min(self.bytes_max);
        let bytes = u32::try_from(bytes).expect("the window fits into 32 bits");
        let message = Arc::clone(&self.messages).acquire_owned();
        let message = message.await.expect("the semaphore is never closed");
        let bytes_permit = Arc::clone(&self.bytes).acquire_many_owned(bytes);
        let bytes_permit = bytes_permit.await.expect("the semaphore is never closed");
        self.sent.lock().push_back((message, bytes_permit));
    }

    fn release_oldest(&self) {
        self.sent.lock().pop_front();
    }

    fn is_empty(&self) -> bool {
        self.sent.lock().is_empty()
    }
}

fn bounded_requests(
    input: BoxStream<'static, AppendEntriesRequest<TypeConfig>>,
    window: Window,
    header: Option<peer::PeerHeader>,
    digests: Arc<Digests>,
) -> impl Stream<Item = peer::AppendRequest> + Send + 'static {
    stream::unfold((input, 0u64, header), move |(mut input, sequence, header)| {
        let window = window.clone();
        let digests = Arc::clone(&digests);
        async move {
            let Some(request) = input.next().await else {
                window.is_closed.store(true, Ordering::Release);
                return None;
            };
            let mut message = convert::append_to_message(request);
            message.sequence = sequence + 1;
            message.header = header;
            message.applied = digests.newest();
            window.acquire(message.entries.iter().map(plain_entry_bytes).sum()).await;
            Some((message, (input, sequence + 1, None)))
        }
    })
}
