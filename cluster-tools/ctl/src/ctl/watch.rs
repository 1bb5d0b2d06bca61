//! `watch`: prints events until it is interrupted or the server cancels the watch.
//!
//! Invariant: a broken connection does not end the command, but a canceled watch does.
//!
//! Must not know: how the server produces events.

use std::io::BufRead as _;

use clap::{Args, Parser};
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{WatchCreateRequest, WatchProgressRequest, WatchResponse};
use proto::mvccpb::Event;
use proto::mvccpb::event::EventType;
use tokio::sync::mpsc;
use tonic::Status;

use super::global::Global;
use super::quoting::{QuotingError, quote, split_words};
use super::range::key_range;
use super::show::{self, Output, notice};
use super::watch_stream::{ResumingWatch, connect, open, send_request, stream_ended_error};
use super::{kv, process};
use crate::ToolError;
use crate::catalogue::Id;
use crate::wire::is_stale_token;

/// Options of `watch`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Watch {
    /// The key, or the first key of the range.
    #[arg(env = "ETCDCTL_WATCH_KEY")]
    key: Option<String>,
    /// The end of the range (exclusive).
    #[arg(env = "ETCDCTL_WATCH_RANGE_END")]
    range_end: Option<String>,
    /// Watch every key that starts with KEY.
    #[arg(long)]
    prefix: bool,
    /// The revision to start at; 0 watches only future changes.
    #[arg(long, default_value_t = 0, allow_negative_numbers = true)]
    rev: i64,
    /// Also print the previous value for each change.
    #[arg(long)]
    prev_kv: bool,
    /// Request periodic progress notifications while the watch is idle.
    #[arg(long)]
    progress_notify: bool,
    /// Read `watch …` and `progress` commands from standard input, and send them on one stream.
    #[arg(short, long)]
    interactive: bool,
    /// A command to run for each event, given after `--`. The ETCD_WATCH_… environment variables
    /// describe the event.
    #[arg(last = true)]
    exec: Vec<String>,
}

/// One command of the interactive mode.
#[derive(Debug, Parser)]
#[command(no_binary_name = true, disable_help_flag = true, disable_help_subcommand = true)]
enum WatchLine {
    Watch(Watch),
    Progress,
}

pub(crate) async fn run(global: &Global, watch: Watch) -> Result<(), ToolError> {
    if watch.interactive {
        return interactive(global, watch.key).await;
    }
    let mut responses = ResumingWatch::new(global, watch.request()?);
    loop {
        let response = responses.next().await?;
        if response.canceled {
            return Err(canceled_error(&response));
        }
        print(&global.output, &response)?;
        let revision = response.header.as_ref().map_or(0, |header| header.revision);
        for event in &response.events {
            if !watch.exec.is_empty() {
                process::run(&watch.exec, &event_variables(revision, event)).await?;
            }
        }
    }
}

async fn interactive(global: &Global, default_key: Option<String>) -> Result<(), ToolError> {
    let (forward, mut responses) = mpsc::channel(16);
    let mut requests = open(global, connect(global).await?, forward.clone());
    // Compat: etcd ends a stream's watches when its request side closes, so old senders are kept.
    let mut old_senders = Vec::new();
    let mut lines = spawn_stdin_reader();
    // The most recent request, kept so that it can be resent once if the stream's token has
    // expired.
    let mut last = None;
    loop {
        tokio::select! {
            line = lines.recv() => {
                let Some(line) = line else {
                    let text = "the interactive watch stopped at the end of its input";
                    return Err(ToolError::new(Id::Input, text));
                };
                match parse_line(&line, default_key.as_ref()) {
                    Ok(union) => {
                        last = Some(union.clone());
                        send_request(&requests, union).await?;
                    }
                    Err(reason) => notice(format!("Invalid command {line} ({reason})")),
                }
            }
            response = responses.recv() => {
                let response = response.transpose()?.ok_or_else(stream_ended_error)?;
                if response.canceled && is_stale_token(&Status::unknown(&response.cancel_reason))
                    && let Some(union) = last.take()
                {
                    // Opening a stream logs in again; existing watches stay on the old stream.
                    let fresh = open(global, connect(global).await?, forward.clone());
                    old_senders.push(std::mem::replace(&mut requests, fresh));
                    send_request(&requests, union).await?;
                } else if response.canceled {
                    notice(canceled_error(&response).to_string());
                } else {
                    print(&global.output, &response)?;
                }
            }
        }
    }
}

/// Returns a channel with the lines of standard input. They are read on a separate thread, because
/// reading blocks.
fn spawn_stdin_reader() -> mpsc::Receiver<String> {
    let (lines, receiver) = mpsc::channel(16);
    std::thread::spawn(move || {
        for line in std::io::stdin().lock().lines() {
            // The thread stops if reading fails or if the watch that receives the lines has ended.
            let Ok(line) = line else { return };
            if lines.blocking_send(line).is_err() {
                return;
            }
        }
    });
    receiver
}

