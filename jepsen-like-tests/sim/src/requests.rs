//! Builds the requests that simulated clients send to a member, and interprets the responses.
//!
//! Invariant: an error that leaves the outcome of a request unknown is classified as unknown. Must
//! not know: the history.

use anyhow::Result;
use bytes::Bytes;
use checkers::history::ReadValue;
use proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use proto::etcdserverpb::request_op::Request as Op;
use proto::etcdserverpb::response_op;
use proto::etcdserverpb::{
    CompactionRequest, Compare, DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest,
    PutRequest, RangeRequest, RangeResponse, RequestOp, ResponseHeader, TxnRequest, TxnResponse,
};
use proto::mvccpb::KeyValue;
use proto::status::EtcdError;
use raft_proto::log::command::Request;
use tonic::{Code, Response, Status};

use crate::cluster::SimProcess;

fn text(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

/// The payload of a successful response.
#[derive(Debug)]
pub(crate) enum ResponsePayload {
    Put,
    /// The number of deleted keys.
    Deleted(i64),
    Txn(TxnResponse),
    /// A compaction or lease request succeeded.
    Done,
}

/// The revision in a response's header, and the response's payload.
pub(crate) type SimResponse = (i64, ResponsePayload);

/// Sends a request to a member, and passes any error to the process's observer for checking.
pub(crate) async fn send(process: &SimProcess, request: Request) -> Result<SimResponse, Status> {
    let reply = dispatch(process, request).await;
    reply.inspect_err(|status| process.observer.check_error(status))
}

async fn dispatch(process: &SimProcess, request: Request) -> Result<SimResponse, Status> {
    match request {
        Request::Put(request) => {
            let reply = process.kv().put(request).await.map(Response::into_inner)?;
            Ok((revision(reply.header.as_ref()), ResponsePayload::Put))
        }
        Request::DeleteRange(request) => {
            let reply = process.kv().delete_range(request).await.map(Response::into_inner)?;
            Ok((revision(reply.header.as_ref()), ResponsePayload::Deleted(reply.deleted)))
        }
        Request::Txn(request) => {
            let reply = process.kv().txn(request).await.map(Response::into_inner)?;
            Ok((revision(reply.header.as_ref()), ResponsePayload::Txn(reply)))
        }
        Request::Compaction(request) => {
            let reply = process.kv().compact(request).await.map(Response::into_inner)?;
            Ok((revision(reply.header.as_ref()), ResponsePayload::Done))
        }
        Request::LeaseGrant(request) => {
            let reply = process.leases().lease_grant(request).await.map(Response::into_inner)?;
            Ok((revision(reply.header.as_ref()), ResponsePayload::Done))
        }
        Request::LeaseRevoke(request) => {
            let reply = process.leases().lease_revoke(request).await.map(Response::into_inner)?;
            Ok((revision(reply.header.as_ref()), ResponsePayload::Done))
        }
        other => Err(Status::internal(format!("no client of the simulation sends {other:?}"))),
    }
}

fn revision(header: Option<&ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}

/// The conclusion that an error allows about the outcome of its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ErrorClass {
    /// The request may have taken effect, or may still take effect.
    Unknown,
    /// The request was rejected before it reached the state machine.
    Rejected,
    /// The request reached the state machine and was rejected there.
    RejectedByStateMachine,
}

/// Classifies an error by whether its request may have taken effect.
pub(crate) fn classify_error(status: &Status) -> ErrorClass {
    match status.code() {
        Code::Unavailable if status.message() == EtcdError::NoLeader.message() => {
            ErrorClass::Rejected
        }
        Code::ResourceExhausted => ErrorClass::Rejected,
        Code::InvalidArgument | Code::NotFound | Code::FailedPrecondition | Code::OutOfRange => {
            ErrorClass::RejectedByStateMachine
        }
        _ => ErrorClass::Unknown,
    }
}

/// Builds a request that sets a key.
pub(crate) fn put(key: &str, value: &str, lease: i64) -> PutRequest {
    PutRequest { key: text(key), value: text(value), lease, ..PutRequest::default() }
}

/// Builds a request that deletes a key.
pub(crate) fn delete(key: &str) -> Request {
    Request::DeleteRange(DeleteRangeRequest { key: text(key), ..DeleteRangeRequest::default() })
}

/// Builds a request that reads a key.
pub(crate) fn range(key: &str) -> RangeRequest {
    RangeRequest { key: text(key), ..RangeRequest::default() }
}

/// Builds a compare-and-swap transaction, which sets the key if it has the expected value and reads
/// the key otherwise.
pub(crate) fn swap(key: &str, expected: Option<&str>, value: &str) -> Request {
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
    let operation = |request| vec![RequestOp { request: Some(request) }];
    Request::Txn(TxnRequest {
        compare: vec![compare],
        success: operation(Op::RequestPut(put(key, value, 0))),
        failure: operation(Op::RequestRange(range(key))),
    })
}

/// Builds a transaction that sets several keys in one revision.
pub(crate) fn put_many(keys: &[String], value: &str) -> Request {
    let puts = keys.iter().map(|key| Op::RequestPut(put(key, value, 0)));
    let success = puts.map(|put| RequestOp { request: Some(put) }).collect();
    Request::Txn(TxnRequest { success, ..TxnRequest::default() })
}

/// Builds a request that compacts the history below `revision`.
pub(crate) fn compact(revision: i64) -> Request {
    Request::Compaction(CompactionRequest { revision, physical: false })
}

/// Builds a request that grants a lease.
pub(crate) fn grant(id: i64, ttl_s: i64) -> Request {
    Request::LeaseGrant(LeaseGrantRequest { id, ttl: ttl_s })
}

/// Builds a request that revokes a lease, which also deletes the lease's keys.
pub(crate) fn revoke(id: i64) -> Request {
    Request::LeaseRevoke(LeaseRevokeRequest { id })
}

/// Returns the first key-value pair of a range response.
pub(crate) fn first_value(response: &RangeResponse) -> Option<ReadValue> {
    response.kvs.first().map(to_read_value)
}

fn to_read_value(kv: &KeyValue) -> ReadValue {
    let value = String::from_utf8_lossy(&kv.value).into_owned();
    ReadValue { value, mod_revision: kv.mod_revision }
}

/// Returns the value that a failed compare-and-swap read in its failure branch.
pub(crate) fn failed_swap_value(response: &TxnResponse) -> Option<ReadValue> {
    match response.responses.first()?.response.as_ref()? {
        response_op::Response::ResponseRange(response) => first_value(response),
        _ => None,
    }
}

/// Reads a key directly from a member's state.
pub(crate) fn read_from_state(reader: &store::Reader, key: &str) -> Result<Option<ReadValue>> {
    let response = reader.range(&range(key))?;
    let first = response.kvs.first().map(|kv| kv.decode()).transpose();
    Ok(first?.as_ref().map(to_read_value))
}
