//! Applies committed entries to the store, in order and exactly once each.
//!
//! Order: commit, store, publisher, then the replies. The publisher's owner asserts this order.
//!
//! Invariants: the store has one owner; the applied position advances by one entry at a time, or
//! jumps when a snapshot is installed; no proposer gets a response before the publisher has seen
//! the change.
//!
//! Must not know: how entries are committed or stored.

mod compaction_line;
pub(crate) mod digest;
pub(crate) mod latency;
pub(crate) mod machine;
pub(crate) mod task;
pub(crate) mod waiters;

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use store::{AppliedState, CompactProgress, LogId, MemberId, ResponseMode, StorageError, Store};
use tokio::sync::watch;

use crate::parts::{Publisher, StateStep};
use crate::types::membership::{decode_membership, encode_membership};
use crate::types::{Entry, Membership, Payload, TypeConfig, to_store};
use compaction_line::CompactionLine;
use digest::Digests;
use latency::ApplyLatency;
use waiters::Waiters;

/// An entry to apply, and the optional responder that notifies openraft when the entry has been
/// applied.
pub(crate) type ToApply = (Entry, Option<openraft::storage::ApplyResponder<TypeConfig>>);

/// Statistics about applying entries, shared with other tasks.
#[derive(Default)]
pub(crate) struct ApplyCounters {
    /// Bytes of batches applied since the start.
    pub(crate) bytes: AtomicU64,
    /// The part of `bytes` that had been applied when the last flush was requested.
    pub(crate) flushed_bytes: AtomicU64,
    /// Entries applied since the start.
    pub(crate) entries: AtomicU64,
    /// Commands applied since the start.
    pub(crate) commands: AtomicU64,
    /// The latency histogram of apply rounds.
    pub(crate) latency: ApplyLatency,
    /// When the entries that are being applied were handed to the apply task.
    pub(crate) waiting_since: parking_lot::Mutex<Option<tokio::time::Instant>>,
    /// A compaction up to this revision runs at full speed.
    pub(crate) hurried_revision: AtomicI64,
    /// A compaction is slowed down only while the state is smaller than this.
    pub(crate) paced_below_bytes: AtomicU64,
}

/// The owner of the store.
pub(crate) struct Applier {
    store: Store,
    waiters: Waiters,
    publisher: Arc<dyn Publisher>,
    digests: Arc<Digests>,
    counters: Arc<ApplyCounters>,
    /// The position of the last applied entry. Local waiters watch this channel.
    applied: watch::Sender<Option<LogId>>,
    /// Whether physical compaction has work left.
    compacting: bool,
    /// Whether a client waits for the compaction, or another compaction was requested meanwhile.
    is_compaction_urgent: bool,
    compaction_line: CompactionLine,
    compact_rows_max: usize,
}

impl Applier {
    pub(crate) fn new(
        store: Store,
        waiters: Waiters,
        publisher: Arc<dyn Publisher>,
        digests: Arc<Digests>,
        counters: Arc<ApplyCounters>,
        compact_rows_max: usize,
    ) -> Self {
        let state = store.applied();
        if let Some(log_id) = state.log_id {
            digests.applied(log_id, state.digest);
        }
        publisher.advanced(store.position(), StateStep::Replaced);
        let (applied, _) = watch::channel(state.log_id);
        let compaction_line = CompactionLine::default();
        let compacting = true;
        Self {
            store,
            waiters,
            publisher,
            digests,
            counters,
            applied,
            compacting,
            is_compaction_urgent: false,
            compaction_line,
            compact_rows_max,
        }
    }

    /// Returns a receiver that follows the last applied position.
    pub(crate) fn watch_applied(&self) -> watch::Receiver<Option<LogId>> {
        self.applied.subscribe()
    }

    /// Returns the ID of the last applied log entry, and the membership and digest at that entry.
    pub(crate) fn state(&self) -> AppliedState {
        self.store.applied()
    }

