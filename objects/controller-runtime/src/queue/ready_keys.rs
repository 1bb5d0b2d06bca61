//! The keys of a queue that are waiting for a worker, served round-robin by namespace.
//!
//! Invariant: `turns` lists each namespace that has a waiting key and fewer than `taken_max` keys
//! in progress, exactly once.

use std::collections::{HashMap, VecDeque};

use crate::queue::QueueKey;

#[derive(Debug)]
pub(super) struct ReadyKeys<T> {
    namespaces: HashMap<String, NamespaceKeys<T>>,
    turns: VecDeque<String>,
    pub(super) taken_max: usize,
}

#[derive(Debug)]
struct NamespaceKeys<T> {
    waiting: VecDeque<T>,
    taken: usize,
    has_turn: bool,
}

impl<T: QueueKey> ReadyKeys<T> {
    pub(super) fn new() -> Self {
        Self { namespaces: HashMap::new(), turns: VecDeque::new(), taken_max: usize::MAX }
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.namespaces.values().map(|keys| keys.waiting.len()).sum()
    }

    pub(super) fn has_next(&self) -> bool {
        !self.turns.is_empty()
    }

    pub(super) fn push(&mut self, key: T) {
        let namespace = key.namespace().to_owned();
        let empty = || NamespaceKeys { waiting: VecDeque::new(), taken: 0, has_turn: false };
        self.namespaces.entry(namespace.clone()).or_insert_with(empty).waiting.push_back(key);
        self.update_turn(&namespace);
    }

    /// Returns the next key, which counts against its namespace until it is released.
    pub(super) fn take(&mut self) -> Option<T> {
        let namespace = self.turns.pop_front()?;
        let keys = self.namespaces.get_mut(&namespace).expect("a namespace with a turn has keys");
        assert!(keys.has_turn, "a namespace has only one turn");
        let key = keys.waiting.pop_front().expect("a namespace with a turn has a waiting key");
        (keys.taken, keys.has_turn) = (keys.taken + 1, false);
        self.update_turn(&namespace);
        Some(key)
    }

    pub(super) fn release(&mut self, key: &T) {
        if let Some(keys) = self.namespaces.get_mut(key.namespace()) {
            keys.taken = keys.taken.checked_sub(1).expect("only a taken key is released");
            self.update_turn(key.namespace());
        }
    }

    fn update_turn(&mut self, namespace: &str) {
        let Some(keys) = self.namespaces.get_mut(namespace) else { return };
        if keys.waiting.is_empty() && keys.taken == 0 {
            self.namespaces.remove(namespace);
        } else if !keys.has_turn && !keys.waiting.is_empty() && keys.taken < self.taken_max {
            keys.has_turn = true;
            self.turns.push_back(namespace.to_owned());
        }
    }
}
