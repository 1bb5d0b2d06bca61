//! The revision history of one key. Most keys have a single row, which is stored inline; longer
//! histories are stored in shared pieces.
//!
//! Invariants: a history has at least one row, revisions strictly increase, and a tombstone never
//! follows another tombstone.

use std::sync::Arc;

use super::keys::clone_with_space;
use super::{HistoryRow, KeyState};
use crate::types::{Revision, RowRevision};

/// The number of rows in a sealed piece, which is also the most rows that a write to a shared
/// history copies.
const PIECE_ROWS: usize = 64;

/// One change to a key. For a tombstone, `created` and `version` are 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct IndexRow {
    main: i64,
    created: i64,
    version: i64,
    sub: u32,
    tombstone: bool,
}

// The enum discriminant fits into the unused values of the `tombstone` flag, so a `History` is no
// larger than a row.
const _: () = assert!(size_of::<IndexRow>() == 32 && size_of::<History>() == 32);

impl IndexRow {
    pub(super) fn new(row: HistoryRow) -> Self {
        let HistoryRow { at, state } = row;
        assert!(at.sub <= RowRevision::SUB_MAX, "sub revisions are bounded by the request's size");
        Self {
            main: at.main.0,
            created: state.map_or(0, |state| state.created.0),
            version: state.map_or(0, |state| state.version),
            sub: at.sub,
            tombstone: state.is_none(),
        }
    }

    pub(super) fn main(&self) -> Revision {
        Revision(self.main)
    }

    pub(super) fn at(&self) -> RowRevision {
        RowRevision::new(self.main, self.sub)
    }

    pub(super) fn is_tombstone(&self) -> bool {
        self.tombstone
    }

    /// Returns the key's state after this change, or `None` for a tombstone.
    pub(super) fn state(&self) -> Option<KeyState> {
        (!self.tombstone).then(|| KeyState {
            created: Revision(self.created),
            modified: self.at(),
            version: self.version,
        })
    }

    pub(super) fn history_row(&self) -> HistoryRow {
        HistoryRow { at: self.at(), state: self.state() }
    }
}

/// The rows of one key, oldest first.
#[derive(Clone, Debug)]
pub(super) enum History {
    One(IndexRow),
    Many(Arc<IndexRows>),
}

/// A history of several rows: immutable sealed pieces, followed by a growing piece that is never
/// empty. Every sealed piece except the first is full, because compaction removes rows from the
/// front. The list of pieces is shared too; otherwise each write to a long history would copy it.
#[derive(Debug)]
pub(super) struct IndexRows {
    sealed: Arc<Vec<Arc<[IndexRow]>>>,
    growing: Vec<IndexRow>,
}

impl Clone for IndexRows {
    fn clone(&self) -> Self {
        Self { sealed: Arc::clone(&self.sealed), growing: clone_with_space(&self.growing) }
    }
}

impl IndexRows {
    /// Returns the number of rows in the first `pieces` sealed pieces.
    fn sealed_rows(&self, pieces: usize) -> usize {
        let first = self.sealed.first().map_or(0, |piece| piece.len());
        if pieces == 0 { 0 } else { first + (pieces - 1) * PIECE_ROWS }
    }
}

impl History {
    pub(super) fn newest(&self) -> &IndexRow {
        match self {
            History::One(row) => row,
            History::Many(rows) => rows.growing.last().expect("the growing piece is never empty"),
        }
    }

    pub(super) fn is_live(&self) -> bool {
        !self.newest().is_tombstone()
    }

    pub(super) fn len(&self) -> usize {
        match self {
            History::One(_) => 1,
            History::Many(rows) => rows.sealed_rows(rows.sealed.len()) + rows.growing.len(),
        }
    }

    /// Returns the number of rows at or below a revision.
    fn count_at(&self, at: Revision) -> usize {
        let at_or_below = |row: &IndexRow| row.main() <= at;
        match self {
            History::One(row) => usize::from(at_or_below(row)),
            History::Many(rows) if at_or_below(&rows.growing[0]) => {
                rows.sealed_rows(rows.sealed.len()) + rows.growing.partition_point(at_or_below)
            }
            History::Many(rows) => {
                let pieces = rows.sealed.partition_point(|piece| at_or_below(&piece[0]));
                let Some(last) = pieces.checked_sub(1) else { return 0 };
                rows.sealed_rows(last) + rows.sealed[last].partition_point(at_or_below)
            }
        }
    }

    fn row(&self, position: usize) -> &IndexRow {
        let History::Many(rows) = self else { return self.newest() };
        let sealed = rows.sealed_rows(rows.sealed.len());
        if position >= sealed {
            return &rows.growing[position - sealed];
        }
        let first = rows.sealed[0].len();
        match position.checked_sub(first) {
            None => &rows.sealed[0][position],
            Some(position) => &rows.sealed[1 + position / PIECE_ROWS][position % PIECE_ROWS],
        }
    }

    /// Returns the newest row at or below a revision.
    pub(super) fn newest_at(&self, at: Revision) -> Option<&IndexRow> {
        let newest = self.newest();
        if newest.main() <= at {
            return Some(newest);
        }
        self.count_at(at).checked_sub(1).map(|position| self.row(position))
    }

