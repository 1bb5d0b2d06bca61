//! A reference implementation of the index as a sorted map of lists: slow, but obviously correct.
//!
//! The B+-tree index is tested against this model.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};

use super::{At, Compaction, DroppedRow, HistoryRow, KeyState};
use crate::engine::Direction;
use crate::types::{Revision, RowRevision};

/// Keys with their histories, oldest row first.
#[derive(Clone, Debug, Default)]
pub struct Model {
    keys: BTreeMap<Vec<u8>, Vec<HistoryRow>>,
}

impl Model {
    /// Creates an empty index.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the number of keys whose newest row is a put.
    pub fn live(&self) -> u64 {
        self.count(&[], None, At::Latest)
    }

    /// Returns the number of keys with any row: live keys, and deleted keys that are not yet
    /// compacted.
    pub fn present(&self) -> u64 {
        self.keys.len() as u64
    }

    /// Returns the key's state at `at`, or `None` if the key did not exist then.
    pub fn get(&self, key: &[u8], at: At) -> Option<KeyState> {
        state_at(self.keys.get(key)?, at)
    }

    /// Returns the key's remaining rows, oldest first.
    pub fn history(&self, key: &[u8]) -> Vec<HistoryRow> {
        self.keys.get(key).cloned().unwrap_or_default()
    }

    /// Returns the row that etcd's HashKV keeps for the key: its newest row at or below `at`,
    /// unless that is a tombstone.
    pub fn kept(&self, key: &[u8], at: Revision) -> Option<RowRevision> {
        self.get(key, At::Revision(at)).map(|state| state.modified)
    }

    /// Adds a put and returns the key's new state. `at` must be newer than all of the key's rows.
    pub fn put(&mut self, key: &[u8], at: RowRevision) -> KeyState {
        let rows = self.keys.entry(key.to_vec()).or_default();
        let state = match rows.last().and_then(|row| row.state) {
            Some(last) => KeyState { modified: at, version: last.version + 1, ..last },
            None => KeyState { created: at.main, modified: at, version: 1 },
        };
        rows.push(HistoryRow { at, state: Some(state) });
        state
    }

    /// Adds a tombstone and returns the key's previous state. Returns `None` and changes nothing if
    /// the key is not live.
    pub fn tombstone(&mut self, key: &[u8], at: RowRevision) -> Option<KeyState> {
        let rows = self.keys.get_mut(key)?;
        let before = rows.last().and_then(|row| row.state)?;
        rows.push(HistoryRow { at, state: None });
        Some(before)
    }

    /// Adds a row loaded from an engine. Rows must be added in revision order. `state` is `None`
    /// for a tombstone.
    pub fn restore(&mut self, key: &[u8], row: HistoryRow) {
        self.keys.entry(key.to_vec()).or_default().push(row);
    }

    /// Returns the number of keys in `from <= key < to` that exist at `at`.
    pub fn count(&self, from: &[u8], to: Option<&[u8]>, at: At) -> u64 {
        self.range(from, to).filter(|(_, rows)| state_at(rows, at).is_some()).count() as u64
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
        let mut existing: Vec<_> = self
            .range(from, to)
            .filter_map(|(key, rows)| state_at(rows, at).map(|state| (key, state)))
            .collect();
        if direction == Direction::Descending {
            existing.reverse();
        }
        for (key, state) in existing {
            if visit(key, state).is_break() {
                return;
            }
        }
    }

    /// Returns the `n`-th live key in `from <= key < to`, counting from 0.
    pub fn nth(&self, from: &[u8], to: Option<&[u8]>, n: u64) -> Option<Vec<u8>> {
        let live = |rows: &[HistoryRow]| state_at(rows, At::Latest).is_some();
        let mut keys = self.range(from, to).filter(|(_, rows)| live(rows));
        keys.nth(usize::try_from(n).ok()?).map(|(key, _)| key.to_vec())
    }

    /// Continues a compaction until about `rows_max` rows have been dropped or it is done.
    ///
    /// Each key keeps its newest row at or below the compaction revision, and all later rows. If
    /// that newest row is a tombstone, it is dropped too, unless it is exactly at the compaction
    /// revision.
    pub fn compact(&mut self, compaction: &mut Compaction, rows_max: usize) -> Vec<DroppedRow> {
        let mut dropped = Vec::new();
        let Some(from) = compaction.next.take() else { return dropped };
        let keys: Vec<Vec<u8>> = self.range(&from, None).map(|(key, _)| key.to_vec()).collect();
        for key in keys {
            if dropped.len() >= rows_max {
                compaction.next = Some(key);
                break;
            }
            let rows = self.keys.get_mut(&key).expect("the key was just listed");
            let old = rows.partition_point(|row| row.at.main <= compaction.at);
            let newest_stays = old > 0
                && (rows[old - 1].state.is_some() || rows[old - 1].at.main == compaction.at);
            let gone = if newest_stays { old - 1 } else { old };
            dropped.extend(
                rows.drain(..gone)
                    .map(|row| DroppedRow { at: row.at, tombstone: row.state.is_none() }),
            );
            if rows.is_empty() {
                self.keys.remove(&key);
            }
        }
        dropped
    }

    fn range(
        &self,
        from: &[u8],
        to: Option<&[u8]>,
    ) -> impl Iterator<Item = (&[u8], &[HistoryRow])> {
        let to = to.map(|to| to.max(from));
        let end = to.map_or(Bound::Unbounded, Bound::Excluded);
        self.keys
            .range::<[u8], _>((Bound::Included(from), end))
            .map(|(key, rows)| (key.as_slice(), rows.as_slice()))
    }
}

fn state_at(rows: &[HistoryRow], at: At) -> Option<KeyState> {
    match at {
        At::Latest => rows.last()?.state,
        At::Revision(at) => {
            let old = rows.partition_point(|row| row.at.main <= at);
            rows[..old].last()?.state
        }
    }
}
