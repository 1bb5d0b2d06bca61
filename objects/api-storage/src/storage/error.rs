//! Storage errors, grouped by how the caller can react.
//!
//! Must not know: Kubernetes' status reasons.

use super::Revision;

/// Whether a failed write may nevertheless have been applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteCertainty {
    /// Nothing was written: trying again is safe.
    NotApplied,
    /// The write may have been applied, or may be applied later. No read can rule that out.
    Unknown,
}

/// An error of the storage.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StorageError {
    /// No endpoint responded in time. A read has been tried on all endpoints by then.
    #[error("the store is not available: {reason}")]
    Unavailable {
        /// The error message of the store or the connection.
        reason: String,
        /// Whether a write may have been applied; [`WriteCertainty::NotApplied`] for reads.
        outcome: WriteCertainty,
    },
    /// The requested revision has been compacted.
    #[error("the revision has been compacted (up to {compacted})")]
    Compacted {
        /// The revision up to which history is compacted; [`Revision::NONE`] if the store did not
        /// report it.
        compacted: Revision,
    },
    /// The requested revision does not exist yet.
    #[error("the revision is in the future")]
    FutureRevision,
    /// The value exceeds the store's size limit.
    #[error("the store rejected the size: {reason}")]
    TooLarge {
        /// The store's error message.
        reason: String,
    },
    /// The store has reached its space quota and rejects writes until it is compacted. etcd also
    /// returns this error for the write that crosses the quota, which it does apply.
    #[error("the store has no space left")]
    NoSpace,
    /// The lease of a write has expired or was revoked; nothing was written.
    #[error("the store does not have the lease of the write")]
    LeaseNotFound,
    /// The store is temporarily rejecting requests because of load; nothing was written.
    #[error("the store is overloaded: {reason}")]
    Overloaded {
        /// The store's error message.
        reason: String,
    },
    /// No known key decrypts some stored values. Holds the storage key and the reason for each
    /// value.
    #[error("stored values cannot be decrypted: {0:?}")]
    Unreadable(Vec<(String, String)>),
    /// A value must be encrypted, but no encryption key is available; nothing was written.
    #[error("{reason}")]
    NoKey {
        /// The reason why no encryption key is available.
        reason: String,
    },
    /// A value could not be converted to another version; nothing was written.
    #[error("{0}")]
    Conversion(String),
    /// The store rejected the request permanently: a permission is missing, or Engram has a bug.
    #[error("the store rejected the request: {reason}")]
    Rejected {
        /// The store's error message.
        reason: String,
    },
}

impl StorageError {
    /// The maximum number of undecryptable values that one error lists.
    pub const UNREADABLE_MAX: usize = 100;

    /// Creates the error for a failed read, or for a write that was certainly not applied.
    pub(crate) fn unavailable(reason: impl Into<String>) -> Self {
        StorageError::Unavailable { reason: reason.into(), outcome: WriteCertainty::NotApplied }
    }

    /// Returns whether the request can be retried without first checking its outcome.
    #[must_use]
    pub fn may_retry(&self) -> bool {
        matches!(
            self,
            StorageError::Unavailable { outcome: WriteCertainty::NotApplied, .. }
                | StorageError::Overloaded { .. }
        )
    }
}
