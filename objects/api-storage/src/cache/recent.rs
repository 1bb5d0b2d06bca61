//! The ring buffer of a resource's recent changes, which all watchers of the resource read.
//!
//! Invariants: changes are ordered by revision, the ring contains every change after `floor`, and
//! changes have consecutive sequence numbers.
//!
//! Must not know: the watchers.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use bytes::{BufMut as _, Bytes, BytesMut};
use parking_lot::Mutex;

use super::Object;
use super::limits::{
    LINES_MAX, OLDER_BYTES_MAX, OLDER_MAX, RECENT_AGE, RECENT_BYTES_MAX, RECENT_MAX, RECENT_MIN,
};
use crate::storage::Revision;

/// The type of a watch event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EventKind {
    Added,
    Modified,
    Deleted,
}

impl EventKind {
    fn head(self) -> &'static [u8] {
        match self {
            EventKind::Added => b"{\"type\":\"ADDED\",\"object\":",
            EventKind::Modified => b"{\"type\":\"MODIFIED\",\"object\":",
            EventKind::Deleted => b"{\"type\":\"DELETED\",\"object\":",
        }
    }

    /// Builds a line of the watch stream. `put` writes the JSON of the object.
    pub(super) fn line(self, put: impl FnOnce(&mut BytesMut), bytes: usize) -> Bytes {
        let mut out = BytesMut::with_capacity(self.head().len() + bytes + 2);
        out.put_slice(self.head());
        put(&mut out);
        out.put_slice(b"}\n");
        out.freeze()
    }
}

/// One change to one object.
#[derive(Debug)]
pub(super) struct Event {
    pub(super) kind: EventKind,
    /// The object after the change. For a deletion, this is the object's last state with the
    /// revision of the deletion.
    pub(super) object: Arc<Object>,
    /// The object before the change.
    pub(super) previous: Option<Arc<Object>>,
    /// The previous object with this change's revision. It is sent to watchers whose selector the
    /// object no longer matches.
    deselected: OnceLock<Arc<Object>>,
    /// The serialized line for each event type, built on first use. The ring clears the lines that
    /// its watchers have probably sent, because a line is three times as large as a cached pod.
    lines: Mutex<[Option<Bytes>; 3]>,
}

impl Event {
    /// Returns whether clients cannot be sent the object before or after the change.
    pub(super) fn blocks_reads(&self) -> bool {
        self.previous.iter().chain([&self.object]).any(|it| it.is_placeholder())
    }

    pub(super) fn new(
        kind: EventKind,
        object: Arc<Object>,
        previous: Option<Arc<Object>>,
    ) -> Arc<Self> {
        // Invariant: every change except an addition replaces an object with the same key.
        assert_eq!(
            previous.as_ref().map(|previous| previous.relative_key()),
            (kind != EventKind::Added).then(|| object.relative_key()),
            "{kind:?} event for {object:?}"
        );
        Arc::new(Event {
            kind,
            object,
            previous,
            deselected: OnceLock::new(),
            lines: Default::default(),
        })
    }

    /// Returns the object to send to a watcher that sees this change as an event of type `kind`.
    pub(super) fn object_for(&self, kind: EventKind) -> Arc<Object> {
        if kind != EventKind::Deleted || self.kind == EventKind::Deleted {
            return Arc::clone(&self.object);
        }
        let revision = self.object.revision();
        let previous = self.previous.as_ref().unwrap_or(&self.object);
        Arc::clone(self.deselected.get_or_init(|| Arc::new(previous.at_revision(revision))))
    }

    /// Returns the serialized event in the stored version. All watchers that see this event type
    /// share the line.
    pub(super) fn line(&self, kind: EventKind) -> Bytes {
        let line = &mut self.lines.lock()[kind as usize];
        line.get_or_insert_with(|| {
            let object = self.object_for(kind);
            kind.line(|out| object.put_stored_json(out), object.body().len() + 64)
        })
        .clone()
    }

    fn bytes(&self) -> usize {
        // Count the body twice, because a late watcher can build the line again, which is about the
        // same size.
        2 * self.object.body().len()
    }
}

/// The ring buffer of recent changes.
#[derive(Debug)]
pub(super) struct Recent {
    /// The changes, each with its arrival time.
    events: VecDeque<(Instant, Arc<Event>)>,
    /// The sequence number of the oldest change in the ring.
    first: u64,
    bytes: usize,
    floor: Revision,
}

impl Recent {
    /// Creates an empty ring for the changes after `floor`. `first` continues from the previous
    /// ring's [`Recent::end`], so sequence numbers are never reused.
    pub(super) fn new(floor: Revision, first: u64) -> Self {
        Recent { events: VecDeque::new(), first, bytes: 0, floor }
    }

    /// Returns the sequence number that the next change will get.
    pub(super) fn end(&self) -> u64 {
        self.first + self.events.len() as u64
    }

    /// Returns the revision after which the ring contains every change.
    pub(super) fn floor(&self) -> Revision {
        self.floor
    }

    /// Appends a change, and evicts older changes if needed.
    pub(super) fn push(&mut self, event: Arc<Event>, now: Instant) {
        // Invariant: changes are ordered by revision. The store guarantees this, but it may be
        // another process, so only debug builds check it.
        debug_assert!(
            self.events.back().map_or(self.floor, |(_, last)| last.object.revision())
                <= event.object.revision(),
            "{:?} is out of order",
            event.object
        );
        self.bytes += event.bytes();
        self.events.push_back((now, event));
        // A watcher that is building a line must not delay the cache.
        let older = self.events.len().checked_sub(LINES_MAX + 1).map(|index| &self.events[index]);
        if let Some(mut lines) = older.and_then(|(_, event)| event.lines.try_lock()) {
            *lines = Default::default();
        }
        self.evict(now);
    }

