//! The single mapping from internal errors to etcd's errors.
//!
//! Invariants: clients identify an error by its message, so messages come only from
//! `proto::status`; an accepted command never fails with an error that claims it was not accepted.
//! Must not know: which request failed.

use follow::FollowError;
use proto::status::EtcdError;
use raft::{ProposeError, ReadIndexError, TransferError};
use store::{ApplyError, ReadError, StorageError};

/// The reason why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// An error from etcd's error table.
    #[error("{0}")]
    Etcd(EtcdError),
    /// An etcd error that is not in its error table: clients get it as UNKNOWN.
    #[error("{0}")]
    Unknown(&'static str),
    /// The call or one of its options is not implemented.
    #[error("{0}")]
    Unimplemented(&'static str),
    /// The cluster is not in the state that one of Engram's own calls needs.
    #[error("{0}")]
    Precondition(String),
    /// The cluster's source cannot be used. A write may have taken effect.
    #[error("{0}")]
    Source(String),
    /// The member's storage failed; the member stops.
    #[error("storage: {0}")]
    Storage(String),
}

impl From<EtcdError> for ServeError {
    fn from(error: EtcdError) -> Self {
        ServeError::Etcd(error)
    }
}

impl From<ApplyError> for ServeError {
    fn from(error: ApplyError) -> Self {
        ServeError::Etcd(error.0)
    }
}

impl From<ProposeError> for ServeError {
    fn from(error: ProposeError) -> Self {
        ServeError::Etcd(error.etcd_error())
    }
}

impl From<ReadIndexError> for ServeError {
    fn from(error: ReadIndexError) -> Self {
        ServeError::Etcd(error.etcd_error())
    }
}

impl From<TransferError> for ServeError {
    fn from(error: TransferError) -> Self {
        ServeError::Etcd(error.etcd_error())
    }
}

impl From<StorageError> for ServeError {
    fn from(error: StorageError) -> Self {
        ServeError::Storage(error.to_string())
    }
}

impl From<ReadError> for ServeError {
    fn from(error: ReadError) -> Self {
        match error.to_etcd_error() {
            Some(known) => ServeError::Etcd(known),
            None => ServeError::Storage(error.to_string()),
        }
    }
}

impl From<FollowError> for ServeError {
    fn from(error: FollowError) -> Self {
        match (error.etcd_error(), &error) {
            (Some(known), _) => ServeError::Etcd(known),
            (None, FollowError::Source(_)) => ServeError::Source(error.to_string()),
            (None, _) => ServeError::Precondition(error.to_string()),
        }
    }
}

impl From<ServeError> for FollowError {
    fn from(error: ServeError) -> Self {
        match error {
            ServeError::Etcd(known) => FollowError::Local(known),
            other => FollowError::Rejected(other.to_string()),
        }
    }
}
