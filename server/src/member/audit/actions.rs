//! Describes requests for the audit log. A request that changes nothing is described as `null`.
//! A description without an action gets that of its method.
//!
//! Invariant: a description contains no value, password, password hash or token.

use proto::admin::limit_change_request::Change;
use proto::admin::{Client, ClientLimit};
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::request_op::Request as Operation;
use proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};
use proto::spliced::response_op::Response as Outcome;
use proto::spliced::{ResponseOp, TxnResponse};
use raft_proto::log::command::Request;
use raft_proto::peer::ask_leader_request::Request as LeaderRequest;
use serde_json::{Value, json};

use crate::member::auth::AuthChange;

/// The length at which a key or a name is cut.
const TEXT_BYTES_MAX: usize = 1024;
/// The size after which the writes in a branch of a transaction are only counted. It holds 128
/// writes with the longest keys that are shown.
const BRANCH_BYTES_MAX: usize = 512 << 10;
/// The same limit before the permission check, which any client can reach.
const UNAUTHORIZED_BRANCH_BYTES_MAX: usize = 8 << 10;

pub(crate) fn command(request: &Request) -> Value {
    match request {
        Request::Put(request) => put(request),
        Request::DeleteRange(request) => delete(request),
        Request::Txn(request) => {
            TxnDescription::describe(request, None, UNAUTHORIZED_BRANCH_BYTES_MAX)
        }
        Request::Compaction(it) => json!({"up_to": it.revision}),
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
        Request::Replay(it) => json!({"changes": it.events.len()}),
        Request::Repair(_) => json!({}),
        other => AuthChange::from_request(other).describe(),
    }
}

/// Lists more of a transaction whose description was cut, once it is authorized.
pub(crate) fn extend_authorized(line: &mut Value, request: &Request) {
    if let Request::Txn(request) = request
        && line.get("omitted_writes").is_some()
    {
        *line = TxnDescription::describe(request, None, BRANCH_BYTES_MAX);
    }
}

/// Copies a transaction whose description was cut, for [`extend_applied`].
pub(crate) fn copy_if_cut(line: &Value, request: &Request) -> Option<TxnRequest> {
    let Request::Txn(request) = request else { return None };
    line.get("omitted_writes").map(|_| TxnRequest::clone(request))
}

/// Describes a transaction that is still cut again, once it is known which of its branches ran.
pub(crate) fn extend_applied(line: &mut Value, request: &TxnRequest, response: &TxnResponse) {
    if line.get("omitted_writes").is_some() {
        *line = TxnDescription::describe(request, Some(response), BRANCH_BYTES_MAX);
    }
}

pub(crate) fn membership(request: &LeaderRequest) -> Value {
    match request {
        LeaderRequest::MemberAdd(it) => {
            let urls = it.peer_urls.iter().flat_map(|url| ",".bytes().chain(url.bytes())).skip(1);
            json!({"peer_urls": text(&Vec::from_iter(urls.take(TEXT_BYTES_MAX + 1)))})
        }
        LeaderRequest::MemberRemove(it) => on_member(it.id),
        LeaderRequest::MemberUpdate(it) => on_member(it.id),
        LeaderRequest::MemberPromote(it) => on_member(it.id),
        LeaderRequest::LeaseKeepAlive(_)
        | LeaderRequest::RenewLeases(_)
        | LeaderRequest::LeaseTimeToLive(_) => Value::Null,
    }
}

pub(crate) fn follow(request: proto::admin::FollowRequest) -> Value {
    match request.action() {
        proto::admin::follow_request::Action::Status => Value::Null,
        step => json!({"change": step.as_str_name(), "force": request.force}),
    }
}

pub(crate) fn on_member(id: u64) -> Value {
    json!({"member": format!("{id:x}")})
}

pub(crate) fn login(name: &str) -> Value {
    json!({"name": text(name.as_bytes())})
}

fn put(request: &PutRequest) -> Value {
    let (key, lease) = (text(&request.key), format!("{:x}", request.lease));
    json!({"action": "put", "key": key, "value_bytes": request.value.len(), "lease": lease})
}

