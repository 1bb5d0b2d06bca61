//! The constructors of [`Status`]: one for each kind of error, with Kubernetes' message.
//!
//! Invariant: a message that clients may compare is written here and nowhere else.
//!
//! *Source*: apimachinery `pkg/api/errors`, and the responses of kube-apiserver 1.37.0.

use super::{Cause, Details, FieldErrors, Reason, Status, quote::quoted};

/// Formats a resource or kind with its group, as in error messages: `deployments.apps`, `pods`.
#[must_use]
pub fn qualified(group: &str, resource: &str) -> String {
    if group.is_empty() { resource.to_owned() } else { format!("{resource}.{group}") }
}

fn details_of(group: &str, kind: &str, name: &str) -> Option<Box<Details>> {
    Some(Box::new(Details {
        name: name.to_owned(),
        group: group.to_owned(),
        kind: kind.to_owned(),
        ..Details::default()
    }))
}

fn retry_after(seconds: u32) -> Option<Box<Details>> {
    Some(Box::new(Details { retry_after_seconds: seconds, ..Details::default() }))
}

impl Status {
    /// Returns an error without details.
    #[must_use]
    pub fn plain(code: u16, reason: Reason, message: impl Into<String>) -> Self {
        Self {
            code,
            reason,
            own_reason: String::new(),
            message: message.into(),
            details: None,
            continue_token: None,
        }
    }

    fn on(
        (code, reason): (u16, Reason),
        (group, kind, name): (&str, &str, &str),
        message: String,
    ) -> Self {
        Self { details: details_of(group, kind, name), ..Self::plain(code, reason, message) }
    }

    /// Returns 404 for an object that does not exist.
    #[must_use]
    pub fn not_found(group: &str, resource: &str, name: &str) -> Self {
        let message = format!("{} {} not found", qualified(group, resource), quoted(name));
        Self::on((404, Reason::NotFound), (group, resource, name), message)
    }

    /// Returns 404 for a path that no resource serves.
    #[must_use]
    pub fn no_such_path() -> Self {
        Self {
            details: Some(Box::default()),
            ..Self::plain(404, Reason::NotFound, "the server could not find the requested resource")
        }
    }

    /// Returns 409 for an object whose name is already in use.
    #[must_use]
    pub fn already_exists(group: &str, resource: &str, name: &str) -> Self {
        let message = format!("{} {} already exists", qualified(group, resource), quoted(name));
        Self::on((409, Reason::AlreadyExists), (group, resource, name), message)
    }

    /// Returns 409 when no free name was found for a `generateName`.
    #[must_use]
    pub fn generate_name_conflict(group: &str, resource: &str, name: &str) -> Self {
        let message = format!(
            "{} {} already exists, the server was not able to generate a unique name for the \
             object",
            qualified(group, resource),
            quoted(name)
        );
        let mut status = Self::on((409, Reason::AlreadyExists), (group, resource, name), message);
        status.details.get_or_insert_default().retry_after_seconds = 1;
        status
    }

    /// Returns 409 for an object that is not in the state that the request expects. `reason` ends
    /// the message.
    #[must_use]
    pub fn conflict(group: &str, resource: &str, name: &str, reason: &str) -> Self {
        let message = format!(
            "Operation cannot be fulfilled on {} {}: {reason}",
            qualified(group, resource),
            quoted(name)
        );
        Self::on((409, Reason::Conflict), (group, resource, name), message)
    }

    /// Returns 409 for a request whose resourceVersion differs from the object's.
    #[must_use]
    pub fn modified(group: &str, resource: &str, name: &str) -> Self {
        let reason = "the object has been modified; please apply your changes to the latest version \
                   and try again";
        Self::conflict(group, resource, name, reason)
    }

    /// Returns 422 for an object that failed validation. `kind` is the name of the kind, not of the
    /// resource.
    #[must_use]
    pub fn invalid(group: &str, kind: &str, name: &str, errors: FieldErrors) -> Self {
        let head = format!("{} {} is invalid", qualified(group, kind), quoted(name));
        let message = match errors.aggregate() {
            Some(all) => format!("{head}: {all}"),
            None => head,
        };
        let mut status = Self::on((422, Reason::Invalid), (group, kind, name), message);
        status.details.get_or_insert_default().causes = errors
            .iter()
            .map(|error| Cause {
                reason: error.kind.cause_reason().to_owned(),
                message: error.body(),
                field: error.path.clone(),
            })
            .collect();
        status
    }

    /// Returns 400 for a malformed request.
    #[must_use]
    pub fn bad_request(message: impl std::fmt::Display) -> Self {
        Self::plain(400, Reason::BadRequest, message.to_string())
    }