    /// Returns all rows, oldest first.
    pub(super) fn rows(&self) -> impl Iterator<Item = &IndexRow> {
        let (sealed, growing) = match self {
            History::One(row) => (&[][..], std::slice::from_ref(row)),
            History::Many(rows) => (rows.sealed.as_slice(), rows.growing.as_slice()),
        };
        sealed.iter().flat_map(|piece| piece.iter()).chain(growing)
    }

    /// Appends a row, which must be newer than all existing rows.
    pub(super) fn push(&mut self, row: IndexRow) {
        let newest = *self.newest();
        assert!(newest.at() < row.at(), "row {} of a key follows {}", row.at(), newest.at());
        match self {
            History::One(_) => {
                let rows = IndexRows { sealed: Arc::default(), growing: vec![newest, row] };
                *self = History::Many(Arc::new(rows));
            }
            History::Many(rows) => {
                let rows = Arc::make_mut(rows);
                if rows.growing.len() == PIECE_ROWS {
                    Arc::make_mut(&mut rows.sealed).push(std::mem::take(&mut rows.growing).into());
                }
                rows.growing.push(row);
            }
        }
    }

    /// Returns how many of the oldest rows a compaction at `at` removes: the superseded rows, plus
    /// a tombstone below `at`.
    pub(super) fn dropped_by(&self, at: Revision) -> usize {
        let Some(position) = self.count_at(at).checked_sub(1) else { return 0 };
        let kept = self.row(position);
        // Compat: etcd keeps a tombstone that lies exactly at the compacted revision.
        position + usize::from(kept.is_tombstone() && kept.main() < at)
    }

    /// Removes the `count` oldest rows. At least one row must remain.
    pub(super) fn drop_oldest(&mut self, count: usize) {
        assert!(count < self.len(), "dropping {count} of {} rows leaves no row", self.len());
        if self.len() - count == 1 {
            *self = History::One(*self.newest());
            return;
        }
        let History::Many(rows) = self else { return };
        let rows = Arc::make_mut(rows);
        let whole = (0..rows.sealed.len()).rev().find(|last| rows.sealed_rows(last + 1) <= count);
        let whole = whole.map_or(0, |last| last + 1);
        let rest = count - rows.sealed_rows(whole);
        let sealed = Arc::make_mut(&mut rows.sealed);
        sealed.drain(..whole);
        match sealed.first_mut() {
            Some(piece) => *piece = piece[rest..].into(),
            None => drop(rows.growing.drain(..rest)),
        }
    }

    /// Returns the heap usage. Pieces shared with a snapshot count in full. *Units*: bytes.
    pub(super) fn heap_bytes(&self) -> usize {
        let History::Many(rows) = self else { return 0 };
        let pieces: usize = rows.sealed.iter().map(|piece| 32 + size_of_val(&**piece)).sum();
        let growing = rows.growing.capacity() * size_of::<IndexRow>();
        2 * 16 + size_of::<IndexRows>() + rows.sealed.capacity() * 16 + 24 + pieces + growing
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(main: i64) -> IndexRow {
        let at = RowRevision::new(main, 0);
        let state = KeyState { created: Revision(1), modified: at, version: main };
        IndexRow::new(HistoryRow { at, state: Some(state) })
    }

    fn history_with_length(rows: i64) -> History {
        let mut history = History::One(put(1));
        (2..=rows).for_each(|main| history.push(put(main)));
        history
    }

    #[test]
    fn drop_oldest_keeps_the_newer_rows_for_any_count() {
        for length in [2, 3, 64, 65, 128, 129, 200] {
            for count in 1..length {
                let mut history = history_with_length(length);
                history.drop_oldest(usize::try_from(count).expect("small"));
                let left: Vec<i64> = history.rows().map(|row| row.main).collect();
                assert_eq!(left, (count + 1..=length).collect::<Vec<_>>(), "{count} of {length}");
                assert_eq!(history.newest().main, length);
            }
        }
    }

    #[test]
    fn the_newest_row_at_any_revision_is_found() {
        let history = history_with_length(100);
        assert_eq!(history.newest_at(Revision(0)), None);
        for main in 1..=100 {
            assert_eq!(history.newest_at(Revision(main)).map(IndexRow::main), Some(Revision(main)));
        }
        assert_eq!(history.newest_at(Revision(500)).map(IndexRow::main), Some(Revision(100)));
    }

    #[test]
    fn two_successive_compactions_drop_the_expected_rows() {
        for first in 1..200 {
            for second in [first, first + 1, first + 63, first + 64, first + 100] {
                let mut history = history_with_length(200);
                for at in [first, second] {
                    let gone = history.dropped_by(Revision(at));
                    let expected = history.rows().filter(|row| row.main < at.min(200)).count();
                    assert_eq!(gone, expected, "{first} {second}");
                    history.drop_oldest(gone);
                    let kept = history.newest_at(Revision(at)).map(|row| row.main);
                    assert_eq!(kept, Some(at.min(200)));
                }
            }
        }
    }

    #[test]
    fn push_to_a_cloned_history_shares_its_sealed_pieces() {
        let mut history = history_with_length(1000);
        let snapshot = history.clone();
        history.push(put(1001));
        let (History::Many(old), History::Many(new)) = (&snapshot, &history) else {
            panic!("a thousand rows are many");
        };
        assert!(Arc::ptr_eq(&old.sealed, &new.sealed));
        assert_eq!((snapshot.len(), history.len()), (1000, 1001));
    }
}
