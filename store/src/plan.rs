//! Decides which branches a transaction takes, including nested transactions, before any operation
//! runs.
//!
//! Invariant: all comparisons, including nested ones, see the state before the transaction, and the
//! selected branches are fully validated before any write. A transaction therefore fails entirely
//! or not at all, and identically on every member, regardless of which member builds the response
//! (etcd #18667).

use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{PutRequest, RequestOp, TxnRequest};
use proto::status::EtcdError;

use crate::compare;
use crate::counters::OperationCounts;
use crate::outcome::ResponseMode;
use crate::types::LeaseId;
use crate::view::{View, ViewError};

/// The selected branch of a transaction and of each transaction nested in that branch.
pub(crate) struct TxnPlan<'t> {
    /// Whether all comparisons were true.
    pub(crate) succeeded: bool,
    /// The comparisons that were made, including those of nested transactions.
    pub(crate) comparisons: u64,
    /// The operations of the selected branch.
    pub(crate) operations: &'t [RequestOp],
    /// The plan of each nested transaction in `operations`, in order.
    pub(crate) nested: Vec<TxnPlan<'t>>,
}

impl<'t> TxnPlan<'t> {
    /// Builds the plan by evaluating the comparisons.
    pub(crate) fn build(view: &View<'_>, txn: &'t TxnRequest) -> Result<Self, ViewError> {
        let failing = compare::first_failing(view, &txn.compare)?;
        let succeeded = failing.is_none();
        let operations: &[RequestOp] = if succeeded { &txn.success } else { &txn.failure };
        let mut nested = Vec::new();
        for operation in operations {
            if let Some(Request::RequestTxn(txn)) = &operation.request {
                nested.push(TxnPlan::build(view, txn)?);
            }
        }
        let own = failing.map_or(txn.compare.len(), |position| position + 1) as u64;
        let comparisons = own + nested.iter().map(|plan| plan.comparisons).sum::<u64>();
        Ok(Self { succeeded, comparisons, operations, nested })
    }

    /// Returns the puts of the selected branches.
    pub(crate) fn puts(&self) -> Vec<&'t PutRequest> {
        let own = self.operations.iter().filter_map(|operation| match &operation.request {
            Some(Request::RequestPut(put)) => Some(put),
            _ => None,
        });
        own.chain(self.nested.iter().flat_map(Self::puts)).collect()
    }

    /// Validates the operations of the selected branches in order, and returns the first error.
    pub(crate) fn check(&self, view: &View<'_>) -> Result<(), EtcdError> {
        let mut nested = self.nested.iter();
        for operation in self.operations {
            match &operation.request {
                Some(Request::RequestRange(range)) => check_range(view, range.revision)?,
                Some(Request::RequestPut(put)) => check_put(view, put)?,
                Some(Request::RequestTxn(_)) => {
                    nested.next().expect("each nested transaction has a plan").check(view)?;
                }
                Some(Request::RequestDeleteRange(_)) | None => {}
            }
        }
        Ok(())
    }
}

/// Validates the revision of a range inside a transaction. Compat: in etcd a negative revision here
/// does not mean "latest", as it does outside a transaction. It counts as compacted once the store
/// has been compacted.
fn check_range(view: &View<'_>, revision: i64) -> Result<(), EtcdError> {
    match revision {
        0 => Ok(()),
        _ if revision > view.revision => Err(EtcdError::FutureRevision),
        _ if revision < view.root.compacted => Err(EtcdError::Compacted),
        _ => Ok(()),
    }
}

/// Validates a put. Compat: etcd 3.7 reports an unknown lease before a missing key, both inside and
/// outside transactions.
pub(crate) fn check_put(view: &View<'_>, put: &PutRequest) -> Result<(), EtcdError> {
    if put.lease != 0 && !view.root.leases.contains(LeaseId(put.lease)) {
        return Err(EtcdError::LeaseNotFound);
    }
    if (put.ignore_value || put.ignore_lease) && view.state(&put.key).is_none() {
        return Err(EtcdError::KeyNotFound);
    }
    Ok(())
}

impl OperationCounts {
    /// Adds the operations of the branches that a transaction takes, without its comparisons.
    pub(crate) fn and_branches(mut self, plan: &TxnPlan<'_>, response_mode: ResponseMode) -> Self {
        for operation in plan.operations {
            match &operation.request {
                Some(Request::RequestRange(_)) if response_mode == ResponseMode::Materialise => {
                    self.ranges += 1;
                }
                Some(Request::RequestPut(put)) => self = self.and_put(put),
                Some(Request::RequestDeleteRange(delete)) => self = self.and_delete(delete),
                _ => {}
            }
        }
        plan.nested.iter().fold(self, |counts, nested| counts.and_branches(nested, response_mode))
    }
}
