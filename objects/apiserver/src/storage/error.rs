//! Storage errors, grouped by how the caller can react.
//!
//! Must not know: Kubernetes' status reasons.

use super::Revision;

/// Whether a write that failed may have happened all the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteCertainty {
    /// Nothing was written: trying again is safe.
    NotApplied,
    /// The outcome is unknown: the caller has to look before it tries again.
    Unknown,
}

/// An error of the storage.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StorageError {
    /// No endpoint answered in time. Reads have been tried on all endpoints by then.
    #[error("the store is not available: {reason}")]
    Unavailable {
        /// What the store or the connection said.
        reason: String,
        /// What is known of a write; [`WriteCertainty::NotApplied`] for reads.
        outcome: WriteCertainty,
    },
    /// The revision that was asked for has been compacted away.
    #[error("the revision has been compacted (up to {compacted})")]
    Compacted {
        /// How far the history is gone; [`Revision::NONE`] if the store did not say.
        compacted: Revision,
    },
    /// The revision that was asked for does not exist yet.
    #[error("the revision is in the future")]
    FutureRevision,
    /// The value is larger than the store takes.
    #[error("the store refuses the size: {reason}")]
    TooLarge {
        /// The store's words.
        reason: String,
    },
    /// The store is at its space quota and takes no writes until it is compacted.
    #[error("the store has no space left")]
    NoSpace,
    /// The store takes no more requests for the moment; nothing was written.
    #[error("the store is overloaded: {reason}")]
    Overloaded {
        /// The store's words.
        reason: String,
    },
    /// Stored values are sealed, and no key that is known opens them: where each is, and why not.
    #[error("stored values cannot be decrypted: {0:?}")]
    Unreadable(Vec<(String, String)>),
    /// A value must be sealed, and there is no key for it; nothing was written.
    #[error("{reason}")]
    NoKey {
        /// Why not.
        reason: String,
    },
    /// A value could not be converted to another version; nothing was written.
    #[error("{0}")]
    Conversion(String),
    /// A permanent refusal: no permission, or a bug of ours.
    #[error("the store refuses the request: {reason}")]
    Refused {
        /// The store's words.
        reason: String,
    },
}

impl StorageError {
    /// How many unreadable values one error names.
    pub(crate) const UNREADABLE_MAX: usize = 100;

    /// A failure of a read, or of a write that was certainly not made.
    pub(crate) fn unavailable(reason: impl Into<String>) -> Self {
        StorageError::Unavailable { reason: reason.into(), outcome: WriteCertainty::NotApplied }
    }

    /// Whether the same request may be sent again without looking first.
    #[must_use]
    pub fn may_retry(&self) -> bool {
        matches!(
            self,
            StorageError::Unavailable { outcome: WriteCertainty::NotApplied, .. }
                | StorageError::Overloaded { .. }
        )
    }
}
