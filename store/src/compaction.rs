//! The physical compaction: drops superseded changes from the key index, and then removes their
//! rows.
//!
//! Order: rows are removed in the order of their revisions. Each flush then has deletions for only
//! a few of the engine's files, and a crash leaves each key with the newest part of its history.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use crate::engine::{Space, WriteBatch};
use crate::error::StorageError;
use crate::format::layout::{put_name, tombstone_name};
use crate::format::summary::{RowSummary, summary_name};
use crate::index::{Compaction, DroppedRow};
use crate::root::Root;
use crate::sizes::row_bytes;
use crate::types::Revision;

/// The approximate number of rows that can be hashed, or dropped from the index, in the time it
/// takes to remove one row.
pub(crate) const ROWS_VISITED_PER_ROW_REMOVED: usize = 8;

/// The progress of the physical compaction. After a restart it starts over, and finds nothing to
/// remove in the part that was already done.
#[derive(Default)]
pub(crate) struct PhysicalCompaction {
    index: Option<Compaction>,
    /// The rows that the index no longer has, and the engine still has.
    dropped: BinaryHeap<Reverse<DroppedRow>>,
}

impl PhysicalCompaction {
    /// Returns the revision up to which this pass removes rows, which is the revision that was
    /// compacted at the first call. Later compactions wait for the next pass.
    pub(crate) fn target(&mut self, root: &Root) -> Revision {
        self.index.get_or_insert_with(|| Compaction::new(Revision(root.compacted))).at()
    }

    /// Continues towards the [target](Self::target). Adds the removal of at most `rows_max` rows to
    /// the batch, and returns their number.
    pub(crate) fn step(
        &mut self,
        root: &mut Root,
        batch: &mut WriteBatch,
        rows_max: usize,
    ) -> Result<usize, StorageError> {
        let index = self.index.as_mut().expect("the caller has hashed up to the target");
        if !index.is_done() {
            let budget = rows_max.saturating_mul(ROWS_VISITED_PER_ROW_REMOVED);
            self.dropped.extend(root.index.compact(index, budget).into_iter().map(Reverse));
        }
        if !index.is_done() {
            return Ok(0);
        }
        let oldest = std::iter::from_fn(|| self.dropped.pop()).take(rows_max);
        let names: Vec<Vec<u8>> = oldest.map(|Reverse(row)| name_of(row)).collect();
        let summary_names: Vec<Vec<u8>> = names.iter().map(|name| summary_name(name)).collect();
        let wanted: Vec<&[u8]> = summary_names.iter().map(Vec::as_slice).collect();
        let summaries = root.engine.multi_get(Space::Meta, &wanted)?;
        let rows = names.len();
        for ((name, summary_name), summary) in names.into_iter().zip(summary_names).zip(summaries) {
            if let Some(summary) = summary {
                let freed_bytes = row_bytes(&name, RowSummary::decode(&summary)?.length);
                root.history_bytes = root.history_bytes.saturating_sub(freed_bytes);
            }
            batch.delete(Space::KeyValues, name);
            batch.delete(Space::Meta, summary_name);
        }
        Ok(rows)
    }

    /// Returns the revision whose superseded rows have all been removed, once there is one.
    pub(crate) fn finished(&self) -> Option<Revision> {
        let index = self.index.as_ref().filter(|index| index.is_done())?;
        self.dropped.is_empty().then(|| index.at())
    }
}

fn name_of(row: DroppedRow) -> Vec<u8> {
    if row.tombstone { tombstone_name(row.at).to_vec() } else { put_name(row.at).to_vec() }
}
