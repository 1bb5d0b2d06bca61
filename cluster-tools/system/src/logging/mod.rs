//! The process log: one JSON object per line with etcd's keys, or human-readable lines.
//!
//! Compat: the keys, their order, the timestamps and the sampling follow etcd's logger. Each
//! second, the first 100 occurrences of a message are written, and after that every 100th.
//!
//! Invariants: the message and every field are masked by [`mask_value`]. Each output has a queue,
//! so that a blocked output stops no request.

pub mod file;
mod queue;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::collections::HashMap;
use std::fmt;
use std::io;
use std::panic::PanicHookInfo;
use std::path::Path;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use serde_json::Value;
use server::config::{LogFormat, LogRotation, mask_urls, mask_value};
use tracing::callsite::Identifier;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime as _, SystemTime};
use tracing_subscriber::fmt::writer::{BoxMakeWriter, MakeWriterExt as _};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

use self::file::LogFile;
use self::queue::OutputQueue;

/// How long a flush waits for outputs that are slow, but accept lines.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// Initializes logging for this process. Must be called only once.
///
/// *Errors*: a log file cannot be opened.
pub fn start(level: &str, format: LogFormat, outputs: &[String]) -> Result<()> {
    start_rotated(level, format, outputs, None)
}

/// Initializes logging like [`start`], with rotation of the log file.
pub fn start_rotated(
    level: &str,
    format: LogFormat,
    outputs: &[String],
    rotation: Option<LogRotation>,
) -> Result<()> {
    // openraft logs each step at `info` and warns at each attempt to reach a dead peer, which the
    // `raft` crate already logs once a minute. `openraft::raft` logs each cancelled caller as an
    // error. Engram's handshake code already logs the failures that rustls warns about.
    let openraft = match level {
        "debug" => "openraft=info",
        _ => "openraft=error,openraft::raft=off",
    };
    let filter = format!("{level},{openraft},h2=warn,hyper=warn,tower=warn,rustls=error");
    let lines = LineFormatter { format, counts: Mutex::default() };
    let writer = start_queues()?.open_log(outputs, rotation)?;
    std::panic::set_hook(Box::new(report_panic));
    tracing_subscriber::fmt()
        .with_env_filter(EnvFilter::new(filter))
        .with_ansi(false)
        // The subscriber would write its own errors to standard error, past the queue.
        .log_internal_errors(false)
        .with_writer(writer)
        .event_format(lines)
        .init();
    Ok(())
}

/// Opens the store's audit log. It is rotated at 100 MiB, and ten compressed files are kept.
pub fn open_audit_log(path: &std::path::Path) -> Result<Box<dyn std::io::Write + Send>> {
    if matches!(path.to_str(), Some("-" | "stdout")) {
        return Ok(Box::new(io::stdout()));
    }
    let rotation = LogRotation {
        bytes_max: 100 << 20,
        age_days_max: 0,
        files_max: 10,
        local_time: false,
        compress: true,
    };
    // A link, a pipe or a device cannot be rotated.
    let is_file = path.symlink_metadata().map_or(true, |metadata| metadata.is_file());
    let file = file::LogFile::open(path, is_file.then_some(rotation));
    Ok(Box::new(
        file.with_context(|| format!("cannot open {} (--audit-log-path)", path.display()))?,
    ))
}

/// Starts the queues of standard error and standard output, unless they run already.
pub fn start_queues() -> Result<&'static Outputs> {
    if let Some(outputs) = OUTPUTS.get() {
        return Ok(outputs);
    }
    let stderr = OutputQueue::start(io::stderr())?;
    let stdout = OutputQueue::start(io::stdout())?;
    Ok(OUTPUTS.get_or_init(|| Outputs { stderr, stdout, log: OnceLock::new() }))
}

/// Queues a text for standard error. Returns false if the queues have not started.
pub(crate) fn queue_error(text: &str) -> bool {
    OUTPUTS.get().map(|outputs| outputs.stderr.push(text.as_bytes())).is_some()
}

/// Queues a text for standard output. Returns false if the queues have not started.
pub(crate) fn queue_output(text: &str) -> bool {
    OUTPUTS.get().map(|outputs| outputs.stdout.push(text.as_bytes())).is_some()
}

