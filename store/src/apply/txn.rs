//! Applies transactions: builds a plan, validates it, then runs the operations of the selected
//! branches.

use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{RangeRequest, TxnRequest};
use proto::spliced;
use proto::spliced::response_op;

use super::{CommandFailure, EntryApplier};
use crate::counters::OperationCounts;
use crate::outcome::{Response, ResponseMode};
use crate::plan::TxnPlan;
use crate::range;

impl EntryApplier {
    pub(super) fn txn(&mut self, txn: &TxnRequest) -> Result<Response, CommandFailure> {
        let plan = TxnPlan::build(&self.view(), txn)?;
        plan.check(&self.view())?;
        if !self.root.controls.quotas.is_empty() {
            self.check_quotas(&plan.puts())?;
        }
        let mut response = self.run(&plan)?;
        self.root.counters.add(OperationCounts::from_ranges(plan.comparisons));
        self.root.counters.add(OperationCounts::default().and_branches(&plan, self.response_mode));
        response.header = Some(range::header(self.visible_revision()));
        Ok(Response::Txn(response))
    }

    /// Runs the operations of a plan. Compat: etcd leaves the revision in the header of a nested
    /// transaction at 0.
    fn run(&mut self, plan: &TxnPlan<'_>) -> Result<spliced::TxnResponse, CommandFailure> {
        let mut responses = Vec::with_capacity(plan.operations.len());
        let mut nested = plan.nested.iter();
        for operation in plan.operations {
            let response = match &operation.request {
                Some(Request::RequestRange(range)) => self.txn_range(range)?,
                Some(Request::RequestPut(put)) => {
                    response_op::Response::ResponsePut(self.checked_put(put)?)
                }
                Some(Request::RequestDeleteRange(delete)) => {
                    response_op::Response::ResponseDeleteRange(self.checked_delete(delete)?)
                }
                Some(Request::RequestTxn(_)) => {
                    let plan = nested.next().expect("each nested transaction has a plan");
                    response_op::Response::ResponseTxn(self.run(plan)?)
                }
                None => {
                    responses.push(spliced::ResponseOp { response: None });
                    continue;
                }
            };
            responses.push(spliced::ResponseOp { response: Some(response) });
        }
        let header = Some(range::header(0));
        Ok(spliced::TxnResponse { header, succeeded: plan.succeeded, responses })
    }

    /// Runs a range request that sees the transaction's earlier writes. The request is already
    /// validated, so only a disk error can fail it.
    fn txn_range(&self, request: &RangeRequest) -> Result<response_op::Response, CommandFailure> {
        let response = match self.response_mode {
            ResponseMode::Materialise => range::range(&self.view(), request)?,
            ResponseMode::Skip => spliced::RangeResponse::default(),
        };
        Ok(response_op::Response::ResponseRange(response))
    }
}
