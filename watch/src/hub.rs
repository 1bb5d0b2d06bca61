//! Distributes applied events to watchers.
//!
//! Invariants:
//! - `published` never decreases, and a live watcher receives every later revision that matches it.
//! - Published ≤ applied: a revision is visible in history before it is published here.
//! - A publish is atomic: a watcher becomes live before or after it, never during it.
//! - The cost of a publish is bounded by its events, the matching groups and their streams, plus
//!   two passes over all streams if their queues are too large. It never waits for a client or
//!   reads history.
//!
//!
//! The hub must not know how responses are read, only that a full queue makes its stream fall
//! behind.

use std::sync::Arc;

use parking_lot::Mutex;
use store::{EventLimits, Revision, RevisionEvents};

use crate::control::WatchControl;
use crate::counters::Counters;
use crate::history::History;
use crate::limits::Limits;
use crate::output::WatchOutput;
use crate::previous::PreviousValues;
use crate::registry::{Registry, SharedHub};
use crate::scan::Scanner;
use crate::stream::Stream;

/// Sends applied events to watchers. Clones refer to the same hub.
#[derive(Clone)]
pub struct Hub {
    pub(crate) shared: Arc<SharedHub>,
}

impl Hub {
    /// Creates a hub without streams, which starts publishing after history's current revision.
    ///
    /// *Shape*: a revision that was already in history is skipped if it is published later.
    pub fn new(history: Arc<dyn History>, limits: Limits) -> Self {
        limits.assert_valid();
        let registry = Registry::new(history.revision());
        let counters = Arc::default();
        let previous_values = PreviousValues::new(Arc::clone(&history), limits.response_bytes_max);
        Self {
            shared: Arc::new(SharedHub {
                history,
                limits,
                counters,
                registry: Mutex::new(registry),
                scanner: Scanner::default(),
                previous_values,
            }),
        }
    }

    /// Sends the changes of one applied entry to the watchers. The apply task calls this in log
    /// order, after the entry is visible in the store and before its clients are notified. Never
    /// waits for a client.
    ///
    /// *Shape*: the revisions are consecutive. Revisions that were already published are skipped.
    /// After a gap, all watchers catch up from history.
    pub fn publish(&self, events: &[RevisionEvents]) {
        let Some(newest) = events.last() else { return };
        let applied = self.shared.history.revision();
        assert!(newest.revision <= applied, "published {} > applied {applied}", newest.revision);
        let mut registry = self.shared.registry.lock();
        let known = events.partition_point(|known| known.revision <= registry.published);
        let fresh = &events[known..];
        let Some(first) = fresh.first() else { return };
        let before = Revision(first.revision.0 - 1);
        if before > registry.published {
            registry.jump(before, &self.shared);
        }
        for pair in fresh.windows(2) {
            assert_eq!(pair[0].revision.0 + 1, pair[1].revision.0, "a revision is skipped");
        }
        registry.publish(fresh, &self.shared);
    }

    /// Notifies the hub that a snapshot advanced the state to `revision` without publishing events.
    /// All watchers catch up from history, except watchers whose start revision is still in the
    /// future.
    ///
    /// *Shape*: a revision that was already published has no effect.
    pub fn snapshot_installed(&self, revision: Revision) {
        let applied = self.shared.history.revision();
        assert!(revision <= applied, "installed {revision} > applied {applied}");
        let mut registry = self.shared.registry.lock();
        if revision > registry.published {
            registry.jump(revision, &self.shared);
        }
    }

    /// Opens a stream. Requests go to the control, and responses come from the output. Dropping the
    /// output closes the stream; dropping the control leaves the watchers running.
    pub fn open_stream(&self) -> (WatchControl, WatchOutput) {
        let mut registry = self.shared.registry.lock();
        let id = registry.next_serial();
        let stream = Arc::new(Stream::new(id, &self.shared.limits, &self.shared.counters));
        registry.streams.insert(id, Arc::clone(&stream));
        drop(registry);
        self.shared.counters.streams.add(1);
        let control = WatchControl::new(Arc::clone(&self.shared), Arc::clone(&stream));
        (control, WatchOutput::new(Arc::clone(&self.shared), stream))
    }

    /// Waits until a stream needs history. One task calls this and [`Hub::scan_step`] in a loop;
    /// without that task, watchers that are behind stay behind.
    pub async fn wait_for_scans(&self) {
        self.shared.scanner.wait().await;
    }

    /// Runs one bounded read of history, shared by the streams that are behind. Returns false if no
    /// stream was waiting.
    ///
    /// *Blocking*: reads the disk, so do not call it on a thread that serves clients.
    pub fn scan_step(&self) -> bool {
        let limits = EventLimits {
            revisions_max: self.shared.limits.catch_up_revisions_max,
            bytes_max: self.shared.limits.catch_up_bytes_max,
        };
        self.shared.scanner.step(&*self.shared.history, limits)
    }

    /// Waits until a stream needs previous values. One task calls this and
    /// [`Hub::previous_values_step`] in a loop. It should not be the task that scans, because live
    /// watchers would then wait for watchers that are behind.
    pub async fn wait_for_previous_values(&self) {
        self.shared.previous_values.wait().await;
    }

    /// Reads a bounded number of previous values for the streams that wait for them. Returns false
    /// if no stream was waiting.
    ///
    /// *Blocking*: reads the disk, so do not call it on a thread that serves clients.
    pub fn previous_values_step(&self) -> bool {
        self.shared.previous_values.step()
    }

    /// Returns the revision up to which events have been published.
    pub fn published(&self) -> Revision {
        self.shared.registry.lock().published
    }

    /// Returns a snapshot of the counters, for metrics.
    pub fn counters(&self) -> Counters {
        self.shared.counters.snapshot()
    }

    /// Sends periodic progress notifications on all streams at once. Servers instead call
    /// [`WatchControl::tick_progress`] per stream with jitter, to spread the load.
    pub fn tick_progress(&self) {
        for stream in self.streams() {
            self.shared.tick_progress(&stream);
        }
    }

    fn streams(&self) -> Vec<Arc<Stream>> {
        self.shared.registry.lock().streams.values().cloned().collect()
    }
}