    /// Records the duration of an apply round.
    pub(crate) fn record_latency(&self, time: std::time::Duration) {
        self.counters.latency.note(time);
    }

    /// Returns the last applied position that would survive a crash.
    pub(crate) fn durable(&self) -> Result<Option<LogId>, StorageError> {
        self.store.durable_applied()
    }

    /// Applies entries in order and responds to their proposers.
    ///
    /// *Errors*: the member must stop. The entries before the failed entry were applied, and their
    /// proposers got responses.
    pub(crate) fn apply(&mut self, entries: Vec<ToApply>) -> Result<(), StorageError> {
        for (entry, responder) in entries {
            self.apply_entry(&entry)?;
            if let Some(responder) = responder {
                responder.send(());
            }
        }
        Ok(())
    }

    fn apply_entry(&mut self, entry: &Entry) -> Result<(), StorageError> {
        let log_id = to_store(&entry.log_id);
        let before = self.store.applied().log_id;
        // Invariant: applied index = previous + 1.
        assert!(
            before.is_none_or(|before| before.index + 1 == log_id.index),
            "entry {log_id} does not follow the applied {before:?}"
        );
        if before.is_none_or(|before| before.term < log_id.term) {
            self.waiters.start_term(log_id.term);
        }
        match &entry.payload {
            Payload::Blank => {
                self.store.apply_blank(log_id)?;
                self.advance_applied(log_id, StateStep::Empty);
            }
            Payload::Membership(membership) => {
                let members: Vec<_> = membership.nodes().map(|(id, _)| MemberId(*id)).collect();
                let removed = self.removed_members(membership);
                let bytes = encode_membership(membership);
                self.store.apply_membership(log_id, bytes, &members, &removed)?;
                self.advance_applied(log_id, StateStep::Empty);
            }
            Payload::Normal(encoded) => {
                let batch = encoded.take().map_err(|error| {
                    StorageError::Damaged(format!("entry {log_id} is not a valid batch: {error}"))
                })?;
                self.counters.bytes.fetch_add(encoded.plain_bytes() as u64, Ordering::Relaxed);
                self.apply_batch(log_id, &batch)?;
            }
        }
        self.counters.entries.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// Returns the members that the membership `next` removes.
    fn removed_members(&self, next: &Membership) -> Vec<MemberId> {
        let applied = self.store.applied().membership;
        let applied = applied.and_then(|stored| decode_membership(&stored.bytes));
        let gone = |id: &u64| next.get_node(id).is_none();
        let nodes = applied.iter().flat_map(|applied| applied.nodes());
        nodes.filter(|(id, _)| gone(id)).map(|(id, _)| MemberId(*id)).collect()
    }

    fn apply_batch(
        &mut self,
        log_id: LogId,
        batch: &raft_proto::log::Batch,
    ) -> Result<(), StorageError> {
        let claims = self.waiters.claim(batch);
        let response_mode =
            if claims.needs_responses() { ResponseMode::Materialise } else { ResponseMode::Skip };
        let applied = self.store.apply(log_id, batch, response_mode)?;
        assert_eq!(applied.outcomes.len(), batch.commands.len(), "outcomes of entry {log_id}");
        // Order: store the batch, then publish it to watchers, then reply to its proposers.
        self.publisher.publish(&applied);
        if applied.replaces_history() {
            self.compacting = true;
            self.advance_applied(log_id, StateStep::Replaced);
        } else {
            self.advance_applied(log_id, StateStep::Batch(batch, &applied));
        }
        self.counters.commands.fetch_add(batch.commands.len() as u64, Ordering::Relaxed);
        for compaction in batch.commands.iter().filter_map(as_compaction) {
            self.is_compaction_urgent = self.compacting || compaction.physical;
            self.compacting = true;
        }
        claims.respond(log_id, applied.outcomes);
        Ok(())
    }

    /// Replaces the whole state with a snapshot's engine.
    pub(crate) fn install(
        &mut self,
        engine: Arc<dyn store::engine::Engine>,
    ) -> Result<AppliedState, StorageError> {
        self.store.install(engine)?;
        let state = self.store.applied();
        if let Some(log_id) = state.log_id {
            self.digests.installed(log_id, state.digest);
            self.waiters.on_snapshot_installed(log_id.term);
        }
        self.publisher.installed(self.store.reader().revision());
        self.publisher.advanced(self.store.position(), StateStep::Replaced);
        self.applied.send_replace(state.log_id);
        self.compacting = true;
        Ok(state)
    }

    /// Returns whether the compaction must not rest, because its result or its space is needed.
    fn must_hurry(&self) -> bool {
        let (reader, counters) = (self.store.reader(), &self.counters);
        self.is_compaction_urgent
            || reader.compacted_revision().0 <= counters.hurried_revision.load(Ordering::Relaxed)
            || reader.sizes().in_use_bytes >= counters.paced_below_bytes.load(Ordering::Relaxed)
    }

    /// Runs one bounded step of physical compaction. Returns whether work remains.
    pub(crate) fn compact_step(&mut self) -> Result<bool, StorageError> {
        if self.compacting {
            let began = tokio::time::Instant::now();
            let progress = self.store.compact_step(self.compact_rows_max)?;
            self.compacting = match progress {
                CompactProgress::Finished { revision, .. } => {
                    revision < self.store.reader().compacted_revision()
                }
                progress => progress != CompactProgress::Idle,
            };
            match progress {
                CompactProgress::Idle => self.compaction_line = CompactionLine::default(),
                CompactProgress::Working { rows } => self.compaction_line.step(began, rows),
                CompactProgress::Finished { revision, rows } => {
                    self.compaction_line.step(began, rows);
                    self.compaction_line.finish(revision, &self.store.reader());
                }
            }
        }
        Ok(self.compacting)
    }

    fn advance_applied(&mut self, log_id: LogId, step: StateStep<'_>) {
        self.publisher.advanced(self.store.position(), step);
        let state = self.store.applied();
        assert_eq!(state.log_id, Some(log_id), "the store is not at the entry just applied");
        self.digests.applied(log_id, state.digest);
        self.applied.send_replace(Some(log_id));
    }
}

fn as_compaction(
    command: &raft_proto::log::Command,
) -> Option<&proto::etcdserverpb::CompactionRequest> {
    match &command.request {
        Some(raft_proto::log::command::Request::Compaction(compaction)) => Some(compaction),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use proto::etcdserverpb::{CompactionRequest, PutRequest};
    use raft_proto::log::{Batch, Command, command::Request};

    use super::*;

    struct NoPublisher;

    impl Publisher for NoPublisher {
        fn publish(&self, _: &store::AppliedBatch) {}

        fn installed(&self, _: store::Revision) {}
    }

    #[test]
    fn compaction_hurries_when_its_space_or_its_result_is_needed() {
        let engine = Arc::new(store::engine::Memory::default());
        let store = Store::open(engine, store::StoreOptions::default()).unwrap();
        let mut applier = Applier::new(
            store,
            Waiters::default(),
            Arc::new(NoPublisher),
            Arc::default(),
            Arc::default(),
            crate::limits::COMPACT_ROWS_MAX,
        );
        applier.compact_step().unwrap();
        let requests = [
            Request::Put(PutRequest { key: "key".into(), ..Default::default() }),
            Request::Compaction(CompactionRequest { revision: 2, physical: false }),
        ];
        let commands =
            requests.map(|it| Command { request: Some(it), ..Default::default() }).into();
        applier
            .apply_batch(LogId { term: 1, index: 1 }, &Batch { commands, state_machine_version: 1 })
            .unwrap();
        for (bytes, revision, expected) in [(1 << 30, 1, false), (1, 1, true), (1 << 30, 2, true)] {
            applier.counters.paced_below_bytes.store(bytes, Ordering::Relaxed);
            applier.counters.hurried_revision.store(revision, Ordering::Relaxed);
            assert_eq!(applier.must_hurry(), expected);
        }
    }
}
