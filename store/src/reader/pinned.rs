//! Reads that no compaction can disturb: a root, together with a snapshot of its engine's rows.
//!
//! Invariant: the snapshot has every row that the root needs for a revision which it has not
//! compacted. A pin does not delay a compaction, but the engine keeps the removed rows on disk
//! until the pin is dropped.

use std::sync::Arc;

use proto::etcdserverpb::RangeRequest;
use proto::spliced;

use super::{Reader, to_read_error};
use crate::counters::OperationCounts;
use crate::engine::EngineSnapshot;
use crate::error::StorageError;
use crate::limits::READ_ATTEMPTS_MAX;
use crate::range;
use crate::read_error::ReadError;
use crate::root::Root;
use crate::view::{View, ViewError};

/// Keeps an engine open, so that a [`PinnedReader`] can borrow it.
pub struct PinSource {
    reader: Reader,
    /// The root of each attempt to pin the state. A pin borrows the engine of the last one.
    roots: [Option<Arc<Root>>; READ_ATTEMPTS_MAX],
}

/// Reads the state at one point in time, whatever is written or compacted later.
pub struct PinnedReader<'a> {
    reader: &'a Reader,
    pub(super) root: &'a Root,
    pub(super) rows: Box<dyn EngineSnapshot + 'a>,
}

impl Reader {
    /// Returns a source from which the state can be [pinned](PinSource::pin).
    pub fn pin_source(&self) -> PinSource {
        PinSource { reader: self.clone(), roots: Default::default() }
    }
}

impl PinSource {
    /// Pins the current state.
    ///
    /// *Errors*: `Engine` if a compaction was applied during each of many attempts, which take
    /// only microseconds.
    pub fn pin(&mut self) -> Result<PinnedReader<'_>, StorageError> {
        for slot in &mut self.roots {
            let root: &Root = slot.insert(self.reader.root());
            let rows = root.engine.snapshot();
            // Order: rows are removed only after a root with their compacted revision is published.
            if self.reader.compacted_revision().0 <= root.compacted {
                return Ok(PinnedReader { reader: &self.reader, root, rows });
            }
        }
        Err(StorageError::Engine("the history is compacted too often to be read".into()))
    }
}

impl PinnedReader<'_> {
    /// Does the same as [`Reader::range`], on the pinned state.
    pub fn range(&self, request: &RangeRequest) -> Result<spliced::RangeResponse, ReadError> {
        self.root.counters.add(OperationCounts::from_ranges(1));
        self.read(|view| range::range(view, request))
    }

    /// Runs a read against the pinned state.
    pub(super) fn read<T>(
        &self,
        read: impl FnOnce(&View<'_>) -> Result<T, ViewError>,
    ) -> Result<T, ReadError> {
        let result = read(&View { pinned: Some(&*self.rows), ..View::new(self.root) });
        if self.root.is_discarded() {
            return Err(ReadError::Compacted {
                compact_revision: self.reader.compacted_revision(),
            });
        }
        result.map_err(|error| to_read_error(self.root, error))
    }
}
