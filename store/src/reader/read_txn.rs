//! Evaluates read-only transactions directly against a root, without going through the log.

use proto::etcdserverpb::TxnRequest;
use proto::etcdserverpb::request_op::Request;
use proto::spliced;
use proto::spliced::response_op::Response;
use proto::status::EtcdError;

use crate::counters::OperationCounts;
use crate::outcome::ResponseMode;
use crate::plan::TxnPlan;
use crate::range;
use crate::view::{View, ViewError};

/// Evaluates a read-only transaction. An empty operation, which the gRPC service rejects, gets an
/// empty response.
pub(crate) fn read_txn(
    view: &View<'_>,
    txn: &TxnRequest,
) -> Result<spliced::TxnResponse, ViewError> {
    let plan = TxnPlan::build(view, txn)?;
    plan.check(view).map_err(|error| match error {
        EtcdError::FutureRevision => ViewError::FutureRevision,
        _ => ViewError::Compacted,
    })?;
    let mut response = run(view, &plan)?;
    let comparisons = OperationCounts::from_ranges(plan.comparisons);
    view.root.counters.add(comparisons.and_branches(&plan, ResponseMode::Materialise));
    response.header = Some(range::header(view.revision));
    Ok(response)
}

fn run(view: &View<'_>, plan: &TxnPlan<'_>) -> Result<spliced::TxnResponse, ViewError> {
    let mut nested = plan.nested.iter();
    let mut responses = Vec::with_capacity(plan.operations.len());
    for operation in plan.operations {
        let response = match &operation.request {
            Some(Request::RequestRange(request)) => {
                Some(Response::ResponseRange(range::range(view, request)?))
            }
            Some(Request::RequestTxn(_)) => {
                let plan = nested.next().expect("each nested transaction has a plan");
                Some(Response::ResponseTxn(run(view, plan)?))
            }
            Some(Request::RequestPut(_) | Request::RequestDeleteRange(_)) | None => None,
        };
        responses.push(spliced::ResponseOp { response });
    }
    let header = Some(range::header(0));
    Ok(spliced::TxnResponse { header, succeeded: plan.succeeded, responses })
}
