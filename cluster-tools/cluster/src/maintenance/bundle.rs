//! Adds the local server's settings, metrics and log to the bundle of `engram doctor --local`.
//!
//! Invariant: of the texts in a log entry, only those in [`LOG_FIELDS`] are included, because an
//! error or a request can quote a stored value.

use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::Path;

use serde_json::{Map, Value, json};
use system::service::Unit;
use tokio::time::timeout;

use super::survey::open_api;
use crate::folder::LocalServer;
use crate::management::CONNECT_TIMEOUT;
use crate::rollout::list_settings;
use crate::rollout::trial::find_mistake;
use crate::shared_settings::{FLAG_LISTS, name_of};

const LOG_FIELDS: [&str; 4] = ["caller", "level", "msg", "ts"];
const LOG_ENTRIES_MAX: usize = 2000;
const LOG_BYTES_MAX: u64 = 2 << 20;

pub(super) async fn add_local_details(local: &LocalServer, details: &mut Value) {
    let metrics = async { open_api(local, &local.state.server).await.ok()?.metrics().await.ok() };
    let metrics = timeout(CONNECT_TIMEOUT, metrics).await.ok().flatten();
    details["api_metrics"] = json!(metrics.as_deref().map(|it| Vec::from_iter(it.lines())));
    details["kernel"] = json!(std::fs::read_to_string("/proc/sys/kernel/osrelease").ok());
    let mut settings = list_settings(&local.state).ok();
    // A secret is recognized by the name of its flag, and a rejected name may be misspelt.
    if !matches!(find_mistake(&local.folder, None).await, Ok(None)) {
        settings.iter_mut().for_each(|rows| rows.retain(|it| !FLAG_LISTS.contains(&&*it.name)));
    }
    // The query of a URL may have a key, which no name reveals.
    for row in settings.iter_mut().flatten() {
        row.value.truncate(row.value.find('?').map_or(usize::MAX, |at| at + 1));
    }
    details["settings"] = json!(settings);
    details["log"] = json!(read_log(local).await.as_deref().map(select_entries));
}

async fn read_log(local: &LocalServer) -> Option<String> {
    let args = local.state.given.read().map(|it| it.store_arg).unwrap_or_default();
    let outputs = args.iter().filter(|it| name_of(it) == "log-outputs");
    match outputs.flat_map(|it| it.split(['=', ','])).find(|it| it.starts_with('/')) {
        Some(path) => read_end(Path::new(path)),
        None if Unit::CLUSTER.is_usable(&local.folder.0) => {
            Unit::CLUSTER.read_journal(LOG_ENTRIES_MAX).await.ok()
        }
        None => read_end(&local.folder.0.join("server.log")),
    }
}

fn read_end(path: &Path) -> Option<String> {
    let length = path.metadata().ok().filter(|it| it.is_file())?.len();
    let mut file = File::open(path).ok()?;
    file.seek(SeekFrom::Start(length.saturating_sub(LOG_BYTES_MAX))).ok()?;
    let mut bytes = Vec::new();
    file.take(LOG_BYTES_MAX).read_to_end(&mut bytes).ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

fn select_entries(log: &str) -> Vec<Map<String, Value>> {
    let entries = log.lines().rev().filter_map(|line| {
        let mut entry: Map<String, Value> = serde_json::from_str(line).ok()?;
        entry.retain(|key, it| LOG_FIELDS.contains(&&**key) || it.is_number() || it.is_boolean());
        // At the lower levels, libraries put requests into their messages.
        matches!(entry.get("level")?.as_str()?, "info" | "warn" | "error").then_some(entry)
    });
    let mut entries = Vec::from_iter(entries.take(LOG_ENTRIES_MAX));
    entries.reverse();
    entries
}
