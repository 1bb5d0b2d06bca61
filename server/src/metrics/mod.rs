//! The counters and histograms that a member and its API update. `api::metrics` renders them.
//!
//! Invariant: metrics belong to a member and are never global to the process.
//! Must not know: how the values are measured.

pub(crate) mod call_record;
pub(crate) mod calls;
pub(crate) mod counts;
pub(crate) mod histogram;
pub(crate) mod messages;
pub(crate) mod peers;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use calls::Calls;
use counts::ClientVersions;

/// The latest result of a health check, and how often it has failed and passed.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct CheckCounts {
    pub(crate) passes: bool,
    pub(crate) failed: u64,
    pub(crate) passed: u64,
}

/// The metrics that the server crate maintains itself.
#[derive(Debug)]
pub(crate) struct ServerMetrics {
    /// The applied index when the member started.
    pub(crate) start_index: u64,
    pub(crate) calls: Arc<Calls>,
    pub(crate) clients: ClientVersions,
    pub(crate) read_indexes_failed: AtomicU64,
    pub(crate) read_indexes_slow: AtomicU64,
    pub(crate) leader_changes: AtomicU64,
    pub(crate) proposals_failed: AtomicU64,
    pub(crate) scrapes: AtomicU64,
    pub(crate) scrapes_in_flight: AtomicU64,
    pub(crate) health_passed: AtomicU64,
    pub(crate) health_failed: AtomicU64,
    /// The results of health checks, by group and check name.
    pub(crate) checks: Mutex<BTreeMap<(&'static str, &'static str), CheckCounts>>,
}

impl ServerMetrics {
    /// Creates the metrics of a member that has applied `start_index`.
    pub(crate) fn new(start_index: u64) -> Self {
        ServerMetrics {
            start_index,
            calls: Calls::new(),
            clients: ClientVersions::default(),
            read_indexes_failed: AtomicU64::new(0),
            read_indexes_slow: AtomicU64::new(0),
            leader_changes: AtomicU64::new(0),
            proposals_failed: AtomicU64::new(0),
            scrapes: AtomicU64::new(0),
            scrapes_in_flight: AtomicU64::new(0),
            health_passed: AtomicU64::new(0),
            health_failed: AtomicU64::new(0),
            checks: Mutex::default(),
        }
    }

    /// Records the result of a `/livez` or `/readyz` check.
    pub(crate) fn record_check(&self, group: &'static str, check: &'static str, passed: bool) {
        let mut checks = self.checks.lock();
        let counts = checks.entry((group, check)).or_default();
        counts.passes = passed;
        if passed { counts.passed += 1 } else { counts.failed += 1 }
    }

    /// Records the result of a `/health` request.
    pub(crate) fn count_health_check(&self, healthy: bool) {
        let counter = if healthy { &self.health_passed } else { &self.health_failed };
        counter.fetch_add(1, Ordering::Relaxed);
    }
}
