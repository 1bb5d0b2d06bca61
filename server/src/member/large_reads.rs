//! Classifies reads by size. All clients share a few serving threads, so a read that may be large
//! runs on another thread. It waits only behind reads of its own class.
//!
//! Must not know: how a read is done.

use std::sync::Arc;

use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{RangeRequest, TxnRequest};
use store::Reader;
use tokio::sync::Semaphore;

use crate::limits::PAGE_KEYS_MAX;

/// A list without a page limit is read on the serving thread if it finds at most this many keys.
/// The number is low because the size of the values is not known before they are read.
const SMALL_LIST_KEYS_MAX: i64 = 16;

/// The slots for reads that run on threads of their own. Medium and large lists wait separately.
pub(crate) struct ListQueues {
    medium: Arc<Semaphore>,
    large: Arc<Semaphore>,
}

impl ListQueues {
    /// Creates queues that each let `slots` reads run at a time.
    pub(crate) fn new(slots: usize) -> Self {
        Self { medium: Arc::new(Semaphore::new(slots)), large: Arc::new(Semaphore::new(slots)) }
    }

    /// Returns the queue for a range, or `None` if the serving thread can read it.
    pub(crate) fn for_range(
        &self,
        reader: &Reader,
        request: &RangeRequest,
    ) -> Option<&Arc<Semaphore>> {
        let mut size = ReadSize::default();
        size.add_range(reader, request);
        self.for_size(&size)
    }

    /// Returns the queue for a read-only transaction. The ranges of both branches count.
    pub(crate) fn for_txn(&self, reader: &Reader, request: &TxnRequest) -> Option<&Arc<Semaphore>> {
        let mut size = ReadSize::default();
        size.add_txn(reader, request);
        self.for_size(&size)
    }

    fn for_size(&self, size: &ReadSize) -> Option<&Arc<Semaphore>> {
        if size.is_large() {
            return Some(&self.large);
        }
        (size.unpaged_keys > SMALL_LIST_KEYS_MAX).then_some(&self.medium)
    }
}

/// An estimate of the number of keys that a request may return.
#[derive(Default)]
struct ReadSize {
    /// The number of single-key reads plus the page limits of paginated ranges.
    paged_keys: i64,
    /// The number of keys in all unpaginated ranges, as counted by the index.
    unpaged_keys: i64,
}

impl ReadSize {
    fn is_large(&self) -> bool {
        self.paged_keys + self.unpaged_keys > PAGE_KEYS_MAX
    }

    fn add_range(&mut self, reader: &Reader, request: &RangeRequest) {
        if request.range_end.is_empty() || request.count_only {
            self.paged_keys += 1;
        } else if (1..=PAGE_KEYS_MAX - self.paged_keys).contains(&request.limit) {
            self.paged_keys += request.limit;
        } else if !self.is_large() {
            // If the count fails, the read fails at once with the same error.
            let count = RangeRequest { count_only: true, ..request.clone() };
            self.unpaged_keys += reader.range(&count).map_or(0, |response| response.count);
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
        let _running = queues.large.try_acquire().expect("a free slot");
        let free_slots = |queue: Option<&Arc<Semaphore>>| queue.map(|it| it.available_permits());
        let (small, medium, large) = (None, Some(1), Some(0));
        for (request, expected) in [
            (range("", 10_000), small),
            (range("0003", 0), small),
            (range("0003", 10_000), small),
            (range("9", 500), small),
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