fn delete(request: &DeleteRangeRequest) -> Value {
    json!({"action": "delete", "key": text(&request.key), "range_end": text(&request.range_end)})
}

/// The remaining budgets for the writes of a transaction, and the number of writes beyond them.
struct TxnDescription {
    /// The budget of the branches that did not run, and that of the branches that ran.
    bytes_left: [usize; 2],
    omitted: usize,
}

impl TxnDescription {
    fn describe(request: &TxnRequest, response: Option<&TxnResponse>, bytes_max: usize) -> Value {
        let mut description = Self { bytes_left: [bytes_max; 2], omitted: 0 };
        // An empty response gives each of the two outermost branches its own budget.
        let mut line =
            description.list_txn(request, response.or(Some(&TxnResponse::default())), true);
        if description.omitted > 0 {
            line["omitted_writes"] = description.omitted.into();
        }
        line
    }

    fn list_txn(
        &mut self,
        request: &TxnRequest,
        response: Option<&TxnResponse>,
        has_run: bool,
    ) -> Value {
        self.spend(has_run, r#"{"action":"txn","success":[],"failure":[]},"#.len());
        let mut line = json!({"action": "txn"});
        for (name, branch, is_success) in
            [("success", &request.success, true), ("failure", &request.failure, false)]
        {
            let has_run = response.map_or(has_run, |it| it.succeeded == is_success);
            let mut responses =
                response.filter(|_| has_run).into_iter().flat_map(|it| &it.responses);
            line[name] = branch
                .iter()
                .filter_map(|it| self.list_operation(it, responses.next(), has_run))
                .collect();
        }
        line
    }

    fn list_operation(
        &mut self,
        operation: &RequestOp,
        response: Option<&ResponseOp>,
        has_run: bool,
    ) -> Option<Value> {
        // Nested transactions that write nothing must not displace the writes that ran.
        let has_run = has_run && may_write(operation, response);
        if self.bytes_left[usize::from(has_run)] == 0 {
            self.omitted += count_writes(operation);
            return None;
        }
        let write = match operation.request.as_ref()? {
            Operation::RequestRange(_) => return None,
            Operation::RequestTxn(request) => {
                return Some(match response.and_then(|it| it.response.as_ref()) {
                    Some(Outcome::ResponseTxn(it)) => self.list_txn(request, Some(it), has_run),
                    _ => self.list_txn(request, None, has_run),
                });
            }
            Operation::RequestPut(request) => put(request),
            Operation::RequestDeleteRange(request) => delete(request),
        };
        self.spend(has_run, write.to_string().len());
        Some(write)
    }

    fn spend(&mut self, has_run: bool, bytes: usize) {
        let left = &mut self.bytes_left[usize::from(has_run)];
        *left = left.saturating_sub(bytes);
    }
}

/// Returns whether an operation has run a write, or, without its response, whether it has one.
fn may_write(operation: &RequestOp, response: Option<&ResponseOp>) -> bool {
    match (&operation.request, response.and_then(|it| it.response.as_ref())) {
        (Some(Operation::RequestTxn(request)), Some(Outcome::ResponseTxn(response))) => {
            let branch = if response.succeeded { &request.success } else { &request.failure };
            branch.iter().zip(&response.responses).any(|(it, result)| may_write(it, Some(result)))
        }
        _ => count_writes(operation) > 0,
    }
}

fn count_writes(operation: &RequestOp) -> usize {
    match &operation.request {
        Some(Operation::RequestTxn(it)) => {
            it.success.iter().chain(&it.failure).map(count_writes).sum()
        }
        Some(Operation::RequestPut(_) | Operation::RequestDeleteRange(_)) => 1,
        Some(Operation::RequestRange(_)) | None => 0,
    }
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
pub(super) fn text(bytes: &[u8]) -> String {
    let (start, rest) = bytes.split_at(bytes.len().min(TEXT_BYTES_MAX));
    let chunks =
        start.utf8_chunks().map(|it| format!("{}{}", it.valid(), it.invalid().escape_ascii()));
    chunks.chain((!rest.is_empty()).then(|| "…".to_owned())).collect()
}
