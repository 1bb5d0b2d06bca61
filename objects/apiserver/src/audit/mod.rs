//! The audit log, which records the user, the time and the outcome of each request.
//!
//! `policy` selects the requests to record, `record` tracks one request, and `writer` moves disk
//! writes off the request path. Must not know: authorization rules; the structure of any kind.

mod policy;
mod record;
mod subject;
mod writer;

use std::io::{self, Write};
use std::time::Duration;

pub use api_base::audit::Annotations;
pub use policy::{AuditPolicy, AuditPolicyError};
pub(crate) use record::{AuditedBody, AuditedResponse, Record, RequestHead};
pub(crate) use subject::{AuditSubject, AuditedObject};
pub use writer::AuditMode;

use api_base::metrics::{Family, MetricFamily};

use writer::AuditQueue;

/// The maximum time that a request waits for its audit event to be written.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// The audit log: a policy and a queue of events to write.
#[derive(Debug)]
pub struct AuditLog {
    policy: AuditPolicy,
    lines: AuditQueue,
}

impl AuditLog {
    /// Starts an audit log that writes the events selected by `policy` to `file`.
    ///
    /// *Errors*: the writer thread cannot be started.
    pub fn start(
        policy: AuditPolicy,
        mode: AuditMode,
        file: Box<dyn Write + Send>,
    ) -> io::Result<Self> {
        Ok(AuditLog { policy, lines: AuditQueue::start(mode, WAIT_MAX, file)? })
    }

    /// Waits, for a limited time, until all queued events are written.
    pub(crate) async fn flush(&self) {
        self.lines.flush().await;
    }

    /// Returns the audit metrics, under the names that kube-apiserver uses.
    pub(crate) fn metrics(&self) -> [MetricFamily; 2] {
        let [written, lost] = self.lines.counts().read();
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
