//! A stream's queue of outgoing items, with its size accounting.
//!
//! Invariants: `bytes` and `counted` are the sums over the items. The hub's gauges change with
//! them, and are reduced when the queue is dropped. Responses to requests are not counted here:
//! each holds a permit of the stream's semaphore until it leaves the queue, and waiting for a
//! permit slows only that client.

use std::collections::VecDeque;
use std::sync::Arc;

use proto::spliced::WatchResponse;
use store::Revision;
use tokio::sync::Semaphore;

use crate::batch::EventBatch;
use crate::counters;
use crate::limits::Limits;
use crate::watcher::{GroupId, Serial};

/// An item waiting to be sent to the client.
pub(crate) enum Item {
    /// The response to a request.
    Response(WatchResponse),
    /// The `created` response that announces a watcher.
    Created(WatchResponse, Serial),
    /// A batch of events for the stream's caught-up watchers in one group. A group consists of the
    /// watchers that have the same key range, event filters and previous-value option.
    Events(GroupId, Arc<EventBatch>),
    /// A progress notification for the whole stream, which the client requested.
    StreamProgress(Revision),
    /// A periodic progress notification for one watcher.
    WatcherProgress(i64, Serial, Revision),
}

impl Item {
    fn is_request_response(&self) -> bool {
        matches!(self, Item::Response(_) | Item::Created(..) | Item::StreamProgress(_))
    }

    fn weight(&self) -> Weight {
        match self {
            Item::Events(_, batch) => {
                Weight { items: 1, events: batch.events, bytes: batch.weight_bytes }
            }
            Item::WatcherProgress(..) => Weight { items: 1, events: 0, bytes: 0 },
            _ => Weight { items: 0, events: 0, bytes: 0 },
        }
    }
}

struct Weight {
    items: usize,
    events: usize,
    bytes: usize,
}

/// The queue of one stream.
pub(crate) struct Queue {
    items: VecDeque<Item>,
    counted: usize,
    bytes: usize,
    /// The number of queued progress notifications for the whole stream.
    progress: usize,
    /// How many of these notifications, counted from the oldest, must not be sent.
    withdrawn_progress: usize,
    requests: Arc<Semaphore>,
    counters: Arc<counters::Live>,
}

impl Queue {
    /// Creates an empty queue. A permit is returned to `requests` for each response that leaves the
    /// queue.
    pub(crate) fn new(requests: Arc<Semaphore>, counters: Arc<counters::Live>) -> Self {
        let items = VecDeque::new();
        Self { items, counted: 0, bytes: 0, progress: 0, withdrawn_progress: 0, requests, counters }
    }

    /// Appends an item. Returns whether the queue was empty, in which case its reader may need
    /// waking.
    pub(crate) fn push(&mut self, item: Item) -> bool {
        let weight = item.weight();
        self.counted += weight.items;
        self.bytes += weight.bytes;
        self.progress += usize::from(matches!(item, Item::StreamProgress(_)));
        self.counters.pending_events.add(weight.events);
        if let Item::Events(_, batch) = &item {
            self.counters.pending_bytes.add(batch.hold());
        }
        self.items.push_back(item);
        self.items.len() == 1
    }

    /// Removes and returns the oldest item that has not been withdrawn.
    pub(crate) fn pop(&mut self) -> Option<Item> {
        loop {
            let item = self.items.pop_front()?;
            let is_withdrawn =
                self.withdrawn_progress > 0 && matches!(item, Item::StreamProgress(_));
            self.forget(&item);
            if self.items.is_empty() {
                assert_eq!((self.counted, self.bytes), (0, 0), "items and bytes of an empty queue");
            }
            if !is_withdrawn {
                return Some(item);
            }
        }
    }

    /// Withdraws the queued progress notifications for the whole stream, and returns whether there
    /// were any. The queue may be long, so they stay in it until [`Queue::pop`] skips them.
    pub(crate) fn withdraw_progress(&mut self) -> bool {
        std::mem::replace(&mut self.withdrawn_progress, self.progress) < self.progress
    }

    /// Removes and returns the oldest item if it is a batch for `group` of at most `bytes_max`
    /// bytes.
    pub(crate) fn pop_events(
        &mut self,
        group: GroupId,
        bytes_max: usize,
    ) -> Option<Arc<EventBatch>> {
        match self.items.front() {
            Some(Item::Events(of, batch)) if *of == group && batch.weight_bytes <= bytes_max => {}
            _ => return None,
        }
        match self.pop() {
            Some(Item::Events(_, batch)) => Some(batch),
            _ => None,
        }
    }

    /// Removes all items, in order. The caller puts back the items to keep with [`Queue::restore`].
    pub(crate) fn drain(&mut self) -> Vec<Item> {
        self.items.drain(..).collect::<Vec<_>>()
    }

    /// Puts back an item that [`Queue::drain`] removed. The item is still accounted for.
    pub(crate) fn restore(&mut self, item: Item) {
        self.items.push_back(item);
    }

    /// Releases the accounting and permit of an item that was removed from the queue, for example
    /// by [`Queue::drain`].
    pub(crate) fn forget(&mut self, item: &Item) {
        let weight = item.weight();
        self.counted -= weight.items;
        self.bytes -= weight.bytes;
        self.counters.pending_events.sub(weight.events);
        if let Item::Events(_, batch) = item {
            self.counters.pending_bytes.sub(batch.release());
        }
        if matches!(item, Item::StreamProgress(_)) {
            self.progress -= 1;
            self.withdrawn_progress = self.withdrawn_progress.saturating_sub(1);
        }
        if item.is_request_response() {
            self.requests.add_permits(1);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// Returns the size of the queued events, including those that other queues share.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the first revision of the batch that has been queued longest.
    pub(crate) fn oldest_revision(&self) -> Option<Revision> {
        self.items.iter().find_map(|item| match item {
            Item::Events(_, batch) => Some(batch.first),
            _ => None,
        })
    }

    /// Returns whether adding `bytes` would exceed a limit of this queue. A queue without counted
    /// items always accepts one, however large.
    pub(crate) fn is_full_for(&self, bytes: usize, limits: &Limits) -> bool {
        let is_too_large = self.bytes + bytes > limits.queue_bytes_max;
        self.counted > 0 && (is_too_large || self.counted >= limits.queue_items_max)
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        while self.pop().is_some() {}
    }
}
