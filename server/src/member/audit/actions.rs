//! Describes requests for the audit log. A request that changes nothing is described as `null`.
//!
//! Invariant: a description contains no value, password, password hash or token.

use proto::admin::limit_change_request::Change;
use proto::admin::{Client, ClientLimit};
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::request_op::Request as Operation;
use proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};
use proto::log::command::Request;
use proto::peer::ask_leader_request::Request as LeaderRequest;
use serde_json::{Value, json};

use crate::member::auth::AuthChange;

/// The length at which a key or a name is cut.
const TEXT_BYTES_MAX: usize = 1024;

pub(crate) fn command(request: &Request) -> Value {
    match request {
        Request::Put(request) => put(request),
        Request::DeleteRange(request) => delete(request),
        Request::Txn(request) => txn(request),
        Request::Compaction(it) => json!({"action": "compact", "up_to": it.revision}),
        Request::LeaseGrant(it) => {
            json!({"action": "lease-grant", "lease": format!("{:x}", it.id)})
        }
        Request::LeaseRevoke(it) => {
            json!({"action": "lease-revoke", "lease": format!("{:x}", it.id)})
        }
        Request::Alarm(it) if it.action() == AlarmAction::Get => Value::Null,
        Request::Alarm(it) => {
            let (change, alarm) = (it.action().as_str_name(), it.alarm().as_str_name());
            json!({"action": "alarm", "change": change, "alarm": alarm})
        }
        Request::LimitChange(it) => it.change.as_ref().map(limit).unwrap_or_default(),
        Request::Replay(it) => json!({"action": "replay", "changes": it.events.len()}),
        Request::Repair(_) => json!({"action": "repair-reset"}),
        other => AuthChange::from_request(other).describe(),
    }
}

pub(crate) fn membership(request: &LeaderRequest) -> Value {
    let urls = |urls: &[String]| text(urls.join(",").as_bytes());
    match request {
        LeaderRequest::MemberAdd(it) => {
            json!({"action": "member-add", "peer_urls": urls(&it.peer_urls)})
        }
        LeaderRequest::MemberRemove(it) => on_member("member-remove", it.id),
        LeaderRequest::MemberUpdate(it) => on_member("member-update", it.id),
        LeaderRequest::MemberPromote(it) => on_member("member-promote", it.id),
        LeaderRequest::LeaseKeepAlive(_)
        | LeaderRequest::RenewLeases(_)
        | LeaderRequest::LeaseTimeToLive(_) => Value::Null,
    }
}

pub(crate) fn follow(request: proto::admin::FollowRequest) -> Value {
    match request.action() {
        proto::admin::follow_request::Action::Status => Value::Null,
        step => json!({"action": "follow", "change": step.as_str_name(), "force": request.force}),
    }
}

pub(crate) fn on_member(action: &str, id: u64) -> Value {
    json!({"action": action, "member": format!("{id:x}")})
}

pub(crate) fn login(name: &str) -> Value {
    json!({"action": "login", "name": text(name.as_bytes())})
}

fn put(request: &PutRequest) -> Value {
    let (key, lease) = (text(&request.key), format!("{:x}", request.lease));
    json!({"action": "put", "key": key, "value_bytes": request.value.len(), "lease": lease})
}

fn delete(request: &DeleteRangeRequest) -> Value {
    json!({"action": "delete", "key": text(&request.key), "range_end": text(&request.range_end)})
}

fn txn(request: &TxnRequest) -> Value {
    let describe = |operation: &RequestOp| match operation.request.as_ref()? {
        Operation::RequestRange(_) => None,
        Operation::RequestPut(request) => Some(put(request)),
        Operation::RequestDeleteRange(request) => Some(delete(request)),
        Operation::RequestTxn(request) => Some(txn(request)),
    };
    let branch = |operations: &[RequestOp]| Vec::from_iter(operations.iter().filter_map(describe));
    let (success, failure) = (branch(&request.success), branch(&request.failure));
    json!({"action": "txn", "success": success, "failure": failure})
}

fn limit(change: &Change) -> Value {
    let describe = |it: &Client| {
        let [user, address] = [&it.user, &it.address].map(|name| text(name.as_bytes()));
        json!({"user": user, "address": address})
    };
    match change {
        Change::SetLimit(ClientLimit {
            client,
            calls_per_second,
            bytes_per_second,
            blocked,
            report_only,
        }) => json!({
            "action": "limit-set", "client": client.as_ref().map(describe), "blocked": blocked,
            "calls_per_second": calls_per_second, "bytes_per_second": bytes_per_second,
            "report_only": report_only,
        }),
        Change::RemoveLimit(client) => {
            json!({"action": "limit-remove", "client": describe(client)})
        }
        Change::SetQuota(it) => json!({
            "action": "quota-set", "prefix": text(&it.prefix), "max_bytes": it.max_bytes,
            "report_only": it.report_only,
        }),
        Change::RemoveQuota(prefix) => json!({"action": "quota-remove", "prefix": text(prefix)}),
    }
}

/// Returns UTF-8 unchanged, and other bytes as escapes.
fn text(bytes: &[u8]) -> String {
    let (start, rest) = bytes.split_at(bytes.len().min(TEXT_BYTES_MAX));
    let chunks =
        start.utf8_chunks().map(|it| format!("{}{}", it.valid(), it.invalid().escape_ascii()));
    chunks.chain((!rest.is_empty()).then(|| "…".to_owned())).collect()
}