/// The reason why a line of `watch --interactive` is invalid.
#[derive(Debug, thiserror::Error)]
enum WatchLineError {
    #[error(transparent)]
    Quoting(#[from] QuotingError),
    #[error(transparent)]
    Request(#[from] ToolError),
    #[error("only `watch [flags] KEY [END]` and `progress` are supported")]
    UnknownCommand,
}

fn parse_line(line: &str, default_key: Option<&String>) -> Result<RequestUnion, WatchLineError> {
    match WatchLine::try_parse_from(split_words(line)?) {
        Ok(WatchLine::Progress) => Ok(RequestUnion::ProgressRequest(WatchProgressRequest {})),
        Ok(WatchLine::Watch(mut watch)) => {
            watch.key = watch.key.or_else(|| default_key.cloned());
            Ok(RequestUnion::CreateRequest(watch.request()?))
        }
        Err(_) => Err(WatchLineError::UnknownCommand),
    }
}

impl Watch {
    fn request(&self) -> Result<WatchCreateRequest, ToolError> {
        let missing = || ToolError::Usage("watch needs a key (or ETCDCTL_WATCH_KEY)".to_owned());
        let key = self.key.as_deref().ok_or_else(missing)?;
        let (key, range_end) = key_range(key, self.range_end.as_deref(), self.prefix, false)?;
        Ok(WatchCreateRequest {
            key: key.into(),
            range_end: range_end.into(),
            start_revision: self.rev,
            prev_kv: self.prev_kv,
            progress_notify: self.progress_notify,
            ..WatchCreateRequest::default()
        })
    }
}

fn canceled_error(response: &WatchResponse) -> ToolError {
    let text = if response.compact_revision > 0 {
        format!(
            "watch was canceled (etcdserver: mvcc: required revision has been compacted); the \
             oldest available revision is {}",
            response.compact_revision
        )
    } else {
        format!("watch was canceled ({})", response.cancel_reason)
    };
    ToolError::new(Id::WatchCanceled, text)
}

fn print(output: &Output, response: &WatchResponse) -> Result<(), ToolError> {
    if response.created {
        return Ok(());
    }
    if response.events.is_empty() {
        let revision = response.header.as_ref().map_or(0, |header| header.revision);
        show::line(format!("progress notify: {revision}"))?;
    }
    output.show(
        response,
        || {
            let mut lines = Vec::new();
            for event in &response.events {
                lines.extend_from_slice(format!("{}\n", event_type_name(event)).as_bytes());
                let pairs = event.prev_kv.iter().chain(&event.kv);
                pairs.for_each(|pair| kv::pair_lines(output, pair, &mut lines));
            }
            lines
        },
        || response.events.iter().map(|event| event_line(output, event)).collect(),
    )
}

fn event_line(output: &Output, event: &Event) -> String {
    let kv = event.kv.clone().unwrap_or_default();
    let mut line =
        format!("{:<6}  {:>8}  {}", event_type_name(event), kv.mod_revision, output.cell(&kv.key));
    if event.r#type == EventType::Put as i32 {
        line.push_str(&format!(" = {}", output.cell(&kv.value)));
    }
    if let Some(before) = &event.prev_kv {
        line.push_str(&format!("  (was {})", output.cell(&before.value)));
    }
    line.push('\n');
    line
}

fn event_type_name(event: &Event) -> &'static str {
    if event.r#type == EventType::Delete as i32 { "DELETE" } else { "PUT" }
}

/// Returns the environment variables that describe an event to the user's command.
fn event_variables(revision: i64, event: &Event) -> Vec<(&'static str, String)> {
    let kv = event.kv.clone().unwrap_or_default();
    vec![
        ("ETCD_WATCH_REVISION", revision.to_string()),
        ("ETCD_WATCH_EVENT_TYPE", quote(event_type_name(event).as_bytes())),
        ("ETCD_WATCH_KEY", quote(&kv.key)),
        ("ETCD_WATCH_VALUE", quote(&kv.value)),
    ]
}

#[cfg(test)]
mod tests {
    use super::{canceled_error, parse_line};
    use proto::etcdserverpb::WatchResponse;
    use proto::etcdserverpb::watch_request::RequestUnion;

    #[test]
    fn interactive_line_parses_as_a_watch_or_a_progress_request() {
        let Ok(RequestUnion::CreateRequest(create)) = parse_line("watch k --rev 3 --prefix", None)
        else {
            panic!("a watch")
        };
        assert_eq!((create.start_revision, &create.range_end[..]), (3, &b"l"[..]));
        assert!(matches!(parse_line("progress", None), Ok(RequestUnion::ProgressRequest(_))));
        assert!(parse_line("watch", None).is_err());
        assert!(parse_line("watch", Some(&"k".to_owned())).is_ok());
        assert!(parse_line("get k", None).is_err());
    }

    #[test]
    fn compacted_watch_error_includes_the_oldest_available_revision() {
        let response = WatchResponse { compact_revision: 7, canceled: true, ..Default::default() };
        let error = canceled_error(&response);
        assert!(error.to_string().ends_with("is 7"), "{error}");
        assert_eq!(error.exit_code(), 5);
    }
}
