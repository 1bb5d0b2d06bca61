//! Writes one revision to another cluster through etcd's API, within etcd's default limits.
//!
//! Invariant: the changes keep their order, which `HashKV` covers.

use bytes::Bytes;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::response_op::Response;
use proto::mvccpb::KeyValue;

use crate::error::Result;
use crate::link::{StoreLink, probe};

/// The operations on one level of a transaction. Compat: etcd limits the sum over all levels to
/// 128.
const LEVEL_OPERATIONS_MAX: usize = 32;

/// A revision that a request writes unless the other cluster has it.
pub(crate) struct OfferedRevision {
    pub(crate) changes: Vec<KeyValue>,
    /// The proof that the cluster has the revision before, unless that is known.
    pub(crate) condition: Option<pb::Compare>,
}

impl StoreLink {
    /// Writes the changes of a revision to a cluster that is at the revision before it. A deletion
    /// has version 0.
    ///
    /// Returns whether they were written, which they are not a second time, and the cluster's
    /// revision.
    pub async fn write_revision(&self, changes: &[KeyValue]) -> Result<(bool, i64)> {
        let offered = [OfferedRevision { changes: changes.to_vec(), condition: None }];
        let (written, revision) = self.write_one_of(&offered).await?;
        Ok((written.is_some(), revision))
    }

    /// Writes the first of these revisions whose conditions hold, if any. Returns its position
    /// among them, and the cluster's revision.
    pub(crate) async fn write_one_of(
        &self,
        offered: &[OfferedRevision],
    ) -> Result<(Option<usize>, i64)> {
        if let [only] = offered
            && let Some(id) = self.find_ended_lease(&only.changes).await?
        {
            let response: pb::LeaseRevokeResponse =
                self.call("Lease/LeaseRevoke", pb::LeaseRevokeRequest { id }).await?;
            return Ok((Some(0), response.header.unwrap_or_default().revision));
        }
        let mut request = None;
        for OfferedRevision { changes, condition } in offered.iter().rev() {
            request = Some(pb::TxnRequest {
                compare: not_written_yet(changes).into_iter().chain(condition.clone()).collect(),
                success: nest_operations(self.choose_operations(changes).await?),
                failure: request.map(Request::RequestTxn).map(operation).into_iter().collect(),
            });
        }
        let response: pb::TxnResponse = self.call("KV/Txn", request.unwrap_or_default()).await?;
        let mut levels = std::iter::successors(Some(&response), |level| {
            match level.responses.first()?.response.as_ref()? {
                Response::ResponseTxn(nested) => Some(nested),
                _ => None,
            }
        });
        Ok((levels.position(|it| it.succeeded), response.header.unwrap_or_default().revision))
    }

    /// Returns the lease whose end made a revision that is too large for one request.
    async fn find_ended_lease(&self, changes: &[KeyValue]) -> Result<Option<i64>> {
        let bytes: usize = changes.iter().map(|kv| kv.key.len() + 8).sum();
        if bytes < 1 << 20 || changes.iter().any(|kv| kv.version > 0) {
            return Ok(None);
        }
        let first = self
            .range(pb::RangeRequest { key: changes[0].key.clone(), ..Default::default() })
            .await?;
        let Some(id) = first.kvs.first().map(|kv| kv.lease).filter(|id| *id != 0) else {
            return Ok(None);
        };
        let mut keys = self.lease(id, true).await?.keys;
        keys.sort_unstable();
        Ok(keys.iter().eq(changes.iter().map(|kv| &kv.key)).then_some(id))
    }

    /// Returns one operation for each change, except that many deletions of adjacent keys become
    /// one range.
    async fn choose_operations(&self, changes: &[KeyValue]) -> Result<Vec<pb::RequestOp>> {
        let mut runs = Vec::from_iter(
            changes.chunk_by(|a, b| a.version == 0 && b.version == 0 && a.key < b.key).rev(),
        );
        let put_keys = Vec::from_iter(changes.iter().filter(|kv| kv.version > 0).map(|kv| &kv.key));
        let mut operations = Vec::new();
        while let Some(run) = runs.pop() {
            if run.len() <= 4 * LEVEL_OPERATIONS_MAX {
                operations.extend(run.iter().map(single_change).map(operation));
                continue;
            }
            let (key, range_end) =
                (run[0].key.clone(), Bytes::from([&run[run.len() - 1].key[..], &[0]].concat()));
            let has_put = put_keys.iter().any(|put| (&key..&range_end).contains(put));
            let count =
                pb::RangeRequest { key: key.clone(), range_end: range_end.clone(), ..probe(0) };
            if !has_put && self.range(count).await?.count == run.len() as i64 {
                operations.push(operation(Request::RequestDeleteRange(pb::DeleteRangeRequest {
                    key,
                    range_end,
                    prev_kv: false,
                })));
            } else {
                let (first, second) = run.split_at(run.len() / 2);
                runs.extend([second, first]);
            }
        }
        Ok(operations)
    }
}

fn nest_operations(mut operations: Vec<pb::RequestOp>) -> Vec<pb::RequestOp> {
    let nest = |part: &[_]| {
        Request::RequestTxn(pb::TxnRequest { success: part.to_vec(), ..Default::default() })
    };
    while operations.len() > LEVEL_OPERATIONS_MAX {
        operations = operations.chunks(LEVEL_OPERATIONS_MAX).map(nest).map(operation).collect();
    }
    operations
}

fn operation(request: Request) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

fn single_change(kv: &KeyValue) -> Request {
    let KeyValue { key, value, lease, .. } = kv.clone();
    match kv.version {
        0 => Request::RequestDeleteRange(pb::DeleteRangeRequest { key, ..Default::default() }),
        _ => Request::RequestPut(pb::PutRequest { key, value, lease, ..Default::default() }),
    }
}

/// Returns conditions that hold before the changes, and not after them. A key that existed before
/// is preferred, because a new key can be missing again later.
fn not_written_yet(changes: &[KeyValue]) -> Vec<pb::Compare> {
    let Some(kv) = changes.iter().find(|kv| kv.version != 1).or(changes.first()) else {
        return Vec::new();
    };
    let exists = (kv.version != 1).then(|| compare_modified(kv, CompareResult::Greater, 0));
    exists.into_iter().chain([compare_modified(kv, CompareResult::Less, kv.mod_revision)]).collect()
}

/// Returns the condition that a change is the last one of its key.
pub(crate) fn is_written(kv: &KeyValue) -> pb::Compare {
    compare_modified(kv, CompareResult::Equal, if kv.version > 0 { kv.mod_revision } else { 0 })
}

/// Returns whether the request for a revision can be made before the source has the earlier ones.
/// Larger revisions are shortened with the help of the source's keys.
pub(crate) fn is_self_contained(changes: &[KeyValue]) -> bool {
    (1..=4 * LEVEL_OPERATIONS_MAX).contains(&changes.len())
        && changes.iter().all(|kv| kv.key.len() <= 4096)
}

fn compare_modified(kv: &KeyValue, result: CompareResult, revision: i64) -> pb::Compare {
    pb::Compare {
        key: kv.key.clone(),
        result: result.into(),
        target: CompareTarget::Mod.into(),
        target_union: Some(TargetUnion::ModRevision(revision)),
        ..Default::default()
    }
}
