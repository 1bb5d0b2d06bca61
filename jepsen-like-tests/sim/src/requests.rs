//! Builds the requests that several simulated clients and final checks send.
//!
//! Must not know: the history.

use bytes::Bytes;
use checkers::history::ReadValue;
use proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use proto::etcdserverpb::request_op::Request as Op;
use proto::etcdserverpb::response_op;
use proto::etcdserverpb::{
    Compare, LeaseGrantRequest, LeaseRevokeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use raft_proto::log::command::Request;
use tonic::Status;

use crate::cluster::SimProcess;

/// The user whose requests an operator limits or blocks.
pub(crate) const LIMITED: &str = "limited";

/// The error of a watch whose member cannot tell from a snapshot whether the user lost access.
pub(crate) const SKIPPED_AUTH_CHANGES: &str =
    "the member has skipped changes of permissions: repeat the request";

fn text(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

/// Sends a put, grant or revocation to a member, and returns the revision of the response. Passes
/// any error to the process's observer for checking.
pub(crate) async fn send(process: &SimProcess, request: Request) -> Result<i64, Status> {
    let mut leases = process.leases();
    let header = match request {
        Request::Put(put) => process.kv().put(put).await.map(|it| it.get_ref().header),
        Request::DeleteRange(range) => {
            process.kv().delete_range(range).await.map(|it| it.get_ref().header)
        }
        Request::LeaseGrant(grant) => leases.lease_grant(grant).await.map(|it| it.get_ref().header),
        Request::LeaseRevoke(id) => leases.lease_revoke(id).await.map(|it| it.get_ref().header),
        other => Err(Status::internal(format!("no client of the simulation sends {other:?}"))),
    };
    let header = header.inspect_err(|status| process.observer.check_error(status))?;
    Ok(header.unwrap_or_default().revision)
}

/// Builds a request that sets a key.
pub(crate) fn put(key: &str, value: &str, lease: i64) -> PutRequest {
    PutRequest { key: text(key), value: text(value), lease, ..PutRequest::default() }
}

/// Builds a request that reads a key.
pub(crate) fn range(key: &str) -> RangeRequest {
    RangeRequest { key: text(key), ..RangeRequest::default() }
}

/// Builds a compare-and-swap transaction, which sets the key if it has the expected value and reads
/// the key otherwise.
pub(crate) fn swap(key: &str, expected: Option<&str>, value: &str) -> Op {
    let (target, target_union) = match expected {
        Some(expected) => (CompareTarget::Value, TargetUnion::Value(text(expected))),
        None => (CompareTarget::Create, TargetUnion::CreateRevision(0)),
    };
    let compare = Compare {
        result: CompareResult::Equal.into(),
        target: target.into(),
        key: text(key),
        target_union: Some(target_union),
        ..Compare::default()
    };
    Op::RequestTxn(TxnRequest {
        compare: vec![compare],
        success: operations([Op::RequestPut(put(key, value, 0))]),
        failure: operations([Op::RequestRange(range(key))]),
    })
}

/// Builds a branch of a transaction.
pub(crate) fn operations(requests: impl IntoIterator<Item = Op>) -> Vec<RequestOp> {
    requests.into_iter().map(|request| RequestOp { request: Some(request) }).collect()
}

/// Builds a request that grants a lease.
pub(crate) fn grant(id: i64, ttl_s: i64) -> Request {
    Request::LeaseGrant(LeaseGrantRequest { id, ttl: ttl_s })
}

/// Builds a request that revokes a lease, which also deletes the lease's keys.
pub(crate) fn revoke(id: i64) -> Request {
    Request::LeaseRevoke(LeaseRevokeRequest { id })
}

/// Returns the first value that a range, or the first operation of a transaction, has read.
pub(crate) fn first_value(response: &response_op::Response) -> Option<ReadValue> {
    match response {
        response_op::Response::ResponseRange(range) => range.kvs.first().map(|kv| ReadValue {
            value: String::from_utf8_lossy(&kv.value).into_owned(),
            mod_revision: kv.mod_revision,
        }),
        response_op::Response::ResponseTxn(txn) => {
            first_value(txn.responses.first()?.response.as_ref()?)
        }
        _ => None,
    }
}
