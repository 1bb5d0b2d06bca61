//! Tracks the open watch streams, and how far each is behind.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::table::NAME_BYTES_MAX;
use crate::{Usage, UsageTracker};

const CAUGHT_UP: u64 = u64::MAX;

/// The open streams, by the address of their state.
pub(crate) type OpenWatches = HashMap<usize, Arc<WatchState>>;

#[derive(Debug)]
pub(crate) struct WatchState {
    pub(crate) names: Vec<Box<[u8]>>,
    /// The time since which the stream has always had more to send.
    behind_since_ms: AtomicU64,
}

impl WatchState {
    pub(crate) fn usage(&self, now_ms: u64) -> Usage {
        let watch_lag_ms = now_ms.saturating_sub(self.behind_since_ms.load(Relaxed));
        Usage { watch_streams: 1, watch_lag_ms, ..Usage::default() }
    }
}

/// Counts a watch stream as open, until it is dropped.
#[derive(Debug)]
pub struct WatchMeter {
    tracker: Arc<UsageTracker>,
    state: Arc<WatchState>,
}

impl WatchMeter {
    /// Starts to count a stream. `names` has one name for each dimension.
    pub fn new(tracker: &Arc<UsageTracker>, names: &[impl AsRef<[u8]>]) -> Self {
        let names =
            names.iter().map(|it| it.as_ref().iter().take(NAME_BYTES_MAX).copied().collect());
        let state =
            Arc::new(WatchState { names: names.collect(), behind_since_ms: CAUGHT_UP.into() });
        tracker.watches.lock().insert(Arc::as_ptr(&state).addr(), Arc::clone(&state));
        Self { tracker: Arc::clone(tracker), state }
    }

    /// Records that the stream has handed data to its connection.
    pub fn record_sent(&self, sent_bytes: u64) {
        self.state.behind_since_ms.fetch_min(self.tracker.now_ms(), Relaxed);
        self.tracker.record(&self.state.names, Usage { sent_bytes, ..Usage::default() });
    }

    /// Records that the connection can take more data, and the stream has none.
    pub fn record_caught_up(&self) {
        self.state.behind_since_ms.store(CAUGHT_UP, Relaxed);
    }
}

impl Drop for WatchMeter {
    fn drop(&mut self) {
        self.tracker.watches.lock().remove(&Arc::as_ptr(&self.state).addr());
    }
}
