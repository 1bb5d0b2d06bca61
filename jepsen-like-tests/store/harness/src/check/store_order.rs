//! The ordered history of the store's changes, assembled from the events of several watches while
//! older history is being compacted.
//!
//! Invariant: no compaction goes beyond [`StoreOrder::complete_to`], so that no change is lost to
//! all watches at once.
//!
//! Must not know: the watchers.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use checkers::history::StoreChange;

/// The changes that all watches together received.
#[derive(Debug)]
pub(crate) struct StoreOrder {
    inner: Mutex<OrderState>,
}

#[derive(Debug)]
struct OrderState {
    /// Whether every revision must be present, which holds if no other client writes and all keys
    /// are watched.
    is_whole: bool,
    first: i64,
    by_revision: BTreeMap<i64, (u64, Vec<StoreChange>)>,
    complete_to: i64,
    compacted: i64,
}

impl StoreOrder {
    /// Creates a history of all keys, starting at revision `first`.
    pub(crate) fn of_all_keys(first: i64) -> Self {
        Self::new(first, true)
    }

    /// Creates a history of a subset of keys, starting at revision `first`, while other clients
    /// write to other keys.
    pub(crate) fn of_some_keys(first: i64) -> Self {
        Self::new(first, false)
    }

    fn new(first: i64, is_whole: bool) -> Self {
        let by_revision = BTreeMap::new();
        let inner =
            OrderState { is_whole, first, by_revision, complete_to: first - 1, compacted: 0 };
        Self { inner: Mutex::new(inner) }
    }

    /// Adds the changes of one response, which holds whole revisions.
    pub(crate) fn add(&self, at_ns: u64, changes: &[StoreChange]) {
        let mut inner = self.inner();
        for of_one in changes.chunk_by(|a, b| a.revision == b.revision) {
            let revision = of_one[0].revision;
            if revision >= inner.first {
                inner.by_revision.entry(revision).or_insert_with(|| (at_ns, of_one.to_vec()));
            }
        }
        if !inner.is_whole {
            let newest = inner.by_revision.last_key_value().map(|(revision, _)| *revision);
            inner.complete_to = newest.unwrap_or(inner.complete_to);
        }
        while inner.by_revision.contains_key(&(inner.complete_to + 1)) {
            inner.complete_to += 1;
        }
    }

    /// Returns whether the history must contain every revision.
    pub(crate) fn is_whole(&self) -> bool {
        self.inner().is_whole
    }

    /// Returns the revision up to which no change is missing.
    pub(crate) fn complete_to(&self) -> i64 {
        self.inner().complete_to
    }

    /// Returns the latest revision that deletes a key, within the gap-free part of the history.
    pub(crate) fn newest_delete(&self) -> Option<i64> {
        let inner = self.inner();
        let deletes = |changes: &[StoreChange]| changes.iter().any(|change| change.value.is_none());
        let mut complete = inner.by_revision.range(..=inner.complete_to).rev();
        complete.find(|(_, (_, changes))| deletes(changes)).map(|(revision, _)| *revision)
    }

    /// Returns the revision of the last compaction, or 0 before the first.
    pub(crate) fn compacted(&self) -> i64 {
        self.inner().compacted
    }

    /// Records a compaction that the store has acknowledged.
    pub(crate) fn note_compaction(&self, revision: i64) {
        let mut inner = self.inner();
        inner.compacted = inner.compacted.max(revision);
    }

    /// Returns the time at which a watch received the key's first delete, and the revision of that
    /// delete.
    pub(crate) fn delete_of(&self, key: &str) -> Option<(u64, i64)> {
        self.delete_after(key, 0)
    }

    /// Returns the same as [`Self::delete_of`] for the key's first delete after a revision.
    pub(crate) fn delete_after(&self, key: &str, revision: i64) -> Option<(u64, i64)> {
        let inner = self.inner();
        inner.by_revision.range(revision + 1..).find_map(|(revision, (at_ns, changes))| {
            let deletes = |change: &StoreChange| change.key == key && change.value.is_none();
            changes.iter().any(deletes).then_some((*at_ns, *revision))
        })
    }

    /// Returns all changes in revision order.
    pub(crate) fn changes(&self) -> Vec<StoreChange> {
        self.inner().by_revision.values().flat_map(|(_, changes)| changes).cloned().collect()
    }

    fn inner(&self) -> MutexGuard<'_, OrderState> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(revision: i64, value: Option<&str>) -> StoreChange {
        StoreChange { revision, key: "k".into(), value: value.map(str::to_owned) }
    }

    #[test]
    fn change_history_is_complete_up_to_the_first_missing_revision() {
        let order = StoreOrder::of_all_keys(5);
        order.add(1, &[change(4, None), change(5, Some("a")), change(7, Some("b"))]);
        assert_eq!(order.complete_to(), 5);
        order.add(2, &[change(5, Some("a")), change(6, None)]);
        assert_eq!(order.complete_to(), 7);
        assert_eq!(order.newest_delete(), Some(6));
        assert_eq!(order.delete_of("k"), Some((2, 6)));
        assert_eq!(order.delete_after("k", 6), None);
        assert_eq!(order.changes().len(), 3);
        let order = StoreOrder::of_some_keys(5);
        order.add(1, &[change(7, None)]);
        assert_eq!(order.complete_to(), 7);
    }
}
