//! The state that a read sees: a root, plus the rows of the current batch that are not in the
//! engine yet.
//!
//! Invariant: every row in the index can be found unless the root is too old (`Missing`). A reader
//! then retries on a newer root, with pinned rows. The writer always has the newest root, so for
//! the writer a missing row stops the member.

use bytes::Bytes;

use crate::engine::{EngineSnapshot, Space};
use crate::error::StorageError;
use crate::fetch;
use crate::format::layout::put_name;
use crate::format::summary::{RowSummary, summary_name};
use crate::index::{At, KeyState};
use crate::root::Root;
use crate::types::{Revision, RowRevision};

/// An error from reading a view.
#[derive(Debug)]
pub(crate) enum ViewError {
    /// The requested revision is below the compacted revision.
    Compacted,
    /// The requested revision is above the current revision.
    FutureRevision,
    /// A row was compacted away since the root was published.
    Missing(RowRevision),
    /// The engine failed.
    Storage(StorageError),
}

impl From<StorageError> for ViewError {
    fn from(error: StorageError) -> Self {
        Self::Storage(error)
    }
}

/// The rows that a batch has put so far, sorted by row revision. They overlay the engine's rows.
pub(crate) type PendingRows = Vec<(RowRevision, Bytes)>;

/// A root together with any pending writes, against which reads are evaluated.
#[derive(Clone, Copy)]
pub(crate) struct View<'a> {
    pub(crate) root: &'a Root,
    pub(crate) pending: &'a [(RowRevision, Bytes)],
    /// The newest visible revision: the root's revision, or the next revision inside a transaction
    /// that has written.
    pub(crate) revision: i64,
    /// A snapshot that still has the rows which a later compaction has removed from the engine.
    pub(crate) pinned: Option<&'a dyn EngineSnapshot>,
}

impl<'a> View<'a> {
    /// Creates a view for a reader.
    pub(crate) fn new(root: &'a Root) -> Self {
        Self { root, pending: &[], revision: root.revision, pinned: None }
    }

    /// Resolves the revision of a request, where 0 and below mean the latest. *Errors*: the
    /// revision is compacted or in the future.
    pub(crate) fn resolve_revision(&self, requested: i64) -> Result<(i64, At), ViewError> {
        if requested > self.revision {
            return Err(ViewError::FutureRevision);
        }
        let revision = if requested <= 0 { self.revision } else { requested };
        if revision < self.root.compacted {
            return Err(ViewError::Compacted);
        }
        let latest = revision == self.revision;
        Ok((revision, if latest { At::Latest } else { At::Revision(Revision(revision)) }))
    }

    /// Returns the encoded `KeyValue` of a put.
    pub(crate) fn row(&self, at: RowRevision) -> Result<Bytes, ViewError> {
        if let Some(row) = self.pending_row(at) {
            return Ok(row);
        }
        if let Some(row) = self.root.recent_rows.get(at) {
            return Ok(row);
        }
        let row = self.root.engine.get(Space::KeyValues, &put_name(at))?;
        let row = row.map_or_else(|| self.removed_row(at), Ok)?;
        self.root.recent_rows.insert(at, &row);
        Ok(row)
    }

    /// Returns the encoded `KeyValue` of each put, in the requested order.
    pub(crate) fn rows(&self, wanted: &[RowRevision]) -> Result<Vec<Bytes>, ViewError> {
        if let [one] = wanted {
            return Ok(vec![self.row(*one)?]);
        }
        if !self.pending.is_empty() {
            return wanted.iter().map(|at| self.row(*at)).collect();
        }
        let found = fetch::rows(&*self.root.engine, wanted)?;
        let found = found.into_iter().zip(wanted);
        found.map(|(row, at)| row.map_or_else(|| self.removed_row(*at), Ok)).collect()
    }

    /// Returns a row that the engine no longer has.
    fn removed_row(&self, at: RowRevision) -> Result<Bytes, ViewError> {
        let Some(pinned) = self.pinned else { return Err(ViewError::Missing(at)) };
        pinned.get(Space::KeyValues, &put_name(at))?.ok_or(ViewError::Missing(at))
    }

    /// Returns the length of the key and the value of a put, if possible without reading the value.
    pub(crate) fn content_bytes(&self, at: RowRevision) -> Result<u64, ViewError> {
        if self.root.is_summarized
            && let Some(summary) =
                self.root.engine.get(Space::Meta, &summary_name(&put_name(at)))?
        {
            return Ok(RowSummary::decode(&summary)?.content_bytes());
        }
        Ok(RowSummary::of(&self.row(at)?)?.content_bytes())
    }

    fn pending_row(&self, at: RowRevision) -> Option<Bytes> {
        let place = self.pending.binary_search_by_key(&at, |(at, _)| *at).ok()?;
        Some(self.pending[place].1.clone())
    }

    /// Returns the latest state of a key.
    pub(crate) fn state(&self, key: &[u8]) -> Option<KeyState> {
        self.root.index.get(key, At::Latest)
    }

    /// Returns the latest encoded `KeyValue` of a key.
    pub(crate) fn current(&self, key: &[u8]) -> Result<Option<Bytes>, ViewError> {
        self.state(key).map(|state| self.row(state.modified)).transpose()
    }
}
