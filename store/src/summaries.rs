//! Keeps a summary beside each history row, so that a restart and a compaction read no values
//! (docs/adr/0027-history-summaries.md).
//!
//! Invariants: a row and its summary are written in one batch, and removed in one batch. Summaries
//! are read only while `Root::is_summarized` is set. They are local, and not part of the digest.

use std::ops::ControlFlow;

use crate::engine::{Direction, Engine, Space, WriteBatch};
use crate::error::StorageError;
use crate::format::codec;
use crate::format::layout::first_name;
use crate::format::records::{SUMMARIES_NAME, SummariesRecord};
use crate::format::summary::{RowSummary, SUMMARIES_END, SUMMARY_PREFIX, summary_name};
use crate::root::Root;

/// The total length of the rows after which a step of a rebuild ends. *Units*: bytes.
const REBUILD_STEP_BYTES: usize = 1 << 20;

/// The rows from which a scan of the history gets its summaries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HistorySource {
    /// The history rows themselves, with their values.
    Rows,
    /// The stored summaries.
    Summaries,
}

/// A callback that receives the name and the summary of a history row.
type VisitSummary<'a> =
    &'a mut dyn FnMut(&[u8], RowSummary<'_>) -> Result<ControlFlow<()>, StorageError>;

impl HistorySource {
    /// Visits the changes with `from <= name < to` in order, until the visitor breaks or fails.
    pub(crate) fn scan(
        self,
        engine: &dyn Engine,
        from: &[u8],
        to: Option<&[u8]>,
        visit: VisitSummary<'_>,
    ) -> Result<(), StorageError> {
        let mut failure = None;
        let visit = &mut |name: &[u8], row: &[u8]| {
            let (name, summary) = match self {
                Self::Rows => (name, RowSummary::of(row)),
                Self::Summaries => (name.get(1..).unwrap_or_default(), RowSummary::decode(row)),
            };
            summary.and_then(|summary| visit(name, summary)).unwrap_or_else(|error| {
                failure = Some(error);
                ControlFlow::Break(())
            })
        };
        if self == Self::Rows {
            engine.scan(Space::KeyValues, from, to, Direction::Ascending, visit)?;
        } else {
            // An engine reads ahead in a scan that has no lower bound.
            let from = if from.is_empty() { Vec::new() } else { summary_name(from) };
            let to = to.map_or_else(|| SUMMARIES_END.to_vec(), summary_name);
            engine.scan(Space::Meta, &from, Some(&to), Direction::Ascending, visit)?;
        }
        failure.map_or(Ok(()), Err)
    }

    /// Returns a checksum of the whole history, which is equal for both sources if they agree.
    pub(crate) fn checksum(self, engine: &dyn Engine) -> Result<u32, StorageError> {
        let mut crc = 0;
        self.scan(engine, &[], None, &mut |name, summary| {
            crc = crc32c::crc32c_append(crc32c::crc32c_append(crc, name), &summary.encode());
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(crc)
    }
}

impl Root {
    pub(crate) fn summaries_record(&self) -> SummariesRecord {
        SummariesRecord { index: self.applied.unwrap_or_default().index, finished: self.finished }
    }

    /// Writes the batch that leads to this root, and records that the summaries match it.
    pub(crate) fn write(&self, mut batch: WriteBatch) -> Result<(), StorageError> {
        if self.is_summarized {
            batch.put(Space::Meta, SUMMARIES_NAME, codec::encode(&self.summaries_record()));
        }
        self.engine.write(batch)
    }
}

/// Summarizes, in bounded steps, a history that an import or an earlier release wrote.
pub(crate) struct SummaryRebuild {
    /// The name of the next row to summarize.
    next: Vec<u8>,
    /// The first revision after the start of the rebuild. New rows get their summaries at once.
    end: i64,
}

impl SummaryRebuild {
    /// Discards the outdated summaries.
    pub(crate) fn start(root: &Root) -> Result<Self, StorageError> {
        let mut batch = WriteBatch::new();
        batch.delete(Space::Meta, SUMMARIES_NAME);
        batch.delete_range(Space::Meta, SUMMARY_PREFIX, SUMMARIES_END);
        root.engine.write(batch)?;
        let last = if root.controls.follow.has_staged_rows { i64::MAX } else { root.revision };
        Ok(Self { next: Vec::new(), end: last.saturating_add(1) })
    }

    /// Summarizes some more rows, and returns whether all rows have a summary.
    pub(crate) fn step(&mut self, root: &Root) -> Result<bool, StorageError> {
        let (from, end) = (std::mem::take(&mut self.next), first_name(self.end));
        let (mut batch, mut bytes) = (WriteBatch::new(), 0);
        HistorySource::Rows.scan(&*root.engine, &from, Some(&end), &mut |name, summary| {
            if bytes >= REBUILD_STEP_BYTES {
                self.next = name.to_vec();
                return Ok(ControlFlow::Break(()));
            }
            bytes += name.len() + summary.length;
            batch.put(Space::Meta, summary_name(name), summary.encode());
            Ok(ControlFlow::Continue(()))
        })?;
        root.engine.write(batch)?;
        Ok(self.next.is_empty())
    }
}
