//! The checks at the end of a drill: waits for the members to converge, compares them, and runs the
//! history checkers.
//!
//! Must not know: which drill was performed.

use std::time::Instant;

use anyhow::{Context, Result, bail};
use checkers::finding::Finding;
use checkers::{revision, watch};
use proto::etcdserverpb::{HashKvRequest, PutRequest};
use services::etcdserverpb::kv_client::KvClient;
use services::etcdserverpb::maintenance_client::MaintenanceClient;

use super::watcher::RoundsWatcher;
use crate::process::{self, POLL, ServerKind};
use crate::rounds::client::KeyHistory;
use crate::rounds::{RECOVERY_DEADLINE, Summary, verdict};

/// Writes through each member, waits until all members have reached the last of those revisions,
/// and returns that revision.
pub(super) async fn agreed_revision(urls: &[String]) -> Result<i64> {
    let mut last = 0;
    for url in urls {
        let mut kv = KvClient::new(process::dial(url).await?);
        let request = PutRequest { key: "settled".into(), ..PutRequest::default() };
        let response = kv.put(request).await?.into_inner();
        last = response.header.context("a response without a header")?.revision;
    }
    hashes(urls, last).await?;
    Ok(last)
}

/// Returns each member's HashKV at `revision`, waiting until the member has reached it.
async fn hashes(urls: &[String], revision: i64) -> Result<Vec<u32>> {
    let mut hashes = Vec::new();
    for url in urls {
        let mut maintenance = MaintenanceClient::new(process::dial(url).await?);
        let deadline = Instant::now() + RECOVERY_DEADLINE;
        loop {
            match maintenance.hash_kv(HashKvRequest { revision }).await {
                Ok(response) => break hashes.push(response.into_inner().hash),
                Err(status) if Instant::now() > deadline => bail!("{url}: {status}"),
                Err(_) => crate::pause::pause(POLL).await,
            }
        }
    }
    Ok(hashes)
}

/// Runs all checks of a drill and returns the findings as text. An empty list means that the drill
/// passed.
pub(super) async fn check_drill(
    kind: ServerKind,
    urls: &[String],
    watchers: Vec<RoundsWatcher>,
    first_revision: i64,
    history: KeyHistory,
    summary: &mut Summary,
) -> Result<Vec<String>> {
    let last = agreed_revision(urls).await?;
    let mut findings = Vec::new();
    let hashes = hashes(urls, last).await?;
    if hashes.iter().any(|hash| *hash != hashes[0]) {
        findings.push(format!("HashKV at revision {last} differs: {hashes:?}"));
    }
    if kind == ServerKind::Engram {
        findings.extend(crate::digest::disagreement(urls, RECOVERY_DEADLINE).await?);
    }
    let order = RoundsWatcher::start(urls[0].clone(), first_revision)
        .finish(last, RECOVERY_DEADLINE)
        .await?;
    for (watcher, url) in watchers.into_iter().zip(urls) {
        let seen = watcher.finish(last, RECOVERY_DEADLINE).await.context(url.clone())?;
        summary.events += seen.len() as u64;
        let wrong = watch::check(&order, &seen, first_revision, last);
        findings.extend(wrong.map(|what| format!("the watch on {url}: {what}")));
    }
    let operations = &history.operations;
    let completed = operations.iter().filter(|operation| operation.returned_ns.is_some()).count();
    summary.completed += completed as u64;
    summary.unknown += (operations.len() - completed) as u64;
    match revision::Order::new(&order) {
        Err(gap) => findings.push(format!("the store's own order has a gap: {gap}")),
        Ok(order) => {
            findings.extend(verdict::check_keys(&order, history).iter().map(Finding::to_string));
        }
    }
    findings.truncate(20);
    Ok(findings)
}
