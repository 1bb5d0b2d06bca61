//! Applies a snapshot of the source (docs/adr/0030-follow-and-switch.md).
//!
//! A seed writes the snapshot's newer rows above the store's revision, where no read looks. One
//! command then adds them to the index, and the compaction removes the rows that they supersede.
//!
//! Invariant: the copy stays whole until that command. Only the entries of release 0.3.0 replace
//! the copy in place.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use proto::admin::FollowState;
use proto::admin::follow_state::Phase;
use proto::status::EtcdError;
use raft_proto::log::{SourceRow, StagedRows, StagedSeed};

use super::mirror::unpack;
use super::{CommandFailure, EntryApplier};
use crate::engine::Space;
use crate::error::StorageError;
use crate::format::codec;
use crate::format::key_value::KeyValueView;
use crate::format::layout::{first_name, put_name, read_name, tombstone_name};
use crate::format::records::{COMPACTION_NAME, CompactionRecord};
use crate::format::summary::{RowSummary, SUMMARIES_END, summary_name};
use crate::index::{HistoryRow, KeyIndex, KeyState};
use crate::outcome::Response;
use crate::sizes::row_bytes;
use crate::summaries::HistorySource;
use crate::types::{LeaseId, Revision, RowRevision};

type Applied<T = Response> = Result<T, CommandFailure>;

/// A row of the source, as the engine stores it.
struct EncodedRow {
    at: RowRevision,
    is_put: bool,
    value: Bytes,
}

impl EntryApplier {
    pub(super) fn stage_rows(&mut self, staged: &StagedRows) -> Applied {
        let rows = encode_rows(&staged.rows)?;
        let base = Revision(self.root.revision);
        if staged.base_revision != base.0 || rows.first().is_some_and(|row| row.at.main <= base) {
            return Err(EtcdError::HistoryDiffers.into());
        }
        rows.into_iter().for_each(|row| self.write_with_summary(&row.name(), row.value));
        let state = (*self.root.controls.follow).clone();
        self.write_follow_state(FollowState { has_staged_rows: true, ..state });
        Ok(Response::Mirrored)
    }

    /// Order: the proposer has waited for the staged rows, so the engine has them.
    pub(super) fn install_seed(&mut self, seed: &StagedSeed) -> Applied {
        let (engine, base) = (Arc::clone(&self.root.engine), self.root.revision);
        let source =
            if self.root.is_summarized { HistorySource::Summaries } else { HistorySource::Rows };
        let mut fits =
            seed.base_revision == base && base.max(seed.compacted_revision) <= seed.revision;
        source.scan(&*engine, &name_after(seed.revision), None, &mut |_, _| {
            fits = false;
            Ok(ControlFlow::Break(()))
        })?;
        if !fits {
            return Err(EtcdError::HistoryDiffers.into());
        }
        let response = self.jump_to(seed.compacted_revision.max(self.root.compacted));
        self.root.revision = seed.revision;
        source.scan(&*engine, &name_after(base), None, &mut |name, row| {
            self.index_row(name, &row).map(ControlFlow::Continue)
        })?;
        let mut state = (*self.root.controls.follow).clone();
        state.sequence += 1;
        state.has_staged_rows = false;
        if state.phase() == Phase::Seeding {
            state.set_phase(Phase::Following);
            state.phase_sequence = state.sequence;
        }
        state.report.get_or_insert_default().problem.clear();
        self.write_follow_state(state);
        Ok(response)
    }

    pub(super) fn discard_staged_rows(&mut self) {
        if self.root.controls.follow.has_staged_rows {
            self.delete_history_after(self.root.revision);
        }
    }

    /// Applies the command with which release 0.3.0 begins a seed.
    pub(super) fn discard_history(&mut self, compacted: i64) -> Applied {
        if compacted < self.root.revision {
            return Err(EtcdError::HistoryDiffers.into());
        }
        self.delete_history_after(-1);
        let record = CompactionRecord { finished: compacted };
        self.batch.put(Space::Meta, COMPACTION_NAME, codec::encode(&record));
        self.pending.clear();
        self.clear_quota_usage();
        let root = &mut self.root;
        root.leases.clone().attached_keys().for_each(|key| root.leases.attach(key, LeaseId(0)));
        (root.index, root.history_bytes, root.finished) = (KeyIndex::new(), 0, compacted);
        root.discard_earlier_roots();
        Ok(self.jump_to(compacted))
    }

