//! Tests live copies of a running etcd with `engram ctl migrate`: while the source is written to,
//! while it is compacted, and while the copy process is paused.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use proto::etcdserverpb as pb;
use rig::{Process, with_this_thread};
use rustix::process::Signal;
use services::etcdserverpb::kv_client::KvClient;
use tonic::transport::Channel;

use super::history::{self, write_history};
use super::tools::{Tools, start_on};
use super::{SnapshotsOutcome, SnapshotsPlan, start_single};
use crate::pause::until;
use crate::process::{Programs, ServerKind, dial};

/// The number of changes made while the copy is paused. It exceeds both etcd's buffer for a watcher
/// that does not read (1024 responses) and, by size, the connection's buffers.
const UNREAD_CHANGES: usize = 3000;
const UNREAD_VALUE_BYTES: usize = 4000;
/// The number of changes sent concurrently.
const CONCURRENT_PUTS: usize = 64;
/// The timeout for the copy to print an expected line.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(30);

/// Checks a live copy of an etcd that is written to and compacted during the copy.
pub(super) async fn check_live_copy(
    tools: &Tools,
    programs: &Programs,
    folder: &Path,
    plan: SnapshotsPlan,
    outcome: &mut SnapshotsOutcome,
) -> Result<()> {
    let mut etcd =
        start_single(programs, ServerKind::Etcd, &folder.join("live"), &["--unsafe-no-fsync"])
            .await?;
    let url = etcd.client_url().to_owned();
    write_history(&url, plan).await?;
    let mut empty = start_single(programs, ServerKind::Engram, &folder.join("empty"), &[]).await?;
    let writer = tokio::spawn(history::write_more_changes(dial(&url).await?, plan.seed, true));
    let copied = tools.migrate(&url, empty.client_url(), &[]);
    outcome.check("a live copy into an empty member is equal", copied.map(drop));
    writer.await??;
    let again = tools.migrate(&url, empty.client_url(), &["--replace"]);
    outcome.check("a second run copies the later writes", again.map(drop));
    empty.terminate().await?;
    let file = tools.save(&url, "live.db")?;
    let into = tools.import(&file, "followed")?;
    let mut engram = start_on(programs, ServerKind::Engram, &into).await?;
    let imported = tools.endpoint_hash(&url)?.1;
    history::write_more_changes(dial(&url).await?, plan.seed + 1, false).await?;
    // Compact the imported revisions only in the source. The copy must repeat the compaction in the
    // target.
    tools.etcdctl(&url, &["compaction", &imported.to_string()])?;
    let exact = tools.migrate(&url, engram.client_url(), &[]);
    let proved = exact.and_then(|output| {
        ensure!(output.contains("HashKV equal"), "no hash was compared: {output}");
        Ok(())
    });
    outcome.check("a copy that began with an import has the same HashKV", proved);
    engram.terminate().await?;
    etcd.terminate().await?;
    Ok(())
}

/// Checks a live copy that is paused until the source has compacted revisions that the copy has not
/// read.
pub(super) async fn check_stalled_copy(
    programs: &Programs,
    folder: &Path,
    plan: SnapshotsPlan,
    outcome: &mut SnapshotsOutcome,
) -> Result<()> {
    let mut etcd =
        start_single(programs, ServerKind::Etcd, &folder.join("ahead"), &["--unsafe-no-fsync"])
            .await?;
    let url = etcd.client_url().to_owned();
    write_history(&url, plan).await?;
    let mut engram =
        start_single(programs, ServerKind::Engram, &folder.join("behind"), &[]).await?;
    let log = folder.join("stalled.log");
    let mut command = with_this_thread(&programs.engram);
    let endpoints = format!("--endpoints={}", engram.client_url());
    command.args(["ctl", "migrate", "--follow", "--from", &url, &endpoints]);
    let mut copy = Process::start("migrate", command, &log)?;
    wait_for_output(&mut copy, &log, "both sides are equal; following").await?;
    copy.signal(Signal::STOP)?;
    write_and_compact(dial(&url).await?).await?;
    copy.signal(Signal::CONT)?;
    let resumed = wait_for_output(&mut copy, &log, "comparing and copying the keys again").await;
    outcome.check("a copy continues after a compaction has overtaken it", resumed);
    copy.signal(Signal::INT)?;
    let proved = wait_for_output(&mut copy, &log, "equal: ").await;
    outcome.check("both sides are equal after that copy", proved);
    engram.terminate().await?;
    etcd.terminate().await?;
    Ok(())
}

/// Waits until the copy process prints a line that contains the given text.
async fn wait_for_output(copy: &mut Process, log: &Path, expected: &str) -> Result<()> {
    let what = format!("the copy prints {expected:?}");
    until(&what, OUTPUT_TIMEOUT, async || {
        let text = std::fs::read_to_string(log).unwrap_or_default();
        match text.lines().any(|line| line.contains(expected)) {
            true => Ok(Ok(())),
            // The process may have printed the line and exited between reading the log and this
            // check.
            false if copy.ended().is_some() => Ok(Err(text)),
            false => Err(text),
        }
    })
    .await?
    .map_err(anyhow::Error::msg)
}

/// Writes keys that the paused copy does not read, deletes some of the original keys, and compacts
/// the whole history.
async fn write_and_compact(channel: Channel) -> Result<()> {
    let mut kv = KvClient::new(channel);
    for begin in (0..UNREAD_CHANGES).step_by(CONCURRENT_PUTS) {
        let puts = (begin..begin + CONCURRENT_PUTS).map(|number| {
            let put = pb::PutRequest {
                key: format!("key/{}", number % 500).into(),
                value: vec![b'v'; UNREAD_VALUE_BYTES].into(),
                ..Default::default()
            };
            let mut kv = kv.clone();
            async move { kv.put(put).await }
        });
        futures::future::try_join_all(puts).await?;
    }
    let delete = pb::DeleteRangeRequest {
        key: "key/1".into(),
        range_end: "key/2".into(),
        ..Default::default()
    };
    let header = kv.delete_range(delete).await?.into_inner().header;
    let revision = header.unwrap_or_default().revision;
    kv.compact(pb::CompactionRequest { revision, physical: true }).await?;
    Ok(())
}
