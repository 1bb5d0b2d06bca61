//! Estimates how many bytes a request adds to the state, for the quota check.
//!
//! Compat: the costs are etcd's; a request that adds no key or lease costs nothing and is never
//! rejected.

use proto::etcdserverpb::{PutRequest, RequestOp, TxnRequest, request_op};
use raft_proto::log::command;

/// The quota cost of a key in addition to its key and value bytes. *Source*: etcd.
const KEY_OVERHEAD_BYTES: u64 = 256;
/// The quota cost of a lease. *Source*: etcd.
const LEASE_BYTES: u64 = 64;

/// Returns the bytes that a request may add, or 0 if it only reads or deletes.
pub(crate) fn cost_bytes(request: &command::Request) -> u64 {
    match request {
        command::Request::Put(put) => put_bytes(put),
        command::Request::Txn(txn) => txn_bytes(txn),
        command::Request::LeaseGrant(_) => LEASE_BYTES,
        command::Request::Replay(_) => request.encoded_len() as u64,
        _ => 0,
    }
}

fn put_bytes(put: &PutRequest) -> u64 {
    KEY_OVERHEAD_BYTES + (put.key.len() + put.value.len()) as u64
}

/// Returns the cost of a transaction's more expensive branch, because it is not yet known which
/// branch will run.
fn txn_bytes(txn: &TxnRequest) -> u64 {
    let branch = |operations: &[RequestOp]| operations.iter().map(operation_bytes).sum::<u64>();
    branch(&txn.success).max(branch(&txn.failure))
}

fn operation_bytes(operation: &RequestOp) -> u64 {
    match &operation.request {
        Some(request_op::Request::RequestPut(put)) => put_bytes(put),
        Some(request_op::Request::RequestTxn(txn)) => txn_bytes(txn),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_requests_that_add_data_count_against_the_quota() {
        let put = PutRequest { key: "abc".into(), value: "1234".into(), ..Default::default() };
        assert_eq!(cost_bytes(&command::Request::Put(put.clone())), 263);
        let nested = RequestOp { request: Some(request_op::Request::RequestPut(put)) };
        let inner = TxnRequest { failure: vec![nested.clone(), nested], ..Default::default() };
        let nested = RequestOp { request: Some(request_op::Request::RequestTxn(inner)) };
        let outer = TxnRequest { success: vec![nested], ..Default::default() };
        assert_eq!(cost_bytes(&command::Request::Txn(outer)), 526);
        assert_eq!(cost_bytes(&command::Request::DeleteRange(Default::default())), 0);
    }
}
