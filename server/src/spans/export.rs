//! Exports spans in batches, and logs when exporting starts to fail and when it recovers. Must not
//! know: which calls are traced.

use std::time::Duration;

use http::uri::PathAndQuery;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use tonic::transport::{Channel, Endpoint};
use tonic_prost::ProstCodec;

use super::call::{CallRecord, string_attribute};
use super::wire::{ExportRequest, ExportResponse, Resource, ResourceSpans, Scope, ScopeSpans};
use super::{SCOPE, SHUTDOWN_TIMEOUT, wire};
use crate::config::SpanSettings;
use crate::log_text::root_cause;
use crate::version::ENGRAM_VERSION;

/// The maximum number of spans in one export request. *Source*: OpenTelemetry's default.
const BATCH_MAX: usize = 512;
/// How long a span waits for more spans to fill its batch.
const BATCH_DELAY: Duration = Duration::from_secs(1);
/// The timeout for sending one batch of spans. *Source*: OpenTelemetry's default.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);

/// The reason why spans cannot be exported.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ExportError {
    #[error("--distributed-tracing-address {address:?}: {error}")]
    InvalidAddress { address: String, error: tonic::transport::Error },
    #[error("{}", root_cause(.0))]
    Connect(tonic::transport::Error),
    #[error("no response within {0:?}")]
    TimedOut(Duration),
    #[error("{}", .0.message())]
    Rejected(tonic::Status),
}

/// The state of the single task that exports spans.
pub(super) struct Export {
    channel: Channel,
    address: String,
    resource: Resource,
    queue: mpsc::Receiver<Box<CallRecord>>,
    stop: watch::Receiver<bool>,
    is_failing: bool,
}

impl Export {
    /// Creates the exporter. Must be called on a tokio runtime. *Errors*: the collector's address
    /// is invalid.
    pub(super) fn new(
        settings: &SpanSettings,
        queue: mpsc::Receiver<Box<CallRecord>>,
        stop: watch::Receiver<bool>,
    ) -> Result<Self, ExportError> {
        let address = settings.address.clone();
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .map_err(|error| ExportError::InvalidAddress { address: address.clone(), error })?;
        let channel = endpoint.connect_timeout(EXPORT_TIMEOUT).connect_lazy();
        let mut attributes = vec![string_attribute("service.name", settings.service_name.clone())];
        attributes.extend(
            settings.instance_id.clone().map(|id| string_attribute("service.instance.id", id)),
        );
        let resource = Resource { attributes };
        Ok(Export { channel, address, resource, queue, stop, is_failing: false })
    }

    /// Exports spans until the member stops, then flushes the spans that are still queued.
    pub(super) async fn run(mut self) {
        let mut batch = Vec::new();
        while let Some(first) = self.next().await {
            batch.push(*first);
            let full = sleep(BATCH_DELAY);
            tokio::pin!(full);
            while batch.len() < BATCH_MAX {
                tokio::select! {
                    () = &mut full => break,
                    next = self.next() => match next {
                        Some(next) => batch.push(*next),
                        None => break,
                    },
                }
            }
            self.send(&mut batch, EXPORT_TIMEOUT).await;
        }
        while let Ok(last) = self.queue.try_recv() {
            batch.push(*last);
        }
        if !batch.is_empty() {
            self.send(&mut batch, SHUTDOWN_TIMEOUT).await;
        }
    }

    /// Waits for the next span. *Shape*: `None` when the member stops.
    async fn next(&mut self) -> Option<Box<CallRecord>> {
        tokio::select! {
            next = self.queue.recv() => next,
            _ = self.stop.wait_for(|stop| *stop) => None,
        }
    }

    async fn send(&mut self, batch: &mut Vec<CallRecord>, limit: Duration) {
        let count = batch.len();
        let spans = batch.drain(..).map(|done| done.into_wire()).collect();
        let sent = timeout(limit, self.export(spans)).await;
        let sent = sent.unwrap_or_else(|_| Err(ExportError::TimedOut(limit)));
        let (address, failed_before) = (&self.address, self.is_failing);
        self.is_failing = sent.is_err();
        match sent {
            Err(error) if !failed_before => tracing::warn!(
                address,
                spans = count,
                %error,
                "spans cannot be sent to the collector; they are dropped until it accepts them"
            ),
            Ok(()) if failed_before => {
                tracing::info!(address, spans = count, "spans are sent to the collector again");
            }
            _ => {}
        }
    }

    async fn export(&self, spans: Vec<wire::Span>) -> Result<(), ExportError> {
        let scope = Scope { name: SCOPE.to_owned(), version: ENGRAM_VERSION.to_owned() };
        let scope_spans = vec![ScopeSpans { scope: Some(scope), spans }];
        let resource = Some(self.resource.clone());
        let request =
            ExportRequest { resource_spans: vec![ResourceSpans { resource, scope_spans }] };
        let mut grpc = tonic::client::Grpc::new(self.channel.clone());
        grpc.ready().await.map_err(ExportError::Connect)?;
        let codec = ProstCodec::<ExportRequest, ExportResponse>::default();
        let path = PathAndQuery::from_static(wire::EXPORT);
        let response = grpc.unary(tonic::Request::new(request), path, codec).await;
        response.map(drop).map_err(ExportError::Rejected)
    }
}
