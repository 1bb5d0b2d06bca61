//! The serial numbers of revoked certificates, from a file that is checked for changes at each
//! verification, and the names that the settings deny.
//!
//! Invariants: incoming connections are accepted only while the current list is readable, because a
//! missing list might name the client. Errors in other files do not delay a new list. Compat: etcd
//! reads its list for each incoming connection; Engram also checks outgoing connections, against
//! the last readable list.

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;
use rustls::{CertificateError, OtherError};

use super::certificate::{PeerCertificate, serial};
use super::stamps::Stamps;
use super::{TlsError, files};
use crate::config::DeniedNames;

/// The revocation list of one file, or an empty one.
#[derive(Debug)]
pub(super) struct RevocationList {
    list: Option<List>,
    names: Option<DeniedNames>,
}

#[derive(Debug)]
struct List {
    file: [PathBuf; 1],
    read: Mutex<CachedList>,
}

#[derive(Debug)]
struct CachedList {
    /// The file's metadata when it was last read. `None` after a failure, so that the file is read
    /// again even if it looks unchanged.
    stamps: Option<Stamps>,
    last_good: Arc<HashSet<Vec<u8>>>,
}

impl RevocationList {
    /// Loads the revocation list. *Errors*: the file is missing or is not a revocation list.
    pub(super) fn load(file: Option<&Path>, names: Option<DeniedNames>) -> Result<Self, TlsError> {
        let Some(file) = file else { return Ok(RevocationList { list: None, names }) };
        let file = [file.to_owned()];
        let stamps = Some(Stamps::read(&file));
        let last_good = Arc::new(files::load_revoked_serials(&file[0])?);
        let read = Mutex::new(CachedList { stamps, last_good });
        Ok(RevocationList { list: Some(List { file, read }), names })
    }

    pub(super) fn denies_name(&self, common_name: &str) -> bool {
        self.names.as_ref().is_some_and(|names| names.0(common_name))
    }

    /// Checks the certificates of an incoming connection.
    ///
    /// *Errors*: one of these certificates is revoked, or the list cannot be read.
    pub(super) fn check_incoming(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
    ) -> Result<(), CertificateError> {
        if self.names.is_some()
            && PeerCertificate::read(leaf).is_some_and(|it| self.denies_name(&it.common_name))
        {
            return Err(CertificateError::Revoked);
        }
        let Some(list) = &self.list else { return Ok(()) };
        let serials =
            list.current().map_err(|error| CertificateError::Other(OtherError(Arc::new(error))))?;
        check(&serials, leaf, chain)
    }

    /// Checks the server's certificates on an outgoing connection. *Errors*: one of these
    /// certificates is revoked.
    pub(super) fn check_outgoing(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
    ) -> Result<(), CertificateError> {
        let Some(list) = &self.list else { return Ok(()) };
        let serials = list.current().unwrap_or_else(|_| Arc::clone(&list.read.lock().last_good));
        check(&serials, leaf, chain)
    }
}

impl List {
    fn current(&self) -> Result<Arc<HashSet<Vec<u8>>>, TlsError> {
        let mut read = self.read.lock();
        let stamps = Stamps::read(&self.file);
        if read.stamps.as_ref() == Some(&stamps) {
            return Ok(Arc::clone(&read.last_good));
        }
        read.stamps = None;
        read.last_good = Arc::new(files::load_revoked_serials(&self.file[0])?);
        read.stamps = Some(stamps);
        let (path, revoked) = (self.file[0].display(), read.last_good.len());
        tracing::info!(%path, revoked, "the list of revoked certificates was read again");
        Ok(Arc::clone(&read.last_good))
    }
}

fn check(
    serials: &HashSet<Vec<u8>>,
    leaf: &CertificateDer<'_>,
    chain: &[CertificateDer<'_>],
) -> Result<(), CertificateError> {
    let is_revoked =
        |der: &CertificateDer<'_>| serial(der).is_none_or(|serial| serials.contains(&serial));
    let revoked = !serials.is_empty() && (is_revoked(leaf) || chain.iter().any(is_revoked));
    if revoked { Err(CertificateError::Revoked) } else { Ok(()) }
}
