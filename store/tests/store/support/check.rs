//! Runs random actions on both the store and the model, and compares every response.

use std::sync::Arc;

use proto::etcdserverpb::RangeRequest;
use proto::spliced::RangeResponse;
use raft_proto::log::command::Request;
use raft_proto::log::{Batch, Command};
use store::engine::Engine;
use store::{
    CompactProgress, Event, EventKind, EventLimits, LeaseId, LogId, ReadError, ResponseMode,
    Revision, RevisionEvents,
};

use super::model::Model;
use super::requests::TestAction;
use super::session::{Session, open};

/// A callback that discards an engine's unflushed writes. It returns false if the engine cannot
/// simulate a crash.
pub type Crash<'a> = &'a mut dyn FnMut() -> bool;

/// Runs `actions` on a fresh engine.
pub fn run(engine: Arc<dyn Engine>, crash: Crash<'_>, actions: &[TestAction]) {
    let mut run = ModelRun {
        session: Session::new(engine),
        model: Model::new(),
        entries: Vec::new(),
        forgotten: 0,
    };
    for action in actions {
        run.action(action, crash);
    }
    run.compare_leases();
    run.restart();
    run.compare_leases();
    run.compare_all_revisions();
    while run.session.compact_step(2) != CompactProgress::Idle {}
    run.compare_all_revisions();
    run.restart();
    run.compare_all_revisions();
}

/// The minimum number of compaction hashes that the store remembers.
const COMPACTIONS_REMEMBERED: usize = 10;

struct ModelRun {
    session: Session,
    model: Model,
    entries: Vec<TestEntry>,
    /// The number of compactions before the store was last opened. Their hashes are lost.
    forgotten: usize,
}

struct TestEntry {
    at: LogId,
    batch: Batch,
    /// The number of compactions before this entry.
    compactions: usize,
}

impl ModelRun {
    fn action(&mut self, action: &TestAction, crash: Crash<'_>) {
        match action {
            TestAction::Entry(requests) => self.entry(requests),
            TestAction::Range(request) => self.range(request),
            TestAction::ReadTxn(txn) => {
                let mut model = self.model.clone();
                let expected = model.apply(&Request::Txn(txn.clone())).result;
                let response = self.session.reader().read_txn(txn);
                match (response, expected) {
                    (Ok(response), Ok(store::Response::Txn(expected))) => {
                        assert_eq!(response, expected);
                    }
                    (Err(error), Err(expected)) => {
                        assert_eq!(error.to_etcd_error(), Some(expected.0))
                    }
                    other => panic!("{other:?}"),
                }
            }
            TestAction::Events(below) => self.events(self.model.revision() - below),
            TestAction::HashKv(below) => self.hash_kv(self.model.revision() - below),
            TestAction::Step(rows) => drop(self.session.compact_step(*rows)),
            TestAction::Restart => self.restart(),
            TestAction::Flush => self.session.store.flush().expect("the engine works"),
            TestAction::Crash => self.crash(crash),
        }
    }

    fn restart(&mut self) {
        self.session.reopen();
        self.forgotten = self.model.compactions.len();
    }

    fn entry(&mut self, requests: &[Request]) {
        let commands: Vec<Command> = requests
            .iter()
            .map(|request| Command { header: None, request: Some(request.clone()) })
            .collect();
        let batch = Batch { state_machine_version: 1, commands: commands.clone() };
        let compactions = self.model.compactions.len();
        self.entries.push(TestEntry { at: self.session.next, batch, compactions });
        let before = self.model.changes.len();
        let expected: Vec<_> = requests.iter().map(|request| self.model.apply(request)).collect();
        let applied = self.session.apply_commands(commands);
        assert_eq!(applied.outcomes, expected);
        assert_eq!(applied.revision, Revision(self.model.revision()));
        self.compare_events(&applied.events, before);
    }

    fn range(&self, request: &RangeRequest) {
        compare(self.session.reader().range(request), self.model.range(request));
    }

    fn events(&self, from: i64) {
        let limits = EventLimits { revisions_max: usize::MAX, bytes_max: usize::MAX };
        let events = self.session.reader().events(Revision(from), Revision(i64::MAX), limits);
        if from < self.model.compacted {
            assert!(matches!(events, Err(ReadError::Compacted { .. })));
            return;
        }
        // A transaction that validation would reject can change a key twice. A compaction exactly
        // at its revision keeps only the last change, so skip that revision.
        let from = match self.changed_twice(from) && from == self.model.compacted {
            true => from + 1,
            false => from,
        };
        let first = self.model.changes.partition_point(|change| change.main < from);
        let events = events.expect("the revisions are kept");
        let skipped = events.partition_point(|events| events.revision.0 < from);
        self.compare_events(&events[skipped..], first);
    }

    fn changed_twice(&self, revision: i64) -> bool {
        let mut keys = std::collections::BTreeSet::new();
        let mut changes = self.model.changes.iter().filter(|change| change.main == revision);
        changes.any(|change| !keys.insert(&change.key))
    }

