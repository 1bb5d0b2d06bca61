//! Counters that the services and background tasks update as they run.
//!
//! Invariant: their memory is bounded, whatever clients send. Must not know: names of series.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;
use store::{AppliedBatch, Response};
use tokio::sync::Notify;

use super::histogram::{Bounds, Histogram, doubling};

/// The histogram buckets for lease TTLs: 1 s, doubled 23 times.
const LEASE_TTL_BOUNDS: Bounds = Bounds(&doubling::<24>(1_000_000));
/// The histogram buckets for compaction durations: 100 ms, doubled 13 times. The metric is in
/// milliseconds, so each millisecond is recorded as a second.
const COMPACTION_BOUNDS: Bounds = Bounds(&doubling::<14>(100_000_000));

/// Counts of the operations applied on this member since it started.
#[derive(Debug)]
pub(crate) struct AppliedCounts {
    /// Commands that shared their log entry with an earlier command.
    pub(crate) batched_commands: AtomicU64,
    /// Signals that a compaction was applied, and that its obsolete key versions are about to be
    /// removed.
    pub(crate) compaction_started: Notify,
    pub(crate) compaction_times_ms: Histogram,
    /// *Units*: Unix time in seconds at which the last compaction finished; 0 before the first.
    pub(crate) last_compaction_s: AtomicU64,
    pub(crate) leases_granted: AtomicU64,
    pub(crate) leases_revoked: AtomicU64,
    pub(crate) lease_ttls: Histogram,
}

impl AppliedCounts {
    /// Creates the counters, starting at zero.
    pub(crate) fn new() -> Self {
        AppliedCounts {
            batched_commands: AtomicU64::new(0),
            compaction_started: Notify::new(),
            compaction_times_ms: Histogram::new(&COMPACTION_BOUNDS),
            last_compaction_s: AtomicU64::new(0),
            leases_granted: AtomicU64::new(0),
            leases_revoked: AtomicU64::new(0),
            lease_ttls: Histogram::new(&LEASE_TTL_BOUNDS),
        }
    }

    /// Counts the commands of one applied log entry.
    pub(crate) fn record_batch(&self, batch: &AppliedBatch) {
        let batched = batch.outcomes.len().saturating_sub(1) as u64;
        self.batched_commands.fetch_add(batched, Ordering::Relaxed);
        for outcome in &batch.outcomes {
            match &outcome.result {
                Ok(Response::LeaseGrant { ttl, .. }) => {
                    self.leases_granted.fetch_add(1, Ordering::Relaxed);
                    let ttl_s = u64::try_from(*ttl).unwrap_or(0);
                    self.lease_ttls.observe(std::time::Duration::from_secs(ttl_s));
                }
                Ok(Response::LeaseRevoke) => {
                    self.leases_revoked.fetch_add(1, Ordering::Relaxed);
                }
                Ok(Response::Compaction) => self.compaction_started.notify_one(),
                _ => {}
            }
        }
    }
}

/// Request counts by the API version that the client declares.
///
/// Invariant: the number of versions is bounded, or a client could exhaust memory with made-up
/// versions.
#[derive(Debug, Default)]
pub(crate) struct ClientVersions(RwLock<Vec<VersionCounts>>);

#[derive(Debug)]
struct VersionCounts {
    version: String,
    unary: AtomicU64,
    stream: AtomicU64,
}

const VERSIONS_MAX: usize = 32;
const VERSION_BYTES_MAX: usize = 32;
const UNKNOWN: &str = "unknown";

impl ClientVersions {
    /// Counts one request.
    pub(crate) fn record_request(&self, version: Option<&str>, is_unary: bool) {
        let version = version.filter(|version| version.len() <= VERSION_BYTES_MAX);
        let version = version.unwrap_or(UNKNOWN);
        if self.add(version, is_unary) {
            return;
        }
        let mut versions = self.0.write();
        let version = if versions.len() < VERSIONS_MAX { version } else { UNKNOWN };
        if !versions.iter().any(|counts| counts.version == version) {
            let zero = || AtomicU64::new(0);
            let version = version.to_owned();
            versions.push(VersionCounts { version, unary: zero(), stream: zero() });
        }
        drop(versions);
        self.add(version, is_unary);
    }

    fn add(&self, version: &str, is_unary: bool) -> bool {
        let versions = self.0.read();
        let Some(counts) = versions.iter().find(|counts| counts.version == version) else {
            return false;
        };
        let count = if is_unary { &counts.unary } else { &counts.stream };
        count.fetch_add(1, Ordering::Relaxed);
        true
    }

    /// Returns each client version with its numbers of unary and of streaming requests.
    pub(crate) fn all(&self) -> Vec<(String, u64, u64)> {
        let versions = self.0.read();
        let entry = |counts: &VersionCounts| {
            let load = |count: &AtomicU64| count.load(Ordering::Relaxed);
            (counts.version.clone(), load(&counts.unary), load(&counts.stream))
        };
        versions.iter().map(entry).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_tracked_client_versions_is_bounded() {
        let clients = ClientVersions::default();
        clients.record_request(None, true);
        clients.record_request(Some("3.7"), false);
        for number in 0..1000 {
            clients.record_request(Some(&format!("9.{number}")), true);
        }
        clients.record_request(Some(&"x".repeat(1000)), true);
        let all = clients.all();
        assert_eq!(all.len(), VERSIONS_MAX);
        let total: u64 = all.iter().map(|(_, unary, stream)| unary + stream).sum();
        assert_eq!(total, 1003, "each request is counted once");
        assert_eq!(all[1], ("3.7".to_owned(), 0, 1));
    }
}
