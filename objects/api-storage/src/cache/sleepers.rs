//! The idle watchers that select by a field value, such as each kubelet's watch on its own pods. A
//! change wakes only the watchers that it concerns.
//!
//! Invariant: a watcher is added only while it has read all changes. It is removed by the first
//! change that concerns it, under the same lock of the cache that publishes the change.

use std::collections::{BTreeMap, HashMap};

use tokio::sync::oneshot;

use super::query::FieldValue;
use super::recent::Event;

/// The sleeping watchers of one field, by value and by ID.
type SleepersByValue = HashMap<String, BTreeMap<u64, oneshot::Sender<u64>>>;

/// The sleeping watchers of a cache.
#[derive(Default)]
pub(super) struct Sleepers {
    by_field: BTreeMap<String, SleepersByValue>,
    next_id: u64,
}

/// The registration of a sleeping watcher.
pub(super) struct Sleeper {
    id: u64,
    /// Receives the sequence number of the first change that concerns the watcher. It fails if the
    /// cache is reloaded or closed.
    pub(super) first_change: oneshot::Receiver<u64>,
}

impl Sleepers {
    pub(super) fn add(&mut self, term: &FieldValue) -> Sleeper {
        let (sender, first_change) = oneshot::channel();
        self.next_id += 1;
        let by_value = self.by_field.entry(term.field.clone()).or_default();
        by_value.entry(term.value.clone()).or_default().insert(self.next_id, sender);
        Sleeper { id: self.next_id, first_change }
    }

    pub(super) fn remove(&mut self, term: &FieldValue, sleeper: &Sleeper) {
        let Some(by_value) = self.by_field.get_mut(&term.field) else { return };
        let Some(senders) = by_value.get_mut(&term.value) else { return };
        senders.remove(&sleeper.id);
        if senders.is_empty() {
            by_value.remove(&term.value);
        }
    }

    /// Wakes the watchers whose value the object has before or after the change.
    pub(super) fn wake(&mut self, event: &Event, sequence: u64) {
        // An unreadable object may have any value.
        if event.blocks_reads() {
            let all = std::mem::take(&mut self.by_field).into_values();
            for (_, sender) in all.flat_map(HashMap::into_values).flatten() {
                let _ = sender.send(sequence);
            }
        }
        for (field, by_value) in &mut self.by_field {
            let states = event.previous.iter().chain([&event.object]);
            for (_, sender) in states.filter_map(|it| by_value.remove(it.field(field)?)).flatten() {
                // The watcher may have ended just now.
                let _ = sender.send(sequence);
            }
        }
    }

    pub(super) fn wake_all(&mut self) {
        self.by_field.clear();
    }
}
