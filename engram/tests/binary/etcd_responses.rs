//! Compares Engram's responses, log lines and metrics with etcd's, for the same flags and the same
//! history.

use std::path::{Path, PathBuf};

use proto::etcdserverpb as pb;
use rustix::process::Signal;
use serde_json::Value;
use services::etcdserverpb::maintenance_client::MaintenanceClient;

use crate::config::plain_http;
use crate::support::{Process, engram, free_ports};
use crate::tls::{engram_server, flags, started};

/// A member that logs to a file.
struct LoggingMember {
    process: Process,
    log: PathBuf,
}

/// Starts Engram and etcd, in this order.
async fn start_engram_and_etcd(folder: &Path, more: &str) -> [LoggingMember; 2] {
    let etcd = rig::peers_with(&["etcd"]).join("etcd");
    [
        start_with_log_file(engram(), "server", folder.join("engram"), more).await,
        start_with_log_file(&etcd, "", folder.join("etcd"), more).await,
    ]
}

async fn start_with_log_file(
    program: &Path,
    first: &str,
    data_dir: PathBuf,
    more: &str,
) -> LoggingMember {
    let (port, log) = (free_ports(), data_dir.with_extension("log"));
    let more = format!("--log-outputs stderr,{} {more}", log.display());
    let first = Some(first.to_owned()).filter(|word| !word.is_empty());
    let args = first.into_iter().chain(flags(&data_dir, "http", port, &more)).collect();
    LoggingMember { process: started(program, args, port).await, log }
}

async fn delete(process: &Process, key: &str) {
    let request = pb::DeleteRangeRequest { key: key.to_owned().into(), ..Default::default() };
    process.kv().await.delete_range(request).await.expect("deleted");
}

async fn compact(process: &Process, revision: i64, physical: bool) {
    let request = pb::CompactionRequest { revision, physical };
    process.kv().await.compact(request).await.expect("compacted");
}

/// Returns the `HashKV` result at a revision: the hash, the compacted revision and the hashed
/// revision.
async fn hash(process: &Process, revision: i64) -> (u32, i64, i64) {
    let mut client = MaintenanceClient::new(process.channel().await);
    let response = client.hash_kv(pb::HashKvRequest { revision }).await;
    let response = response.expect("a response").into_inner();
    (response.hash, response.compact_revision, response.hash_revision)
}

/// The revisions to compact at, and whether each compaction is physical.
const COMPACTIONS: [(i64, bool); 2] = [(6, false), (8, true)];

async fn write_history(process: &Process) {
    for value in ["1", "2", "3"] {
        process.put("a", value).await;
        process.put("b", value).await;
        delete(process, "b").await;
    }
}

#[tokio::test]
async fn the_hash_of_a_revision_is_the_same_before_and_after_a_compaction_at_it() {
    let (folder, port) = (tempfile::tempdir().expect("a folder"), free_ports());
    let process = engram_server(flags(folder.path(), "http", port, ""), port).await;
    write_history(&process).await;
    for (revision, physical) in COMPACTIONS {
        let before = hash(&process, revision).await;
        compact(&process, revision, physical).await;
        assert_eq!(hash(&process, revision).await, before, "physical: {physical}");
    }
}

/// Hashes are taken before each compaction, because etcd returns a different hash while it
/// compacts.
#[tokio::test]
#[ignore = "needs etcd"]
async fn hashes_of_a_compacted_history_equal_etcds() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut hashes = Vec::new();
    for LoggingMember { process, .. } in &start_engram_and_etcd(folder.path(), "").await {
        write_history(process).await;
        let mut all = Vec::new();
        for (revision, physical) in COMPACTIONS {
            all.push(hash(process, revision).await);
            compact(process, revision, physical).await;
        }
        hashes.push(all);
    }
    assert_eq!(hashes[0], hashes[1]);
}

/// Returns the JSON keys, in order, of the log line with this message. Engram's own keys are left
/// out.
fn keys(log: &Path, message: &str) -> Vec<String> {
    let log = std::fs::read_to_string(log).expect("there is a log");
    let mut lines = log.lines().filter_map(|line| {
        let value: Value = serde_json::from_str(line).ok()?;
        (value["msg"] == message).then(|| (line.to_owned(), value))
    });
    let (line, value) = lines.next().unwrap_or_else(|| panic!("no {message:?} in {log}"));
    let keys = value.as_object().expect("an object").keys().map(String::clone);
    let place = |key: &String| line.find(&format!("\"{key}\":"));
    let mut keys: Vec<_> = keys.filter(|key| !key.starts_with("engram-")).collect();
    keys.sort_by_key(place);
    keys
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn startup_deprecation_and_compaction_logs_match_etcd_messages_and_key_order() {
    let folder = tempfile::tempdir().expect("a folder");
    let more = "--max-snapshots 4 --v2-deprecation write-only";
    let mut members = start_engram_and_etcd(folder.path(), more).await;
    for LoggingMember { process, .. } in &mut members {
        for value in ["1", "2", "3"] {
            process.put("a", value).await;
        }
        compact(process, 3, true).await;
        process.stop(Signal::TERM).await;
    }
    for message in [
        "--max-snapshots is deprecated in 3.6 and will be decommissioned in 3.8.",
        "--v2-deprecation is deprecated and scheduled for removal in v3.8. The default value is \
         enforced, ignoring user input.",
        "configuring peer listeners",
        "configuring client listeners",
        "starting an etcd server",
        "finished scheduled compaction",
        "closing etcd server",
        "closed etcd server",
    ] {
        let all: Vec<_> = members.iter().map(|member| keys(&member.log, message)).collect();
        assert!(all.iter().all(|keys| *keys == all[0]), "{message}: {all:#?}");
    }
}

/// Returns the metric names on a metrics page.
fn series(page: &str) -> Vec<&str> {
    let types = page.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    types.filter_map(|line| line.split(' ').next()).collect()
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn every_etcd_metric_is_exported_or_documented_as_missing() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut pages = Vec::new();
    for LoggingMember { process, .. } in &start_engram_and_etcd(folder.path(), "").await {
        process.put("a", "1").await;
        pages.push(plain_http(process.port, "/metrics").await);
    }
    let (engram, etcd) = (&pages[0], &pages[1]);
    let documented = include_str!("../../../docs/compatibility/etcd.md");
    let rows = documented.lines().filter(|line| line.contains("| missing |"));
    let rows: Vec<&str> = rows.flat_map(|line| line.split('`').skip(1).step_by(2)).collect();
    let engram = series(engram);
    for name in series(etcd) {
        let has_row = rows.iter().any(|row| match row.strip_suffix('*') {
            Some(begin) => name.starts_with(begin),
            None => *row == name,
        });
        assert!(
            engram.contains(&name) != has_row,
            "{name}: must be either exported or listed as missing"
        );
    }
}
