//! etcd's KV service.

use std::sync::Arc;

use proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp,
    TxnRequest, request_op,
};
use proto::spliced;
use proto::status::EtcdError;
use raft_proto::log::command;
use services::etcdserverpb::kv_server::Kv;
use store::auth::Call;
use store::{Revision, validate};
use tonic::{Request, Response, Status};

use super::long_response;
use super::range_stream::{PagedRange, RangeStream, check_streamable, needs_sorting, split};
use super::status::status;
use crate::member::Member;
use crate::member::auth::Caller;

/// The KV service of one member.
pub(crate) struct KvService(pub(crate) Arc<Member>);

type RpcResult<T> = Result<Response<T>, Status>;

impl KvService {
    /// Serves a range call, and returns the whole response. [`Kv::range`] leaves a large response
    /// empty for the connection to fill, so code in this process must not call it.
    pub(super) async fn read(
        &self,
        request: Request<RangeRequest>,
    ) -> Result<spliced::RangeResponse, Status> {
        let (caller, request) = (Caller::from_request(&request), request.into_inner());
        if !request.serializable && self.0.is_learner() {
            return Err(status(EtcdError::NotSupportedForLearner));
        }
        validate::check_range(&request).map_err(status)?;
        let mut response = self.0.range(&caller, request).await?;
        self.0.fill_header(&mut response.header);
        Ok(response)
    }
}

#[tonic::async_trait]
#[outline::bodies]
impl Kv for KvService {
    async fn range(&self, request: Request<RangeRequest>) -> RpcResult<spliced::RangeResponse> {
        let delivery = long_response::ResponseDelivery::for_request(&request);
        Ok(long_response::build_response(self.read(request).await?, &delivery))
    }

    type RangeStreamStream = RangeStream;

    async fn range_stream(&self, request: Request<RangeRequest>) -> RpcResult<RangeStream> {
        let (caller, request) = (Caller::from_request(&request), request.into_inner());
        validate::check_range(&request).map_err(status)?;
        check_streamable(&request)?;
        caller.update_record(|record| record.set_keys(&request.key, &request.range_end));
        if needs_sorting(&request) {
            let mut sorted = self.0.range(&caller, request).await?;
            self.0.fill_header(&mut sorted.header);
            return Ok(Response::new(split(sorted, self.0.config().max_request_bytes)));
        }
        if !request.serializable {
            self.0.linearize().await?;
        }
        self.0.check_readable(&caller)?;
        let identity = self.0.authorize(&caller, Call::Range(&request)).await?;
        Ok(Response::new(Box::pin(PagedRange::open(Arc::clone(&self.0), identity, request))))
    }

    async fn put(&self, request: Request<PutRequest>) -> RpcResult<spliced::PutResponse> {
        let (caller, request) = (Caller::from_request(&request), request.into_inner());
        validate::check_put(&request).map_err(status)?;
        let outcome = self.0.propose(&caller, command::Request::Put(request)).await?;
        let store::Response::Put(mut response) = outcome.response else {
            return Err(mismatched_response());
        };
        self.0.fill_header(&mut response.header);
        Ok(Response::new(response))
    }

    async fn delete_range(
        &self,
        request: Request<DeleteRangeRequest>,
    ) -> RpcResult<spliced::DeleteRangeResponse> {
        let (caller, request) = (Caller::from_request(&request), request.into_inner());
        validate::check_delete(&request).map_err(status)?;
        let outcome = self.0.propose(&caller, command::Request::DeleteRange(request)).await?;
        let store::Response::DeleteRange(mut response) = outcome.response else {
            return Err(mismatched_response());
        };
        self.0.fill_header(&mut response.header);
        Ok(Response::new(response))
    }

    async fn txn(&self, request: Request<TxnRequest>) -> RpcResult<spliced::TxnResponse> {
        let caller = Caller::from_request(&request).with_author(&request);
        let request = request.into_inner();
        validate::check_txn(&request, self.0.config().max_txn_ops).map_err(status)?;
        let mut response = if is_plain_read(&request) {
            // A read is not audited, even if it is denied.
            caller.update_record(|record| _ = record.claim_audit());
            self.0.read_txn(&caller, request).await?
        } else {
            let outcome = self.0.propose(&caller, command::Request::Txn(request)).await?;
            let store::Response::Txn(response) = outcome.response else {
                return Err(mismatched_response());
            };
            response
        };
        self.0.fill_header(&mut response.header);
        Ok(Response::new(response))
    }

    async fn compact(&self, request: Request<CompactionRequest>) -> RpcResult<CompactionResponse> {
        let (caller, request) = (Caller::from_request(&request), request.into_inner());
        let (revision, physical) = (Revision(request.revision), request.physical);
        self.0.propose(&caller, command::Request::Compaction(request)).await?;
        if physical {
            self.0.wait_physically_compacted(revision).await?;
        }
        Ok(Response::new(CompactionResponse { header: Some(self.0.header()) }))
    }
}

/// Returns whether a transaction can be served as a read, without the log. Compat: etcd sends every
/// nested transaction through the log, even a read-only one.
fn is_plain_read(request: &TxnRequest) -> bool {
    let nested = |operation: &RequestOp| {
        matches!(operation.request, Some(request_op::Request::RequestTxn(_)))
    };
    let any_nested = request.success.iter().chain(&request.failure).any(nested);
    !any_nested && validate::is_read_only(request)
}

/// Returns the status for a response whose type does not match the request. This is a bug in the
/// server, never the client's fault.
pub(crate) fn mismatched_response() -> Status {
    Status::internal("the response does not match the request")
}
