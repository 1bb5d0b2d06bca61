//! API errors: the v1 `Status` with Kubernetes' reasons, codes and messages.
//!
//! Every API error has this one type. The constructors in `make` keep all messages in one place,
//! and this module writes them as JSON. `field` collects validation errors. Must not know:
//! resources, storage, HTTP beyond the status code.

mod faults;
mod field;
mod make;
mod quote;
mod write;

#[cfg(test)]
mod tests;

pub use field::{BadValue, FieldError, FieldErrorKind, FieldErrors, FieldPath, aggregated};
pub use make::qualified;
pub use quote::json_html;
pub use quote::quoted;
pub use write::success;

/// A document names a kind and version that its reader does not know.
///
/// Compat: kube-apiserver names its table of kinds after the line of Go that creates the table.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "no kind {} is registered for version {} in scheme \"pkg/runtime/scheme.go:111\"",
    quoted(.kind),
    quoted(.api_version)
)]
pub struct UnregisteredKind {
    kind: String,
    api_version: String,
}

impl UnregisteredKind {
    /// Creates the error from the `kind` and `apiVersion` of the document.
    #[must_use]
    pub fn new(kind: &str, api_version: &str) -> Self {
        Self { kind: kind.to_owned(), api_version: api_version.to_owned() }
    }
}

/// The machine-readable reason why the API rejected a request.
///
/// *Source*: apimachinery `metav1.StatusReason`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "the words are the documentation")]
pub enum Reason {
    /// No reason given: the field is left out.
    Unknown,
    /// A write may have been applied, or may be applied later. The request must end without
    /// repeating or undoing that write, and without `Retry-After`. Clients see no reason.
    OutcomeUnknown,
    /// The store rejected a value because of its size. Clients see no reason.
    TooLargeToStore,
    Unauthorized,
    Forbidden,
    NotFound,
    AlreadyExists,
    Conflict,
    Gone,
    Invalid,
    ServerTimeout,
    Timeout,
    TooManyRequests,
    BadRequest,
    MethodNotAllowed,
    NotAcceptable,
    RequestEntityTooLarge,
    UnsupportedMediaType,
    InternalError,
    Expired,
    ServiceUnavailable,
}

impl Reason {
    /// Returns the reason as it appears in JSON; empty if clients see no reason.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Unknown | Self::OutcomeUnknown | Self::TooLargeToStore => "",
            Self::Unauthorized => "Unauthorized",
            Self::Forbidden => "Forbidden",
            Self::NotFound => "NotFound",
            Self::AlreadyExists => "AlreadyExists",
            Self::Conflict => "Conflict",
            Self::Gone => "Gone",
            Self::Invalid => "Invalid",
            Self::ServerTimeout => "ServerTimeout",
            Self::Timeout => "Timeout",
            Self::TooManyRequests => "TooManyRequests",
            Self::BadRequest => "BadRequest",
            Self::MethodNotAllowed => "MethodNotAllowed",
            Self::NotAcceptable => "NotAcceptable",
            Self::RequestEntityTooLarge => "RequestEntityTooLarge",
            Self::UnsupportedMediaType => "UnsupportedMediaType",
            Self::InternalError => "InternalError",
            Self::Expired => "Expired",
            Self::ServiceUnavailable => "ServiceUnavailable",
        }
    }
}

/// One cause of an API error. A validation error has one cause per field.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Cause {
    /// The machine-readable type of the cause (`FieldValueInvalid`, `NamespaceTerminating`). May be
    /// empty.
    pub reason: String,
    /// The human-readable description of the cause.
    pub message: String,
    /// The field's path, empty if none.
    pub field: String,
}

/// The details of an API error: the affected object and the causes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Details {
    /// The object's name, if one was named.
    pub name: String,
    /// The API group, empty for core.
    pub group: String,
    /// The resource (`pods`) for most reasons, the kind (`Pod`) for `Invalid`.
    pub kind: String,
    /// The object's uid, if it matters.
    pub uid: String,
    /// The causes, in the order found.
    pub causes: Vec<Cause>,
    /// The number of seconds that the client should wait before it retries. Omitted if 0.
    pub retry_after_seconds: u32,
}

/// An API error response. The whole server uses it as its error type.
///
/// Invariant: `code` is an HTTP status of 4xx or 5xx.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// The HTTP status code.
    pub code: u16,
    /// The machine-readable reason of the error.
    pub reason: Reason,
    /// The reason of an error forwarded from another server; empty if it equals `reason`.
    pub own_reason: String,
    /// The human-readable error message.
    pub message: String,
    /// The affected object and the causes. Details that are present but empty are written as `{}`.
    pub details: Option<Box<Details>>,
    /// `metadata.continue`: the token with which an expired list can continue, at the cost of
    /// consistency.
    pub continue_token: Option<String>,
}

impl std::fmt::Display for Status {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Status {}

impl Status {
    /// Adds a cause to the details.
    #[must_use]
    pub fn with_cause(mut self, reason: &str, message: impl Into<String>, field: &str) -> Self {
        self.details.get_or_insert_default().causes.push(Cause {
            reason: reason.to_owned(),
            message: message.into(),
            field: field.to_owned(),
        });
        self
    }

    /// Adds the token with which the client can continue an expired list.
    #[must_use]
    pub fn with_continue(mut self, token: impl Into<String>) -> Self {
        self.continue_token = Some(token.into());
        self
    }

    /// Removes the retry delay, which would make clients repeat the request by themselves.
    #[must_use]
    pub fn without_retry_delay(mut self) -> Self {
        if let Some(details) = &mut self.details {
            details.retry_after_seconds = 0;
        }
        self
    }

    /// Returns whether the details contain a cause with this reason.
    #[must_use]
    pub fn has_cause(&self, reason: &str) -> bool {
        self.details.as_ref().is_some_and(|d| d.causes.iter().any(|c| c.reason == reason))
    }

    /// Returns the seconds for the `Retry-After` header, if the response needs that header.
    #[must_use]
    pub fn retry_after_seconds(&self) -> Option<u32> {
        self.details.as_ref().map(|d| d.retry_after_seconds).filter(|s| *s > 0)
    }
}
