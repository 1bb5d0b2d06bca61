//! The store's own history, decoded. It is the reference of every rule.
//!
//! Invariant: the changes are in the order of their revisions.
//!
//! Must not know: how the history is read, or what the objects mean.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::rc::Rc;
use std::time::Duration;

use serde_json::Value;

/// One write or deletion of a key.
#[derive(Debug, Clone)]
pub(super) struct Change {
    /// The revision, which is also the `resourceVersion` of the object.
    pub(super) revision: u64,
    /// The key without `/registry/`, such as `pods/default/a` or `minions/node-1`.
    pub(super) key: String,
    /// The object before the change, unless the change created it.
    pub(super) before: Option<Rc<Value>>,
    /// The object after the change, unless the change deleted it. An encrypted value is `null`.
    pub(super) after: Option<Rc<Value>>,
    /// The time in the round at which the harness saw the change. The store applied it earlier.
    pub(super) seen: Duration,
}

/// Every change of the store, from its first revision on.
#[derive(Debug, Default)]
pub(super) struct StoreHistory {
    changes: Vec<Change>,
    by_key: BTreeMap<String, Vec<usize>>,
}

impl StoreHistory {
    /// Appends a write, or a deletion if `after` is `None`.
    pub(super) fn push(&mut self, revision: u64, key: &str, after: Option<Value>, seen: Duration) {
        assert!(revision >= self.last_revision(), "the history is in order");
        let before = self.changes_of(key).next_back().and_then(|last| last.after.clone());
        self.by_key.entry(key.to_owned()).or_default().push(self.changes.len());
        let after = after.map(Rc::new);
        self.changes.push(Change { revision, key: key.to_owned(), before, after, seen });
    }

    /// Builds a history whose writes have the revisions 2, 3 and so on, one second apart. A `null`
    /// deletes its key.
    #[cfg(test)]
    pub(super) fn from_writes<'a>(writes: impl IntoIterator<Item = (&'a str, Value)>) -> Self {
        let mut history = Self::default();
        for (revision, (key, object)) in (2..).zip(writes) {
            let after = Some(object).filter(|it| !it.is_null());
            history.push(revision, key, after, Duration::from_secs(revision));
        }
        history
    }

    /// Returns the revision of the last change. An empty store has the revision 1.
    pub(super) fn last_revision(&self) -> u64 {
        self.changes.last().map_or(1, |last| last.revision)
    }

    /// Returns all changes.
    pub(super) fn changes(&self) -> &[Change] {
        &self.changes
    }

    /// Returns the changes of the keys that start with `prefix`, in the order of their revisions.
    pub(super) fn changes_under(&self, prefix: &str) -> impl Iterator<Item = &Change> {
        self.changes.iter().filter(move |change| change.key.starts_with(prefix))
    }

    /// Returns the changes of one key.
    pub(super) fn changes_of<'a>(
        &'a self,
        key: &str,
    ) -> impl DoubleEndedIterator<Item = &'a Change> + use<'a> {
        self.by_key.get(key).into_iter().flatten().map(|&at| &self.changes[at])
    }

    /// Returns the last change of a key up to and including a revision.
    pub(super) fn last_change(&self, key: &str, revision: u64) -> Option<&Change> {
        self.find_last(self.by_key.get(key)?, revision)
    }

    /// Returns the object that a key holds at a revision.
    pub(super) fn get(&self, key: &str, revision: u64) -> Option<&Value> {
        self.last_change(key, revision)?.after.as_deref()
    }

    /// Returns the objects under a prefix at a revision, in the order of their keys. Each comes
    /// with the change that wrote it.
    pub(super) fn list(
        &self,
        prefix: &str,
        revision: u64,
    ) -> impl Iterator<Item = (&Change, &Value)> {
        let keys = self.by_key.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        keys.take_while(move |(key, _)| key.starts_with(prefix)).filter_map(move |(_, changes)| {
            let change = self.find_last(changes, revision)?;
            Some((change, change.after.as_deref()?))
        })
    }

    fn find_last(&self, changes: &[usize], revision: u64) -> Option<&Change> {
        let count = changes.partition_point(|&at| self.changes[at].revision <= revision);
        Some(&self.changes[*changes[..count].last()?])
    }
}

/// Returns the UID of an object, or an empty text.
pub(super) fn uid(object: &Value) -> &str {
    object["metadata"]["uid"].as_str().unwrap_or_default()
}

/// Returns whether the deletion of an object has begun.
pub(super) fn is_terminating(object: &Value) -> bool {
    object["metadata"]["deletionTimestamp"].is_string()
}

/// Returns the elements of a list, or none if the value is no list.
pub(super) fn elements(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}
