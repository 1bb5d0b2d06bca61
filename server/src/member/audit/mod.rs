//! The audit log: one line of JSON for each change and login that a client sends to this member.
//!
//! Invariants: a slow disk never delays a call; lines that do not fit the queue are counted, and
//! the gap is noted in the log. A change is logged even if its client disconnects. Must not know:
//! paths.

pub(crate) mod actions;

use std::fmt::Display;
use std::io::{self, Write};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::{Value, json};

use super::Member;
use super::auth::Caller;
use super::tasks::{every, tick};
use crate::metrics::call_record::CallRecord;

const QUEUE_BYTES_MAX: usize = 16 << 20;
const WRITE_INTERVAL: Duration = Duration::from_millis(100);
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

type AuditFile = Arc<tokio::sync::Mutex<Box<dyn Write + Send>>>;

#[derive(Default)]
pub(crate) struct AuditLog {
    file: OnceLock<AuditFile>,
    queue: Mutex<Vec<u8>>,
    /// The number of lost lines, and how many of them the log has noted.
    pub(crate) lost: Arc<AtomicU64>,
    noted: AtomicU64,
}

impl Member {
    /// Writes the audit log to `file` until the member stops. Later calls do nothing.
    pub fn start_audit_log(self: &Arc<Self>, file: Box<dyn Write + Send>) {
        self.audit.file.get_or_init(|| Arc::new(file.into()));
        let member = Arc::clone(self);
        raft::tasks::spawn(async move {
            let (mut ticks, mut stopped) = (every(WRITE_INTERVAL), member.stopped());
            while tick(&mut ticks, &mut stopped).await {
                member.audit.flush().await;
            }
        });
    }
}

impl AuditLog {
    /// Starts a line, which is written when the entry is dropped. `action` runs only if the log is
    /// on and a client has called an audited method. Its line may omit the field `action`.
    pub(crate) fn begin<'a>(
        &'a self,
        caller: &'a Caller,
        action: impl FnOnce() -> Value,
    ) -> AuditEntry<'a> {
        let record = self.file.get().and(caller.record()).filter(|it| it.audit_action.is_some());
        record.inspect(|record| _ = record.claim_audit());
        let line = record.map(|record| (record, action())).filter(|(_, line)| line.is_object());
        AuditEntry { log: self, line }
    }

    /// Logs the denial of an audited method whose handler has not begun a line.
    pub(crate) fn log_denial(&self, caller: &Caller, error: &impl Display) {
        if caller.record().is_some_and(CallRecord::claim_audit) {
            self.begin(caller, || json!({})).set("result", error.to_string());
        }
    }

    /// Writes the queued lines.
    pub(crate) async fn flush(&self) {
        let Some(file) = self.file.get() else { return };
        let writing = async {
            let mut file = Arc::clone(file).lock_owned().await;
            let (mut lines, lost) =
                (std::mem::take(&mut *self.queue.lock()), Arc::clone(&self.lost));
            let count = lines.iter().filter(|byte| **byte == b'\n').count() as u64;
            if count == 0 {
                return;
            }
            let total = lost.load(Relaxed);
            if self.noted.swap(total, Relaxed) < total {
                lines.extend(format_line(json!({"action": "gap", "lost_lines_total": total})));
            }
            let write = move || -> io::Result<()> {
                file.write_all(&lines).inspect_err(|error| {
                    if lost.fetch_add(count, Relaxed) == 0 {
                        tracing::error!(%error, "cannot write the audit log");
                    }
                })
            };
            drop(tokio::task::spawn_blocking(write).await);
        };
        drop(tokio::time::timeout(FLUSH_TIMEOUT, writing).await);
    }
}

/// The line of a call that has not ended yet.
pub(crate) struct AuditEntry<'a> {
    log: &'a AuditLog,
    line: Option<(&'a CallRecord, Value)>,
}

impl AuditEntry<'_> {
    pub(crate) fn set(&mut self, field: &str, value: impl Into<Value>) {
        self.update(|line| line[field] = value.into());
    }

    pub(crate) fn update(&mut self, update: impl FnOnce(&mut Value)) {
        if let Some((_, line)) = &mut self.line {
            update(line);
        }
    }

    /// Drops the line, because a later step of the call writes another.
    pub(crate) fn discard(mut self) {
        self.line = None;
    }

    /// Records the result of the call, and returns it.
    pub(crate) fn end<T, E: Display>(mut self, result: Result<T, E>) -> Result<T, E> {
        match &result {
            Ok(_) => self.set("result", "ok"),
            Err(error) => self.set("result", actions::text(error.to_string().as_bytes())),
        }
        result
    }
}

impl Drop for AuditEntry<'_> {
    fn drop(&mut self) {
        let Some((record, Value::Object(mut line))) = self.line.take() else { return };
        line.entry("action").or_insert_with(|| record.audit_action.into());
        line.entry("result").or_insert_with(|| "unknown".into());
        line.insert("user".to_owned(), record.user_name().as_deref().into());
        line.insert("certificate".to_owned(), record.origin.certificate.as_deref().into());
        line.insert("address".to_owned(), record.remote().into());
        let (line, mut queue) = (format_line(line.into()), self.log.queue.lock());
        if queue.len() + line.len() > QUEUE_BYTES_MAX {
            self.log.lost.fetch_add(1, Relaxed);
        } else {
            queue.extend(line);
        }
    }
}

fn format_line(mut line: Value) -> Vec<u8> {
    let now = jiff::Timestamp::try_from(crate::clock::date()).unwrap_or_default();
    line["time"] = format!("{now:.6}").into();
    format!("{line}\n").into_bytes()
}
