//! Tracks one gRPC call from its start to its status: counters, span and the log of slow calls.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Frame, SizeHint};
use tonic::body::Body;

use crate::api::connection_info::ConnectionInfo;
use crate::clock::Stopwatch;
use crate::methods::CallType;
use crate::metrics::call_record::{CallRecord, GatewayClient};
use crate::metrics::calls::{CODES, CallCounts};
use crate::metrics::messages::MessageReader;
use crate::spans::CallSpan;

/// A call in progress. If it is dropped without a status code, it counts as canceled by the client.
#[derive(Debug)]
pub(crate) struct CallInProgress {
    counts: Arc<CallCounts>,
    since: Stopwatch,
    slow: Option<Duration>,
    span: Option<Box<CallSpan>>,
    /// The details for the slow-request log. `None` for a streaming call.
    record: Option<Arc<CallRecord>>,
    response: MessageReader,
    response_bytes: u64,
    done: bool,
}

impl CallInProgress {
    /// Starts counting a call. A unary call that takes longer than `slow` is logged. `span` ends
    /// when the call ends.
    pub(crate) fn start(
        counts: &Arc<CallCounts>,
        slow: Option<Duration>,
        span: Option<Box<CallSpan>>,
    ) -> Self {
        counts.started.fetch_add(1, Ordering::Relaxed);
        let slow = slow.filter(|_| counts.method.call_type == CallType::Unary);
        CallInProgress {
            counts: Arc::clone(counts),
            since: Stopwatch::start(),
            slow,
            span,
            record: None,
            response: MessageReader::default(),
            response_bytes: 0,
            done: false,
        }
    }

    /// Returns whether the call is unary, server-streaming or bidirectional.
    pub(crate) fn call_type(&self) -> CallType {
        self.counts.method.call_type
    }

    /// Counts the messages of the request. A unary request also gets a [`CallRecord`] as an
    /// extension.
    pub(crate) fn attach(&mut self, request: &mut http::Request<Body>) {
        if self.call_type() == CallType::Unary {
            let remote = match request.extensions().get::<ConnectionInfo>() {
                Some(info) => info.remote,
                None => request.extensions().get::<GatewayClient>().and_then(|client| client.0),
            };
            let record = self.record.insert(Arc::new(CallRecord::new(remote)));
            request.extensions_mut().insert(Arc::clone(record));
        }
        *request.body_mut() = Body::new(CountedBody {
            body: std::mem::take(request.body_mut()),
            reader: MessageReader::default(),
            counts: Arc::clone(&self.counts),
            record: self.record.clone(),
        });
    }

    /// Counts the messages in the next chunk of the response body.
    pub(crate) fn count_sent(&mut self, data: &[u8]) {
        self.response_bytes += self.response.count(data, &self.counts.sent);
    }

    /// Records the status sent to the client, from headers or trailers.
    pub(crate) fn record_status(&mut self, headers: &http::HeaderMap) {
        if let Some(span) = &mut self.span {
            span.record_status(headers);
        }
    }

    /// Records that the call ended with this gRPC code.
    pub(crate) fn end(mut self, code: usize) {
        self.finish(code);
    }

    fn finish(&mut self, code: usize) {
        self.done = true;
        if let Some(span) = self.span.take() {
            span.end(code);
        }
        let took = self.since.elapsed();
        self.counts.finish(code, took);
        if self.slow.is_some_and(|slow| took > slow) {
            self.log_slow(code, took);
        }
    }

    /// Logs a slow call. Compat: the message and keys are etcd's; `user` and `code` are additions.
    #[cold]
    fn log_slow(&self, code: usize, took: Duration) {
        let (method, record) = (self.counts.method, self.record.clone().unwrap_or_default());
        tracing::warn!(
            "time spent" = ?took,
            remote = record.remote(),
            user = record.user(),
            "response type" = format!("/{}/{}", method.service.name(), method.name),
            "request size" = record.request_bytes.load(Ordering::Relaxed),
            "response count" = record.response_count(),
            "response size" = self.response_bytes,
            "request content" = record.content(),
            code = CODES[code.min(CODES.len() - 1)],
            "request stats"
        );
    }
}

impl Drop for CallInProgress {
    fn drop(&mut self) {
        const CANCELED: usize = 1;
        if !self.done {
            self.finish(CANCELED);
        }
    }
}

/// A request body wrapper that counts the gRPC messages in it.
struct CountedBody {
    body: Body,
    reader: MessageReader,
    counts: Arc<CallCounts>,
    record: Option<Arc<CallRecord>>,
}

impl http_body::Body for CountedBody {
    type Data = Bytes;
    type Error = tonic::Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let this = self.get_mut();
        let frame = std::task::ready!(Pin::new(&mut this.body).poll_frame(context));
        if let Some(data) = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref()) {
            let bytes = this.reader.count(data, &this.counts.received);
            if let Some(record) = &this.record {
                record.request_bytes.fetch_add(bytes, Ordering::Relaxed);
            }
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
