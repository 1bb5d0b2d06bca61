//! A leaf of the index tree: sorted keys with their histories.
//!
//! Each log entry copies the leaves that it changes, and a copy of a long history increments a
//! reference count that is rarely in the processor's cache. So the copies of a leaf share their
//! entries, and each copy owns only the few histories that have changed since.
//!
//! Invariant: a changed history hides the shared history of the same key.

use std::sync::Arc;

use super::history::History;
use super::keys::{PackedKeys, clone_with_space};

/// The maximum number of keys in a leaf. The limits are small in tests, so that a few hundred keys
/// make a deep tree.
pub(super) const LEAF_KEYS_MAX: usize = if cfg!(test) { 8 } else { 64 };
/// The number of changed histories beyond which a leaf copies its entries. The square root of the
/// number of keys balances the frequent small copies against the rare large ones.
const CHANGED_MAX: usize = LEAF_KEYS_MAX.isqrt();

const _: () = assert!(LEAF_KEYS_MAX <= u64::BITS as usize);

/// Up to [`LEAF_KEYS_MAX`] keys with their histories.
#[derive(Debug, Default)]
pub(super) struct Leaf {
    entries: Arc<LeafEntries>,
    /// One bit for the position of each history in `changed`.
    changed_places: u64,
    changed: Vec<History>,
}

/// The contents of a leaf. Invariant: `keys.len() == histories.len()`.
#[derive(Clone, Debug, Default)]
pub(super) struct LeafEntries {
    pub(super) keys: PackedKeys,
    pub(super) histories: Vec<History>,
}

impl Leaf {
    pub(super) fn new(entries: LeafEntries) -> Self {
        Self { entries: Arc::new(entries), changed_places: 0, changed: Vec::new() }
    }

    pub(super) fn len(&self) -> usize {
        self.entries.histories.len()
    }

    pub(super) fn keys(&self) -> &PackedKeys {
        &self.entries.keys
    }

    pub(super) fn history(&self, place: usize) -> &History {
        match self.find_changed(place) {
            Ok(at) => &self.changed[at],
            Err(_) => &self.entries.histories[place],
        }
    }

    pub(super) fn histories(&self) -> impl Iterator<Item = &History> {
        (0..self.len()).map(|place| self.history(place))
    }

    /// Returns a history that may be changed without an effect on other copies of the leaf.
    pub(super) fn history_mut(&mut self, place: usize) -> &mut History {
        match self.find_changed(place) {
            Ok(at) => &mut self.changed[at],
            Err(at) if self.changed.len() < CHANGED_MAX && Arc::strong_count(&self.entries) > 1 => {
                self.changed.insert(at, self.entries.histories[place].clone());
                self.changed_places |= 1 << place;
                &mut self.changed[at]
            }
            Err(_) => &mut self.entries_mut().histories[place],
        }
    }

    /// Returns the entries with all changes, after copying them if they are shared.
    pub(super) fn entries_mut(&mut self) -> &mut LeafEntries {
        let entries = Arc::make_mut(&mut self.entries);
        let changed_places = std::mem::take(&mut self.changed_places);
        let places = (0..LEAF_KEYS_MAX).filter(|place| changed_places & 1 << place != 0);
        for (history, place) in std::mem::take(&mut self.changed).into_iter().zip(places) {
            entries.histories[place] = history;
        }
        entries
    }

    /// Returns the position of a key's history in `changed`, or `Err` with the position where it
    /// would be inserted.
    fn find_changed(&self, place: usize) -> Result<usize, usize> {
        let bit = 1_u64 << place;
        let before = (self.changed_places & (bit - 1)).count_ones() as usize;
        if self.changed_places & bit == 0 { Err(before) } else { Ok(before) }
    }

    /// Returns the heap usage, including the hidden histories. *Units*: bytes.
    pub(super) fn heap_bytes(&self) -> usize {
        let LeafEntries { keys, histories } = &*self.entries;
        let slots = (histories.capacity() + self.changed.capacity()) * size_of::<History>();
        let rows: usize = histories.iter().chain(&self.changed).map(History::heap_bytes).sum();
        16 + size_of::<LeafEntries>() + keys.heap_bytes() + slots + rows
    }
}

impl Clone for Leaf {
    fn clone(&self) -> Self {
        let changed = clone_with_space(&self.changed);
        Self { entries: Arc::clone(&self.entries), changed_places: self.changed_places, changed }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::index::history::IndexRow;
    use crate::index::{HistoryRow, KeyState};
    use crate::types::RowRevision;

    fn put(main: usize) -> IndexRow {
        let at = RowRevision::new(main as i64, 0);
        let state = KeyState { created: at.main, modified: at, version: 1 };
        IndexRow::new(HistoryRow { at, state: Some(state) })
    }

    #[test]
    fn updates_copy_the_entries_rarely_and_leave_earlier_copies_unchanged() {
        let mut entries = LeafEntries::default();
        for place in 0..LEAF_KEYS_MAX {
            entries.keys.insert(place, &place.to_be_bytes());
            entries.histories.push(History::One(put(1)));
        }
        let mut copies = vec![(Leaf::new(entries), vec![1; LEAF_KEYS_MAX])];
        let updates = 10 * (CHANGED_MAX + 1);
        for update in 0..updates {
            let (mut leaf, mut lengths) = copies[update].clone();
            let place = update * 5 % LEAF_KEYS_MAX;
            leaf.history_mut(place).push(put(update + 2));
            lengths[place] += 1;
            copies.push((leaf, lengths));
        }
        for (leaf, lengths) in &copies {
            assert_eq!(Vec::from_iter(leaf.histories().map(History::len)), *lengths);
        }
        copies.dedup_by_key(|(leaf, _)| Arc::as_ptr(&leaf.entries));
        assert_eq!(copies.len() - 1, 10, "copies of the entries in {updates} updates");
    }
}
