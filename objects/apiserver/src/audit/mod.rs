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
    pub(crate) fn metrics(&self) -> String {
        let [written, lost] = self.lines.counts().read();
        let row = |name: &str, help: &str, count: u64| {
            let name = format!("apiserver_audit_{name}");
            format!("# HELP {name} {help}\n# TYPE {name} counter\n{name} {count}\n")
        };
        row("event_total", "Audit events written.", written)
            + &row("error_total", "Audit events that were lost.", lost)
    }
}
