//! The audit log, which records the user, the time and the outcome of each request.
//!
//! `policy` selects the requests to record, `record` tracks one request, and `writer` moves disk
//! writes off the request path. `webhook` sends the same events to a server.
//!
//! Must not know: authorization rules; the structure of any kind.

mod parent;
mod policy;
mod record;
mod subject;
mod webhook;
mod writer;

use std::io::{self, Write};
use std::time::Duration;

pub use api_base::audit::Annotations;
pub(crate) use parent::ParentRequest;
pub use policy::{AuditPolicy, AuditPolicyError};
pub(crate) use record::{AuditedBody, AuditedResponse, Record, RequestHead};
pub(crate) use subject::{AuditSubject, AuditedObject};
pub use webhook::AuditWebhook;
pub use writer::AuditMode;

use api_base::metrics::{Family, MetricFamily};
use futures::future::join_all;

use writer::AuditQueue;

/// The maximum time that a request waits for its audit event to be written.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// The audit log: a policy, and a queue of events for each backend.
#[derive(Debug)]
pub struct AuditLog {
    policy: AuditPolicy,
    queues: Vec<AuditQueue>,
}

impl AuditLog {
    /// Starts an audit log that passes the events that `policy` selects to a file and a webhook.
    ///
    /// *Errors*: a thread cannot be started.
    pub fn start(
        policy: AuditPolicy,
        file: Option<(AuditMode, Box<dyn Write + Send>)>,
        webhook: Option<AuditWebhook>,
    ) -> io::Result<Self> {
        let file = file.map(|(mode, file)| AuditQueue::start(mode, WAIT_MAX, file));
        let queues = file.into_iter().chain(webhook.map(|webhook| webhook.start(WAIT_MAX)));
        Ok(AuditLog { policy, queues: queues.collect::<io::Result<_>>()? })
    }

    /// Passes a line to each backend. Returns false if a backend in the mode `BlockingStrict` did
    /// not record it.
    async fn put(&self, line: Vec<u8>) -> bool {
        let lines = std::iter::repeat_n(line, self.queues.len());
        let puts = self.queues.iter().zip(lines).map(|(queue, line)| async move {
            queue.put(line).await || queue.mode() != AuditMode::BlockingStrict
        });
        !join_all(puts).await.contains(&false)
    }

    /// Passes a line to each backend, without waiting.
    fn try_put(&self, line: Vec<u8>) {
        for (queue, line) in self.queues.iter().zip(std::iter::repeat_n(line, self.queues.len())) {
            queue.try_put(line);
        }
    }

    /// Waits, for a limited time, until all queued events are written.
    pub(crate) async fn flush(&self) {
        join_all(self.queues.iter().map(AuditQueue::flush)).await;
    }

    /// Returns the audit metrics, under the names that kube-apiserver uses.
    pub(crate) fn metrics(&self) -> [MetricFamily; 2] {
        let counts = || self.queues.iter().map(|queue| queue.counts().read());
        let written = counts().map(|[written, _]| written).max().unwrap_or_default();
        let lost: u64 = counts().map(|[_, lost]| lost).sum();
        let counter = |name, help, count| {
            let family = Family::counter(name, help, []);
            family.series([]).inc_by(count);
            family.collect()
        };
        [
            counter("apiserver_audit_event_total", "Audit events written.", written),
            counter("apiserver_audit_error_total", "Audit events that were lost.", lost),
        ]
    }
}
