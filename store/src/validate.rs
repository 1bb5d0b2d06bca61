//! Validates a request before it is proposed. The checks are pure functions and return etcd's
//! errors in etcd's order.
//!
//! Invariant: applying a request is well defined even if these checks are skipped. The checks must
//! not depend on the store's state or on the caller.

use std::collections::{BTreeMap, BTreeSet};

use proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{
    DeleteRangeRequest, LeaseGrantRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use proto::status::EtcdError;

use crate::limits::{LEASE_TTL_MAX_S, TXN_DEPTH_MAX};

/// Validates a range request.
///
/// *Errors*: `EmptyKey`; `InvalidSortOption` for an unknown sort order or target.
pub fn check_range(request: &RangeRequest) -> Result<(), EtcdError> {
    check_key(&request.key)?;
    let known = SortOrder::try_from(request.sort_order).is_ok()
        && SortTarget::try_from(request.sort_target).is_ok();
    if known { Ok(()) } else { Err(EtcdError::InvalidSortOption) }
}

/// Validates a put request.
///
/// *Errors*: `EmptyKey`; `ValueProvided` or `LeaseProvided` if the request sets a value or lease
/// together with the flag that ignores it.
pub fn check_put(request: &PutRequest) -> Result<(), EtcdError> {
    check_key(&request.key)?;
    if request.ignore_value && !request.value.is_empty() {
        return Err(EtcdError::ValueProvided);
    }
    if request.ignore_lease && request.lease != 0 {
        return Err(EtcdError::LeaseProvided);
    }
    Ok(())
}

/// Validates a delete request. *Errors*: `EmptyKey`.
pub fn check_delete(request: &DeleteRangeRequest) -> Result<(), EtcdError> {
    check_key(&request.key)
}

/// Validates a lease grant. *Errors*: `LeaseTtlTooLarge`.
pub fn check_lease_grant(request: &LeaseGrantRequest) -> Result<(), EtcdError> {
    match request.ttl > LEASE_TTL_MAX_S {
        true => Err(EtcdError::LeaseTtlTooLarge),
        false => Ok(()),
    }
}

/// Validates both branches of a transaction, including nested transactions.
///
/// `operations_max` limits each list. The length of a level's longest list is subtracted from the
/// limit for the levels below it.
///
/// *Errors*: `TooManyOps` (also for nesting deeper than [`TXN_DEPTH_MAX`]); `EmptyKey` and the
/// errors of the other checks; `KeyNotFound` for an empty operation; `DuplicateKey` if a branch
/// puts a key twice, or puts a key that it also deletes.
pub fn check_txn(request: &TxnRequest, operations_max: usize) -> Result<(), EtcdError> {
    check_shape(request, operations_max, TXN_DEPTH_MAX)?;
    // Check overlaps after the size limits, which bound the cost of this check.
    check_overlaps(&request.success)?;
    check_overlaps(&request.failure)?;
    Ok(())
}

/// Returns whether neither branch can write, in which case the transaction needs no log entry.
///
/// Compat: etcd sends every nested transaction through the log. Engram does so only if it writes.
pub fn is_read_only(request: &TxnRequest) -> bool {
    let reads = |operation: &RequestOp| match &operation.request {
        Some(Request::RequestRange(_)) | None => true,
        Some(Request::RequestTxn(txn)) => is_read_only(txn),
        Some(Request::RequestPut(_) | Request::RequestDeleteRange(_)) => false,
    };
    request.success.iter().all(reads) && request.failure.iter().all(reads)
}

/// Returns whether a read-only transaction needs no read index: it has a range, and all of its
/// ranges request a serializable read.
///
/// Compat: etcd also skips the read index for a transaction that only compares, although its client
/// has not requested that.
pub fn is_serializable(request: &TxnRequest) -> bool {
    let serializable = |operation: &RequestOp| match &operation.request {
        Some(Request::RequestRange(range)) => range.serializable,
        Some(Request::RequestTxn(txn)) => is_serializable(txn),
        _ => false,
    };
    let mut operations = request.success.iter().chain(&request.failure).peekable();
    operations.peek().is_some() && operations.all(serializable)
}

fn check_key(key: &[u8]) -> Result<(), EtcdError> {
    if key.is_empty() { Err(EtcdError::EmptyKey) } else { Ok(()) }
}

fn check_shape(
    request: &TxnRequest,
    operations_max: usize,
    depth_max: usize,
) -> Result<(), EtcdError> {
    let lists = [request.compare.len(), request.success.len(), request.failure.len()];
    let longest = lists.into_iter().max().unwrap_or(0);
    let left = operations_max.checked_sub(longest).ok_or(EtcdError::TooManyOps)?;
    let below = depth_max.checked_sub(1).ok_or(EtcdError::TooManyOps)?;
    request.compare.iter().try_for_each(|compare| check_key(&compare.key))?;
    request
        .success
        .iter()
        .chain(&request.failure)
        .try_for_each(|operation| check_operation(operation, left, below))
}

fn check_operation(
    operation: &RequestOp,
    operations_max: usize,
    depth_max: usize,
) -> Result<(), EtcdError> {
    match &operation.request {
        Some(Request::RequestRange(range)) => check_range(range),
        Some(Request::RequestPut(put)) => check_put(put),
        Some(Request::RequestDeleteRange(delete)) => check_delete(delete),
        Some(Request::RequestTxn(txn)) => check_shape(txn, operations_max, depth_max),
        // Compat: etcd returns this error for an empty operation.
        None => Err(EtcdError::KeyNotFound),
    }
}

/// The keys that a list of operations may put or delete.
#[derive(Default)]
struct Writes {
    puts: BTreeSet<Vec<u8>>,
    deletes: Intervals,
}

impl Writes {
    /// Records a put. Fails if the key is also deleted, or was already put and `may_be_put` is
    /// false.
    fn put(&mut self, key: &[u8], may_be_put: bool) -> Result<(), EtcdError> {
        let twice = !may_be_put && self.puts.contains(key);
        if twice || self.deletes.contains(key) {
            return Err(EtcdError::DuplicateKey);
        }
        self.puts.insert(key.to_vec());
        Ok(())
    }
}

/// Checks that no key is put twice, or both put and deleted.
///
/// Compat: etcd processes this list's deletes, then the nested transactions in order, then this
/// list's puts. The two branches of a nested transaction may put the same key, and deletes may
/// overlap each other. The deletes of a nested transaction conflict only with puts that are
/// processed after it.
fn check_overlaps(operations: &[RequestOp]) -> Result<Writes, EtcdError> {
    let mut writes = Writes::default();
    for operation in operations {
        if let Some(Request::RequestDeleteRange(delete)) = &operation.request {
            writes.deletes.add(&delete.key, &delete.range_end);
        }
    }
    for operation in operations {
        if let Some(Request::RequestTxn(txn)) = &operation.request {
            let then = check_overlaps(&txn.success)?;
            let or_else = check_overlaps(&txn.failure)?;
            for key in &then.puts {
                writes.put(key, false)?;
            }
            for key in &or_else.puts {
                writes.put(key, then.puts.contains(key))?;
            }
            writes.deletes.join(then.deletes);
            writes.deletes.join(or_else.deletes);
        }
    }
    for operation in operations {
        if let Some(Request::RequestPut(put)) = &operation.request {
            writes.put(&put.key, false)?;
        }
    }
    Ok(writes)
}

/// A set of half-open key intervals, stored as a map from start to end and merged where they touch.
///
/// Compat: etcd takes an end of `"\0"` literally here, so a delete with no upper bound conflicts
/// with nothing. The transactions that this lets through can still be applied safely.
#[derive(Default)]
struct Intervals(BTreeMap<Vec<u8>, Vec<u8>>);

impl Intervals {
    fn add(&mut self, key: &[u8], range_end: &[u8]) {
        let end = match range_end {
            [] => [key, b"\0"].concat(),
            end => end.to_vec(),
        };
        if key < end.as_slice() {
            self.insert(key.to_vec(), end);
        }
    }

    fn insert(&mut self, mut start: Vec<u8>, mut end: Vec<u8>) {
        while let Some((other, other_end)) = self.0.range(..=end.clone()).next_back() {
            if *other_end < start {
                break;
            }
            let other = other.clone();
            let other_end = self.0.remove(&other).expect("it was just found");
            start = start.min(other);
            end = end.max(other_end);
        }
        self.0.insert(start, end);
    }

    fn join(&mut self, others: Intervals) {
        for (start, end) in others.0 {
            self.insert(start, end);
        }
    }

    fn contains(&self, key: &[u8]) -> bool {
        let before =
            self.0.range::<[u8], _>((std::ops::Bound::Unbounded, std::ops::Bound::Included(key)));
        before.into_iter().next_back().is_some_and(|(_, end)| key < end.as_slice())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn op(request: Request) -> RequestOp {
        RequestOp { request: Some(request) }
    }

    fn nested(depth: usize) -> TxnRequest {
        (1..depth).fold(TxnRequest::default(), |inner, _| TxnRequest {
            success: vec![op(Request::RequestTxn(inner))],
            ..TxnRequest::default()
        })
    }

    #[test]
    fn txn_nesting_limit_stays_within_the_protobuf_decoder_limit() {
        assert_eq!(check_txn(&nested(TXN_DEPTH_MAX), 128), Ok(()));
        assert_eq!(check_txn(&nested(TXN_DEPTH_MAX + 1), 128), Err(EtcdError::TooManyOps));
        let deep = nested(TXN_DEPTH_MAX);
        let command = raft_proto::log::Command {
            header: None,
            request: Some(raft_proto::log::command::Request::Txn(deep)),
        };
        let batch = raft_proto::log::Batch { state_machine_version: 1, commands: vec![command] };
        let bytes = prost::Message::encode_to_vec(&batch);
        let read: raft_proto::log::Batch =
            prost::Message::decode(&bytes[..]).expect("not too deep");
        assert_eq!(read, batch);
    }

    #[test]
    fn empty_operation_fails_with_key_not_found_like_etcd() {
        let txn = TxnRequest { failure: vec![RequestOp::default()], ..TxnRequest::default() };
        assert_eq!(check_txn(&txn, 128), Err(EtcdError::KeyNotFound));
    }

    #[test]
    fn operation_count_is_checked_before_the_operations_are_validated() {
        let txn = TxnRequest { success: vec![RequestOp::default(); 129], ..TxnRequest::default() };
        assert_eq!(check_txn(&txn, 128), Err(EtcdError::TooManyOps));
    }

    #[test]
    fn read_only_and_serializable_transactions_are_detected() {
        let range = |serializable| {
            let key = "k".into();
            op(Request::RequestRange(RangeRequest { key, serializable, ..Default::default() }))
        };
        let txn = |success, failure| TxnRequest { compare: Vec::new(), success, failure };
        let put = op(Request::RequestPut(PutRequest::default()));
        let inner = op(Request::RequestTxn(txn(vec![put.clone()], Vec::new())));
        assert!(is_read_only(&txn(vec![range(true)], vec![range(false)])));
        assert!(!is_read_only(&txn(vec![range(true)], vec![put])));
        assert!(!is_read_only(&txn(Vec::new(), vec![inner])));
        assert!(is_serializable(&txn(vec![range(true)], vec![range(true)])));
        assert!(!is_serializable(&txn(vec![range(true)], vec![range(false)])));
        assert!(is_serializable(&txn(Vec::new(), vec![range(true)])));
        assert!(!is_serializable(&txn(Vec::new(), Vec::new())));
        assert!(!is_serializable(&nested(2)));
    }

    proptest! {
        #[test]
        fn merged_intervals_contain_the_same_keys_as_the_original_intervals(
            deletes in prop::collection::vec(("[a-d]{1,2}", "[a-d]{0,2}"), 0..8),
            probe in "[a-d]{1,3}",
        ) {
            let mut merged = Intervals::default();
            for (key, end) in &deletes {
                merged.add(key.as_bytes(), end.as_bytes());
            }
            let held = deletes.iter().any(|(key, end)| match end.as_str() {
                "" => *key == probe,
                end => key.as_str() <= probe.as_str() && probe.as_str() < end,
            });
            prop_assert_eq!(merged.contains(probe.as_bytes()), held);
            let ends: Vec<_> = merged.0.iter().collect();
            prop_assert!(ends.windows(2).all(|pair| pair[0].1 < pair[1].0));
        }
    }
}
