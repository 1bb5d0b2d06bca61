//! The errors of operator commands, and their exit codes.
//!
//! Invariant: every error has an entry in [`crate::catalogue`] with a stable ID, a cause and a next
//! step. The exit codes match etcdctl's (pkg/cobrautl), so scripts that test them keep working.

use proto::status::EtcdError;

use crate::catalogue::{self, CatalogueEntry, Id};

/// The error with which a command fails.
#[derive(Debug, thiserror::Error)]
pub enum ToolError {
    /// The arguments are invalid; no request was sent.
    #[error("{0}")]
    Usage(String),
    /// No endpoint could be reached; nothing was sent.
    #[error("cannot reach {endpoint}: {reason}")]
    Connection {
        /// The endpoint as the user specified it.
        endpoint: String,
        /// The error message from the transport.
        reason: String,
    },
    /// The server returned an error.
    #[error("{}", status_message(.0))]
    Rpc(#[from] tonic::Status),
    /// Some members are unhealthy or did not respond. The printed table shows which.
    #[error("{0}")]
    Unhealthy(String),
    /// Reading a file, or writing to standard output, failed.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// A member's files are damaged or have an unexpected format.
    #[error("{0}")]
    Damaged(String),
    /// Any other error from the catalogue, identified by its ID.
    #[error("{text}")]
    Catalogued {
        /// The ID of the error's entry in the catalogue.
        id: Id,
        /// The error message, with the details of this occurrence.
        text: String,
    },
    /// The command has already printed its result, and exits with this code without another
    /// message.
    #[error("exit code {0}")]
    Verdict(u8),
}

impl ToolError {
    /// Creates an error from a catalogue ID and a message.
    pub fn new(id: Id, text: impl Into<String>) -> Self {
        Self::Catalogued { id, text: text.into() }
    }

    /// Returns the catalogue entry that explains this error.
    #[must_use]
    pub fn entry(&self) -> &'static CatalogueEntry {
        catalogue::entry(match self {
            Self::Usage(_) => Id::Usage,
            Self::Connection { reason, .. } => catalogue::classify_connection_error(reason),
            Self::Rpc(status) => match transport_error(status) {
                Some(reason) => match catalogue::classify_connection_error(&reason) {
                    Id::Unreachable => {
                        catalogue::classify_status(tonic::Code::Unavailable, &reason)
                    }
                    id => id,
                },
                None => catalogue::classify_status(status.code(), status.message()),
            },
            Self::Unhealthy(_) | Self::Verdict(_) => Id::Unhealthy,
            Self::Io(_) => Id::Io,
            Self::Damaged(_) => Id::Damaged,
            Self::Catalogued { id, .. } => *id,
        })
    }

    /// Returns the process exit code for this error, as the catalogue defines it.
    #[must_use]
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Verdict(code) => *code,
            error => error.entry().exit_code,
        }
    }
}

/// Returns whether the server responded with this error. etcd's API identifies an error only by its
/// exact message.
pub(crate) fn is_error(status: &tonic::Status, expected: EtcdError) -> bool {
    EtcdError::from_message(status.message()) == Some(expected)
}

/// Returns the transport's error message if the call failed without a response from the server.
fn transport_error(status: &tonic::Status) -> Option<String> {
    let source = std::error::Error::source(status)?;
    let is_transport_error =
        source.is::<tonic::transport::Error>() || status.message() == "transport error";
    is_transport_error.then(|| root_cause(source))
}

/// Returns the transport's error if the call failed there, or else the server's message.
fn status_message(status: &tonic::Status) -> String {
    transport_error(status).unwrap_or_else(|| match status.message() {
        "" => status.code().description().to_owned(),
        message => message.to_owned(),
    })
}

/// Returns the message of an error's root cause, such as `Connection refused` rather than
/// `transport error`.
pub(crate) fn root_cause(error: &dyn std::error::Error) -> String {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}

#[cfg(test)]
mod tests {
    use super::ToolError;

    #[test]
    fn exit_codes_match_etcdctl() {
        let connection =
            ToolError::Connection { endpoint: "127.0.0.1:1".into(), reason: "refused".into() };
        assert_eq!(connection.exit_code(), 2);
        assert_eq!(ToolError::Usage("no key".into()).exit_code(), 128);
        assert_eq!(ToolError::Rpc(tonic::Status::unavailable("gone")).exit_code(), 2);
        assert_eq!(ToolError::Rpc(tonic::Status::not_found("no lease")).exit_code(), 1);
        assert_eq!(ToolError::Verdict(2).exit_code(), 2);
    }

    #[test]
    fn failed_authentication_maps_to_the_bad_password_error_id() {
        let status = tonic::Status::invalid_argument(
            "etcdserver: authentication failed, invalid user ID or password",
        );
        assert_eq!(ToolError::Rpc(status).entry().id, "E-CTL-021");
    }
}
