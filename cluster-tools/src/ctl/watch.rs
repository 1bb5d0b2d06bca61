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
use super::range::ends;
use super::show::{self, Output, notice};
use super::watch_stream::{ResumingWatch, ask, connect, ended, open};
use super::words::{quote, words};
use super::{kv, process};
use crate::ToolError;
use crate::catalogue::Id;
use crate::wire::is_stale;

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
        let answer = responses.next().await?;
        if answer.canceled {
            return Err(canceled(&answer));
        }
        print(&global.output, &answer)?;
        let revision = answer.header.as_ref().map_or(0, |header| header.revision);
        for event in &answer.events {
            if !watch.exec.is_empty() {
                process::run(&watch.exec, &variables(revision, event)).await?;
            }
        }
    }
}

async fn interactive(global: &Global, default_key: Option<String>) -> Result<(), ToolError> {
    let (forward, mut answers) = mpsc::channel(16);
    let mut requests = open(global, connect(global).await?, forward.clone());
    // Compat: etcd ends a stream's watches when its request side closes, so old senders are kept.
    let mut earlier = Vec::new();
    let mut lines = typed_lines();
    // The most recent request, kept so that it can be resent once if the stream's token has
    // expired.
    let mut last = None;
    loop {
        tokio::select! {
            line = lines.recv() => {
                let Some(line) = line else {
                    let text = "the interactive watch stopped at the end of its input";
                    return Err(ToolError::of(Id::Input, text));
                };
                match understand(&line, default_key.as_ref()) {
                    Ok(union) => {
                        last = Some(union.clone());
                        ask(&requests, union).await?;
                    }
                    Err(why) => notice(format!("Invalid command {line} ({why})")),
                }
            }
            answer = answers.recv() => {
                let answer = answer.transpose()?.ok_or_else(ended)?;
                if answer.canceled && is_stale(&Status::unknown(&answer.cancel_reason))
                    && let Some(union) = last.take()
                {
                    // Opening a stream logs in again; existing watches stay on the old stream.
                    let fresh = open(global, connect(global).await?, forward.clone());
                    earlier.push(std::mem::replace(&mut requests, fresh));
                    ask(&requests, union).await?;
                } else if answer.canceled {
                    notice(canceled(&answer).to_string());
                } else {
                    print(&global.output, &answer)?;
                }
            }
        }
    }
}

/// Returns a channel with the lines of standard input. They are read on a separate thread, because
/// reading blocks.
fn typed_lines() -> mpsc::Receiver<String> {
    let (lines, typed) = mpsc::channel(16);
    std::thread::spawn(move || {
        for line in std::io::stdin().lock().lines() {
            // The thread stops if reading fails or if the watch that receives the lines has ended.
            let Ok(line) = line else { return };
            if lines.blocking_send(line).is_err() {
                return;
            }
        }
    });
    typed
}

fn understand(line: &str, default_key: Option<&String>) -> Result<RequestUnion, String> {
    match WatchLine::try_parse_from(words(line)?) {
        Ok(WatchLine::Progress) => Ok(RequestUnion::ProgressRequest(WatchProgressRequest {})),
        Ok(WatchLine::Watch(mut watch)) => {
            watch.key = watch.key.or_else(|| default_key.cloned());
            watch.request().map(RequestUnion::CreateRequest).map_err(|error| error.to_string())
        }
        Err(_) => Err("only `watch [flags] KEY [END]` and `progress` are supported".to_owned()),
    }
}

impl Watch {
    fn request(&self) -> Result<WatchCreateRequest, ToolError> {
        let missing = || ToolError::Usage("watch needs a key (or ETCDCTL_WATCH_KEY)".to_owned());
        let key = self.key.as_deref().ok_or_else(missing)?;
        let (key, range_end) = ends(key, self.range_end.as_deref(), self.prefix, false)?;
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

fn canceled(answer: &WatchResponse) -> ToolError {
    let text = if answer.compact_revision > 0 {
        format!(
            "watch was canceled (etcdserver: mvcc: required revision has been compacted); the \
             oldest available revision is {}",
            answer.compact_revision
        )
    } else {
        format!("watch was canceled ({})", answer.cancel_reason)
    };
    ToolError::of(Id::WatchCanceled, text)
}

fn print(output: &Output, answer: &WatchResponse) -> Result<(), ToolError> {
    if answer.created {
        return Ok(());
    }
    if answer.events.is_empty() {
        let revision = answer.header.as_ref().map_or(0, |header| header.revision);
        show::line(format!("progress notify: {revision}"))?;
    }
    output.show(
        answer,
        || {
            let mut lines = Vec::new();
            for event in &answer.events {
                lines.extend_from_slice(format!("{}\n", name(event)).as_bytes());
                let pairs = event.prev_kv.iter().chain(&event.kv);
                pairs.for_each(|pair| kv::pair_lines(output, pair, &mut lines));
            }
            lines
        },
        || answer.events.iter().map(|event| event_line(output, event)).collect(),
    )
}

fn event_line(output: &Output, event: &Event) -> String {
    let kv = event.kv.clone().unwrap_or_default();
    let mut line = format!("{:<6}  {:>8}  {}", name(event), kv.mod_revision, output.cell(&kv.key));
    if event.r#type == EventType::Put as i32 {
        line.push_str(&format!(" = {}", output.cell(&kv.value)));
    }
    if let Some(before) = &event.prev_kv {
        line.push_str(&format!("  (was {})", output.cell(&before.value)));
    }
    line.push('\n');
    line
}

fn name(event: &Event) -> &'static str {
    if event.r#type == EventType::Delete as i32 { "DELETE" } else { "PUT" }
}

/// Returns the environment variables that describe an event to the user's command.
fn variables(revision: i64, event: &Event) -> Vec<(&'static str, String)> {
    let kv = event.kv.clone().unwrap_or_default();
    vec![
        ("ETCD_WATCH_REVISION", revision.to_string()),
        ("ETCD_WATCH_EVENT_TYPE", quote(name(event).as_bytes())),
        ("ETCD_WATCH_KEY", quote(&kv.key)),
        ("ETCD_WATCH_VALUE", quote(&kv.value)),
    ]
}

#[cfg(test)]
mod tests {
    use super::{canceled, understand};
    use proto::etcdserverpb::WatchResponse;
    use proto::etcdserverpb::watch_request::RequestUnion;

    #[test]
    fn a_line_is_a_watch_or_a_question_for_progress() {
        let Ok(RequestUnion::CreateRequest(create)) = understand("watch k --rev 3 --prefix", None)
        else {
            panic!("a watch")
        };
        assert_eq!((create.start_revision, &create.range_end[..]), (3, &b"l"[..]));
        assert!(matches!(understand("progress", None), Ok(RequestUnion::ProgressRequest(_))));
        assert!(understand("watch", None).is_err());
        assert!(understand("watch", Some(&"k".to_owned())).is_ok());
        assert!(understand("get k", None).is_err());
    }

    #[test]
    fn a_compacted_watch_names_the_oldest_revision() {
        let answer = WatchResponse { compact_revision: 7, canceled: true, ..Default::default() };
        let error = canceled(&answer);
        assert!(error.to_string().ends_with("is 7"), "{error}");
        assert_eq!(error.exit_code(), 5);
    }
}
