//! Records the changes that each process applies, for the writers in `archives`.
//!
//! A member's own recorder would put the machine's time into the log, so the simulation has its
//! own.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use archive::{ArchiveClock, ChangeBuffer};
use parking_lot::Mutex;
use proto::archive::Position;
use raft::{Publisher, StateStep};
use server::ChangeRecorder;
use store::{AppliedBatch, Revision};
use tokio::time::Instant;

use crate::features::Feature;
use crate::observer::Observer;

/// The true Unix time at the start of a run. It is in the past, so no reader takes it for wrong.
pub(crate) const START_MS: i64 = 1_600_000_000_000;

/// The buffer of each member's latest process.
pub(crate) struct ArchiveFeeds {
    pub(crate) began: Instant,
    pub(crate) feeds: Mutex<BTreeMap<usize, ArchiveFeed>>,
}

#[derive(Clone)]
pub(crate) struct ArchiveFeed {
    pub(crate) buffer: Arc<ChangeBuffer>,
    pub(crate) clock: Arc<WallClock>,
}

impl ArchiveFeeds {
    pub(crate) fn new() -> Self {
        Self { began: Instant::now(), feeds: Mutex::default() }
    }

    /// Returns a function that makes a new process record its changes, if the run has archives.
    pub(crate) fn attach(
        &self,
        observer: &Arc<Observer>,
    ) -> impl FnOnce(Arc<dyn Publisher>) -> Arc<dyn Publisher> + use<> {
        let (world, process) = (&observer.world, observer.process);
        let recorder = world.has(Feature::Archives).then(|| {
            let bytes_max = *world.dice(&format!("buffer of {process}")).pick(&[20_000, 1 << 24]);
            let clock = Arc::new(WallClock { began: self.began, error_ms: 0.into() });
            let buffer = Arc::new(ChangeBuffer::with_clock(bytes_max, clock.clone()));
            self.feeds.lock().insert(process.member, ArchiveFeed { buffer: buffer.clone(), clock });
            ChangeRecorder::with_buffers(vec![buffer])
        });
        let observer = Arc::clone(observer);
        move |inner| match recorder {
            Some(recorder) => Arc::new(RecordingPublisher { observer, recorder, inner }),
            None => inner,
        }
    }
}

struct RecordingPublisher {
    observer: Arc<Observer>,
    recorder: ChangeRecorder,
    inner: Arc<dyn Publisher>,
}

impl Publisher for RecordingPublisher {
    fn publish(&self, batch: &AppliedBatch) {
        self.inner.publish(batch);
    }

    fn installed(&self, revision: Revision) {
        self.inner.installed(revision);
    }

    fn advanced(&self, position: Position, step: StateStep<'_>) {
        // The tasks of a dead process still run, and commit entries that its disk has lost.
        if !self.observer.is_dead() {
            self.recorder.record(position, step);
        }
        self.inner.advanced(position, step);
    }
}

pub(crate) struct WallClock {
    began: Instant,
    pub(crate) error_ms: AtomicI64,
}

impl ArchiveClock for WallClock {
    fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    fn now_ms(&self) -> i64 {
        START_MS + self.elapsed().as_millis() as i64 + self.error_ms.load(Ordering::Relaxed)
    }
}
