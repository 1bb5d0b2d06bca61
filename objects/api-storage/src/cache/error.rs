//! The errors of the watch cache, with Kubernetes' messages.
//!
//! Must not know: the wire format of a `Status`. Each variant documents the status that it maps to.

use std::fmt;

use super::ObjectError;
use super::object::ReadFault;
use crate::storage::{Revision, StorageError};

/// The reason why a read or a watch failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CacheError {
    /// 400 `BadRequest` with this message.
    BadRequest(String),
    /// The `resourceVersion` of a get or a watch is not a number. kube-apiserver returns 500 for a
    /// get and 422 for a watch.
    InvalidResourceVersion {
        /// The value that the client sent.
        text: String,
    },
    /// 410 `Expired`: the requested revision is no longer available.
    Expired {
        /// The error message.
        message: String,
        /// A token for `metadata.continue` that resumes the list at the latest revision.
        continue_token: Option<String>,
    },
    /// 504 `Timeout` with the cause `ResourceVersionTooLarge`.
    TooLargeResourceVersion {
        /// The requested revision.
        requested: Revision,
        /// The latest revision that the cache knows.
        current: Revision,
        /// The value for `details.retryAfterSeconds`.
        retry_after_seconds: u32,
    },
    /// 500 `InternalError` without the usual message prefix: the request's deadline has passed.
    Deadline,
    /// 429 `TooManyRequests`: the cache is still being filled.
    NotReady,
    /// 429 `TooManyRequests`: a list or watch may include an object that this server cannot read.
    /// The message does not name the object, because the user may have no right to know it.
    Incomplete,
    /// 500: a stored value cannot be decoded.
    Corrupt {
        /// A message that names the key and the cause.
        message: String,
    },
    /// The store failed.
    Storage(StorageError),
}

impl CacheError {
    /// Returns the error for a list whose revision has been compacted.
    pub(crate) fn list_expired() -> Self {
        Self::expired("The resourceVersion for the provided list is too old.")
    }

    /// Returns the error for a watch whose start revision is older than the retained history.
    pub(crate) fn watch_expired(requested: Revision, oldest: Revision) -> Self {
        Self::expired(format!("too old resource version: {requested} ({oldest})"))
    }

    /// Returns the error for a paginated list whose revision has been compacted. `token` lets the
    /// client continue with an inconsistent list.
    pub(crate) fn continue_expired(token: String) -> Self {
        CacheError::Expired {
            message: "The provided continue parameter is too old to display a consistent list \
                      result. You can start a new list without the continue parameter, or use the \
                      continue token in this response to retrieve the remainder of the results. \
                      Continuing with the provided token results in an inconsistent list - objects \
                      that were created, modified, or deleted between the time the first chunk was \
                      returned and now may show up in the list."
                .to_owned(),
            continue_token: Some(token),
        }
    }

    fn expired(message: impl Into<String>) -> Self {
        CacheError::Expired { message: message.into(), continue_token: None }
    }
}

impl From<StorageError> for CacheError {
    fn from(error: StorageError) -> Self {
        CacheError::Storage(error)
    }
}

/// Compat: the message starts with the same text as kube-apiserver's.
impl From<ObjectError> for CacheError {
    fn from(ObjectError { key, revision, reason, fault }: ObjectError) -> Self {
        if fault == ReadFault::Decryption {
            return CacheError::Storage(StorageError::Unreadable(vec![(key, reason)]));
        }
        let message = format!(
            "StorageError: corrupt object, Code: 7, Key: {key}, ResourceVersion: 0, \
             AdditionalErrorMsg: object not decodable revision={revision}: {reason}; it can be \
             deleted, but not read or updated"
        );
        CacheError::Corrupt { message }
    }
}

impl fmt::Display for CacheError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CacheError::BadRequest(message)
            | CacheError::Expired { message, .. }
            | CacheError::Corrupt { message } => f.write_str(message),
            CacheError::InvalidResourceVersion { text } => {
                f.write_str(&super::query::invalid_resource_version(text))
            }
            CacheError::TooLargeResourceVersion { requested, current, .. } => {
                write!(f, "Too large resource version: {requested}, current: {current}")
            }
            CacheError::Deadline => f.write_str("context deadline exceeded"),
            CacheError::NotReady => f.write_str("storage is (re)initializing"),
            CacheError::Incomplete => f.write_str(
                "this server cannot read one of the stored objects; its log names the object",
            ),
            CacheError::Storage(error) => fmt::Display::fmt(error, f),
        }
    }
}

impl std::error::Error for CacheError {}
