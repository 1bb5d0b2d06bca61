//! Selects the puts that may use the disk reserve while no majority has space.
//!
//! Kubernetes cannot free space with deletions alone. It first marks an object, its controllers
//! renew their Lease and remove finalizers, and it records each compaction before it runs. The
//! store cannot read objects, which may be encrypted, so it recognizes these writes by their shape.
//! Heartbeats have the same shape, but they never end, so they may not use all of the space.
//!
//! Must not know: how much space there is.

use proto::etcdserverpb::compare::{CompareResult, CompareTarget};
use proto::etcdserverpb::{Compare, PutRequest, RangeRequest, RequestOp, request_op};
use proto::spliced::EncodedKeyValue;
use raft_proto::log::command;
use store::{ReadError, Reader, Revision};

/// The bytes by which an update may enlarge a value: enough for a deletion timestamp, a finalizer,
/// or the conditions of a terminating namespace with their managed fields.
const UPDATE_GROWTH_BYTES_MAX: usize = 2048;
/// The number of writes of a key since the last compaction from which its updates count as
/// repeated. A Pod needs fewer writes to start and to be deleted.
const REPEATED_WRITES_MIN: i64 = 16;
/// Compat: an API server writes a revision to this key before each compaction.
const COMPACTION_KEY: &[u8] = b"compact_rev_key";
const REVISION_DIGITS_MAX: usize = 20;

/// The claim that a put has on the reserve.
#[derive(Debug, PartialEq)]
pub(super) enum ReserveClaim<'a> {
    /// The put precedes a compaction, so it is always accepted.
    Compaction,
    /// The put is a conditional update, which is accepted if [`keeps_size`] and the reserve lasts.
    Update(&'a PutRequest),
}

/// Returns the claim of a request that would otherwise count as adding data.
pub(super) fn find_claim(request: &command::Request) -> Option<ReserveClaim<'_>> {
    let command::Request::Txn(txn) = request else { return None };
    let [RequestOp { request: Some(request_op::Request::RequestPut(put)) }] = &txn.success[..]
    else {
        return None;
    };
    let reads = |it: &RequestOp| matches!(it.request, Some(request_op::Request::RequestRange(_)));
    // A put that keeps its value writes more than its size shows.
    if put.ignore_value || !txn.failure.iter().all(reads) {
        return None;
    }
    if put.key == COMPACTION_KEY && put.value.len() <= REVISION_DIGITS_MAX {
        return Some(ReserveClaim::Compaction);
    }
    let guards = |it: &Compare| {
        it.key == put.key
            && it.target() == CompareTarget::Mod
            && it.result() == CompareResult::Equal
    };
    txn.compare.iter().any(guards).then_some(ReserveClaim::Update(put))
}

/// Returns whether a put replaces an existing value with one that is not much larger.
pub(super) fn keeps_size(reader: &Reader, put: &PutRequest) -> Result<bool, ReadError> {
    let found = reader.range(&RangeRequest { key: put.key.clone(), ..Default::default() })?;
    // The encoded response is slightly larger than the key and the value in it.
    let stored_bytes = prost::Message::encoded_len(&found);
    Ok(found.count > 0 && put.key.len() + put.value.len() <= stored_bytes + UPDATE_GROWTH_BYTES_MAX)
}

/// Returns whether a key has been written so often since the last compaction that its next update
/// is likely to be a heartbeat.
pub(super) fn is_repeated(reader: &Reader, key: &[u8]) -> Result<bool, ReadError> {
    let read = |revision: Revision| {
        let row = reader.value_at(key, revision)?;
        Ok(row.and_then(|row| EncodedKeyValue::from(row).decode().ok()))
    };
    let Some(current) = read(Revision(0))? else { return Ok(false) };
    let compacted = reader.compacted_revision();
    if current.create_revision > compacted.0 {
        return Ok(current.version >= REPEATED_WRITES_MIN);
    }
    match read(compacted) {
        Ok(old) => Ok(old.is_some_and(|old| current.version - old.version >= REPEATED_WRITES_MIN)),
        // Another compaction has just restarted the count.
        Err(ReadError::Compacted { .. }) => Ok(false),
        Err(error) => Err(error),
    }
}
