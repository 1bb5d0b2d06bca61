//! Tests that the summaries of the history spare a store from reading values, and that it notices
//! when an earlier release has left them outdated.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, PutRequest, RangeRequest,
};
use raft_proto::log::command::Request;
use store::engine::{Engine, EngineHooks, HookedEngine, Memory, Operation, Space, WriteBatch};
use store::{CompactProgress, Reader, Revision, Store, StoreOptions};

use crate::support::session::Session;

/// Counts the reads of values, and records the removed rows.
#[derive(Clone, Default)]
struct Observer {
    value_reads: Arc<AtomicUsize>,
    removed: Arc<Mutex<Vec<Bytes>>>,
}

impl EngineHooks for Observer {
    fn before_read(&self, space: Space) {
        self.value_reads.fetch_add(usize::from(space == Space::KeyValues), Relaxed);
    }

    fn before_write(&self, batch: WriteBatch) -> WriteBatch {
        for operation in batch.operations() {
            if let Operation::Delete { space: Space::KeyValues, key } = operation {
                self.removed.lock().expect("not poisoned").push(key.clone());
            }
        }
        batch
    }
}

/// Writes as release 0.2.0 does, which leaves the summaries alone.
struct EarlierRelease;

impl EngineHooks for EarlierRelease {
    fn before_write(&self, batch: WriteBatch) -> WriteBatch {
        let mut kept = WriteBatch::new();
        let is_known =
            |space, key: &[u8]| space != Space::Meta || key[0] > 0 && key != b"summaries";
        for operation in batch.operations().iter().cloned() {
            match operation {
                Operation::Put { space, key, value } if is_known(space, &key) => {
                    kept.put(space, key, value);
                }
                Operation::Delete { space, key } if is_known(space, &key) => {
                    kept.delete(space, key)
                }
                _ => {}
            }
        }
        kept
    }
}

fn restart(session: &mut Session, hooks: impl EngineHooks + 'static) {
    let engine: Arc<dyn Engine> = Arc::new(HookedEngine::new(session.engine.clone(), hooks));
    let options = StoreOptions { unverified_from_bytes: Some(0) };
    session.store = Store::open(engine, options).expect("the store opens");
}

/// Adds 2 MB of history: puts with and without a lease, and deletions.
fn write_history(session: &mut Session) {
    session.apply(vec![Request::LeaseGrant(LeaseGrantRequest { id: 1, ttl: 60 })]);
    for number in 0..120 {
        let (key, value) = (format!("k{}", number * 7 % 23).into(), vec![b'v'; 20_000].into());
        session.apply(vec![match number % 6 {
            5 => Request::DeleteRange(DeleteRangeRequest { key, ..Default::default() }),
            _ => Request::Put(PutRequest { key, value, lease: number % 2, ..Default::default() }),
        }]);
    }
}

fn compact(session: &mut Session, revision: i64) {
    session.apply(vec![Request::Compaction(CompactionRequest { revision, physical: false })]);
    while session.compact_step(3) != CompactProgress::Idle {}
    while session.twin.compact_step(usize::MAX).expect("memory works") != CompactProgress::Idle {}
}

fn assert_equals_twin(session: &Session) {
    let all = RangeRequest { key: "k".into(), range_end: "l".into(), ..RangeRequest::default() };
    let state = |reader: Reader| {
        (reader.range(&all).ok(), reader.hash_kv(Revision(0)).ok(), reader.sizes().in_use_bytes)
    };
    assert!(state(session.reader()) == state(session.twin.reader()));
}

#[test]
fn restart_and_compaction_read_no_values_and_rows_are_removed_in_order() {
    let (mut session, observer) = (Session::new(Arc::new(Memory::new())), Observer::default());
    write_history(&mut session);
    let hash = session.reader().hash_kv(Revision(90)).unwrap();
    restart(&mut session, observer.clone());
    compact(&mut session, 90);
    assert_eq!(session.reader().remembered_hash(Revision(90)), Some(hash));
    restart(&mut session, observer.clone());
    assert_eq!(observer.value_reads.load(Relaxed), 0);
    let removed = observer.removed.lock().unwrap().clone();
    assert!(removed.len() > 50 && removed.is_sorted());
    assert_equals_twin(&session);
}

#[test]
fn summaries_are_rebuilt_after_an_earlier_release_has_changed_the_history() {
    let mut session = Session::new(Arc::new(Memory::new()));
    write_history(&mut session);
    restart(&mut session, EarlierRelease);
    compact(&mut session, 50);
    write_history(&mut session);
    // The first rebuild is interrupted, and entries are applied during both.
    for _ in 0..2 {
        restart(&mut session, Observer::default());
        assert_equals_twin(&session);
        assert_eq!(session.compact_step(1), CompactProgress::Working { rows: 0 });
        write_history(&mut session);
    }
    compact(&mut session, 200);
    let observer = Observer::default();
    restart(&mut session, observer.clone());
    assert_eq!(observer.value_reads.load(Relaxed), 0);
    assert_equals_twin(&session);
}
