//! The hub's counters, for metrics.
//!
//! Invariant: the gauges return to zero when all streams are closed. The counters are read without
//! a lock, so they may be from slightly different points in time.

use std::sync::atomic::{AtomicU64, Ordering};

/// A snapshot of a hub's gauges and counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// The number of open streams.
    pub streams: u64,
    /// The number of watchers on all streams.
    pub watchers: u64,
    /// The number of watchers that are behind and read from history.
    pub slow_watchers: u64,
    /// The number of events in the streams' queues. A shared event counts once per stream.
    pub pending_events: u64,
    /// The accounted size of all queues. A shared event counts only once. *Units*: bytes.
    pub pending_bytes: u64,
    /// The total number of events sent to watchers.
    pub events_total: u64,
    /// The number of times that a full queue made a stream fall behind.
    pub overflows_total: u64,
    /// The number of times that the published revision skipped ahead, because of an installed
    /// snapshot or a missed batch.
    pub jumps_total: u64,
}

/// The atomic counters that the hub updates.
#[derive(Debug, Default)]
pub(crate) struct Live {
    pub(crate) streams: Number,
    pub(crate) watchers: Number,
    pub(crate) slow_watchers: Number,
    pub(crate) pending_events: Number,
    pub(crate) pending_bytes: Number,
    pub(crate) events_total: Number,
    pub(crate) overflows_total: Number,
    pub(crate) jumps_total: Number,
}

impl Live {
    pub(crate) fn snapshot(&self) -> Counters {
        Counters {
            streams: self.streams.get(),
            watchers: self.watchers.get(),
            slow_watchers: self.slow_watchers.get(),
            pending_events: self.pending_events.get(),
            pending_bytes: self.pending_bytes.get(),
            events_total: self.events_total.get(),
            overflows_total: self.overflows_total.get(),
            jumps_total: self.jumps_total.get(),
        }
    }
}

/// One atomic counter or gauge.
#[derive(Debug, Default)]
pub(crate) struct Number(AtomicU64);

impl Number {
    pub(crate) fn add(&self, n: usize) {
        self.0.fetch_add(n as u64, Ordering::Relaxed);
    }

    pub(crate) fn sub(&self, n: usize) {
        self.0.fetch_sub(n as u64, Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}
