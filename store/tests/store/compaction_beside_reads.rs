//! Tests a compaction in the middle of a read, between the index lookup and the row fetch. A hook
//! that runs before the engine read makes the race deterministic.

use std::sync::{Arc, Mutex};

use proto::etcdserverpb::request_op::Request as Operation;
use proto::etcdserverpb::{CompactionRequest, PutRequest, RangeRequest, RequestOp, TxnRequest};
use raft_proto::log::command::Request;
use store::engine::{EngineHooks, HookedEngine, Memory, Space};
use store::{CompactProgress, EventLimits, ReadError, Reader, Revision};

use crate::support::session::Session;

type ReadHook = Box<dyn FnOnce() + Send>;

/// Runs a hook before the next read of a key-value.
#[derive(Clone, Default)]
struct BeforeRead(Arc<Mutex<Option<ReadHook>>>);

impl EngineHooks for BeforeRead {
    fn before_read(&self, space: Space) {
        if space == Space::KeyValues {
            let hook = self.0.lock().expect("hooks do not panic").take();
            hook.into_iter().for_each(|hook| hook());
        }
    }
}

/// Returns a reader of two keys that were put at revisions 2 and 3, and again at 4 and 5. Just
/// before its first row read, both keys are put again and the store is compacted at `compacted`:
/// either 5, the current revision when the read began, or 7.
fn reader(compacted: i64) -> Reader {
    let before_read = BeforeRead::default();
    let engine = HookedEngine::new(Arc::new(Memory::new()), before_read.clone());
    let mut session = Session::new(Arc::new(engine));
    for value in ["1", "2"] {
        session.apply(vec![put("a", value), put("b", value)]);
    }
    let reader = session.reader();
    let hook = move || {
        session.apply(vec![put("a", "3"), put("b", "3")]);
        let compaction = CompactionRequest { revision: compacted, physical: false };
        session.apply(vec![Request::Compaction(compaction)]);
        while session.compact_step(1) != CompactProgress::Idle {}
    };
    *before_read.0.lock().expect("lock is not poisoned") = Some(Box::new(hook));
    reader
}

fn put(key: &'static str, value: &'static str) -> Request {
    Request::Put(PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() })
}

fn both(revision: i64) -> RangeRequest {
    RangeRequest { key: "a".into(), range_end: "c".into(), revision, ..RangeRequest::default() }
}

fn is_compacted<T>(result: Result<T, ReadError>, at: i64) -> bool {
    matches!(result, Err(ReadError::Compacted { compact_revision }) if compact_revision.0 == at)
}

#[test]
fn range_at_the_latest_revision_is_retried_after_a_concurrent_compaction() {
    let range = reader(7).range(&both(0)).expect("the latest revision exists");
    let values: Vec<_> = range.kvs.iter().map(|kv| kv.decode().expect("encoded").value).collect();
    assert_eq!(values, ["3", "3"]);
    assert_eq!(range.header.map(|header| header.revision), Some(7));
}

#[test]
fn range_at_the_compacted_revision_survives_a_concurrent_compaction() {
    let range = reader(5).range(&both(5)).expect("the compacted revision itself is kept");
    let values: Vec<_> = range.kvs.iter().map(|kv| kv.decode().expect("encoded").value).collect();
    assert_eq!(values, ["2", "2"]);
}

#[test]
fn range_fails_if_its_revision_is_compacted_during_the_read() {
    for (compacted, revision) in [(5, 3), (5, 4), (7, 3), (7, 5)] {
        let range = reader(compacted).range(&both(revision));
        assert!(is_compacted(range, compacted), "{revision}, compacted at {compacted}");
    }
}

#[test]
fn value_at_fails_if_its_revision_is_compacted_during_the_read() {
    for compacted in [5, 7] {
        assert!(is_compacted(reader(compacted).value_at(b"a", Revision(3)), compacted));
    }
}

#[test]
fn read_txn_fails_if_its_revision_is_compacted_during_the_read() {
    let operation = RequestOp { request: Some(Operation::RequestRange(both(3))) };
    let txn = TxnRequest { success: vec![operation], ..TxnRequest::default() };
    for compacted in [5, 7] {
        assert!(is_compacted(reader(compacted).read_txn(&txn), compacted));
    }
}

#[test]
fn reading_events_fails_if_they_are_compacted_during_the_read() {
    let limits = EventLimits { revisions_max: usize::MAX, bytes_max: usize::MAX };
    for compacted in [5, 7] {
        let events = reader(compacted).events(Revision(2), Revision(4), limits);
        assert!(is_compacted(events, compacted));
    }
}

#[test]
fn concurrent_compaction_fails_an_old_hash_and_retries_the_latest_hash() {
    for compacted in [5, 7] {
        assert!(is_compacted(reader(compacted).hash_kv(Revision(4)), compacted));
    }
    for compacted in [5, 7] {
        let reader = reader(compacted);
        let hash = reader.hash_kv(Revision(0)).expect("the latest revision exists");
        assert_eq!((hash.compact_revision, hash.hash_revision), (Revision(compacted), Revision(7)));
        assert_eq!(reader.hash_kv(Revision(0)).expect("as before"), hash);
    }
}
