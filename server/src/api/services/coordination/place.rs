//! A position in a lock or election queue: one key under a prefix, attached to a lease. The key
//! with the lowest create revision holds the lock; every other key waits until all older keys are
//! deleted.
//!
//! Invariants: a position is taken in a single transaction, so two callers never both see
//! themselves as second; repeated requests with the same lease keep the same position. A key that
//! has reached the head stays there until its owner or its lease deletes it. Compat: the keys and
//! their order match etcd's client library, so its locks and elections interoperate with these.

use bytes::Bytes;
use proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use proto::etcdserverpb::request_op::Request as Op;
use proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, ResponseHeader, TxnRequest,
};
use proto::key_range::prefix_end;
use proto::mvccpb::KeyValue;
use proto::spliced::{self, response_op};
use tonic::{Code, Status};

use super::own_client::{FirstKey, OwnClient, OwnWatch, decode_key_value};

/// Returns the key prefix of the queue for a lock or election name.
pub(crate) fn prefix_of(name: &[u8]) -> Vec<u8> {
    [name, b"/"].concat()
}

/// A caller's key in a queue.
#[derive(Clone, Debug)]
pub(crate) struct QueuePlace {
    /// The queue key: the prefix followed by the lease ID in hexadecimal.
    pub(crate) key: Bytes,
    /// The key's create revision, which determines the caller's position in the queue.
    pub(crate) create_revision: i64,
}

/// The result of joining a queue.
#[derive(Clone)]
pub(crate) struct EnqueueOutcome {
    pub(crate) place: QueuePlace,
    /// The response header of the transaction that joined the queue.
    pub(crate) header: ResponseHeader,
    /// The revision at which the key was last written. A later call that waits changes it.
    mod_revision: i64,
    /// The create revision of the key at the head of the queue.
    first: Option<i64>,
}

impl EnqueueOutcome {
    /// Returns whether the caller is already at the head of the queue.
    pub(crate) fn is_first(&self) -> bool {
        self.first.is_none_or(|first| first == self.place.create_revision)
    }

    /// Deletes the key of a call that has ended while it waited.
    ///
    /// This write may be applied at any later time, when the client has repeated its call. It
    /// therefore keeps a key that another call has written since, and a key at the head of the
    /// queue, which another call may have returned without a write.
    pub(crate) async fn abandon(&self, client: &OwnClient, prefix: &[u8]) -> Result<(), Status> {
        let QueuePlace { key, create_revision } = &self.place;
        let delete = DeleteRangeRequest { key: key.clone(), ..Default::default() };
        let is_first = Compare {
            result: CompareResult::Greater.into(),
            range_end: prefix_end(prefix).into(),
            ..create_revision_equals(&Bytes::copy_from_slice(prefix), create_revision - 1)
        };
        let delete_unless_first = TxnRequest {
            compare: vec![is_first],
            success: Vec::new(),
            failure: operations([Op::RequestDeleteRange(delete)]),
        };
        let request = TxnRequest {
            compare: vec![self.compare_unchanged()],
            success: operations([Op::RequestTxn(delete_unless_first)]),
            failure: Vec::new(),
        };
        client.txn(request).await.map(drop)
    }

    /// Writes the key of an earlier call again, so that the cleanup of that call leaves it alone.
    /// Returns `None` if the key was deleted since it was read or, with `yields`, if another call
    /// has written it.
    pub(crate) async fn take_over(
        &self,
        client: &OwnClient,
        lease: i64,
        value: Bytes,
        yields: bool,
    ) -> Result<Option<Self>, Status> {
        let put = PutRequest { key: self.place.key.clone(), value, lease, ..Default::default() };
        let exists = create_revision_equals(&self.place.key, self.place.create_revision);
        let compare = vec![if yields { self.compare_unchanged() } else { exists }];
        let success = operations([Op::RequestPut(put)]);
        let written = client.txn(TxnRequest { compare, success, failure: Vec::new() }).await?;
        let mod_revision = written.header.unwrap_or_default().revision;
        Ok(written.succeeded.then(|| Self { mod_revision, ..self.clone() }))
    }

    fn compare_unchanged(&self) -> Compare {
        Compare {
            target: CompareTarget::Mod.into(),
            target_union: Some(TargetUnion::ModRevision(self.mod_revision)),
            ..create_revision_equals(&self.place.key, 0)
        }
    }
}

impl QueuePlace {
    /// Creates the key for `lease` unless it exists. Also returns the existing key-value pair.
    pub(crate) async fn create_or_find(
        client: &OwnClient,
        prefix: &[u8],
        lease: i64,
        value: Bytes,
    ) -> Result<(EnqueueOutcome, Option<KeyValue>), Status> {
        let key = key_of(prefix, lease);
        let put = PutRequest { key: key.clone(), value, lease, ..Default::default() };
        let own = RangeRequest { key: key.clone(), ..Default::default() };
        let oldest = || Op::RequestRange(oldest_of(prefix));
        let response = client
            .txn(TxnRequest {
                compare: vec![create_revision_equals(&key, 0)],
                success: operations([Op::RequestPut(put), oldest()]),
                failure: operations([Op::RequestRange(own), oldest()]),
            })
            .await?;
        let before = if response.succeeded { None } else { first_of(&response, 0)? };
        let first = first_of(&response, 1)?.map(|first| first.create_revision);
        let header = response.header.unwrap_or_default();
        let create_revision = before.as_ref().map_or(header.revision, |it| it.create_revision);
        let mod_revision = before.as_ref().map_or(header.revision, |it| it.mod_revision);
        let place = QueuePlace { key, create_revision };
        Ok((EnqueueOutcome { place, header, mod_revision, first }, before))
    }

