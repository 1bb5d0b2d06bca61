//! Tracks one gRPC call from its start to its status: counters, load, limits, span and the log of
//! slow calls.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Frame, SizeHint};
use proto::status::EtcdError;
use tonic::body::Body;
use usage::{Usage, UsageTracker, WatchMeter};

use super::throttle::Throttle;
use crate::api::connection_info::origin_of;
use crate::clock::Stopwatch;
use crate::member::Member;
use crate::methods::{CallType, Service};
use crate::metrics::call_record::CallRecord;
use crate::metrics::calls::{CODES, CallCounts};
use crate::metrics::messages::MessageReader;
use crate::spans::CallSpan;

/// A call in progress. If it is dropped without a status code, it counts as canceled by the client.
pub(crate) struct CallInProgress {
    counts: Arc<CallCounts>,
    since: Stopwatch,
    slow: Option<Duration>,
    span: Option<Box<CallSpan>>,
    record: Arc<CallRecord>,
    usage: Arc<UsageTracker>,
    /// The meter of a watch stream, from its first response on.
    watch: Option<WatchMeter>,
    pub(super) throttle: Option<Box<Throttle>>,
    response: MessageReader,
    response_bytes: u64,
    done: bool,
}

impl CallInProgress {
    /// Starts counting a call, and adds its [`CallRecord`] to the request. `span` ends when the
    /// call ends.
    pub(crate) fn start(
        member: &Member,
        counts: &Arc<CallCounts>,
        request: &mut http::Request<Body>,
        span: Option<Box<CallSpan>>,
    ) -> Self {
        counts.started.fetch_add(1, Ordering::Relaxed);
        let slow = member.config().slow_call.filter(|_| counts.method.call_type == CallType::Unary);
        let record =
            Arc::new(CallRecord::new(origin_of(request.extensions()), counts.method.effect));
        request.extensions_mut().insert(Arc::clone(&record));
        *request.body_mut() = Body::new(CountedBody {
            body: std::mem::take(request.body_mut()),
            reader: MessageReader::default(),
            counts: Arc::clone(counts),
            record: Arc::clone(&record),
        });
        CallInProgress {
            counts: Arc::clone(counts),
            since: Stopwatch::start(),
            slow,
            span,
            record,
            usage: Arc::clone(&member.reporting.usage),
            watch: None,
            throttle: None,
            response: MessageReader::default(),
            response_bytes: 0,
            done: false,
        }
    }

    /// Returns whether the call is unary, server-streaming or bidirectional.
    pub(crate) fn call_type(&self) -> CallType {
        self.counts.method.call_type
    }

    /// Returns whether the limits on the client let the call proceed now.
    pub(crate) fn poll_limits(&mut self, context: &mut Context<'_>) -> Poll<Result<(), EtcdError>> {
        self.throttle.as_mut().map_or(Poll::Ready(Ok(())), |throttle| throttle.poll(context))
    }

    /// Counts the messages in the next chunk of the response body.
    pub(crate) fn count_sent(&mut self, data: &[u8]) {
        self.response_bytes += self.response.count(data, &self.counts.sent).1;
        if self.call_type() == CallType::Unary {
            return;
        }
        let mut usage = self.take_requests();
        if self.counts.method.service == Service::Watch {
            let start = || self.record.with_names(|names| WatchMeter::new(&self.usage, names));
            self.watch.get_or_insert_with(start).record_sent(data.len() as u64);
        } else {
            usage.sent_bytes = data.len() as u64;
        }
        if usage != Usage::default() {
            self.record.with_names(|names| self.usage.record(names, usage));
        }
        if let Some(throttle) = &mut self.throttle {
            throttle.count_sent(usage.received_bytes + data.len() as u64);
        }
    }

    /// Records that the response body has nothing to send at the moment.
    pub(crate) fn record_idle(&self) {
        self.watch.iter().for_each(WatchMeter::record_caught_up);
    }

    /// Returns the requests that have not been added to the load yet.
    fn take_requests(&self) -> Usage {
        let take = |count: &AtomicU64| count.swap(0, Ordering::Relaxed);
        let (calls, received_bytes) =
            (take(&self.record.requests), take(&self.record.request_bytes));
        Usage { calls, received_bytes, ..Usage::default() }
    }

    /// Adds a call that has ended to the load tables.
    fn record_load(&mut self, took: Duration) {
        let (method, record, mut usage) = (self.counts.method, &self.record, self.take_requests());
        if method.call_type != CallType::Unary {
            return record.with_names(|names| self.usage.record(names, usage));
        }
        (usage.calls, usage.sent_bytes) = (1, self.response_bytes);
        // These calls wait for other clients or members, which is no load.
        if !matches!(method.name, "Lock" | "Campaign" | "Overview" | "Load") {
            usage.time_us = took.as_micros() as u64;
        }
        let describe = || {
            let client = format!("{} {}", record.user(), record.remote());
            (client.trim().to_owned(), format!("{} {}", method.name, record.content()))
        };
        record.with_names(|names| self.usage.record_call(names, usage, describe));
        if let Some(throttle) = self.throttle.take() {
            throttle.settle(usage.received_bytes + usage.sent_bytes);
        }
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
        // A call that has only waited for its rate limit is not slow.
        let served =
            self.throttle.as_ref().map_or(took, |throttle| throttle.time_since_admission());
        if self.slow.is_some_and(|slow| served > slow) {
            self.log_slow(code, took);
        }
        self.record_load(served);
    }

    /// Logs a slow call. Compat: the message and keys are etcd's; `user` and `code` are additions.
    #[cold]
    fn log_slow(&self, code: usize, took: Duration) {
        let (method, record) = (self.counts.method, &self.record);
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

/// A request body wrapper that counts the gRPC messages in it. Compat: a unary call ignores all
/// that follows its first message, which tonic would reject.
struct CountedBody {
    body: Body,
    reader: MessageReader,
    counts: Arc<CallCounts>,
    record: Arc<CallRecord>,
}

impl http_body::Body for CountedBody {
    type Data = Bytes;
    type Error = tonic::Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let this = self.get_mut();
        let mut frame = std::task::ready!(Pin::new(&mut this.body).poll_frame(context));
        if let Some(data) = frame.as_mut().and_then(|frame| frame.as_mut().ok()?.data_mut()) {
            let mut ignored = 0;
            if this.counts.method.call_type == CallType::Unary {
                ignored = data.len() - this.reader.bytes_of_first_message(data);
                data.truncate(data.len() - ignored);
            }
            let (messages, bytes) = this.reader.count(data, &this.counts.received);
            // The limits on a client cover all that it sends.
            this.record.request_bytes.fetch_add(bytes + ignored as u64, Ordering::Relaxed);
            this.record.requests.fetch_add(messages, Ordering::Relaxed);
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
