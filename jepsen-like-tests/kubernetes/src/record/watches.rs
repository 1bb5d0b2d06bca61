//! Waits for the events of a watch or for a status code, and formats them as the lines of a case.
//!
//! Invariant: a wait that times out returns what it has seen, so that the case differs.

use std::time::{Duration, Instant};

use anyhow::Result;
use serde_json::Value;

use super::changes::value_at;
use crate::client::{Client, WatchStream};
use crate::pause::{POLL, pause};

const TIMEOUT: Duration = Duration::from_secs(90);
/// The annotation of the bookmark that ends the initial events. Other bookmarks depend on timing.
const ENDS_INITIAL_EVENTS: &str = "/object/metadata/annotations/k8s.io~1initial-events-end";

/// Returns a line for each of the first `count` events, and `end` if the watch has ended before.
/// `fields` holds the compared paths of each object, separated by spaces.
pub(super) async fn await_events(
    stream: &WatchStream,
    count: usize,
    fields: &str,
) -> Result<Vec<String>> {
    if !stream.status.is_success() {
        return Ok(vec![stream.status.as_u16().to_string()]);
    }
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let (lines, has_ended) = stream.seen();
        let mut events: Vec<Value> =
            lines.iter().map(|line| serde_json::from_str(line)).collect::<Result<_, _>>()?;
        events.retain(|it| it["type"] != "BOOKMARK" || it.pointer(ENDS_INITIAL_EVENTS).is_some());
        if events.len() >= count || has_ended || Instant::now() > deadline {
            let end = (has_ended && events.len() < count).then(|| Ok("end".to_owned()));
            // The lines are numbered, because their order is not compared otherwise.
            let numbered = (1..=count).zip(&events);
            let lines = numbered.map(|(at, it)| Ok(format!("{at} {}", format_event(it, fields)?)));
            return lines.chain(end).collect();
        }
        pause(POLL).await;
    }
}

/// Repeats a GET until its response has the status code, and returns the last code.
pub(super) async fn await_status(client: &Client, code: u16, path: &str) -> Result<u16> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let status = client.watch(path, &[]).await?.status.as_u16();
        if status == code || Instant::now() > deadline {
            return Ok(status);
        }
        pause(POLL).await;
    }
}

fn format_event(event: &Value, fields: &str) -> Result<String> {
    let object = &event["object"];
    Ok(match event["type"].as_str().unwrap_or_default() {
        "BOOKMARK" => "BOOKMARK".to_owned(),
        "ERROR" => {
            // The numbers in these messages are revisions.
            let message = object["message"].to_string().replace(char::is_numeric, "");
            format!("ERROR {} {} {message}", object["code"], object["reason"])
        }
        kind => {
            let values = fields.split(' ').map(|path| value_at(object, path).cloned());
            format!("{kind} {}", values.collect::<Result<Value>>()?)
        }
    })
}
