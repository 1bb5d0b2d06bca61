//! The newest revisions that the source lacks. A compaction of the primary never waits for the
//! source, so the replay may find them only here.
//!
//! Invariant: adding a revision never waits. A full backlog keeps its oldest revisions, which a
//! compaction removes first.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicI64, Ordering};

use parking_lot::Mutex;
use store::{Event, RevisionEvents};

/// The limit of the memory of one member's backlog.
const BYTES_MAX: usize = 64 << 20;

/// The revisions that a member keeps for the replay. It is empty in a cluster without a source.
pub struct Backlog {
    /// The oldest revision that is kept.
    floor: AtomicI64,
    /// The revisions, and their total size.
    revisions: Mutex<(BTreeMap<i64, RevisionEvents>, usize)>,
}

impl Default for Backlog {
    fn default() -> Self {
        Self { floor: i64::MAX.into(), revisions: Mutex::default() }
    }
}

impl Backlog {
    /// Adds the revisions of an applied batch.
    pub fn push(&self, applied: &[RevisionEvents]) {
        let floor = self.floor.load(Ordering::Relaxed);
        for events in applied.iter().filter(|it| it.revision.0 >= floor) {
            let (revisions, bytes) = &mut *self.revisions.lock();
            if *bytes < BYTES_MAX && revisions.insert(events.revision.0, events.clone()).is_none() {
                *bytes += size(events);
            }
        }
    }

    /// Drops the revisions before `floor`, and keeps the later ones from now on.
    pub(crate) fn keep_from(&self, floor: i64) {
        self.floor.store(floor, Ordering::Relaxed);
        let (revisions, bytes) = &mut *self.revisions.lock();
        while let Some(oldest) = revisions.first_entry().filter(|it| *it.key() < floor) {
            *bytes -= size(&oldest.remove());
        }
    }

    /// Returns the first of these revisions that the source may need, and that the backlog lacks.
    pub(crate) fn first_missing(&self, needed: Range<i64>) -> Option<i64> {
        let first = needed.start.max(self.floor.load(Ordering::Relaxed).saturating_add(1));
        let revisions = &self.revisions.lock().0;
        let mut kept = revisions.range(first..).map(|(revision, _)| *revision);
        (first..needed.end).find(|revision| kept.next() != Some(*revision))
    }

    pub(crate) fn get(&self, revision: i64) -> Option<RevisionEvents> {
        self.revisions.lock().0.get(&revision).cloned()
    }
}

fn size(revision: &RevisionEvents) -> usize {
    let events = revision.events.iter().map(|event| event.kv.len() + 2 * size_of::<Event>());
    events.sum()
}
