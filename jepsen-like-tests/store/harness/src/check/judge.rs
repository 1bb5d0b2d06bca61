//! Runs all checkers on the responses that the clients of a round received.
//!
//! Must not know: which fault was injected.

use std::time::{Duration, Instant};

use anyhow::Result;
use checkers::finding::{Finding, Promise};
use checkers::{lease, list_append, lock, revision, watch_record};
use proto::etcdserverpb::HashKvRequest;
use services::etcdserverpb::maintenance_client::MaintenanceClient;

use super::site::Site;
use super::traffic::Evidence;
use crate::pause;
use crate::process::POLL;
use crate::rounds::verdict;

/// How long members may take to converge on the same data after writes have stopped.
const AGREEMENT_TIMEOUT: Duration = Duration::from_secs(20);

/// Returns the guarantees that [`findings`] checks with this evidence.
pub(super) fn checked_promises(evidence: &Evidence) -> impl Iterator<Item = Promise> {
    use Promise::{DamageDetected, LeaseIgnoresClock, MembersAgree, Serves};
    Promise::ALL.into_iter().filter(|promise| match promise {
        DamageDetected | LeaseIgnoresClock | MembersAgree | Serves => false,
        Promise::FailedWriteHasNoEffect => !evidence.keys.failed.is_empty(),
        Promise::ComparisonIsCurrent => !evidence.keys.comparisons.is_empty(),
        Promise::LockExclusive => !evidence.holds.is_empty(),
        Promise::RepeatedLockExclusive => evidence.holds.iter().any(|hold| hold.failed_calls > 0),
        _ => true,
    })
}

/// Returns all violations in a round. The findings for each guarantee are in the order of their
/// discovery.
pub(super) fn findings(evidence: Evidence) -> Vec<Finding> {
    let Evidence { keys, transactions, watches, leases, holds, order, last_revision, .. } =
        evidence;
    let anomalies = list_append::check(&transactions);
    let mut findings = Vec::from_iter(anomalies.into_iter().map(|anomaly| anomaly.finding));
    let changes = order.changes();
    if order.is_whole() && order.complete_to() < last_revision {
        let lost = order.complete_to() + 1;
        findings.push(Finding {
            promise: Promise::WatchComplete,
            text: format!("No watch on any member received revision {lost}."),
            evidence: Vec::new(),
        });
    }
    findings.extend(watches.iter().filter_map(|watch| watch_record::check(&changes, watch)));
    for lease_record in &leases {
        findings.extend(lease::check(lease_record, order.delete_of(&lease_record.key)));
    }
    let deletion = |hold: &lock::LockHold| order.delete_after(&hold.lease.key, hold.revision);
    findings.extend(lock::findings(&holds, deletion));
    match revision::Order::of_some_keys(&changes) {
        Ok(order) => findings.extend(verdict::check_keys(&order, keys)),
        Err(text) => findings.push(Finding {
            promise: Promise::RevisionRises,
            text: format!("The store's changes are not in order: {text}."),
            evidence: Vec::new(),
        }),
    }
    findings
}

/// Returns a finding if the members' data still differs at `revision` after writes have stopped.
pub(super) async fn check_agreement(sites: &[Site], revision: i64) -> Result<Option<Finding>> {
    let until = Instant::now() + AGREEMENT_TIMEOUT;
    loop {
        let mut hashes = Vec::new();
        for site in sites {
            hashes.push(hash(site, revision).await.map_err(|error| format!("{error:#}")));
        }
        if hashes.iter().all(|hash| hash.is_ok() && *hash == hashes[0]) {
            return Ok(None);
        }
        if Instant::now() > until {
            let details = sites.iter().zip(&hashes).map(|(site, hash)| match hash {
                Ok((hash, compacted)) => {
                    format!("{}: hash {hash:08x}, compacted at revision {compacted}", site.name)
                }
                Err(reason) => format!("{}: {reason}", site.name),
            });
            return Ok(Some(Finding {
                promise: Promise::MembersAgree,
                text: format!(
                    "The members' data still differs at revision {revision}, {} s after the last \
                     write.",
                    AGREEMENT_TIMEOUT.as_secs()
                ),
                evidence: details.collect(),
            }));
        }
        pause::pause(POLL).await;
    }
}

/// Returns a member's HashKV and the compaction revision from which the hash is computed.
async fn hash(site: &Site, revision: i64) -> Result<(u32, i64)> {
    let mut client = MaintenanceClient::new(site.access.dial().await?);
    let response = client.hash_kv(HashKvRequest { revision }).await?.into_inner();
    Ok((response.hash, response.compact_revision))
}
