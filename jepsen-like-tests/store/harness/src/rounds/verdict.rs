//! The checks at the end of a round: waits for the members to converge, compares them, and runs the
//! history checkers.
//!
//! Must not know: which fault was injected.

use std::collections::BTreeMap;
use std::time::Instant;

use anyhow::{Context, Result, bail};
use proto::etcdserverpb::{HashKvRequest, PutRequest};
use services::etcdserverpb::kv_client::KvClient;
use services::etcdserverpb::maintenance_client::MaintenanceClient;

use super::watcher::RoundsWatcher;
use super::{RECOVERY_DEADLINE, Summary};
use crate::process::{self, POLL, ServerKind};
use checkers::finding::{Finding, Promise};
use checkers::history::{ClientAction, Operation};
use checkers::linear::{self, LinearizabilityError};
use checkers::{revision, watch};

/// The number of a key's operations to print when its history is not linearizable.
const EVIDENCE_OPERATIONS_MAX: usize = 8;

/// Writes through each member, waits until all members have reached the last of those revisions,
/// and returns that revision.
pub(crate) async fn agreed_revision(urls: &[String]) -> Result<i64> {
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

/// Runs all checks of a round and returns the findings as text. An empty list means that the round
/// passed.
pub(crate) async fn check_round(
    kind: ServerKind,
    urls: &[String],
    watchers: Vec<RoundsWatcher>,
    first_revision: i64,
    operations: Vec<Operation>,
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
    let completed = operations.iter().filter(|operation| operation.returned_ns.is_some()).count();
    summary.completed += completed as u64;
    summary.unknown += (operations.len() - completed) as u64;
    match revision::Order::new(&order) {
        Err(gap) => findings.push(format!("the store's own order has a gap: {gap}")),
        Ok(order) => {
            findings.extend(revision::check(&order, &operations));
            findings.extend(unlinearizable(&order, operations).iter().map(Finding::to_string));
        }
    }
    findings.truncate(20);
    Ok(findings)
}

/// Drops the writes with an unknown outcome that left no trace in the store. This keeps the
/// linearizability search small without affecting the result, because such a write need not have
/// happened.
fn drop_ineffective_operations(
    order: &revision::Order,
    key: &str,
    operations: &mut Vec<Operation>,
) {
    let is_confirmed = |operation: &&Operation| {
        matches!(operation.action, ClientAction::Delete { existed: Some(true) })
    };
    let all_confirmed = operations.iter().filter(is_confirmed).count() == order.deletes(key);
    operations.retain(|operation| match &operation.action {
        _ if operation.returned_ns.is_some() => true,
        ClientAction::Write { value } | ClientAction::Swap { value, .. } => {
            order.wrote(value).is_some()
        }
        ClientAction::Delete { .. } => !all_confirmed,
        ClientAction::Read { .. } => false,
    });
}

/// Returns each key's history, as the linearizability checker gets it.
pub(crate) fn split_by_key(
    order: &revision::Order,
    operations: Vec<Operation>,
) -> BTreeMap<String, Vec<Operation>> {
    let mut by_key: BTreeMap<String, Vec<Operation>> = BTreeMap::new();
    for operation in operations {
        by_key.entry(operation.key.clone()).or_default().push(operation);
    }
    for (key, operations) in &mut by_key {
        drop_ineffective_operations(order, key, operations);
        operations.sort_by_key(|operation| operation.invoked_ns);
    }
    by_key
}

/// Returns a finding for each key whose history is not linearizable.
pub(crate) fn unlinearizable(order: &revision::Order, operations: Vec<Operation>) -> Vec<Finding> {
    let finding = |text, evidence| Finding { promise: Promise::OneOrder, text, evidence };
    split_by_key(order, operations)
        .iter()
        .filter_map(|(key, operations)| match linear::check(operations) {
            Ok(()) => None,
            Err(LinearizabilityError::Undecided) => {
                let text = format!("{key}: the search for an order ran out of its budget.");
                Some(finding(text, Vec::new()))
            }
            Err(LinearizabilityError::Illegal { explained, stuck_at }) => {
                let text = format!(
                    "The history of {key} has no order: {explained} of its {} operations can be \
                     ordered, but no order includes the last operation below.",
                    operations.len()
                );
                Some(finding(text, format_until(operations, &stuck_at)))
            }
        })
        .collect()
}

/// Formats the operation `last` and the few operations that were sent before it.
fn format_until(operations: &[Operation], last: &str) -> Vec<String> {
    let mut lines: Vec<String> = operations.iter().map(ToString::to_string).collect();
    let at = lines.iter().position(|operation| operation == last).map_or(lines.len(), |at| at + 1);
    lines.truncate(at);
    lines.split_off(at.saturating_sub(EVIDENCE_OPERATIONS_MAX))
}
