//! The single writer: applies entries, publishes roots, and runs physical compaction between
//! entries.
//!
//! Order: an entry's rows and its applied position are written in one engine batch. The root is
//! published after that write, and events and responses are returned after that. If a write fails,
//! the previous root stays published and the member stops. The store uses no clock, randomness or
//! threads.

use std::sync::Arc;

use arc_swap::ArcSwap;
use bytes::Bytes;
use raft_proto::log::Batch;

use crate::apply::{EntryApplier, EntryEffects};
use crate::compaction::{PhysicalCompaction, ROWS_VISITED_PER_ROW_REMOVED};
use crate::counters::OperationCounts;
use crate::engine::{Engine, Space, WriteBatch};
use crate::error::StorageError;
use crate::format::codec;
use crate::format::records::{COMPACTION_NAME, CompactionRecord};
use crate::hash::IncrementalHash;
use crate::open;
use crate::outcome::{AppliedBatch, ResponseMode};
use crate::reader::Reader;
use crate::root::{AppliedState, Root};
use crate::summaries::SummaryRebuild;
use crate::types::{LogId, MemberId, Revision};

/// The options of a store. No option may change the effect of entries.
#[derive(Clone, Debug, Default)]
pub struct StoreOptions {
    /// The size of the engine's files from which opening the store no longer reads and verifies
    /// the values. `None` always verifies them. *Units*: bytes.
    pub unverified_from_bytes: Option<u64>,
}

/// The result of one step of physical compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompactProgress {
    /// There was nothing to do.
    Idle,
    /// The compaction is not finished, and the caller should run another step.
    Working {
        /// The number of rows that this step removed.
        rows: usize,
    },
    /// All rows that the compaction at this revision supersedes have been removed. A later
    /// compaction may still be pending.
    Finished {
        /// The compacted revision.
        revision: Revision,
        /// The number of rows that this step removed.
        rows: usize,
    },
}

/// The single writer of a member's state. It hands out [`Reader`]s.
pub struct Store {
    root: Arc<Root>,
    published: Arc<ArcSwap<Root>>,
    compaction: PhysicalCompaction,
    rebuild: Option<SummaryRebuild>,
    /// The hash being computed for a compaction, which must finish before rows are removed.
    hashing: Option<IncrementalHash>,
}

impl Store {
    /// Opens the state in an engine and rebuilds the key index from it.
    ///
    /// *Errors*: engine errors, and corruption such as rows that contradict each other.
    pub fn open(engine: Arc<dyn Engine>, options: StoreOptions) -> Result<Self, StorageError> {
        let verifies = options.unverified_from_bytes.is_none_or(|from| engine.file_bytes() < from);
        let root = Arc::new(open::load(engine, verifies)?);
        let published = Arc::new(ArcSwap::new(root.clone()));
        let compaction = PhysicalCompaction::default();
        Ok(Self { root, published, compaction, rebuild: None, hashing: None })
    }

    /// Switches to a new engine generation from a received snapshot. Existing readers see the new
    /// state.
    ///
    /// *Errors*: the same as [`Store::open`]. The previous generation then stays in use.
    pub fn install(&mut self, engine: Arc<dyn Engine>) -> Result<(), StorageError> {
        let root = Arc::new(Root { counters: self.root.counters.clone(), ..open::open(engine)? });
        self.compaction = PhysicalCompaction::default();
        self.rebuild = None;
        self.hashing = None;
        self.publish(root);
        Ok(())
    }

    /// Returns a reader that always sees the most recently published state.
    pub fn reader(&self) -> Reader {
        Reader::new(self.published.clone())
    }

    /// Returns the position of the state in a backup archive, without a time.
    pub fn position(&self) -> proto::archive::Position {
        self.root.position()
    }

    /// Returns the applied log position, membership and digest.
    pub fn applied(&self) -> AppliedState {
        self.root.applied_state()
    }

    /// Applies the batch of the entry `log_id`, which must have the next index.
    ///
    /// *Errors*: a storage failure, or an entry that needs a newer release. No effect of the entry
    /// is then visible, and the member stops. The error of a rejected command is in its
    /// [`crate::Outcome`]. *Durability*: none until [`Store::flush`]; the entry is durable in the
    /// log.
    pub fn apply(
        &mut self,
        log_id: LogId,
        batch: &Batch,
        response_mode: ResponseMode,
    ) -> Result<AppliedBatch, StorageError> {
        let before = self.root.revision;
        let mut applying = self.begin(log_id, response_mode);
        let (outcomes, other_effects) = applying.apply_batch(batch)?;
        let events = self.commit(applying.finish())?;
        let Root { digest, revision, .. } = *self.root;
        let applied =
            AppliedBatch { outcomes, events, other_effects, digest, revision: Revision(revision) };
        assert!(
            revision - before == applied.events.len() as i64 || applied.replaces_history(),
            "entry {log_id} must have events for each revision after {before}"
        );
        if self.root.controls.is_seeding() && self.root.finished == self.root.compacted {
            // The rows of an unfinished compaction may have been discarded.
            (self.compaction, self.hashing) = Default::default();
        }
        Ok(applied)
    }

