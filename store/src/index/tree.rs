//! The key index, implemented as a copy-on-write B+-tree of key histories with subtree counts.
//!
//! A clone shares all nodes and is nearly free. A write copies the nodes on its path that are still
//! shared with a clone, and modifies the others in place. Readers get one clone per applied batch.

use std::ops::ControlFlow;

use super::compact::CompactionBudget;
use super::history::IndexRow;
use super::node::Child;
use super::read::{Bounds, Visit};
use super::{At, Compaction, DroppedRow, HistoryRow, KeyState};
use crate::engine::Direction;
use crate::types::{Revision, RowRevision};

/// An ordered, copy-on-write map from each key to its revision history.
#[derive(Clone, Debug)]
pub struct KeyIndex {
    root: Child,
}

impl Default for KeyIndex {
    fn default() -> Self {
        Self::new()
    }
}

impl KeyIndex {
    /// Creates an empty index.
    pub fn new() -> Self {
        Self { root: Child::empty() }
    }

    /// Returns the number of keys whose newest row is a put.
    pub fn live(&self) -> u64 {
        self.root.counts.live
    }

    /// Returns the number of keys with any row: live keys, and deleted keys that are not yet
    /// compacted.
    pub fn present(&self) -> u64 {
        self.root.counts.present
    }

    /// Returns the total number of rows of all keys, which is also the number of history rows in
    /// the engine.
    pub fn rows(&self) -> u64 {
        self.root.counts.rows
    }

    /// Returns the key's state at `at`, or `None` if the key did not exist then.
    pub fn get(&self, key: &[u8], at: At) -> Option<KeyState> {
        let (leaf, place) = self.root.find(key)?;
        leaf.state(place, at)
    }

    /// Returns the key's remaining rows, oldest first.
    pub fn history(&self, key: &[u8]) -> Vec<HistoryRow> {
        let Some((leaf, place)) = self.root.find(key) else { return Vec::new() };
        leaf.history(place).rows().map(IndexRow::history_row).collect()
    }

    /// Returns the row that etcd's HashKV keeps for the key: its newest row at or below `at`,
    /// unless that is a tombstone.
    pub fn kept(&self, key: &[u8], at: Revision) -> Option<RowRevision> {
        self.get(key, At::Revision(at)).map(|state| state.modified)
    }

    /// Adds a put and returns the key's new state. `at` must be newer than all of the key's rows.
    pub fn put(&mut self, key: &[u8], at: RowRevision) -> KeyState {
        let mut next = |newest: Option<&IndexRow>| {
            let state = match newest.and_then(IndexRow::state) {
                Some(last) => KeyState { modified: at, version: last.version + 1, ..last },
                None => KeyState { created: at.main, modified: at, version: 1 },
            };
            Some(IndexRow::new(HistoryRow { at, state: Some(state) }))
        };
        let appended = self.root.append_at_root(key, &mut next);
        let state = appended.and_then(|appended| appended.row.state());
        state.expect("a put always adds a row that is not a tombstone")
    }

    /// Adds a tombstone and returns the key's previous state. Returns `None` and changes nothing if
    /// the key is not live.
    pub fn tombstone(&mut self, key: &[u8], at: RowRevision) -> Option<KeyState> {
        let mut next = |newest: Option<&IndexRow>| {
            newest.filter(|row| !row.is_tombstone())?;
            Some(IndexRow::new(HistoryRow { at, state: None }))
        };
        // Look the key up first, so that deleting a missing key does not copy the nodes on its
        // path.
        self.get(key, At::Latest)?;
        self.root.append_at_root(key, &mut next)?.previous?.state()
    }

    /// Adds a row loaded from an engine. Rows must be added in revision order. `state` is `None`
    /// for a tombstone.
    pub fn restore(&mut self, key: &[u8], row: HistoryRow) {
        let mut next = |_: Option<&IndexRow>| Some(IndexRow::new(row));
        self.root.append_at_root(key, &mut next);
    }

    /// Returns the number of keys in `from <= key < to` that exist at `at`. A `to` of `None` means
    /// no upper bound.
    ///
    /// Takes O(log n) at the latest revision, and O(log n + later changes) at an older revision.
    pub fn count(&self, from: &[u8], to: Option<&[u8]>, at: At) -> u64 {
        self.root.count(bounds(from, to), at)
    }

    /// Visits the keys in `from <= key < to` that exist at `at`, until the visitor breaks.
    pub fn scan(
        &self,
        from: &[u8],
        to: Option<&[u8]>,
        at: At,
        direction: Direction,
        visit: &mut dyn FnMut(&[u8], KeyState) -> ControlFlow<()>,
    ) {
        let mut visit = Visit { visit, key: Vec::new() };
        let _ = self.root.scan(bounds(from, to), at, direction, &mut visit);
    }

    /// Returns the `n`-th live key in `from <= key < to`, counting from 0. Takes O(log n).
    pub fn nth(&self, from: &[u8], to: Option<&[u8]>, n: u64) -> Option<Vec<u8>> {
        let below = self.count(&[], Some(from), At::Latest);
        self.root.nth(below.checked_add(n)?).filter(|key| to.is_none_or(|to| key.as_slice() < to))
    }

    /// Continues a compaction until about `rows_max` rows have been dropped or leaves inspected, or
    /// until it is done. Does nothing if `rows_max` is 0.
    ///
    /// Each key keeps its newest row at or below the compaction revision, and all later rows. If
    /// that newest row is a tombstone, it is dropped too, unless it is exactly at the compaction
    /// revision.
    pub fn compact(&mut self, compaction: &mut Compaction, rows_max: usize) -> Vec<DroppedRow> {
        let Some(from) = compaction.next.take_if(|_| rows_max > 0) else { return Vec::new() };
        let mut step = CompactionBudget {
            at: compaction.at,
            budget: rows_max,
            dropped: Vec::new(),
            next: None,
        };
        self.root
            .compact(Some(&from).filter(|from| !from.is_empty()).map(Vec::as_slice), &mut step);
        self.root.collapse_root();
        compaction.next = step.next;
        step.dropped
    }

    /// Panics if the tree violates an invariant. Takes O(n), so it is only for tests.
    #[cfg(any(test, feature = "conformance"))]
    pub fn check(&self) {
        self.root.check();
    }

    /// Returns the heap usage of the index, excluding allocator overhead. *Units*: bytes.
    pub fn heap_bytes(&self) -> usize {
        self.root.heap_bytes()
    }
}

fn bounds<'a>(from: &'a [u8], to: Option<&'a [u8]>) -> Bounds<'a> {
    Bounds { from: Some(from).filter(|from| !from.is_empty()), to }
}
