//! Reports client calls to an OpenTelemetry collector: `--enable-distributed-tracing`.
//!
//! Invariants: tracing never blocks a call: its span goes into a bounded queue, or is dropped if
//! the queue is full. One task sends the queued spans in batches, with a timeout. An unreachable
//! collector only delays that task and fills the queue, and is logged once. Compat: a span matches
//! the one that otelgrpc creates in etcd: name, attributes, status, parent and sampling decision.
//! The protobuf messages are defined by hand (`wire`), because OpenTelemetry's crates would add six
//! dependencies for a single message. Must not know: what a call does.

mod call;
mod export;
mod parent;
mod wire;

use std::net::SocketAddr;
use std::time::Duration;

use http::Request;
use parking_lot::Mutex;
use rand::RngExt as _;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use call::CallRecord;
pub(crate) use call::CallSpan;
use export::{Export, ExportError};
use parent::Parent;

use crate::clock::{Stopwatch, since_1970};
use crate::config::{SAMPLES_OF, SpanSettings};

/// The maximum number of spans that wait for export. Further spans are dropped. *Source*:
/// OpenTelemetry's default.
const QUEUED_MAX: usize = 2048;
/// How long a stopping member waits for the last spans to be sent.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(500);
/// The instrumentation scope. Compat: it is the same as etcd's, so that existing queries find
/// Engram's spans.
const SCOPE: &str = "go.opentelemetry.io/contrib/instrumentation/google.golang.org/grpc/otelgrpc";

/// Samples calls and exports their spans to the collector.
#[derive(Debug)]
pub(crate) struct Spans {
    queue: mpsc::Sender<Box<CallRecord>>,
    stop: watch::Sender<bool>,
    sending: Mutex<Option<JoinHandle<()>>>,
    /// The sampling rate per million calls, for calls without a sampling decision from the caller.
    samples: u32,
}

impl Spans {
    /// Starts the exporter. Must be called on a tokio runtime, which then runs the export task.
    ///
    /// *Errors*: the address is invalid. An unreachable collector is not an error.
    pub(crate) fn open(settings: &SpanSettings) -> Result<Self, ExportError> {
        let (queue, queued) = mpsc::channel(QUEUED_MAX);
        let (stop, stopped) = watch::channel(false);
        let export = Export::new(settings, queued, stopped)?;
        tracing::info!(
            address = settings.address,
            "service-name" = settings.service_name,
            "service-instance-id" = settings.instance_id,
            "sampling-rate" = settings.samples,
            "distributed tracing setup enabled"
        );
        let sending = Mutex::new(Some(tokio::spawn(export.run())));
        Ok(Spans { queue, stop, sending, samples: settings.samples })
    }

    /// Starts the span of a call, if it is sampled. `local` is the address at which the call
    /// arrived. Compat: the caller's sampling decision overrides the member's.
    pub(crate) fn start<B>(
        &self,
        request: &Request<B>,
        local: Option<SocketAddr>,
    ) -> Option<Box<CallSpan>> {
        let parent = Parent::read(request.headers());
        let is_sampled =
            parent.as_ref().map_or_else(|| self.should_sample(), |parent| parent.is_sampled);
        if !is_sampled {
            return None;
        }
        let mut random = crate::random::secure_rng();
        let trace_id = parent.as_ref().map_or_else(|| random.random(), |parent| parent.trace_id);
        let done = CallRecord {
            method: request.uri().path().trim_start_matches('/').to_owned(),
            trace_id,
            span_id: random.random(),
            parent_id: parent.as_ref().map(|parent| parent.span_id),
            trace_state: parent.map(|parent| parent.state).unwrap_or_default(),
            local,
            began_since_1970: since_1970(),
            took: Duration::ZERO,
            code: 0,
            message: String::new(),
        };
        Some(Box::new(CallSpan {
            record: done,
            since: Stopwatch::start(),
            queue: self.queue.clone(),
        }))
    }

    fn should_sample(&self) -> bool {
        match self.samples {
            0 => false,
            SAMPLES_OF => true,
            samples => crate::random::secure_rng().random_range(0..SAMPLES_OF) < samples,
        }
    }

    /// Stops the exporter, and waits briefly for the queued spans to be sent.
    pub(crate) async fn close(&self) {
        self.stop.send_replace(true);
        let sending = self.sending.lock().take();
        if let Some(sending) = sending
            && tokio::time::timeout(SHUTDOWN_TIMEOUT, sending).await.is_err()
        {
            tracing::debug!("the last spans were not sent");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(samples: u32) -> SpanSettings {
        let address = "127.0.0.1:1".to_owned();
        SpanSettings { address, service_name: "etcd".to_owned(), instance_id: None, samples }
    }

    fn count_sampled(spans: &Spans, calls: usize) -> usize {
        (0..calls).filter(|_| spans.start(&Request::new(()), None).is_some()).count()
    }

    #[tokio::test]
    async fn calls_are_sampled_at_the_configured_rate() {
        let spans = |samples| Spans::open(&settings(samples)).expect("a valid address");
        assert_eq!(count_sampled(&spans(0), 100), 0);
        assert_eq!(count_sampled(&spans(SAMPLES_OF), 100), 100);
        let some = count_sampled(&spans(SAMPLES_OF / 4), 4000);
        assert!((700..1300).contains(&some), "a quarter of 4000, not {some}");
    }

    #[tokio::test]
    async fn spans_are_dropped_without_blocking_when_the_queue_is_full() {
        let (queue, mut queued) = mpsc::channel(2);
        let spans = Spans {
            queue,
            stop: watch::Sender::new(false),
            sending: Mutex::new(None),
            samples: SAMPLES_OF,
        };
        for _ in 0..10 {
            spans.start(&Request::new(()), None).expect("sampled").end(0);
        }
        drop(spans);
        let mut kept = 0;
        while queued.recv().await.is_some() {
            kept += 1;
        }
        assert_eq!(kept, 2);
    }
}
