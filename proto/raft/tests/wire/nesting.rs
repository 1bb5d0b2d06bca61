//! Tests that the deepest allowed transaction decodes in every enclosing message, and that a deeper
//! transaction is rejected.

use prost::Message;
use proto::etcdserverpb::{PutRequest, RequestOp, ResponseHeader, TxnRequest, request_op};
use proto::limits::{TXN_NESTING_MAX, txn_nesting_allowed};
use proto::spliced;
use raft_proto::{log, peer};

fn nested_request(levels: usize) -> TxnRequest {
    let put = PutRequest { key: "k".into(), ..Default::default() };
    let leaf = request_op::Request::RequestPut(put);
    let mut txn =
        TxnRequest { success: vec![RequestOp { request: Some(leaf) }], ..Default::default() };
    for _ in 1..levels {
        let request = Some(request_op::Request::RequestTxn(txn));
        txn = TxnRequest { failure: vec![RequestOp { request }], ..Default::default() };
    }
    txn
}

fn nested_response(levels: usize) -> spliced::TxnResponse {
    let header = Some(ResponseHeader { revision: 7, ..Default::default() });
    let kv = spliced::KeyValueView { key: b"k", mod_revision: 7, ..Default::default() }.encode();
    let range = spliced::RangeResponse { header, kvs: vec![kv], ..Default::default() };
    let leaf = spliced::response_op::Response::ResponseRange(range);
    let mut txn = spliced::TxnResponse { responses: vec![leaf.into()], ..Default::default() };
    for _ in 1..levels {
        let op = spliced::response_op::Response::ResponseTxn(txn).into();
        txn = spliced::TxnResponse { responses: vec![op], ..Default::default() };
    }
    txn
}

#[test]
fn nesting_limit_includes_the_outermost_transaction() {
    assert!(txn_nesting_allowed(&nested_request(1)));
    assert!(txn_nesting_allowed(&nested_request(TXN_NESTING_MAX)));
    assert!(!txn_nesting_allowed(&nested_request(TXN_NESTING_MAX + 1)));
}

#[test]
fn deepest_allowed_txn_decodes_in_log_batches_and_peer_proposals() {
    let command = log::Command {
        request: Some(log::command::Request::Txn(nested_request(TXN_NESTING_MAX))),
        ..Default::default()
    };
    let batch = log::Batch { state_machine_version: 1, commands: vec![command.clone()] };
    assert_eq!(log::Batch::decode(&*batch.encode_to_vec()), Ok(batch));

    let propose = peer::ProposeRequest { command: Some(command), ..Default::default() };
    assert_eq!(peer::ProposeRequest::decode(&*propose.encode_to_vec()), Ok(propose));
}

#[test]
fn deepest_allowed_txn_response_decodes_in_a_peer_response() {
    let outcome = peer::Outcome {
        result: Some(peer::outcome::Result::Txn(nested_response(TXN_NESTING_MAX))),
        ..Default::default()
    };
    let response = peer::ProposeResponse {
        result: Some(peer::propose_response::Result::Outcome(outcome)),
        ..Default::default()
    };
    assert_eq!(peer::ProposeResponse::decode(&*response.encode_to_vec()), Ok(response));
}

#[test]
fn a_request_beyond_prosts_limit_is_an_error_and_not_a_crash() {
    let encoded = nested_request(60).encode_to_vec();
    assert!(TxnRequest::decode(&*encoded).is_err());
}