    /// Compares events with the model's changes, starting at index `first`.
    fn compare_events(&self, events: &[RevisionEvents], first: usize) {
        let actual_events = events.iter().flat_map(|one| {
            assert!(!one.events.is_empty());
            one.events.iter().map(|event| (one.revision.0, event))
        });
        let mut changes = self.model.changes[first..].iter();
        for (revision, event) in actual_events {
            let change = changes.next().expect("no more events than changes");
            assert_eq!(revision, change.main);
            compare_event(event, change);
        }
        assert!(changes.next().is_none(), "no fewer events than changes");
    }

    fn hash_kv(&self, revision: i64) {
        let response = self.session.reader().hash_kv(Revision(revision));
        if revision < 0 {
            assert_eq!(
                response.expect("a negative revision is valid").hash,
                crc32c::crc32c(b"key")
            );
            return;
        }
        let remembered = &self.model.compactions[self.forgotten..];
        let newest = remembered.iter().rposition(|one| one.revision == revision);
        if let Some(at) = newest.filter(|_| revision != 0) {
            // The hash of an older compaction may have been evicted.
            if remembered.len() - at <= COMPACTIONS_REMEMBERED {
                let hash = response.expect("the compaction hash is cached");
                assert_eq!(hash.compact_revision.0, remembered[at].before);
                if let Some(hashed) = &remembered[at].hashed {
                    assert_eq!(hash.hash, crc32c::crc32c(hashed));
                }
            }
            return;
        }
        let revision = if revision == 0 { self.model.revision() } else { revision };
        if revision < self.model.compacted {
            assert!(matches!(response, Err(ReadError::Compacted { .. })));
            return;
        }
        let hash = response.expect("the revision is kept");
        assert_eq!(hash.compact_revision.0, self.model.compacted);
        if let Some(hashed) = self.model.hashed(revision) {
            assert_eq!(hash.hash, crc32c::crc32c(&hashed));
        }
    }

    /// Crashes the store, replays the lost log entries, and asserts that the state is the same as
    /// before.
    fn crash(&mut self, crash: Crash<'_>) {
        if !crash() {
            return;
        }
        let before = self.session.store.applied();
        self.session.store = open(self.session.engine.clone());
        let survived = self.session.store.applied().log_id.unwrap_or_default();
        let durable = self.session.store.durable_applied().expect("the engine works");
        assert_eq!(durable.unwrap_or_default(), survived, "the durable position survives");
        self.forgotten = self.model.compactions.len();
        let replayed = self.entries.partition_point(|entry| entry.at <= survived);
        for entry in &self.entries[replayed..] {
            self.session.store.apply(entry.at, &entry.batch, ResponseMode::Skip).expect("it works");
        }
        if let Some(first) = self.entries.get(replayed) {
            self.forgotten = first.compactions;
        }
        assert_eq!(self.session.store.applied(), before);
    }

    fn compare_leases(&self) {
        let reader = self.session.reader();
        let leases = reader.leases();
        assert_eq!(leases.len(), self.model.leases.len());
        for (lease, (id, (granted, left))) in leases.iter().zip(&self.model.leases) {
            let LeaseId(held) = lease.id;
            assert_eq!((held, lease.granted_ttl_s, lease.remaining_ttl_s), (*id, *granted, *left));
            assert_eq!(reader.lease_keys(lease.id), self.model.lease_keys(*id));
        }
    }

    /// Compares every retained revision with the model, both key by key and as a full range.
    fn compare_all_revisions(&self) {
        let reader = self.session.reader();
        for revision in self.model.compacted.max(1)..=self.model.revision() {
            let everything = RangeRequest {
                key: "\0".into(),
                range_end: "\0".into(),
                revision,
                ..RangeRequest::default()
            };
            self.range(&everything);
            self.range(&RangeRequest { count_only: true, ..everything });
            for change in &self.model.changes {
                let value = reader.value_at(&change.key, Revision(revision));
                let expected = self.model.keys_at(revision).get(&change.key);
                let value = value.expect("the revision is kept");
                assert_eq!(value, expected.map(prost::Message::encode_to_vec).map(Into::into));
            }
            self.hash_kv(revision);
        }
        self.events(self.model.compacted);
        assert_eq!(reader.key_count(), self.model.keys().len() as u64);
    }
}

fn compare(
    response: Result<RangeResponse, ReadError>,
    expected: Result<RangeResponse, proto::status::EtcdError>,
) {
    match (response, expected) {
        (Ok(response), Ok(expected)) => assert_eq!(response, expected),
        (Err(error), Err(expected)) => assert_eq!(error.to_etcd_error(), Some(expected)),
        other => panic!("{other:?}"),
    }
}

fn compare_event(event: &Event, change: &super::model::ModelChange) {
    use prost::Message;
    use proto::mvccpb::KeyValue;

    assert_eq!(event.key, change.key);
    let expected = match &change.kv {
        Some(kv) => {
            assert_eq!(event.kind, EventKind::Put);
            assert_eq!(event.created, kv.create_revision == kv.mod_revision);
            assert_eq!(event.lease, LeaseId(kv.lease));
            kv.clone()
        }
        None => {
            assert_eq!(event.kind, EventKind::Delete);
            let key = change.key.clone();
            KeyValue { key, mod_revision: change.main, ..KeyValue::default() }
        }
    };
    assert_eq!(event.kv, expected.encode_to_vec());
}
