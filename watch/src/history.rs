//! The hub's interface to the store: revisions, past events and past values.
//!
//! Invariant: every revision passed to [`crate::Hub::publish`] is already visible here. Reads are
//! small, because [`crate::Limits`] bounds the revisions and bytes of each read.

use bytes::Bytes;
use store::{EventLimits, ReadError, Reader, Revision, RevisionEvents};

/// Read access to past revisions, for watchers that are behind and for previous values.
pub trait History: Send + Sync {
    /// Returns the current revision.
    fn revision(&self) -> Revision;

    /// Returns the compacted revision. Events below it are gone, but [`History::events`] must
    /// accept this revision itself; otherwise a watcher there would be neither served nor canceled.
    fn compacted_revision(&self) -> Revision;

    /// Returns the events of revisions `from..=to` up to the limits, but at least one revision if
    /// any exists.
    ///
    /// *Shape*: complete revisions in ascending order. The caller continues after the last one.
    ///
    /// *Errors*: [`ReadError::Compacted`] if `from` is below the compacted revision, and storage
    /// errors.
    fn events(
        &self,
        from: Revision,
        to: Revision,
        limits: EventLimits,
    ) -> Result<Vec<RevisionEvents>, ReadError>;

    /// Returns the encoded `KeyValue` of a key at a revision, or `None` if the key did not exist
    /// then.
    ///
    /// *Errors*: [`ReadError::Compacted`] if the revision is compacted, and storage errors.
    fn value_at(&self, key: &[u8], revision: Revision) -> Result<Option<Bytes>, ReadError>;
}

impl History for Reader {
    fn revision(&self) -> Revision {
        Reader::revision(self)
    }

    fn compacted_revision(&self) -> Revision {
        self.oldest_event_revision()
    }

    fn events(
        &self,
        from: Revision,
        to: Revision,
        limits: EventLimits,
    ) -> Result<Vec<RevisionEvents>, ReadError> {
        Reader::events(self, from, to, limits)
    }

    fn value_at(&self, key: &[u8], revision: Revision) -> Result<Option<Bytes>, ReadError> {
        Reader::value_at(self, key, revision)
    }
}
