//! Sends audit events to a webhook, in batches.
//!
//! Invariants: one request is in progress at a time, so events arrive in order. An event keeps its
//! share of the queue until it is delivered or counted as lost.

use std::io;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::writer::{AuditLine, AuditMode, AuditQueue, QueuedLines};
use crate::configuration::ConfigurationError;
use crate::webhook::WebhookClient;

/// The size at which a batch takes no more events.
const BATCH_BYTES_MAX: usize = 4 << 20;
/// The longest time that an event waits for its batch to fill, whatever is configured.
const BATCH_WAIT_MAX: Duration = Duration::from_secs(3600);

/// A webhook that receives audit events.
#[derive(Debug)]
pub struct AuditWebhook {
    client: WebhookClient,
    /// Whether requests wait until their events are delivered.
    pub mode: AuditMode,
    /// The maximum number of events in one request.
    pub batch_events_max: usize,
    /// How long an event waits for its batch to fill, in the mode `Batch`.
    pub batch_wait: Duration,
    /// The pause before the first retry of a request.
    pub backoff: Duration,
}

impl AuditWebhook {
    /// Reads the kubeconfig of a webhook, and sets kube-apiserver's defaults.
    ///
    /// *Errors*: the kubeconfig is invalid.
    pub fn open(kubeconfig: &Path) -> Result<Self, ConfigurationError> {
        Ok(Self {
            client: WebhookClient::open(kubeconfig, WebhookClient::TIMEOUT_MAX)?,
            mode: AuditMode::Batch,
            batch_events_max: 400,
            batch_wait: Duration::from_secs(30),
            backoff: Duration::from_secs(10),
        })
    }

    /// Starts the thread that sends the events. It ends when the queue is dropped.
    pub(super) fn start(self, wait_max: Duration) -> io::Result<AuditQueue> {
        let (queue, lines) = AuditQueue::new(self.mode, wait_max);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let thread = std::thread::Builder::new().name("audit-webhook".to_owned());
        thread.spawn(move || runtime.block_on(self.send_all(lines)))?;
        Ok(queue)
    }

    async fn send_all(&self, mut lines: QueuedLines) {
        while let Some(first) = lines.receiver.recv().await {
            let batch = self.fill_batch(first, &mut lines).await;
            let sent = self.client.post(event_list(&batch), self.backoff, |_| true).await;
            if let Err(error) = &sent {
                tracing::warn!(%error, events = batch.len(), "cannot send audit events");
            }
            batch.into_iter().for_each(|line| line.finish(sent.is_ok(), &lines.counts));
        }
    }

    async fn fill_batch(&self, first: AuditLine, lines: &mut QueuedLines) -> Vec<AuditLine> {
        let wait = if self.mode == AuditMode::Batch { self.batch_wait } else { Duration::ZERO };
        let deadline = Instant::now() + wait.min(BATCH_WAIT_MAX);
        let (mut bytes, mut batch) = (first.bytes.len(), vec![first]);
        while batch.len() < self.batch_events_max && bytes < BATCH_BYTES_MAX {
            let line = tokio::select! {
                biased;
                Some(line) = lines.receiver.recv() => line,
                () = std::future::ready(()), if wait.is_zero() => break,
                () = lines.flushing.cancelled() => break,
                () = tokio::time::sleep_until(deadline) => break,
            };
            bytes += line.bytes.len();
            batch.push(line);
        }
        batch
    }
}

fn event_list(batch: &[AuditLine]) -> Bytes {
    let head = br#"{"kind":"EventList","apiVersion":"audit.k8s.io/v1","metadata":{},"items":["#;
    let events: Vec<&[u8]> = batch.iter().map(|line| line.bytes.trim_ascii_end()).collect();
    [head, &events.join(&b',')[..], b"]}"].concat().into()
}
