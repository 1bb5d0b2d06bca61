//! Why a call failed.
//!
//! Compat: users search the web for these messages; they are those of Go's HTTP client.

use std::error::Error;
use std::io;

/// See the module's page.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CallError {
    /// The configuration leads nowhere.
    #[error("{0}")]
    Setup(String),
    /// There is no such service, or it has no ready endpoint.
    #[error("{0}")]
    Service(String),
    /// No server was reached, or the connection broke before the answer began.
    #[error("{0}")]
    Connection(String),
    /// The answer was not there in time.
    #[error("context deadline exceeded")]
    Timeout,
    /// The answer broke off.
    #[error("unexpected error when reading response body. Please retry. Original error: {0}")]
    Broken(String),
    /// The answer is longer than it may be.
    #[error("the response is larger than {0} bytes")]
    TooLarge(usize),
}

impl CallError {
    /// An error of the connection, described by its innermost cause.
    pub(super) fn of_connection(error: &(dyn Error + 'static), address: &str) -> Self {
        let mut cause: &(dyn Error + 'static) = error;
        loop {
            if let Some(call) = cause.downcast_ref::<CallError>() {
                return call.clone();
            }
            if let Some(tls) = cause.downcast_ref::<rustls::Error>() {
                return CallError::Connection(of_tls(tls));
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
            Some(io::ErrorKind::ConnectionReset) => "read: connection reset by peer".to_owned(),
            Some(io::ErrorKind::UnexpectedEof) => "EOF".to_owned(),
            _ if incomplete.is_some_and(hyper::Error::is_incomplete_message) => "EOF".to_owned(),
            _ => cause.to_string(),
        })
    }
}

fn of_tls(error: &rustls::Error) -> String {
    use rustls::{CertificateError, Error};
    let why = match error {
        // Two CAs with the same name can only be distinguished by their signatures.
        Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => "certificate signed by unknown authority".to_owned(),
        Error::InvalidCertificate(why) => why.to_string(),
        other => return format!("tls: {other}"),
    };
    format!("tls: failed to verify certificate: x509: {why}")
}
