//! A queue whose items leave by arrival, by urgency, or in turns among their clients. The turns are
//! weighted by bytes (self-clocked fair queueing).
//!
//! Invariants: the items of one client keep their order. An item of [`Priority::None`] overtakes
//! nothing, so it can serve as a barrier. An idle client takes no memory and saves no credit.
//!
//! Must not know: what an item is, or how clients are told apart.

use std::collections::{BTreeMap, BTreeSet};

/// The way in which an item may overtake older ones.
#[derive(Clone, Copy)]
pub(super) enum Priority {
    None,
    Urgent,
    Client { id: u64, bytes: usize },
}

/// The choice of the next item.
#[derive(Clone, Copy)]
pub(super) enum Pick {
    Oldest,
    Urgent,
    InTurn,
}

/// The waiting items of all clients.
pub(super) struct TurnQueue<T> {
    /// All items, by their number of arrival, which the other fields refer to.
    items: BTreeMap<u64, (Option<Turn>, T)>,
    arrivals: u64,
    urgent: BTreeSet<u64>,
    turns: BTreeSet<(u64, u64)>,
    /// The end of the last turn of each waiting client.
    last_ends: BTreeMap<u64, u64>,
    /// The end of the last turn that was served.
    served: u64,
}

#[derive(Clone, Copy)]
struct Turn {
    client: u64,
    /// The bytes that each waiting client will have been served after this turn.
    end: u64,
}

impl<T> Default for TurnQueue<T> {
    fn default() -> Self {
        let (items, urgent, turns, last_ends) = Default::default();
        Self { items, arrivals: 0, urgent, turns, last_ends, served: 0 }
    }
}

impl<T> TurnQueue<T> {
    pub(super) fn push(&mut self, priority: Priority, item: T) {
        self.arrivals += 1;
        let mut turn = None;
        match priority {
            Priority::None => {}
            Priority::Urgent => self.urgent.extend([self.arrivals]),
            Priority::Client { id, bytes } => {
                let end = self.last_ends.entry(id).or_insert(self.served);
                *end += bytes.max(1) as u64;
                self.turns.insert((*end, self.arrivals));
                turn = Some(Turn { client: id, end: *end });
            }
        }
        self.items.insert(self.arrivals, (turn, item));
    }

    /// Removes the next item, if `accepts` returns true for it.
    pub(super) fn pop_if(&mut self, pick: Pick, accepts: impl FnOnce(&T) -> bool) -> Option<T> {
        let arrival = match pick {
            Pick::Oldest => *self.items.first_key_value()?.0,
            Pick::Urgent => *self.urgent.first()?,
            Pick::InTurn => self.turns.first()?.1,
        };
        if !accepts(&self.items[&arrival].1) {
            return None;
        }
        let (turn, item) = self.items.remove(&arrival)?;
        self.urgent.remove(&arrival);
        if let Some(Turn { client, end }) = turn {
            if self.turns.first() == Some(&(end, arrival)) {
                self.served = end;
            }
            self.turns.remove(&(end, arrival));
            if self.last_ends[&client] == end {
                self.last_ends.remove(&client);
            }
        }
        Some(item)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    pub(super) fn take_all(&mut self) -> Vec<T> {
        std::mem::take(self).items.into_values().map(|(_, item)| item).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_get_equal_bytes_and_keep_their_order() {
        let mut queue = TurnQueue::default();
        for (id, bytes, items) in [(1, 25, "ABC"), (2, 10, "abcdef"), (3, 0, "01")] {
            items.chars().for_each(|item| queue.push(Priority::Client { id, bytes }, item));
        }
        let order: String = std::iter::from_fn(|| queue.pop_if(Pick::InTurn, |_| true)).collect();
        assert_eq!(order, "01abAcdBefC");
        assert!(queue.is_empty() && queue.last_ends.is_empty());
    }
}
