//! The errors of outgoing calls.
//!
//! Compat: the messages match those of Go's HTTP client, because users search the web for them.

use std::error::Error;
use std::io;

const RESET: &str = "read: connection reset by peer";
const CLOSED: &str = "EOF";

/// The reason why an outgoing call failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The configuration of the destination is invalid.
    #[error("{0}")]
    Setup(String),
    /// The service does not exist or has no ready endpoint.
    #[error("{0}")]
    Service(String),
    /// The server was unreachable, or the connection broke before the response started.
    #[error("{0}")]
    Connection(String),
    /// The server closed or reset the connection before it responded.
    #[error("{0}")]
    Reset(&'static str),
    /// The response did not arrive in time.
    #[error("context deadline exceeded")]
    Timeout,
    /// The connection broke while the response body was being read.
    #[error("unexpected error when reading response body. Please retry. Original error: {0}")]
    Broken(String),
    /// The response exceeds the size limit.
    #[error("the response is larger than {0} bytes")]
    TooLarge(usize),
}

impl CallError {
    /// Returns whether the server closed or reset the connection before it responded.
    pub fn is_reset(&self) -> bool {
        matches!(self, Self::Reset(_))
    }

    /// Converts a connection error, describing it by its root cause.
    pub(super) fn from_connection_error(error: &(dyn Error + 'static), address: &str) -> Self {
        let mut cause: &(dyn Error + 'static) = error;
        loop {
            if let Some(call) = cause.downcast_ref::<CallError>() {
                return call.clone();
            }
            if let Some(tls) = cause.downcast_ref::<rustls::Error>() {
                return CallError::Connection(describe_tls_error(tls));
            }
            let inner = cause.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
            match inner.map(|inner| inner as &(dyn Error + 'static)).or_else(|| cause.source()) {
                Some(inner) => cause = inner,
                None => break,
            }
        }
        let kind = cause.downcast_ref::<io::Error>().map(io::Error::kind);
        let incomplete = cause.downcast_ref::<hyper::Error>();
        CallError::Connection(match kind {
            Some(io::ErrorKind::ConnectionRefused) => {
                format!("dial tcp {address}: connect: connection refused")
            }
            Some(io::ErrorKind::TimedOut) => format!("dial tcp {address}: i/o timeout"),
            Some(io::ErrorKind::HostUnreachable | io::ErrorKind::NetworkUnreachable) => {
                format!("dial tcp {address}: connect: no route to host")
            }
            Some(io::ErrorKind::ConnectionReset) => return Self::Reset(RESET),
            Some(io::ErrorKind::UnexpectedEof) => return Self::Reset(CLOSED),
            _ if incomplete.is_some_and(hyper::Error::is_incomplete_message) => {
                return Self::Reset(CLOSED);
            }
            _ => cause.to_string(),
        })
    }
}

fn describe_tls_error(error: &rustls::Error) -> String {
    use rustls::{CertificateError, Error};
    let reason = match error {
        // An unknown CA with the same name as a trusted CA shows up as a bad signature.
        Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => "certificate signed by unknown authority".to_owned(),
        Error::InvalidCertificate(reason) => reason.to_string(),
        other => return format!("tls: {other}"),
    };
    format!("tls: failed to verify certificate: x509: {reason}")
}
