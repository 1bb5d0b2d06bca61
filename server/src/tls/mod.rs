//! File-based TLS: the member's certificates, the trusted CAs, and reloading.
//!
//! Invariants: each handshake uses the current files, so overwriting a certificate file replaces
//! the certificate; while files are half-written, a member keeps the previous ones, but an
//! unreadable revocation list rejects all certificates; the same rules apply on every listener;
//! sessions are not resumed, so each connection's certificate is checked. Must not know: flags,
//! HTTP, which store user a certificate maps to.

mod certificate;
mod client;
mod expiry;
mod files;
mod handshake;
mod peer_names;
mod recheck;
mod revoked;
mod self_signed;
mod side;
mod stamps;
mod verify;

use std::path::Path;
use std::sync::Arc;

pub use certificate::PeerCertificate;
pub(crate) use client::client_config;
pub(crate) use expiry::Expiry;
pub use files::load_revoked_serials;
pub(crate) use handshake::{RejectionReason, accept, close_after_alert};
pub(crate) use recheck::CertificateRecheck;
pub use side::TlsSide;

use crate::config::{Endpoint, TlsFiles, TlsSettings};

/// An error in setting up TLS. The message is for the operator, and matches Go's where Go has one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct TlsError(pub(crate) String);

/// A member's TLS state for clients and for peers. Each is present if files (or `auto`) are
/// configured.
#[derive(Debug, Clone, Default)]
pub struct Tls {
    /// The TLS state for connections from clients and metrics scrapers.
    pub clients: Option<Arc<TlsSide>>,
    /// The TLS state for incoming and outgoing peer connections.
    pub peers: Option<Arc<TlsSide>>,
}

impl Tls {
    /// Loads all TLS files. If the settings request it, generates self-signed certificates in
    /// `data_dir` for the hosts of the listeners.
    ///
    /// *Errors*: a file is missing or unreadable, or a certificate does not match its key.
    pub fn load(
        settings: &TlsSettings,
        data_dir: &Path,
        clients: &[Endpoint],
        peers: &[Endpoint],
    ) -> Result<Self, TlsError> {
        let fixtures = data_dir.join("fixtures");
        let load = |files: &TlsFiles, name: &str, urls: &[Endpoint]| {
            let is_self_signed = files.auto && files.cert.is_none();
            let files = match is_self_signed {
                true => self_signed::load_or_generate(files, &fixtures.join(name), urls, settings)?,
                false => files.clone(),
            };
            let wanted = files.cert.is_some() || urls.iter().any(Endpoint::is_secure);
            wanted.then(|| TlsSide::load(files, is_self_signed, settings).map(Arc::new)).transpose()
        };
        Ok(Tls {
            clients: load(&settings.clients, "client", clients)?,
            peers: load(&settings.peers, "peer", peers)?,
        })
    }
}