    /// Returns the key at the head of the queue under `prefix`.
    pub(crate) async fn head(client: &OwnClient, prefix: &[u8]) -> Result<FirstKey, Status> {
        client.first(oldest_of(prefix)).await
    }

    /// Watches the queue under `prefix` for new entries, starting at revision `from`.
    pub(crate) async fn watch_queue(client: &OwnClient, prefix: &[u8], from: i64) -> OwnWatch {
        client.watch(prefix.to_vec().into(), prefix_end(prefix).into(), from).await
    }

    /// Waits until all keys with an earlier create revision are deleted. Returns the header of a
    /// read that found this position at the head, or `None` if the position was lost meanwhile.
    ///
    /// *Cancellation*: safe to drop, because it changes nothing.
    pub(crate) async fn wait_for_turn(
        &self,
        client: &OwnClient,
        prefix: &[u8],
    ) -> Result<Option<ResponseHeader>, Status> {
        loop {
            let before = RangeRequest {
                sort_order: SortOrder::Descend.into(),
                max_create_revision: self.create_revision - 1,
                ..oldest_of(prefix)
            };
            let found = client.first(before).await?;
            let Some(ahead) = found.first else { break };
            let mut watch = client.watch(ahead.key, Bytes::new(), found.header.revision + 1).await;
            // The queue is read again after any event, after a compaction that may hide one, and
            // after skipped changes of permissions, because that read is authorized again.
            if let Err(error) = watch.next().await
                && !matches!(error.code(), Code::OutOfRange | Code::Unavailable)
            {
                return Err(error);
            }
        }
        // The key may have been deleted, and may have been created again at the end of the queue.
        let own = RangeRequest { key: self.key.clone(), ..Default::default() };
        let found = client.first(own).await?;
        let is_held = found.first.is_some_and(|own| own.create_revision == self.create_revision);
        Ok(is_held.then_some(found.header))
    }

    /// Writes a value to the caller's key if the key still has its original create revision.
    pub(crate) async fn write(
        &self,
        client: &OwnClient,
        lease: i64,
        value: Bytes,
    ) -> Result<spliced::TxnResponse, Status> {
        let put = PutRequest { key: self.key.clone(), value, lease, ..Default::default() };
        self.txn_if_owner(client, Op::RequestPut(put)).await
    }

    /// Deletes the caller's key if it still has its original create revision.
    pub(crate) async fn leave(&self, client: &OwnClient) -> Result<spliced::TxnResponse, Status> {
        let delete = DeleteRangeRequest { key: self.key.clone(), ..Default::default() };
        self.txn_if_owner(client, Op::RequestDeleteRange(delete)).await
    }

    async fn txn_if_owner(
        &self,
        client: &OwnClient,
        then: Op,
    ) -> Result<spliced::TxnResponse, Status> {
        let compare = vec![create_revision_equals(&self.key, self.create_revision)];
        let request = TxnRequest { compare, success: operations([then]), failure: Vec::new() };
        client.txn(request).await
    }
}

/// Returns the queue key of a lease: the prefix and the lease ID in hexadecimal, formatted as Go
/// does.
fn key_of(prefix: &[u8], lease: i64) -> Bytes {
    let sign = if lease < 0 { "-" } else { "" };
    let digits = format!("{sign}{:x}", lease.unsigned_abs());
    [prefix, digits.as_bytes()].concat().into()
}

fn oldest_of(prefix: &[u8]) -> RangeRequest {
    RangeRequest {
        key: prefix.to_vec().into(),
        range_end: prefix_end(prefix).into(),
        limit: 1,
        sort_order: SortOrder::Ascend.into(),
        sort_target: SortTarget::Create.into(),
        ..Default::default()
    }
}

fn create_revision_equals(key: &Bytes, revision: i64) -> Compare {
    Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Create.into(),
        key: key.clone(),
        target_union: Some(TargetUnion::CreateRevision(revision)),
        ..Default::default()
    }
}

fn operations<const N: usize>(requests: [Op; N]) -> Vec<RequestOp> {
    requests.into_iter().map(|request| RequestOp { request: Some(request) }).collect()
}

/// Returns the first key read by the transaction operation at index `at`.
fn first_of(response: &spliced::TxnResponse, at: usize) -> Result<Option<KeyValue>, Status> {
    let operation = response.responses.get(at).and_then(|operation| operation.response.as_ref());
    match operation {
        Some(response_op::Response::ResponseRange(range)) => {
            range.kvs.first().map(decode_key_value).transpose()
        }
        _ => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queue_key_is_the_name_followed_by_the_hex_lease_id() {
        let prefix = prefix_of(b"job");
        assert_eq!(key_of(&prefix, 0x1f), "job/1f");
        assert_eq!(key_of(&prefix, -1), "job/-1");
        assert_eq!(key_of(&prefix_of(b""), i64::MIN), "/-8000000000000000");
    }

    #[test]
    fn queue_range_covers_only_the_keys_of_its_name() {
        let range = oldest_of(&prefix_of(b"job"));
        assert_eq!((range.key, range.range_end), ("job/".into(), "job0".into()));
    }
}
