//! A model of the KV service. It executes a request on the ledger's state at the revision that the
//! response names. The response, and the changes of that revision, must equal the model's.
//!
//! It covers the options that the simulated clients use. Must not know: members, the store's code.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use proto::etcdserverpb::compare::{CompareResult, TargetUnion};
use proto::etcdserverpb::range_request::SortOrder;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::response_op::Response;
use proto::etcdserverpb::{self as pb, Compare, RangeRequest, RangeResponse, ResponseOp};
use proto::mvccpb::KeyValue;

use super::rpc::expect_equal;
use crate::ledger::{Ledger, is_in_range};

/// Checks the response to a request that was sent when the revision `floor` existed.
pub(super) fn check(
    ledger: &Ledger,
    floor: i64,
    request: &Request,
    response: &Response,
) -> Result<()> {
    let revision = revision_of(response);
    let mut actual = response.clone();
    let has_written = remove_headers(&mut actual);
    let base = revision - i64::from(has_written);
    check_revision(ledger, floor, base)?;
    let mut model = KvModel { ledger, base, changes: Vec::new() };
    let expected = model.execute(request);
    ensure!(actual == expected, "{request:?} at {revision} got {actual:?}, not {expected:?}");
    if has_written {
        let stored = ledger.at(revision).context("no member has the acknowledged revision")?;
        return expect_equal(&stored.key_values, &model.changes);
    }
    Ok(())
}

/// Checks that a request has read a revision that was current at some time during the call.
pub(super) fn check_revision(ledger: &Ledger, floor: i64, revision: i64) -> Result<()> {
    ensure!(
        revision >= floor,
        "it read {revision}, but {floor} existed before this request was sent"
    );
    ensure!(revision <= ledger.newest(), "it read revision {revision}, which no member has");
    Ok(())
}

pub(super) fn revision_of(response: &Response) -> i64 {
    let header = match response {
        Response::ResponseRange(range) => range.header,
        Response::ResponsePut(put) => put.header,
        Response::ResponseDeleteRange(delete) => delete.header,
        Response::ResponseTxn(txn) => txn.header,
    };
    header.unwrap_or_default().revision
}

/// Removes the headers at every depth, and returns whether the response reports a change.
fn remove_headers(response: &mut Response) -> bool {
    let (header, has_written) = match response {
        Response::ResponseRange(range) => (&mut range.header, false),
        Response::ResponsePut(put) => (&mut put.header, true),
        Response::ResponseDeleteRange(delete) => (&mut delete.header, delete.deleted > 0),
        Response::ResponseTxn(txn) => {
            let parts = txn.responses.iter_mut().filter_map(|part| part.response.as_mut());
            (&mut txn.header, parts.fold(false, |any, part| any | remove_headers(part)))
        }
    };
    *header = None;
    has_written
}

struct KvModel<'a> {
    ledger: &'a Ledger,
    /// The revision before the request.
    base: i64,
    /// The request's changes so far. A deletion has version 0.
    changes: Vec<KeyValue>,
}

impl KvModel<'_> {
    fn execute(&mut self, request: &Request) -> Response {
        let mod_revision = self.base + 1;
        match request {
            Request::RequestRange(range) => Response::ResponseRange(self.range(range)),
            Request::RequestPut(put) => {
                let before = self.read(&put.key, &[]).pop();
                self.changes.push(KeyValue {
                    key: put.key.clone(),
                    value: put.value.clone(),
                    lease: put.lease,
                    create_revision: before.as_ref().map_or(mod_revision, |kv| kv.create_revision),
                    mod_revision,
                    version: before.as_ref().map_or(1, |kv| kv.version + 1),
                });
                let prev_kv = before.filter(|_| put.prev_kv);
                Response::ResponsePut(pb::PutResponse { header: None, prev_kv })
            }
            Request::RequestDeleteRange(delete) => {
                let before = self.read(&delete.key, &delete.range_end);
                let keys = before.iter().map(|kv| kv.key.clone());
                self.changes.extend(keys.map(|key| KeyValue {
                    key,
                    mod_revision,
                    ..Default::default()
                }));
                Response::ResponseDeleteRange(pb::DeleteRangeResponse {
                    header: None,
                    deleted: before.len() as i64,
                    prev_kvs: if delete.prev_kv { before } else { Vec::new() },
                })
            }
            Request::RequestTxn(txn) => {
                let succeeded = txn.compare.iter().all(|compare| self.holds(compare));
                let branch = if succeeded { &txn.success } else { &txn.failure };
                let responses = branch.iter().map(|part| ResponseOp {
                    response: part.request.as_ref().map(|request| self.execute(request)),
                });
                let responses = responses.collect();
                Response::ResponseTxn(pb::TxnResponse { header: None, succeeded, responses })
            }
        }
    }

    /// Reads a range, including the request's own changes.
    fn read(&self, key: &[u8], end: &[u8]) -> Vec<KeyValue> {
        let own = self.changes.iter().filter(|kv| is_in_range(&kv.key, key, end));
        let mut newest = BTreeMap::new();
        for kv in self.ledger.range(key, end, self.base).into_iter().chain(own) {
            newest.insert(&kv.key, kv);
        }
        newest.into_values().filter(|kv| kv.version > 0).cloned().collect()
    }

    fn range(&self, request: &RangeRequest) -> RangeResponse {
        let RangeRequest { key, range_end, .. } = request;
        let mut kvs = match request.revision {
            0 => self.read(key, range_end),
            past => self.ledger.range(key, range_end, past).into_iter().cloned().collect(),
        };
        let count = kvs.len() as i64;
        kvs.retain(|kv| !request.count_only && kv.mod_revision >= request.min_mod_revision);
        if request.sort_order() == SortOrder::Descend {
            kvs.reverse();
        }
        let more = (1..kvs.len() as i64).contains(&request.limit);
        if more {
            kvs.truncate(request.limit as usize);
        }
        if request.keys_only {
            kvs.iter_mut().for_each(|kv| kv.value = Bytes::new());
        }
        RangeResponse { header: None, kvs, more, count }
    }

    /// Compat: etcd evaluates all comparisons, also the nested ones, before the first change.
    fn holds(&self, compare: &Compare) -> bool {
        let holds_for = |kv: &KeyValue| {
            let ordering = match &compare.target_union {
                Some(TargetUnion::Value(_)) if kv.version == 0 => return false,
                Some(TargetUnion::Value(value)) => kv.value.cmp(value),
                Some(TargetUnion::Version(version)) => kv.version.cmp(version),
                Some(TargetUnion::CreateRevision(revision)) => kv.create_revision.cmp(revision),
                Some(TargetUnion::ModRevision(revision)) => kv.mod_revision.cmp(revision),
                Some(TargetUnion::Lease(lease)) => kv.lease.cmp(lease),
                None => Ordering::Equal,
            };
            match compare.result() {
                CompareResult::Equal => ordering.is_eq(),
                CompareResult::NotEqual => ordering.is_ne(),
                CompareResult::Greater => ordering.is_gt(),
                CompareResult::Less => ordering.is_lt(),
            }
        };
        let kvs = self.ledger.range(&compare.key, &compare.range_end, self.base);
        if kvs.is_empty() {
            holds_for(&KeyValue::default())
        } else {
            kvs.into_iter().all(holds_for)
        }
    }
}