    /// Evicts the oldest changes that exceed the age, count and size limits.
    pub(super) fn evict(&mut self, now: Instant) {
        while self.is_too_full(now) {
            let Some((_, oldest)) = self.events.pop_front() else { return };
            self.bytes -= oldest.bytes();
            self.floor = oldest.object.revision();
            self.first += 1;
        }
    }

    fn is_too_full(&self, now: Instant) -> bool {
        let Some((arrived, _)) = self.events.front() else { return false };
        let (count_max, bytes_max) = if now.saturating_duration_since(*arrived) <= RECENT_AGE {
            (RECENT_MAX, RECENT_BYTES_MAX)
        } else {
            (OLDER_MAX, OLDER_BYTES_MAX)
        };
        let count = self.events.len();
        count > count_max || (self.bytes > bytes_max && count > RECENT_MIN)
    }

    /// Returns the sequence number of the first change after `revision`, or `None` if some of those
    /// changes have been evicted.
    pub(super) fn after(&self, revision: Revision) -> Option<u64> {
        if revision < self.floor {
            return None;
        }
        let index = self.events.partition_point(|(_, event)| event.object.revision() <= revision);
        Some(self.first + index as u64)
    }

    /// Returns up to `count` changes starting at sequence number `from`, or `None` if that change
    /// has been evicted.
    pub(super) fn take(&self, from: u64, count: usize) -> Option<Vec<Arc<Event>>> {
        let skip = usize::try_from(from.checked_sub(self.first)?).ok()?;
        Some(
            self.events.iter().skip(skip).take(count).map(|(_, event)| Arc::clone(event)).collect(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cache::testing::object;

    fn push(recent: &mut Recent, revision: u64, now: Instant) {
        recent.push(Event::new(EventKind::Added, object("n/a", revision), None), now);
    }

    #[test]
    fn full_ring_evicts_the_oldest_change_and_raises_its_floor() {
        let now = Instant::now();
        let mut recent = Recent::new(Revision(10), 5);
        assert_eq!(recent.after(Revision(9)), None);
        assert_eq!(recent.after(Revision(10)), Some(5));
        for revision in 11..11 + RECENT_MAX as u64 {
            push(&mut recent, revision, now);
        }
        assert_eq!(recent.after(Revision(10)), Some(5));
        push(&mut recent, 1_000_000, now);
        assert_eq!(recent.floor(), Revision(11));
        assert_eq!((recent.after(Revision(10)), recent.after(Revision(11))), (None, Some(6)));
        assert_eq!(recent.take(5, 1).map(|events| events.len()), None);
        let taken = recent.take(recent.end() - 1, 9).expect("not evicted");
        assert_eq!(taken[0].object.revision(), Revision(1_000_000));
        assert_eq!(recent.take(recent.end(), 9).map(|events| events.len()), Some(0));
    }

    #[test]
    fn ring_keeps_75_seconds_of_changes_and_a_limited_number_of_older_ones() {
        let begin = Instant::now();
        let at = |seconds| begin + std::time::Duration::from_secs(seconds);
        let count = 2 * OLDER_MAX as u64;
        let mut recent = Recent::new(Revision(0), 0);
        (1..=count).for_each(|revision| push(&mut recent, revision, at(revision * 75 / count)));
        assert_eq!(recent.floor(), Revision(0));
        push(&mut recent, count + 1, at(100));
        let kept = |recent: &Recent| recent.end() - recent.after(recent.floor()).expect("kept");
        assert!(kept(&recent) < count && kept(&recent) > OLDER_MAX as u64);
        push(&mut recent, count + 2, at(1000));
        assert_eq!(kept(&recent), OLDER_MAX as u64);
    }

    #[test]
    #[should_panic(expected = "Modified event")]
    fn a_modification_without_a_previous_object_panics() {
        Event::new(EventKind::Modified, object("n/a", 2), None);
    }

    #[test]
    fn watchers_share_one_serialized_line_per_event_type() {
        let before = object("n/a", 3);
        let event = Event::new(EventKind::Modified, object("n/a", 7), Some(before));
        let (one, two) = (event.line(EventKind::Modified), event.line(EventKind::Modified));
        assert_eq!(one.as_ptr(), two.as_ptr());
        let left = event.line(EventKind::Deleted);
        let left: serde_json::Value = serde_json::from_slice(&left).expect("JSON");
        assert_eq!(left["type"], "DELETED");
        assert_eq!(left["object"]["metadata"]["resourceVersion"], "7");
    }

    #[test]
    fn ring_frees_the_lines_of_older_changes_and_a_late_watcher_gets_the_same_bytes() {
        let mut recent = Recent::new(Revision(0), 0);
        push(&mut recent, 1, Instant::now());
        let event = recent.take(0, 1).expect("kept").remove(0);
        let line = event.line(EventKind::Added);
        for revision in 2..2 + LINES_MAX as u64 {
            assert!(!line.is_unique());
            push(&mut recent, revision, Instant::now());
        }
        assert!(line.is_unique());
        assert_eq!(event.line(EventKind::Added), line);
    }
}