/// Waits until all outputs that are not blocked have their lines. Call this before the process
/// ends.
pub fn flush() {
    let Some(outputs) = OUTPUTS.get() else { return };
    let deadline = Instant::now() + FLUSH_TIMEOUT;
    for queue in outputs.log.get().into_iter().flatten().chain([&outputs.stderr, &outputs.stdout]) {
        queue.drain(deadline);
    }
}

static OUTPUTS: OnceLock<Outputs> = OnceLock::new();

/// The queues of a process that serves requests, and therefore never writes to standard error or
/// standard output directly.
pub struct Outputs {
    stderr: Arc<OutputQueue>,
    stdout: Arc<OutputQueue>,
    /// The queues that get each log line, which may include the two above.
    log: OnceLock<Vec<Arc<OutputQueue>>>,
}

impl Outputs {
    fn open_log(&self, names: &[String], rotation: Option<LogRotation>) -> Result<BoxMakeWriter> {
        let mut log = Vec::new();
        for name in names {
            log.push(match name.as_str() {
                "default" | "stderr" | "systemd/journal" => Arc::clone(&self.stderr),
                "stdout" => Arc::clone(&self.stdout),
                path => {
                    let file = LogFile::open(Path::new(path), rotation);
                    let file = file.with_context(|| format!("cannot open the log file {path}"))?;
                    OutputQueue::start(file)?
                }
            });
        }
        let writers =
            self.log.get_or_init(|| log).iter().map(|queue| BoxMakeWriter::new(Arc::clone(queue)));
        let all = writers.reduce(|before, next| BoxMakeWriter::new(before.and(next)));
        Ok(all.unwrap_or_else(|| BoxMakeWriter::new(Arc::clone(&self.stderr))))
    }
}

/// Reports a panic through the queue. Rust's own report would block on a blocked standard error,
/// and the thread would keep its locks instead of unwinding.
fn report_panic(panic: &PanicHookInfo<'_>) {
    let thread = std::thread::current();
    let mut text = format!("thread '{}' {panic}\n", thread.name().unwrap_or("<unnamed>"));
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        text += &format!("stack backtrace:\n{backtrace}");
    }
    queue_error(&mask_urls(&text));
    // The panic may end the process.
    flush();
}

/// Formats a log event as `{"level":"info","ts":"…","caller":"…","msg":"…", fields}`, or as the
/// same values separated by tabs.
struct LineFormatter {
    format: LogFormat,
    counts: Mutex<HashMap<Identifier, MessageCount>>,
}

/// The number of times that one message was logged in the current second.
#[derive(Default)]
struct MessageCount {
    second: u64,
    times: u64,
}

/// The number of occurrences of a message that are logged each second before sampling starts.
/// *Source*: etcd's logger.
const SAMPLING_INITIAL: u64 = 100;
const SAMPLING_THEREAFTER: u64 = 100;

impl LineFormatter {
    /// Counts an occurrence of a message, and returns whether sampling drops it.
    fn is_sampled_out(&self, metadata: &Metadata<'_>) -> bool {
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        let second = now.map_or(0, |now| now.as_secs());
        let Ok(mut counts) = self.counts.lock() else { return false };
        let counts = counts.entry(metadata.callsite()).or_default();
        if counts.second != second {
            *counts = MessageCount { second, times: 0 };
        }
        counts.times += 1;
        counts.times > SAMPLING_INITIAL
            && !(counts.times - SAMPLING_INITIAL).is_multiple_of(SAMPLING_THEREAFTER)
    }
}

