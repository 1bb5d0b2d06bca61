//! The errors of this crate.

use std::error::Error as _;

use proto::status::EtcdError;
use tonic::{Code, Status};

/// The result of an operation that involves the source.
pub type Result<T = ()> = std::result::Result<T, FollowError>;

/// The reason why an operation that involves the source failed.
#[derive(Debug, thiserror::Error)]
pub enum FollowError {
    /// The other cluster has rejected a call, or has not responded.
    #[error("{}", describe(.0))]
    Source(#[from] Status),
    /// This cluster has rejected a call, or has not responded.
    #[error("{0}")]
    Local(EtcdError),
    /// A condition of the operation does not hold.
    #[error("{0}")]
    Rejected(String),
    /// A snapshot of the source is incomplete or damaged, or does not fit.
    #[error("cannot use the snapshot of the source: {0}")]
    UnusableSnapshot(String),
    /// The two clusters have different histories. Trying again does not help.
    #[error("{0}")]
    Diverged(String),
}

/// The error with which a link rejects a call after its connection has ended. It opens no other
/// connection, because another cluster may have the address by then.
#[derive(Debug, thiserror::Error)]
#[error("the connection was closed")]
pub struct ConnectionClosed;

impl FollowError {
    /// Returns the error as a client would get it from etcd, unless it is about the link itself.
    pub fn etcd_error(&self) -> Option<EtcdError> {
        match self {
            Self::Source(status) if !lacks_rights(status) => {
                EtcdError::from_message(status.message())
            }
            Self::Local(error) => Some(*error),
            _ => None,
        }
    }

    pub(crate) fn is(&self, error: EtcdError) -> bool {
        self.etcd_error() == Some(error)
    }

    /// Returns whether a call had no effect, and may succeed on a new link.
    pub(crate) fn needs_new_link(&self) -> bool {
        matches!(self, Self::Source(status) if lacks_rights(status)
            || status.source().is_some_and(|cause| cause.is::<ConnectionClosed>()))
    }

    /// Returns whether etcd or its gRPC server has rejected a request for its size.
    pub(crate) fn is_too_large(&self) -> bool {
        match (self.etcd_error(), self) {
            (None, Self::Source(status)) => status.code() == Code::ResourceExhausted,
            (error, _) => error == Some(EtcdError::RequestTooLarge),
        }
    }
}

impl From<EtcdError> for FollowError {
    fn from(error: EtcdError) -> Self {
        Self::Local(error)
    }
}

impl From<store::ReadError> for FollowError {
    fn from(error: store::ReadError) -> Self {
        error.to_etcd_error().map_or_else(|| Self::Rejected(error.to_string()), Self::Local)
    }
}

pub(crate) fn reject<T>(reason: impl Into<String>) -> Result<T> {
    Err(FollowError::Rejected(reason.into()))
}

/// Treats one error as a success without a value.
pub(crate) fn tolerate<T>(expected: EtcdError, result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.is(expected) => Ok(None),
        result => result.map(Some),
    }
}

/// Compat: older releases of etcd give some of these errors another prefix and no status code.
pub(crate) fn lacks_rights(status: &Status) -> bool {
    [
        "permission denied",
        "user name is empty",
        "invalid auth token",
        "authentication failed",
        "auth store is old",
    ]
    .iter()
    .any(|text| status.message().contains(text))
}

fn describe(status: &Status) -> String {
    let message = status.message();
    match lacks_rights(status) {
        true => format!(
            "the source needs an account with the root role, from --follow-cert or from \
             --follow-user and --follow-password-file: {message}"
        ),
        false => format!("a call to the source failed: {message}"),
    }
}