    /// Returns 401 for an unauthenticated client, with the message of the authentication filter.
    #[must_use]
    pub fn unauthorized() -> Self {
        Self::plain(401, Reason::Unauthorized, "Unauthorized")
    }

    /// Returns 403 for a request that is not allowed. `reason` ends the message.
    #[must_use]
    pub fn forbidden(group: &str, resource: &str, name: &str, reason: &str) -> Self {
        let message = match (resource, name) {
            ("", _) => format!("forbidden: {reason}"),
            (_, "") => format!("{} is forbidden: {reason}", qualified(group, resource)),
            _ => format!("{} {} is forbidden: {reason}", qualified(group, resource), quoted(name)),
        };
        Self::on((403, Reason::Forbidden), (group, resource, name), message)
    }

    /// Returns 405 for a path that is served, but not with this method.
    #[must_use]
    pub fn method_not_allowed() -> Self {
        Self {
            details: Some(Box::default()),
            ..Self::plain(
                405,
                Reason::MethodNotAllowed,
                "the server does not allow this method on the requested resource",
            )
        }
    }

    /// Returns 406 when none of the media types that the client accepts is available.
    #[must_use]
    pub fn not_acceptable(accepted: &[&str]) -> Self {
        let message =
            format!("only the following media types are accepted: {}", accepted.join(", "));
        Self::plain(406, Reason::NotAcceptable, message)
    }

    /// Returns 415 for a body with an unsupported media type.
    #[must_use]
    pub fn unsupported_media_type(accepted: &[&str]) -> Self {
        let message = format!(
            "the body of the request was in an unknown format - accepted media types include: {}",
            accepted.join(", ")
        );
        Self::plain(415, Reason::UnsupportedMediaType, message)
    }

    /// Returns 413 for a body or object that is too large.
    #[must_use]
    pub fn too_large(reason: &str) -> Self {
        let message = format!("Request entity too large: {reason}");
        Self::plain(413, Reason::RequestEntityTooLarge, message)
    }

    /// Returns 410 Expired for a revision that has been compacted.
    #[must_use]
    pub fn expired(message: impl Into<String>) -> Self {
        Self::plain(410, Reason::Expired, message)
    }

    /// Returns 410 Gone.
    #[must_use]
    pub fn gone(message: impl Into<String>) -> Self {
        Self::plain(410, Reason::Gone, message)
    }

    /// Returns 504 with the cause `ResourceVersionTooLarge`, for a request for a future revision.
    #[must_use]
    pub fn too_large_resource_version(requested: u64, current: u64, retry_seconds: u32) -> Self {
        Self::timeout(
            &format!("Too large resource version: {requested}, current: {current}"),
            retry_seconds,
        )
        .with_cause("ResourceVersionTooLarge", "Too large resource version", "")
    }

    /// Returns 504 Timeout. A retry delay of 0 seconds is omitted.
    #[must_use]
    pub fn timeout(message: &str, retry_seconds: u32) -> Self {
        let message = format!("Timeout: {message}");
        Self { details: retry_after(retry_seconds), ..Self::plain(504, Reason::Timeout, message) }
    }

    /// Returns 500 ServerTimeout for an operation that could not be completed at this time.
    #[must_use]
    pub fn server_timeout(group: &str, resource: &str, operation: &str) -> Self {
        let message = format!(
            "The {operation} operation against {} could not be completed at this time, please \
             try again.",
            qualified(group, resource)
        );
        Self::on((500, Reason::ServerTimeout), (group, resource, operation), message)
    }

    /// Returns 429 with a retry delay. A delay of 0 seconds is omitted.
    #[must_use]
    pub fn too_many_requests(message: impl Into<String>, retry_seconds: u32) -> Self {
        Self {
            details: retry_after(retry_seconds),
            ..Self::plain(429, Reason::TooManyRequests, message)
        }
    }

    /// Returns 500 for an internal failure of the server.
    #[must_use]
    pub fn internal(reason: impl std::fmt::Display) -> Self {
        let message = format!("Internal error occurred: {reason}");
        Self::plain(500, Reason::InternalError, message).with_cause("", reason.to_string(), "")
    }

    /// Returns 500 with only a message and no reason, as for an untyped error.
    ///
    /// *Source*: apiserver `responsewriters.ErrorToAPIStatus`, for errors that are not an API
    /// status.
    #[must_use]
    pub fn unknown(message: impl std::fmt::Display) -> Self {
        Self::plain(500, Reason::Unknown, message.to_string())
    }

    /// Returns 503 for a service that is temporarily unavailable.
    #[must_use]
    pub fn unavailable(message: impl std::fmt::Display) -> Self {
        Self::plain(503, Reason::ServiceUnavailable, message.to_string())
    }
}
