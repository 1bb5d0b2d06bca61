//! TLS from files: our certificates, the trusted CAs, and reloading.
//!
//! Invariants: each handshake uses the current files, so writing a certificate replaces it; with
//! half-written files a member keeps the previous ones, but an unreadable revocation list rejects
//! all certificates; the same rules hold on every listener; sessions are not resumed, so each
//! connection's certificate is checked.
//! Must not know: flags, HTTP, who a certificate's owner is to the store.

mod certificate;
mod client;
mod expiry;
mod files;
mod handshake;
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
pub(crate) use files::read as read_file;
pub(crate) use handshake::{RejectionReason, accept, hang_up};
pub use side::TlsSide;

use crate::config::{Endpoint, TlsFiles, TlsSettings};

/// Why TLS cannot be had. The text is for the operator; where Go has one, it is Go's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct TlsError(pub(crate) String);

/// The TLS of one member: with clients and with peers, where files (or `auto`) are given.
#[derive(Debug, Clone, Default)]
pub struct Tls {
    /// Connections of clients and metrics scrapers.
    pub clients: Option<Arc<TlsSide>>,
    /// Connections with peers, both ways.
    pub peers: Option<Arc<TlsSide>>,
}

impl Tls {
    /// Reads all files; makes certificates in `data_dir` where the settings say so, for the hosts
    /// of the listeners.
    ///
    /// *Errors*: a file that is missing, unreadable or does not fit its key.
    pub fn load(
        settings: &TlsSettings,
        data_dir: &Path,
        clients: &[Endpoint],
        peers: &[Endpoint],
    ) -> Result<Self, TlsError> {
        let fixtures = data_dir.join("fixtures");
        let load = |files: &TlsFiles, name: &str, urls: &[Endpoint]| {
            let made = files.auto && files.cert.is_none();
            let files = match made {
                true => self_signed::made(files, &fixtures.join(name), urls, settings)?,
                false => files.clone(),
            };
            let wanted = files.cert.is_some() || urls.iter().any(Endpoint::is_secure);
            wanted.then(|| TlsSide::load(files, made, settings).map(Arc::new)).transpose()
        };
        Ok(Tls {
            clients: load(&settings.clients, "client", clients)?,
            peers: load(&settings.peers, "peer", peers)?,
        })
    }
}
