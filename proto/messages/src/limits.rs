//! Limits the nesting depth of transactions, so that they can be decoded in every enclosing
//! message.
//!
//! prost rejects a message that nests deeper than 100 levels. Each nested transaction takes two
//! levels (`TxnRequest`, `RequestOp`), and log entries, peer messages and responses each add a few
//! levels to the client's request. A transaction that the client API can decode but the log cannot
//! would stop every member. The client API therefore rejects transactions deeper than
//! [`TXN_NESTING_MAX`], which leaves a margin for every enclosing message.
//!
//! Invariant: a transaction within the limit, and its response, decode in every message of this
//! crate that can hold them (tested at the maximum depth).
//!
//! Must not know: how transactions are otherwise validated.

use crate::etcdserverpb::{RequestOp, TxnRequest, request_op};

/// The maximum nesting depth of transactions, counting the outermost.
///
/// Compat: etcd bounds the depth only through its limit on operations per transaction.
pub const TXN_NESTING_MAX: usize = 40;

/// Returns whether `txn` nests no deeper than [`TXN_NESTING_MAX`].
#[must_use]
pub fn txn_nesting_allowed(txn: &TxnRequest) -> bool {
    nests_within(txn, TXN_NESTING_MAX)
}

fn nests_within(txn: &TxnRequest, levels: usize) -> bool {
    levels > 0 && txn.success.iter().chain(&txn.failure).all(|op| op_within(op, levels - 1))
}

fn op_within(op: &RequestOp, levels: usize) -> bool {
    match &op.request {
        Some(request_op::Request::RequestTxn(txn)) => nests_within(txn, levels),
        _ => true,
    }
}