    /// Applies an entry without commands, which changes only the applied position and the digest.
    pub fn apply_blank(&mut self, log_id: LogId) -> Result<(), StorageError> {
        let applying = self.begin(log_id, ResponseMode::Skip);
        self.commit(applying.finish()).map(drop)
    }

    /// Applies a membership entry, whose bytes are opaque here. Only `members` keep their
    /// attributes; those in `left` are recorded as permanently removed.
    pub fn apply_membership(
        &mut self,
        log_id: LogId,
        membership: Bytes,
        members: &[MemberId],
        left: &[MemberId],
    ) -> Result<(), StorageError> {
        let mut applying = self.begin(log_id, ResponseMode::Skip);
        applying.apply_membership(membership, members, left);
        self.commit(applying.finish()).map(drop)
    }

    /// Makes everything applied durable.
    pub fn flush(&self) -> Result<(), StorageError> {
        self.root.engine.flush()
    }

    /// Returns the last applied entry that would survive a crash. The log may be purged up to this
    /// entry.
    pub fn durable_applied(&self) -> Result<Option<LogId>, StorageError> {
        open::durable_applied(&*self.root.engine)
    }

    /// Runs one bounded step of physical compaction, between entries.
    ///
    /// *Units*: about `rows_max` rows are removed. A crash between steps only causes keys to be
    /// inspected again.
    pub fn compact_step(&mut self, rows_max: usize) -> Result<CompactProgress, StorageError> {
        let rows_max = rows_max.max(1);
        if !self.rebuild_summaries()? {
            return Ok(CompactProgress::Working { rows: 0 });
        }
        if self.root.finished >= self.root.compacted {
            return Ok(CompactProgress::Idle);
        }
        if !self.hash_pending_compactions(rows_max.saturating_mul(ROWS_VISITED_PER_ROW_REMOVED))? {
            return Ok(CompactProgress::Working { rows: 0 });
        }
        let mut root = (*self.root).clone();
        let mut batch = WriteBatch::new();
        let rows = self.compaction.step(&mut root, &mut batch, rows_max)?;
        let compacted_rows = rows as u64;
        root.counters.add(OperationCounts { compacted_rows, ..OperationCounts::default() });
        let finished = self.compaction.finished();
        if let Some(target) = finished {
            self.compaction = PhysicalCompaction::default();
            root.finished = target.0;
            let record = CompactionRecord { finished: target.0 };
            batch.put(Space::Meta, COMPACTION_NAME, codec::encode(&record));
        }
        // Order: the compacted revision is already published, so a reader that misses a row can
        // tell that it was compacted.
        root.write(batch)?;
        self.publish(Arc::new(root));
        Ok(match finished {
            Some(revision) => CompactProgress::Finished { revision, rows },
            None => CompactProgress::Working { rows },
        })
    }

    /// Continues to summarize the history if that is needed, and returns whether it is done.
    fn rebuild_summaries(&mut self) -> Result<bool, StorageError> {
        if self.root.is_summarized {
            return Ok(true);
        }
        let rebuild = self.rebuild.take().map_or_else(|| SummaryRebuild::start(&self.root), Ok)?;
        if !self.rebuild.insert(rebuild).step(&self.root)? {
            return Ok(false);
        }
        let root = Root { is_summarized: true, ..(*self.root).clone() };
        root.write(WriteBatch::new())?;
        self.rebuild = None;
        self.publish(Arc::new(root));
        Ok(true)
    }

    /// Continues the hashes that must be computed before the current pass removes rows, and returns
    /// whether they are all done. The hashes of later compactions do not cover those rows.
    fn hash_pending_compactions(&mut self, rows_max: usize) -> Result<bool, StorageError> {
        let target = self.compaction.target(&self.root);
        while let Some((revision, before)) = self.root.hashes.next_due(target) {
            let hashing = match self.hashing.take() {
                Some(hashing) if hashing.revision() == revision => hashing,
                _ => IncrementalHash::new(&self.root, revision, before),
            };
            let hashing = self.hashing.insert(hashing);
            if !hashing.step(&self.root, rows_max)? {
                return Ok(false);
            }
            let mut root = (*self.root).clone();
            Arc::make_mut(&mut root.hashes).remember(hashing.hash());
            self.hashing = None;
            self.publish(Arc::new(root));
        }
        Ok(true)
    }

    fn begin(&self, log_id: LogId, response_mode: ResponseMode) -> EntryApplier {
        EntryApplier::new((*self.root).clone(), log_id, response_mode)
    }

    fn commit(
        &mut self,
        applied: EntryEffects,
    ) -> Result<Vec<crate::RevisionEvents>, StorageError> {
        let EntryEffects { root, batch, events } = applied;
        root.write(batch)?;
        self.publish(Arc::new(root));
        Ok(events)
    }

    fn publish(&mut self, root: Arc<Root>) {
        let Root { finished, compacted, revision, .. } = *root;
        assert!(
            finished <= compacted && compacted <= revision,
            "revisions out of order: finished {finished}, compacted {compacted}, newest {revision}"
        );
        self.root = root.clone();
        self.published.store(root);
    }
}
