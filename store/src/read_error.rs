//! The errors that a read can return.

use proto::status::EtcdError;
use thiserror::Error;

use crate::error::StorageError;
use crate::types::Revision;

/// The reason why a read was rejected or failed.
#[derive(Debug, Error)]
pub enum ReadError {
    /// The requested revision has been compacted. A retry at or above `compact_revision` may
    /// succeed.
    #[error("revision is below the compacted revision {compact_revision}")]
    Compacted {
        /// The compacted revision.
        compact_revision: Revision,
    },
    /// The requested revision does not exist yet.
    #[error("revision is above the current revision {current}")]
    FutureRevision {
        /// The current revision.
        current: Revision,
    },
    /// A transaction with writes was passed to a reader. Callers must check
    /// [`crate::validate::is_read_only`] first.
    #[error("the transaction writes")]
    Writes,
    /// This member's storage failed. [`crate::Reader::damage`] reports lasting damage.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl ReadError {
    /// Returns the etcd error to send to the client, or `None` if this is an internal error of the
    /// member.
    pub fn to_etcd_error(&self) -> Option<EtcdError> {
        match self {
            Self::Compacted { .. } => Some(EtcdError::Compacted),
            Self::FutureRevision { .. } => Some(EtcdError::FutureRevision),
            Self::Writes | Self::Storage(_) => None,
        }
    }
}