impl<S, N> FormatEvent<S, N> for LineFormatter
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        _: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let metadata = event.metadata();
        if self.is_sampled_out(metadata) {
            return Ok(());
        }
        let mut line = LogLine { message: String::new(), fields: Vec::new() };
        event.record(&mut line);
        for (name, value) in &mut line.fields {
            mask_field(name, value);
        }
        let head = [
            ("level", level(*metadata.level()).to_owned()),
            ("ts", now()?),
            ("caller", caller(metadata)),
            ("msg", mask_value("msg", &line.message)),
        ];
        match self.format {
            LogFormat::Json => {
                let head = head.map(|(key, text)| (key.to_owned(), Value::String(text)));
                let all = head.into_iter().chain(line.fields);
                let all = all.map(|(key, value)| format!("{}:{value}", Value::from(key)));
                writeln!(writer, "{{{}}}", all.collect::<Vec<_>>().join(","))
            }
            LogFormat::Console => {
                let [(_, level), (_, ts), (_, caller), (_, message)] = head;
                write!(writer, "{ts}\t{level}\t{caller}\t{message}")?;
                if !line.fields.is_empty() {
                    write!(writer, "\t{}", spaced_fields(&line.fields))?;
                }
                writeln!(writer)
            }
        }
    }
}

fn mask_field(name: &str, value: &mut Value) {
    match value {
        Value::String(text) => *text = mask_value(name, text),
        Value::Array(items) => items.iter_mut().for_each(|item| mask_field(name, item)),
        Value::Object(fields) => fields.iter_mut().for_each(|(name, it)| mask_field(name, it)),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

fn now() -> Result<String, fmt::Error> {
    let mut time = String::new();
    SystemTime.format_time(&mut Writer::new(&mut time))?;
    Ok(time)
}

fn level(level: Level) -> &'static str {
    match level {
        Level::ERROR => "error",
        Level::WARN => "warn",
        Level::INFO => "info",
        Level::DEBUG | Level::TRACE => "debug",
    }
}

/// Returns the call site as its last directory, file and line, as zap's short caller format does.
fn caller(metadata: &Metadata<'_>) -> String {
    let (Some(file), Some(line)) = (metadata.file(), metadata.line()) else {
        return metadata.target().to_owned();
    };
    let start = file.rmatch_indices('/').nth(1).map_or(0, |(at, _)| at + 1);
    format!("{}:{line}", &file[start..])
}

/// Formats the fields as JSON with a space after each comma and colon, as zap's console encoder
/// does.
fn spaced_fields(fields: &[(String, Value)]) -> String {
    let fields = fields.iter();
    let fields =
        fields.map(|(key, value)| format!("{}: {}", Value::from(key.as_str()), spaced(value)));
    format!("{{{}}}", fields.collect::<Vec<_>>().join(", "))
}

fn spaced(value: &Value) -> String {
    match value {
        Value::Array(items) => {
            format!("[{}]", items.iter().map(spaced).collect::<Vec<_>>().join(", "))
        }
        other => other.to_string(),
    }
}

struct LogLine {
    message: String,
    /// The fields in the order of the logging call, which follows etcd's order for messages that
    /// etcd also has.
    fields: Vec<(String, Value)>,
}

/// The name of a special log field whose value is a JSON list of name-value pairs. Each pair
/// becomes a field of its own.
const PAIRS: &str = "pairs";

impl LogLine {
    fn set(&mut self, field: &Field, value: impl Into<Value>) {
        match (field.name(), value.into()) {
            ("message", Value::String(text)) => self.message = text,
            // Skip the metadata fields that the `log` crate adds.
            (name, _) if name.starts_with("log.") => {}
            (PAIRS, Value::String(pairs)) => {
                self.fields.extend(serde_json::from_str::<Vec<_>>(&pairs).unwrap_or_default());
            }
            (name, value) => self.fields.push((name.to_owned(), value)),
        }
    }
}

impl Visit for LogLine {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let text = format!("{value:?}");
        // A list of strings is logged as a JSON array. A value that only looks like a list stays a
        // string.
        let list = text.starts_with('[').then(|| serde_json::from_str::<Value>(&text).ok());
        match list.flatten() {
            Some(list) if field.name() != "message" => self.set(field, list),
            _ => self.set(field, text),
        }
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.set(field, value);
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.set(field, value);
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.set(field, value);
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.set(field, value);
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.set(field, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn console_format_puts_spaces_in_json_fields_like_zap() {
        let fields =
            [("on", Value::from(true)), ("args", serde_json::json!(["a", "b"])), ("n", 1.into())];
        let fields = fields.map(|(key, value)| (key.to_owned(), value));
        assert_eq!(spaced_fields(&fields), r#"{"on": true, "args": ["a", "b"], "n": 1}"#);
    }
}
