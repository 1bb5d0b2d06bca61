//! Tests a store that is compacted more often than it can hash its history, or finish a read.

use std::sync::{Arc, Mutex, OnceLock};

use proto::admin::{FollowState, follow_state::Phase};
use proto::etcdserverpb::request_op::Request as Operation;
use proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use proto::mvccpb::{Event, KeyValue};
use proto::spliced::RangeResponse;
use proto::spliced::response_op::Response;
use raft_proto::log::command::Request;
use raft_proto::log::{Mirror, MirroredEvents, mirror::Part};
use store::engine::{
    Checkpoint, Direction, Engine, EngineSnapshot, Memory, Space, Visitor, WriteBatch,
};
use store::{CompactProgress, Reader, Revision, StorageError};

use crate::support::session::Session;

const KEYS: usize = 20;

/// Overwrites all keys, and returns the last revision.
fn put_all(session: &mut Session) -> Revision {
    let put = |number| {
        let key = format!("key/{number:02}").into();
        Request::Put(PutRequest { key, value: "v".into(), ..PutRequest::default() })
    };
    session.apply((0..KEYS).map(put).collect()).revision
}

fn compact(session: &mut Session, revision: Revision) {
    let request = CompactionRequest { revision: revision.0, physical: false };
    session.apply_one(Request::Compaction(request)).result.expect("the revision is new");
}

/// Overwrites all keys, and removes their earlier rows.
fn replace_all_rows(session: &mut Session) {
    let revision = put_all(session);
    compact(session, revision);
    while session.compact_step(1000) != CompactProgress::Idle {}
}

fn all_keys() -> RangeRequest {
    RangeRequest { key: "key/".into(), range_end: "key0".into(), ..RangeRequest::default() }
}

/// Asserts that a response has all keys, as they were at its revision.
fn assert_complete(response: &RangeResponse) {
    let revision = response.header.expect("a header").revision;
    let modified = response.kvs.iter().map(|kv| kv.decode().expect("encoded").mod_revision);
    assert_eq!(Vec::from_iter(modified), Vec::from_iter(revision + 1 - KEYS as i64..=revision));
}

/// An engine whose key-values are all replaced just before each read of them. A snapshot is taken
/// too quickly for that.
#[derive(Default)]
struct OvertakenEngine {
    engine: Memory,
    writer: Mutex<Option<Session>>,
    /// Lists the keys after each write, before the store has published that write.
    early_reader: OnceLock<Reader>,
}

impl OvertakenEngine {
    fn before_read(&self, space: Space) {
        // The lock is taken if the writer itself reads.
        if let (Space::KeyValues, Ok(mut writer)) = (space, self.writer.try_lock()) {
            writer.iter_mut().for_each(replace_all_rows);
        }
    }
}

impl Engine for OvertakenEngine {
    fn write(&self, batch: WriteBatch) -> Result<(), StorageError> {
        self.engine.write(batch)?;
        drop(self.early_reader.get().map(|reader| reader.range(&all_keys())));
        Ok(())
    }

    fn get(&self, space: Space, key: &[u8]) -> Result<Option<bytes::Bytes>, StorageError> {
        self.before_read(space);
        self.engine.get(space, key)
    }

    fn multi_get(
        &self,
        space: Space,
        keys: &[&[u8]],
    ) -> Result<Vec<Option<bytes::Bytes>>, StorageError> {
        self.before_read(space);
        self.engine.multi_get(space, keys)
    }

    fn scan(
        &self,
        space: Space,
        from: &[u8],
        to: Option<&[u8]>,
        direction: Direction,
        visit: Visitor<'_>,
    ) -> Result<(), StorageError> {
        self.before_read(space);
        self.engine.scan(space, from, to, direction, visit)
    }

    fn snapshot(&self) -> Box<dyn EngineSnapshot + '_> {
        self.engine.snapshot()
    }

    fn flush(&self) -> Result<(), StorageError> {
        self.engine.flush()
    }

    fn persisted(&self, space: Space, key: &[u8]) -> Result<Option<bytes::Bytes>, StorageError> {
        self.engine.persisted(space, key)
    }

    fn checkpoint(&self, dir: &std::path::Path) -> Result<Box<dyn Checkpoint>, StorageError> {
        self.engine.checkpoint(dir)
    }

    fn reclaim(&self) -> Result<(), StorageError> {
        self.engine.reclaim()
    }

    fn file_bytes(&self) -> u64 {
        self.engine.file_bytes()
    }
}

