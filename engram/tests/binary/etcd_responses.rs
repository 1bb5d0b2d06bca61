//! Compares Engram's responses, log lines and metrics with etcd's, for the same flags and the same
//! history.

use std::path::Path;

use proto::etcdserverpb as pb;
use rustix::process::Signal;
use serde_json::Value;

use crate::support::*;

async fn delete(process: &Server, key: &str) {
    let request = pb::DeleteRangeRequest { key: key.to_owned().into(), ..Default::default() };
    process.kv().await.delete_range(request).await.expect("deleted");
}

async fn compact(process: &Server, revision: i64, physical: bool) {
    let request = pb::CompactionRequest { revision, physical };
    process.kv().await.compact(request).await.expect("compacted");
}

/// Returns the `HashKV` result at a revision: the hash, the compacted revision and the hashed
/// revision.
async fn hash(process: &Server, revision: i64) -> (u32, i64, i64) {
    let mut client = process.maintenance().await;
    let response = client.hash_kv(pb::HashKvRequest { revision }).await;
    let response = response.expect("a response").into_inner();
    (response.hash, response.compact_revision, response.hash_revision)
}

/// The revisions to compact at, and whether each compaction is physical.
const COMPACTIONS: [(i64, bool); 2] = [(6, false), (8, true)];

async fn write_history(process: &Server) {
    for value in ["1", "2", "3"] {
        process.put("a", value).await;
        process.put("b", value).await;
        delete(process, "b").await;
    }
}

#[tokio::test]
async fn the_hash_of_a_revision_is_the_same_before_and_after_a_compaction_at_it() {
    let (folder, port) = (tempfile::tempdir().expect("a folder"), free_ports());
    let process = start_member(folder.path(), port, "").await;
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
    let mut hashes = Vec::new();
    for process in &EngramAndEtcd::start("http", "").await.members {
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
    let more = "--max-snapshots 4 --v2-deprecation write-only";
    let mut both = EngramAndEtcd::start("http", more).await;
    for process in &mut both.members {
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
        let all: Vec<_> = both.logs.iter().map(|log| keys(log, message)).collect();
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
    let mut pages = Vec::new();
    for process in &EngramAndEtcd::start("http", "").await.members {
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
