//! The in-memory state of the Raft log: the location of each entry, the vote, the committed and
//! purged positions, and a bounded cache of the newest entries.
//!
//! Invariants: entries are contiguous; the first entry follows the last purged entry; an unwritten
//! entry is always cached; the cache evicts the oldest entries first, and only unwritten entries
//! can make it exceed its limit.
//!
//! Must not know: files.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::entry::LogEntry;

/// The term and index that identify a log entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPosition {
    /// The leader's term.
    pub term: u64,
    /// The entry's index.
    pub index: u64,
}

/// The location of a record on disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RecordLocation {
    pub(crate) segment: u64,
    pub(crate) offset: u64,
    pub(crate) payload_bytes: u32,
}

#[derive(Debug)]
struct EntrySlot<E> {
    term: u64,
    location: Option<RecordLocation>,
    cached: Option<E>,
}

/// The result of looking up an entry: the cached entry, or its location on disk.
#[derive(Debug)]
pub(crate) enum EntryLocation<E> {
    Cached(E),
    OnDisk(RecordLocation),
}

/// The log's contents.
#[derive(Debug)]
pub(crate) struct LogState<E> {
    pub(crate) vote: Option<Bytes>,
    pub(crate) committed: Option<LogPosition>,
    pub(crate) purged: Option<LogPosition>,
    first_index: u64,
    slots: VecDeque<EntrySlot<E>>,
    /// The number of leading slots whose entries have been evicted from the cache.
    uncached: usize,
    cached_bytes: usize,
    cached_bytes_max: usize,
}

impl<E: LogEntry> LogState<E> {
    pub(crate) fn new(cached_bytes_max: usize) -> Self {
        Self {
            vote: None,
            committed: None,
            purged: None,
            first_index: 0,
            slots: VecDeque::new(),
            uncached: 0,
            cached_bytes: 0,
            cached_bytes_max,
        }
    }

    /// Returns the index of the first entry or, if the log is empty, the index that the first entry
    /// will have.
    pub(crate) fn first_index(&self) -> u64 {
        self.first_index
    }

    /// Returns the index that the next entry must have, or `None` if any index is allowed.
    pub(crate) fn next_index(&self) -> Option<u64> {
        if self.slots.is_empty() {
            return self.purged.map(|purged| purged.index + 1);
        }
        Some(self.first_index + self.slots.len() as u64)
    }

    /// Returns the index of the last entry plus one.
    pub(crate) fn end_index(&self) -> u64 {
        self.first_index + self.slots.len() as u64
    }

    /// Returns the position of the last entry, or of the last purged entry if the log is empty.
    pub(crate) fn last(&self) -> Option<LogPosition> {
        let last = self
            .slots
            .back()
            .map(|slot| LogPosition { term: slot.term, index: self.end_index() - 1 });
        last.or(self.purged)
    }

    /// Returns the index of the last entry that is stored in each segment.
    pub(crate) fn last_indexes(&self) -> BTreeMap<u64, u64> {
        let mut last_indexes = BTreeMap::new();
        for (index, slot) in (self.first_index..).zip(&self.slots) {
            last_indexes.extend(slot.location.map(|location| (location.segment, index)));
        }
        last_indexes
    }

    /// Adds an entry that is not written yet.
    pub(crate) fn push(&mut self, entry: E) {
        self.begin_at(entry.index());
        self.cached_bytes += entry.bytes();
        self.slots.push_back(EntrySlot { term: entry.term(), location: None, cached: Some(entry) });
    }

    /// Adds an entry that was found on disk.
    pub(crate) fn push_on_disk(&mut self, position: LogPosition, location: RecordLocation) {
        self.begin_at(position.index);
        if self.uncached == self.slots.len() {
            self.uncached += 1;
        }
        self.slots.push_back(EntrySlot {
            term: position.term,
            location: Some(location),
            cached: None,
        });
    }

