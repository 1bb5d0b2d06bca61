//! A store under test and its twin. Both apply the same entries, but only the first builds full
//! responses.
//!
//! Invariant checked after each entry: the digests are equal, and the outcomes agree apart from the
//! response contents. `reopen` also checks that a restart preserves the applied state.

use std::sync::Arc;

use raft_proto::log::command::Request;
use raft_proto::log::{Batch, Command};
use store::engine::{Engine, Memory};
use store::{
    AppliedBatch, CompactProgress, LogId, Outcome, Reader, Response, ResponseMode, Store,
    StoreOptions,
};

/// A store under test, paired with an in-memory twin that applies the same entries.
pub struct Session {
    /// The engine under test.
    pub engine: Arc<dyn Engine>,
    /// The store under test, which builds full responses.
    pub store: Store,
    /// The in-memory twin, which skips building responses.
    pub twin: Store,
    /// The next entry's position.
    pub next: LogId,
}

impl Session {
    /// Creates a session on an empty engine.
    pub fn new(engine: Arc<dyn Engine>) -> Self {
        let store = open(engine.clone());
        let twin = open(Arc::new(Memory::new()));
        Self { engine, store, twin, next: LogId { term: 1, index: 1 } }
    }

    /// Applies one entry with these requests.
    pub fn apply(&mut self, requests: Vec<Request>) -> AppliedBatch {
        let command = |request| Command { header: None, request: Some(request) };
        self.apply_commands(requests.into_iter().map(command).collect())
    }

    /// Applies one entry with these commands.
    pub fn apply_commands(&mut self, commands: Vec<Command>) -> AppliedBatch {
        let batch = Batch { state_machine_version: 1, commands };
        let at = self.next;
        self.next.index += 1;
        let applied =
            self.store.apply(at, &batch, ResponseMode::Materialise).expect("the engine works");
        let skipped = self.twin.apply(at, &batch, ResponseMode::Skip).expect("memory works");
        assert_eq!(applied.digest, skipped.digest, "responses must not affect the digest");
        assert_eq!(applied.events, skipped.events, "responses must not affect the events");
        assert_eq!(applied.revision, skipped.revision);
        for (full, bare) in applied.outcomes.iter().zip(&skipped.outcomes) {
            assert_eq!(replicated_parts(full), replicated_parts(bare));
        }
        applied
    }

    /// Applies one request and returns its outcome.
    pub fn apply_one(&mut self, request: Request) -> Outcome {
        self.apply(vec![request]).outcomes.pop().expect("one command has one outcome")
    }

    /// Returns a reader of the store under test.
    pub fn reader(&self) -> Reader {
        self.store.reader()
    }

    /// Runs one bounded step of physical compaction, on the store under test only.
    pub fn compact_step(&mut self, rows_max: usize) -> CompactProgress {
        self.store.compact_step(rows_max).expect("the engine works")
    }

    /// Reopens the store from its engine, and asserts that the applied state is unchanged.
    pub fn reopen(&mut self) {
        let before = self.store.applied();
        self.store = open(self.engine.clone());
        assert_eq!(self.store.applied(), before, "a restart forgets nothing");
    }
}

/// Opens a store, which must succeed.
pub fn open(engine: Arc<dyn Engine>) -> Store {
    Store::open(engine, StoreOptions::default()).expect("the engine holds a store")
}

/// Returns the parts of an outcome that must be equal on every member.
fn replicated_parts(outcome: &Outcome) -> (i64, Result<String, String>) {
    let shape = |response: &Response| match response {
        Response::Put(_) => "put".to_owned(),
        Response::DeleteRange(deleted) => format!("deleted {}", deleted.deleted),
        Response::Txn(txn) => format!("txn {}", txn.succeeded),
        other => format!("{other:?}"),
    };
    let result = outcome.result.as_ref().map(shape).map_err(ToString::to_string);
    (outcome.revision.0, result)
}
