//! The metrics that the Raft crate exposes, as plain numbers.
//!
//! Must not know: metric names, or who scrapes them.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use super::Consensus;
use crate::types::{CoreErrorCause, to_store};
use openraft::async_runtime::WatchReceiver as _;

/// A point-in-time view of a member's Raft state. Log indexes count from 1; 0 means "none".
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftMetrics {
    /// The newest term this member knows.
    pub term: u64,
    /// Index of the newest entry in this member's log.
    pub last_log_index: u64,
    /// Index up to which this member knows entries to be committed.
    pub committed_index: u64,
    /// Index of the newest applied entry.
    pub applied_index: u64,
    /// Index up to which the state is flushed.
    pub flushed_index: u64,
    /// The index up to which the log has been purged.
    pub cut_index: u64,
    /// The number of commands on this member that are queued, uncommitted or not yet applied.
    pub pending_commands: u64,
    /// The total size of the pending commands, in bytes.
    pub pending_bytes: u64,
    /// The number of log entries applied since this member started.
    pub applied_entries: u64,
    /// The number of commands applied since this member started.
    pub applied_commands: u64,
    /// The total size in bytes of the command batches applied since this member started.
    pub applied_bytes: u64,
    /// The number of times a peer's state digest differed from this member's at the same log
    /// position. A non-zero value indicates corrupt data.
    pub digest_mismatches: u64,
    /// A histogram of log sync durations. The bucket bounds start at 1 ms and double 13 times; the
    /// last bucket holds all slower syncs.
    pub sync_counts: [u64; crate::log::SYNC_BUCKETS],
    /// The total duration of all log syncs, in nanoseconds.
    pub sync_total_ns: u64,
    /// The durations of apply rounds. Empty if entries are applied inline by the caller.
    pub apply: crate::apply::latency::ApplyTimes,
    /// Whether the Raft core is running. It stops after a storage error, and the process must then
    /// exit.
    pub is_running: bool,
}

/// How long unfinished work has been waiting for the disk; zero if there is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskWaits {
    /// The age of the oldest record of the raft log that is not synced.
    pub log_sync: Duration,
    /// How long ago the entries that are being applied were handed to the store.
    pub apply: Duration,
}

impl Consensus {
    /// Returns how long unfinished work has been waiting. Does not block, even if the disk hangs.
    pub fn disk_waits(&self) -> DiskWaits {
        let age = |since: Option<Instant>| since.map_or(Duration::ZERO, |since| since.elapsed());
        let apply = *self.core.counters.waiting_since.lock();
        DiskWaits { log_sync: age(self.core.log.unsynced_since()), apply: age(apply) }
    }

    /// Returns the ID of the newest entry in this member's log, committed or not.
    pub fn last_log_id(&self) -> store::LogId {
        self.core.log.last_log_id()
    }

    /// Returns this member's current Raft metrics.
    pub fn metrics(&self) -> RaftMetrics {
        let core = &self.core;
        let metrics = core.metrics.borrow_watched();
        let index =
            |id: &Option<crate::types::RaftLogId>| id.as_ref().map_or(0, |id| to_store(id).index);
        RaftMetrics {
            term: metrics.current_term,
            last_log_index: metrics.last_log_index.map_or(0, |index| index + 1),
            committed_index: index(&metrics.local_committed),
            applied_index: core.applied_log_id().map_or(0, |applied| applied.index),
            flushed_index: index(&metrics.snapshot),
            cut_index: index(&metrics.purged),
            pending_commands: core.admission.commands() as u64,
            pending_bytes: core.admission.bytes() as u64,
            applied_entries: core.counters.entries.load(Ordering::Relaxed),
            applied_commands: core.counters.commands.load(Ordering::Relaxed),
            applied_bytes: core.counters.bytes.load(Ordering::Relaxed),
            digest_mismatches: core.digests.mismatches(),
            sync_counts: core.log.latency().counts(),
            sync_total_ns: u64::try_from(core.log.latency().total().as_nanos()).unwrap_or(u64::MAX),
            apply: core.counters.latency.times(),
            is_running: metrics.running_state.is_ok(),
        }
    }

    /// Returns the reason why the Raft core failed, as one line with the file and the cause.
    /// Returns `None` while the core is running or after a requested shutdown.
    pub fn failure(&self) -> Option<String> {
        if let Some(fault) = self.core.fault.get() {
            return Some(fault.clone());
        }
        let metrics = self.core.metrics.borrow_watched();
        match metrics.running_state.as_ref().err()? {
            openraft::errors::Fatal::Stopped => None,
            fatal => Some(
                CoreErrorCause::of(fatal).map_or_else(|| fatal.to_string(), ToString::to_string),
            ),
        }
    }

    /// Resolves when the consensus core has stopped, on request or after a storage error.
    ///
    /// Waits for the leadership observer to end: waiting on the core would wake the caller at each
    /// write.
    pub async fn stopped(&self) {
        let mut changes = self.core.leadership_changes.clone();
        while changes.changed().await.is_ok() {}
    }
}
