//! Classifies reads by size. All clients share a few serving threads, so a read that may be large
//! runs on another thread. It waits only behind reads of its own class.
//!
//! Must not know: how a read is done.

use std::sync::Arc;

use proto::etcdserverpb::range_request::SortTarget;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{RangeRequest, TxnRequest};
use store::Reader;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};

use crate::limits::PAGE_KEYS_MAX;

/// A request is read on the serving thread if it can return at most this many keys. The number is
/// low because the size of the values is not known before they are read.
const SMALL_LIST_KEYS_MAX: i64 = 16;

/// The slots of one class of lists, which waiting clients get in turns.
pub(crate) struct ListQueue {
    slots: Arc<Semaphore>,
    /// Only one list of each lane waits for a slot. Clients rarely share a lane.
    lanes: Box<[Mutex<()>]>,
}

impl ListQueue {
    fn new(slots: usize) -> Self {
        let lanes = (0..=u8::MAX).map(|_| Mutex::new(())).collect();
        Self { slots: Arc::new(Semaphore::new(slots)), lanes }
    }

    /// Waits for a slot, behind at most one list of each other client.
    pub(crate) async fn acquire(&self, client: u64) -> OwnedSemaphorePermit {
        let _turn = self.lanes[usize::from(client.to_le_bytes()[0])].lock().await;
        Arc::clone(&self.slots).acquire_owned().await.expect("the semaphore is never closed")
    }
}

/// The slots for reads that run on threads of their own. Medium and large lists wait separately.
pub(crate) struct ListQueues {
    medium: ListQueue,
    large: ListQueue,
}

impl ListQueues {
    /// Creates queues that each let `slots` reads run at a time.
    pub(crate) fn new(slots: usize) -> Self {
        Self { medium: ListQueue::new(slots), large: ListQueue::new(slots) }
    }

    /// Returns the queue for a range, or `None` if the serving thread can read it.
    pub(crate) fn for_range(&self, reader: &Reader, request: &RangeRequest) -> Option<&ListQueue> {
        let mut size = ReadSize::default();
        size.add_range(reader, request);
        self.for_size(&size)
    }

    /// Returns the queue for a read-only transaction. The ranges of both branches count.
    pub(crate) fn for_txn(&self, reader: &Reader, request: &TxnRequest) -> Option<&ListQueue> {
        let mut size = ReadSize::default();
        size.add_txn(reader, request);
        self.for_size(&size)
    }

    fn for_size(&self, size: &ReadSize) -> Option<&ListQueue> {
        if size.is_large() {
            return Some(&self.large);
        }
        (size.keys > SMALL_LIST_KEYS_MAX).then_some(&self.medium)
    }
}

/// An estimate of the number of keys that a request may return.
#[derive(Default)]
struct ReadSize {
    /// A page counts with its limit, and any other range with the keys that the index has for it.
    keys: i64,
}

impl ReadSize {
    fn is_large(&self) -> bool {
        self.keys > PAGE_KEYS_MAX
    }

    fn add_range(&mut self, reader: &Reader, request: &RangeRequest) {
        let reads_all_values = request.sort_target() == SortTarget::Value;
        if request.range_end.is_empty() || request.count_only {
            self.keys += 1;
        } else if (1..=PAGE_KEYS_MAX - self.keys).contains(&request.limit) && !reads_all_values {
            self.keys += request.limit;
        } else if !self.is_large() {
            // If the count fails, the read fails at once with the same error.
            let count = RangeRequest { count_only: true, ..request.clone() };
            self.keys += reader.range(&count).map_or(0, |response| response.count);
        }
    }

    fn add_txn(&mut self, reader: &Reader, request: &TxnRequest) {
        for operation in request.success.iter().chain(&request.failure) {
            match &operation.request {
                Some(Request::RequestRange(range)) => self.add_range(reader, range),
                Some(Request::RequestTxn(txn)) => self.add_txn(reader, txn),
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proto::etcdserverpb::{PutRequest, RequestOp};
    use raft_proto::log::{Batch, Command, command};
    use store::engine::Memory;
    use store::{LogId, ResponseMode, Store, StoreOptions};

    use super::*;

    /// Returns a store with the keys `0000` to `1999`.
    fn filled_store() -> Store {
        let mut store =
            Store::open(Arc::new(Memory::new()), StoreOptions::default()).expect("open");
        let put = |number| PutRequest { key: format!("{number:04}").into(), ..Default::default() };
        let requests = (0..2000).map(|number| Some(command::Request::Put(put(number))));
        let commands = requests.map(|request| Command { header: None, request }).collect();
        let batch = Batch { state_machine_version: 1, commands };
        store.apply(LogId { term: 1, index: 1 }, &batch, ResponseMode::Skip).expect("applied");
        store
    }

    fn range(range_end: &'static str, limit: i64) -> RangeRequest {
        RangeRequest { key: "0".into(), range_end: range_end.into(), limit, ..Default::default() }
    }

    fn txn(ranges: Vec<RangeRequest>) -> TxnRequest {
        let operation = |range| RequestOp { request: Some(Request::RequestRange(range)) };
        let success = ranges.into_iter().map(operation).collect();
        TxnRequest { success, ..Default::default() }
    }

    #[test]
    fn a_list_queues_only_behind_lists_of_the_same_size_class() {
        let (store, queues) = (filled_store(), ListQueues::new(1));
        let reader = store.reader();
        let _running = queues.large.slots.try_acquire().expect("a free slot");
        let free_slots = |queue: Option<&ListQueue>| queue.map(|it| it.slots.available_permits());
        let (small, medium, large) = (None, Some(1), Some(0));
        for (request, expected) in [
            (range("", 10_000), small),
            (range("0003", 0), small),
            (range("0003", 10_000), small),
            (range("9", 16), small),
            (range("9", 500), medium),
            (RangeRequest { sort_target: SortTarget::Value.into(), ..range("9", 1) }, large),
            (RangeRequest { count_only: true, ..range("9", 0) }, small),
            (RangeRequest { revision: 4, ..range("9", 0) }, small),
            (range("1000", 0), medium),
            (range("1001", 0), large),
            (range("9", -1), large),
            (range("9", 10_000), large),
        ] {
            assert_eq!(free_slots(queues.for_range(&reader, &request)), expected, "{request:?}");
            let nested = Request::RequestTxn(txn(vec![request]));
            let failure = vec![RequestOp { request: Some(nested) }];
            let nested = TxnRequest { failure, ..Default::default() };
            assert_eq!(free_slots(queues.for_txn(&reader, &nested)), expected, "{nested:?}");
        }
        let pages = txn(vec![range("9", 500); 3]);
        assert_eq!(free_slots(queues.for_txn(&reader, &pages)), large, "the pages add up");
    }
}
