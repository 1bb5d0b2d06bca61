//! The errors of a reconciliation, and helpers that classify API errors.
//!
//! Invariant: every error is logged and retried with backoff. Only the log level differs, because a
//! conflict is routine and a rejection is not.

use std::time::Duration;

use crate::key::ObjectKey;

/// The result of a reconciliation. `Some(delay)` requests another reconciliation after the delay,
/// and `None` waits for the next event.
pub type ReconcileResult = Result<Option<Duration>, Error>;

/// An error that prevented a controller from reconciling an object.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The API server rejected the request or was unreachable.
    #[error("{0}")]
    Api(#[from] kube::Error),
    /// The cache is known to be stale. The key is retried.
    #[error("the cache is behind: {0}")]
    Behind(String),
    /// The object cannot be reconciled until it is changed.
    #[error("{0}")]
    Object(String),
    /// An object that the decision depends on exists, but could not be parsed.
    #[error("{0} cannot be read")]
    Unreadable(ObjectKey),
    /// The reconciler has a bug, which was logged.
    #[error("the reconciler panicked")]
    Panicked,
    /// Some of several requests failed. Only the first failure's message is kept.
    #[error("{failed} of {tried} calls failed, the first with: {first}")]
    Partly {
        /// The number of requests that failed.
        failed: usize,
        /// The number of requests that were attempted.
        tried: usize,
        /// The message of the first failure.
        first: String,
    },
}

impl Error {
    /// Returns the text for an event or a condition. For a rejected request, this is only the API
    /// server's message.
    pub fn message(&self) -> String {
        match self {
            Self::Api(error) => message_of(error),
            Self::Partly { first, .. } => first.clone(),
            other => other.to_string(),
        }
    }

    /// Returns whether the error is a write conflict or a stale cache. Both are expected under
    /// concurrency and are fixed by a retry.
    pub fn is_conflict(&self) -> bool {
        matches!(self, Self::Api(e) if is_conflict(e)) || matches!(self, Self::Behind(_))
    }
}

/// Returns the HTTP status code of an API error, if the API server responded.
pub fn status_of(error: &kube::Error) -> Option<u16> {
    match error {
        kube::Error::Api(status) => Some(status.code),
        _ => None,
    }
}

/// Returns the machine-readable reason of an API error, such as `NotFound` or `Conflict`, or an
/// empty string if there is none.
pub fn reason_of(error: &kube::Error) -> &str {
    match error {
        kube::Error::Api(status) => &status.reason,
        _ => "",
    }
}

/// Returns the API server's message if it responded, and otherwise the transport's error message.
pub fn message_of(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) => status.message.clone(),
        other => other.to_string(),
    }
}

/// Returns whether an error proves that a write has no effect. Proxies report a timeout as 408 or
/// 499.
pub fn is_rejected(error: &kube::Error) -> bool {
    matches!(status_of(error), Some(400..=407 | 409..=498))
}

/// Returns whether the error means that the object does not exist.
pub fn is_not_found(error: &kube::Error) -> bool {
    status_of(error) == Some(404)
}

/// Returns whether the error means that the object was modified concurrently.
pub fn is_conflict(error: &kube::Error) -> bool {
    status_of(error) == Some(409) && reason_of(error) == "Conflict"
}

/// Returns whether the error means that an object with this name already exists.
pub fn is_already_exists(error: &kube::Error) -> bool {
    status_of(error) == Some(409) && reason_of(error) == "AlreadyExists"
}

/// Returns whether a create was rejected because its namespace is terminating. Retrying cannot
/// help.
pub fn is_namespace_terminating(error: &kube::Error) -> bool {
    match error {
        kube::Error::Api(status) => status
            .details
            .as_ref()
            .is_some_and(|d| d.causes.iter().any(|c| c.reason == "NamespaceTerminating")),
        _ => false,
    }
}

/// Converts a NotFound error into `Ok(None)`, for requests where a missing object is acceptable.
///
/// *Errors*: returns every other error unchanged.
pub fn ignore_not_found<T>(result: Result<T, kube::Error>) -> Result<Option<T>, kube::Error> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(e) if is_not_found(&e) => Ok(None),
        Err(e) => Err(e),
    }
}
