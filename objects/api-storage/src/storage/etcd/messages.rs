//! Converts between the storage's types and etcd's messages, and applies the key prefix.
//!
//! Must not know: how messages are transported.

use bytes::Bytes;
use proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RangeResponse, RequestOp, TxnRequest,
    TxnResponse, request_op, response_op,
};
use proto::key_range::prefix_end;
use proto::mvccpb::event::EventType;
use proto::mvccpb::{Event, KeyValue};

use crate::storage::{
    ChangeKind, CompactionRound, KeyChange, PageRequest, PageResponse, Revision, StoredValue,
    WriteOutcome,
};

/// Adds the storage prefix to the keys of requests and strips it from the keys of responses.
#[derive(Debug, Clone)]
pub(super) struct KeyPrefix {
    prefix: String,
}

impl KeyPrefix {
    /// Compat: kube-apiserver reads its prefix as a path: `registry/` is `/registry`.
    pub(super) fn new(prefix: &str) -> Self {
        let path = prefix.trim_matches('/');
        KeyPrefix { prefix: if path.is_empty() { String::new() } else { format!("/{path}") } }
    }

    pub(super) fn full(&self, key: &str) -> Bytes {
        Bytes::from(format!("{}{key}", self.prefix))
    }

    fn relative(&self, key: &[u8]) -> String {
        let key = key.strip_prefix(self.prefix.as_bytes()).unwrap_or(key);
        String::from_utf8_lossy(key).into_owned()
    }

    pub(super) fn get(&self, key: &str) -> RangeRequest {
        RangeRequest { key: self.full(key), ..RangeRequest::default() }
    }

    /// Builds the cheapest linearizable read, which counts a key that does not exist.
    pub(super) fn revision(&self) -> RangeRequest {
        RangeRequest { count_only: true, ..self.get("/") }
    }

    pub(super) fn range(&self, page: PageRequest<'_>) -> RangeRequest {
        let start = page.start.unwrap_or(page.prefix).max(page.prefix);
        RangeRequest {
            key: self.full(start),
            range_end: prefix_end(&self.full(page.prefix)).into(),
            limit: i64::try_from(page.limit).unwrap_or(i64::MAX),
            revision: page.revision.signed(),
            ..RangeRequest::default()
        }
    }

    pub(super) fn put(
        &self,
        key: &str,
        expected: Revision,
        value: Bytes,
        lease: i64,
    ) -> TxnRequest {
        let put = PutRequest { key: self.full(key), value, lease, ..PutRequest::default() };
        self.conditional(key, expected, request_op::Request::RequestPut(put))
    }

    pub(super) fn delete(&self, key: &str, expected: Revision) -> TxnRequest {
        let delete = DeleteRangeRequest { key: self.full(key), ..DeleteRangeRequest::default() };
        self.conditional(key, expected, request_op::Request::RequestDeleteRange(delete))
    }

    /// Builds a transaction that runs `request` if the key has the expected mod revision. Compat: a
    /// missing key has the mod revision 0, so the same comparison covers creation.
    fn conditional(
        &self,
        key: &str,
        expected: Revision,
        request: request_op::Request,
    ) -> TxnRequest {
        let read = request_op::Request::RequestRange(self.get(key));
        TxnRequest {
            compare: vec![self.compare(key, expected)],
            success: vec![RequestOp { request: Some(request) }],
            failure: vec![RequestOp { request: Some(read) }],
        }
    }

    pub(super) fn compare(&self, key: &str, expected: Revision) -> Compare {
        Compare {
            result: CompareResult::Equal as i32,
            target: CompareTarget::Mod as i32,
            key: self.full(key),
            target_union: Some(TargetUnion::ModRevision(expected.signed())),
            ..Compare::default()
        }
    }

    pub(super) fn page(&self, response: RangeResponse, requested: Revision) -> PageResponse {
        let newest = Revision::from_signed(response.header.map_or(0, |header| header.revision));
        PageResponse {
            more: response.more,
            count: usize::try_from(response.count).unwrap_or(0),
            revision: if requested == Revision::NONE { newest } else { requested },
            items: response.kvs.into_iter().map(|kv| self.stored(kv)).collect(),
        }
    }

    fn stored(&self, kv: KeyValue) -> StoredValue {
        StoredValue {
            key: self.relative(&kv.key),
            value: kv.value,
            revision: Revision::from_signed(kv.mod_revision),
            create_revision: Revision::from_signed(kv.create_revision),
        }
    }

    pub(super) fn write_outcome(&self, response: TxnResponse) -> WriteOutcome {
        let revision =
            Revision::from_signed(response.header.as_ref().map_or(0, |header| header.revision));
        if response.succeeded {
            return WriteOutcome::Done { revision };
        }
        let current = only_range(response).and_then(|range| range.kvs.into_iter().next());
        WriteOutcome::Changed { current: current.map(|kv| self.stored(kv)), revision }
    }

    pub(super) fn change(&self, event: Event) -> Option<KeyChange> {
        let deleted = event.r#type() == EventType::Delete;
        let kv = event.kv?;
        let kind = match (deleted, kv.create_revision == kv.mod_revision) {
            (true, _) => ChangeKind::Deleted,
            (false, true) => ChangeKind::Created,
            (false, false) => ChangeKind::Replaced,
        };
        Some(KeyChange {
            kind,
            key: self.relative(&kv.key),
            revision: Revision::from_signed(kv.mod_revision),
            value: kv.value,
        })
    }
}

fn only_range(response: TxnResponse) -> Option<RangeResponse> {
    match response.responses.into_iter().next()?.response? {
        response_op::Response::ResponseRange(range) => Some(range),
        _ => None,
    }
}

/// Builds a transaction that advances the compaction record if it is still at the known round.
pub(super) fn record(key: &'static str, known: CompactionRound) -> TxnRequest {
    let key = Bytes::from_static(key.as_bytes());
    let put = PutRequest {
        key: key.clone(),
        value: Bytes::from(known.revision.to_string()),
        ..PutRequest::default()
    };
    let compare = Compare {
        result: CompareResult::Equal as i32,
        target: CompareTarget::Version as i32,
        key: key.clone(),
        target_union: Some(TargetUnion::Version(known.number)),
        ..Compare::default()
    };
    let read = RangeRequest { key, ..RangeRequest::default() };
    TxnRequest {
        compare: vec![compare],
        success: vec![RequestOp { request: Some(request_op::Request::RequestPut(put)) }],
        failure: vec![RequestOp { request: Some(request_op::Request::RequestRange(read)) }],
    }
}

/// Derives the current compaction round from the response to [`record`].
pub(super) fn round(response: TxnResponse, known: CompactionRound) -> CompactionRound {
    let revision =
        Revision::from_signed(response.header.as_ref().map_or(0, |header| header.revision));
    if response.succeeded {
        return CompactionRound {
            number: known.number + 1,
            revision,
            compacted: known.revision.max(known.compacted),
        };
    }
    let kv = only_range(response).and_then(|range| range.kvs.into_iter().next());
    let Some(kv) = kv else { return CompactionRound { number: 0, revision, ..known } };
    let recorded = std::str::from_utf8(&kv.value).ok().and_then(|text| text.parse().ok());
    CompactionRound {
        number: kv.version,
        revision,
        compacted: recorded.unwrap_or(Revision::NONE).max(known.compacted),
    }
}