    /// Applies the command with which release 0.3.0 continues a seed.
    pub(super) fn copy_kept_rows(&mut self, rows: &[SourceRow]) -> Applied {
        let rows = encode_rows(rows)?;
        if rows.last().is_some_and(|row| row.at.main.0 > self.root.compacted) {
            return Err(EtcdError::HistoryDiffers.into());
        }
        for row in rows {
            let (name, summary) = (row.name(), RowSummary::of(&row.value)?);
            // Order: the digest covers the rows of quotas, keys and leases in this order.
            self.charge_row(&summary, row.is_put)?;
            self.pending.extend(row.is_put.then(|| (row.at, row.value.clone())));
            self.write_with_summary(&name, row.value.clone());
            self.add_to_index(&name, &summary)?;
        }
        Ok(Response::Replaced)
    }

    fn index_row(&mut self, name: &[u8], row: &RowSummary<'_>) -> Result<(), StorageError> {
        self.charge_row(row, !read_name(name)?.1)?;
        self.add_to_index(name, row)
    }

    fn charge_row(&mut self, row: &RowSummary<'_>, is_put: bool) -> Result<(), StorageError> {
        if self.root.controls.quotas.is_empty() {
            return Ok(());
        }
        let bytes = if is_put { row.content_bytes() as usize } else { 0 };
        self.charge_quotas(row.kv.key, bytes).map_err(|failure| match failure {
            CommandFailure::Storage(error) => error,
            CommandFailure::Outcome(error) => StorageError::Damaged(error.to_string()),
        })
    }

    fn add_to_index(&mut self, name: &[u8], row: &RowSummary<'_>) -> Result<(), StorageError> {
        let ((at, is_tombstone), kv) = (read_name(name)?, row.kv);
        let state =
            KeyState { created: Revision(kv.create_revision), modified: at, version: kv.version };
        self.root.index.restore(kv.key, HistoryRow { at, state: (!is_tombstone).then_some(state) });
        self.root.history_bytes += row_bytes(name, row.length);
        let lease = self.ensure_lease(kv.lease);
        self.root.leases.attach(kv.key, lease);
        Ok(())
    }

    fn delete_history_after(&mut self, revision: i64) {
        let from = name_after(revision);
        self.batch.delete_range(Space::Meta, summary_name(&from), SUMMARIES_END);
        self.batch.delete_range(Space::KeyValues, from, vec![u8::MAX]);
    }
}

impl EncodedRow {
    fn name(&self) -> Vec<u8> {
        if self.is_put { put_name(self.at).to_vec() } else { tombstone_name(self.at).to_vec() }
    }
}

/// Rejects rows that are malformed or out of order.
fn encode_rows(rows: &[SourceRow]) -> Result<Vec<EncodedRow>, EtcdError> {
    let rows = rows.iter().map(|row| {
        let (kv, is_put) = unpack(row.event.as_ref()?)?;
        let stored = match is_put && !kv.key.is_empty() {
            true => KeyValueView::from(kv),
            false => KeyValueView { key: &kv.key, ..KeyValueView::default() },
        };
        (kv.mod_revision > 0 && row.sub_revision <= RowRevision::SUB_MAX).then(|| EncodedRow {
            at: RowRevision::new(kv.mod_revision, row.sub_revision),
            is_put,
            value: stored.encode().0,
        })
    });
    let rows = rows.collect::<Option<Vec<_>>>();
    rows.filter(|rows| rows.is_sorted_by(|a, b| a.at < b.at)).ok_or(EtcdError::HistoryDiffers)
}

/// Returns the smallest row name after a revision.
fn name_after(revision: i64) -> Vec<u8> {
    first_name(revision.saturating_add(1)).to_vec()
}