    fn begin_at(&mut self, index: u64) {
        if self.slots.is_empty() {
            self.first_index = index;
            self.uncached = 0;
        }
        assert_eq!(index, self.end_index(), "log entries must be contiguous");
    }

    /// Records where an entry was written, unless the entry has since been truncated or purged.
    pub(crate) fn set_location(&mut self, position: LogPosition, location: RecordLocation) {
        if let Some(slot) = self.slot_mut(position.index).filter(|slot| slot.term == position.term)
        {
            slot.location = Some(location);
        }
    }

    /// Drops the entries after `last`; `None` drops all.
    pub(crate) fn truncate_after(&mut self, last: Option<u64>) {
        let end = last.map_or(self.first_index, |last| last + 1).max(self.first_index);
        while self.end_index() > end {
            if let Some(entry) = self.slots.pop_back().and_then(|slot| slot.cached) {
                self.cached_bytes -= entry.bytes();
            }
        }
        self.uncached = self.uncached.min(self.slots.len());
    }

    /// Drops the entries up to and including `upto`.
    pub(crate) fn purge(&mut self, upto: LogPosition) {
        if self.purged.is_some_and(|purged| purged.index >= upto.index) {
            return;
        }
        self.purged = Some(upto);
        while self.first_index <= upto.index && !self.slots.is_empty() {
            if let Some(entry) = self.slots.pop_front().and_then(|slot| slot.cached) {
                self.cached_bytes -= entry.bytes();
            }
            self.first_index += 1;
            self.uncached = self.uncached.saturating_sub(1);
        }
        if self.slots.is_empty() {
            self.first_index = upto.index + 1;
        }
    }

    /// Evicts cached entries that are already on disk until the cache is within its size limit.
    pub(crate) fn trim(&mut self) {
        let (uncached, entries) = (self.uncached, self.slots.len());
        assert!(uncached <= entries, "{uncached} of {entries} entries are marked as uncached");
        while self.cached_bytes > self.cached_bytes_max {
            let Some(slot) =
                self.slots.get_mut(self.uncached).filter(|slot| slot.location.is_some())
            else {
                return;
            };
            if let Some(entry) = slot.cached.take() {
                self.cached_bytes -= entry.bytes();
            }
            self.uncached += 1;
        }
    }

    /// Looks up the entry at `index`.
    pub(crate) fn find(&self, index: u64) -> Option<EntryLocation<E>> {
        let slot = self.slots.get(usize::try_from(index.checked_sub(self.first_index)?).ok()?)?;
        match (&slot.cached, slot.location) {
            (Some(entry), _) => Some(EntryLocation::Cached(entry.clone())),
            (None, location) => location.map(EntryLocation::OnDisk),
        }
    }

    /// Returns the locations of the entries that have been written, oldest first.
    pub(crate) fn locations(&self) -> impl DoubleEndedIterator<Item = RecordLocation> {
        self.slots.iter().filter_map(|slot| slot.location)
    }

    /// Returns the index of the first entry in the newest segment if that is filled up to
    /// `offset_min`, and otherwise that of the first entry in the segment before it.
    pub(crate) fn first_recent_index(&self, offset_min: u64) -> u64 {
        let Some(newest) = self.locations().next_back() else { return self.first_index };
        let segment = newest.segment.saturating_sub(u64::from(newest.offset < offset_min));
        let is_older = |slot: &EntrySlot<E>| slot.location.is_some_and(|at| at.segment < segment);
        self.first_index + self.slots.partition_point(is_older) as u64
    }

    /// Returns the term of the entry at `index`.
    pub(crate) fn term_at(&self, index: u64) -> Option<u64> {
        let at = usize::try_from(index.checked_sub(self.first_index)?).ok()?;
        self.slots.get(at).map(|slot| slot.term)
    }

    fn slot_mut(&mut self, index: u64) -> Option<&mut EntrySlot<E>> {
        let at = usize::try_from(index.checked_sub(self.first_index)?).ok()?;
        self.slots.get_mut(at)
    }
}