fn overtaken_reader() -> Reader {
    let engine = Arc::new(OvertakenEngine::default());
    let mut session = Session::new(engine.clone());
    put_all(&mut session);
    let reader = session.reader();
    *engine.writer.lock().expect("the lock is not poisoned") = Some(session);
    reader
}

#[test]
fn reads_of_the_current_revision_succeed_if_every_attempt_is_overtaken_by_a_compaction() {
    let reader = overtaken_reader();
    assert_complete(&reader.range(&all_keys()).expect("a range succeeds"));

    let one = RangeRequest { key: "key/00".into(), ..RangeRequest::default() };
    assert_eq!(reader.range(&one).expect("a get succeeds").kvs.len(), 1);

    let count = RangeRequest { count_only: true, ..all_keys() };
    assert_eq!(reader.range(&count).expect("a count succeeds").count, KEYS as i64);

    let operation = RequestOp { request: Some(Operation::RequestRange(all_keys())) };
    let txn = TxnRequest { success: vec![operation; 2], ..TxnRequest::default() };
    let txn = reader.read_txn(&txn).expect("a transaction succeeds");
    let [Some(Response::ResponseRange(first)), Some(Response::ResponseRange(second))] =
        [&txn.responses[0].response, &txn.responses[1].response]
    else {
        panic!("two ranges have two responses");
    };
    assert_complete(first);
    assert_eq!(first, second);

    reader.hash_kv(Revision(0)).expect("a hash succeeds");
    assert_eq!(reader.damage(), None);
}

#[test]
fn a_pinned_state_stays_readable_and_does_not_delay_compactions() {
    let mut session = Session::new(Arc::new(Memory::new()));
    let revision = put_all(&mut session);
    let mut source = session.reader().pin_source();
    let pinned = source.pin().expect("nothing is compacted meanwhile");
    replace_all_rows(&mut session);
    assert_eq!(session.reader().operation_counts().compacted_rows, KEYS as u64);
    let response = pinned.range(&all_keys()).expect("the rows are pinned");
    assert_eq!(response.header.map(|header| header.revision), Some(revision.0));
    assert_complete(&response);
}

#[test]
fn rows_are_removed_while_compactions_arrive_faster_than_they_are_hashed() {
    let mut session = Session::new(Arc::new(Memory::new()));
    let mut revisions = Vec::new();
    for _ in 0..60 {
        let revision = put_all(&mut session);
        compact(&mut session, revision);
        revisions.push(revision);
        // A step hashes fewer rows than one round writes.
        session.compact_step(2);
        // The twin keeps up, and so hashes every compaction.
        while session.twin.compact_step(1000).expect("memory works") != CompactProgress::Idle {}
    }
    assert!(session.reader().operation_counts().compacted_rows > 0);

    while session.compact_step(1000) != CompactProgress::Idle {}
    for revision in &revisions[50..] {
        let hash = session.reader().remembered_hash(*revision);
        assert!(hash.is_some() && hash == session.twin.reader().remembered_hash(*revision));
    }
}

#[test]
fn the_hash_of_a_store_without_keys_does_not_depend_on_the_progress_of_a_compaction() {
    let mut session = Session::new(Arc::new(Memory::new()));
    put_all(&mut session);
    let revision = put_all(&mut session);
    compact(&mut session, revision);
    let RangeRequest { key, range_end, .. } = all_keys();
    session.apply_one(Request::DeleteRange(DeleteRangeRequest { key, range_end, prev_kv: false }));
    let before = session.reader().hash_kv(Revision(0)).expect("a hash");
    while session.compact_step(1000) != CompactProgress::Idle {}
    assert_eq!(session.reader().hash_kv(Revision(0)).expect("a hash"), before);
}

#[test]
fn a_read_while_a_second_seed_discards_the_history_records_no_damage() {
    let engine = Arc::new(OvertakenEngine::default());
    let mut session = Session::new(engine.clone());
    let mirror = |part| Request::Mirror(Box::new(Mirror { sequence: 1, part: Some(part) }));
    let state = FollowState { sequence: 1, phase: Phase::Seeding.into(), ..Default::default() };
    let kv = KeyValue { create_revision: 2, mod_revision: 2, version: 1, ..Default::default() };
    let event = Event { kv: Some(KeyValue { key: "key/0".into(), ..kv }), ..Default::default() };
    let events = Part::Events(MirroredEvents { events: vec![event] });
    assert_eq!(
        session.apply(vec![Request::Follow(Box::new(state)), mirror(events)]).revision,
        Revision(2)
    );

    engine.early_reader.get_or_init(|| session.reader());
    session.apply_one(mirror(Part::Reset(9))).result.expect("the history is discarded");
    assert_eq!(session.reader().damage(), None);
}
