//! The store's changes in their order, assembled from the events of several watches while the
//! history behind them is compacted.
//!
//! Invariant: no compaction goes beyond [`StoreOrder::complete_to`], so that no change is lost to
//! all watches at once.
//!
//! Must not know: who watches.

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
    /// Whether every revision must be there: no other client writes, and all keys are watched.
    is_whole: bool,
    first: i64,
    by_revision: BTreeMap<i64, (u64, Vec<StoreChange>)>,
    complete_to: i64,
    compacted: i64,
}

impl StoreOrder {
    /// The order of all keys from a revision on.
    pub(crate) fn of_all_keys(first: i64) -> Self {
        Self::new(first, true)
    }

    /// The order of some keys from a revision on, while others write to other keys.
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

    /// Whether every revision must be there.
    pub(crate) fn is_whole(&self) -> bool {
        self.inner().is_whole
    }

    /// The revision up to which no change is missing.
    pub(crate) fn complete_to(&self) -> i64 {
        self.inner().complete_to
    }

    /// The newest revision that deletes a key, of those up to which no change is missing.
    pub(crate) fn newest_delete(&self) -> Option<i64> {
        let inner = self.inner();
        let deletes = |changes: &[StoreChange]| changes.iter().any(|change| change.value.is_none());
        let mut complete = inner.by_revision.range(..=inner.complete_to).rev();
        complete.find(|(_, (_, changes))| deletes(changes)).map(|(revision, _)| *revision)
    }

    /// The revision of the last compaction; 0 before the first.
    pub(crate) fn compacted(&self) -> i64 {
        self.inner().compacted
    }

    /// Notes a compaction that the store has acknowledged.
    pub(crate) fn note_compaction(&self, revision: i64) {
        let mut inner = self.inner();
        inner.compacted = inner.compacted.max(revision);
    }

    /// When a watch received the key's first delete, and the revision of that delete.
    pub(crate) fn delete_of(&self, key: &str) -> Option<(u64, i64)> {
        let inner = self.inner();
        inner.by_revision.iter().find_map(|(revision, (at_ns, changes))| {
            let deletes = |change: &StoreChange| change.key == key && change.value.is_none();
            changes.iter().any(deletes).then_some((*at_ns, *revision))
        })
    }

    /// All changes, in order.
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
    fn an_order_is_complete_up_to_its_first_gap() {
        let order = StoreOrder::of_all_keys(5);
        order.add(1, &[change(4, None), change(5, Some("a")), change(7, Some("b"))]);
        assert_eq!(order.complete_to(), 5);
        order.add(2, &[change(5, Some("a")), change(6, None)]);
        assert_eq!(order.complete_to(), 7);
        assert_eq!(order.newest_delete(), Some(6));
        assert_eq!(order.delete_of("k"), Some((2, 6)));
        assert_eq!(order.changes().len(), 3);
        let order = StoreOrder::of_some_keys(5);
        order.add(1, &[change(7, None)]);
        assert_eq!(order.complete_to(), 7);
    }
}
