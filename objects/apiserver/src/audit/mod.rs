//! The audit log: who asked for what, when, and how it was answered.
//!
//! `policy` says what is recorded, `record` follows one request, `writer` keeps the disk away from
//! requests. Must not know: who may do what; what a kind is.

mod annotations;
mod policy;
mod record;
mod subject;
mod writer;

use std::io::{self, Write};
use std::time::Duration;

pub use annotations::Annotations;
pub use policy::{AuditPolicy, AuditPolicyError};
pub(crate) use record::{AnswerFacts, AuditedBody, Record, RequestHead};
pub(crate) use subject::{AuditSubject, AuditedObject};
pub use writer::AuditMode;

use writer::AuditQueue;

use crate::metrics::{Family, MetricFamily};

/// How long a request waits for the disk at most.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// The log.
#[derive(Debug)]
pub struct AuditLog {
    policy: AuditPolicy,
    lines: AuditQueue,
}

impl AuditLog {
    /// Records to a file what a policy says.
    ///
    /// *Errors*: the system gives no thread.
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

    /// Its metrics, with kube-apiserver's names.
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
