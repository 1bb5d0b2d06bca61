//! Values that are built from certificate and key files, and rebuilt when those files change.
//!
//! Invariants: a change takes effect within [`CHECK_INTERVAL`]; files that cannot be used, such as
//! half of a new pair, leave the last good value in place and are reported once. Contents are
//! compared, not metadata, so a replaced link counts as a change too (ADR 12). Each value
//! has a thread that reads its files, so that a file system that hangs delays no request.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::RwLock;
use rustls::pki_types::CertificateDer;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use crate::TrustedCertificates;
use crate::certificate::validity;
use crate::handshake::certified_key;
use crate::pem::{self, PemError};

/// How long a value is used before its files are read again.
pub const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// An error from reading a certificate or key file. No message shows the content of a key.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The operating system could not read the file.
    #[error("cannot read {}: {}", .0.display(), .1)]
    Read(PathBuf, std::io::Error),
    /// The file lacks the named content.
    #[error("{} holds no {}", .0.display(), .1)]
    Content(PathBuf, &'static str),
    /// The file is damaged or encrypted.
    #[error("{}: {}", .0.display(), .1)]
    Pem(PathBuf, PemError),
    /// The key is of an unknown type, or belongs to another certificate.
    #[error("cannot use {} as the key of {}: {}", .0.key.display(), .0.certificate.display(), .1)]
    Pair(PairFiles, Box<rustls::Error>),
}

/// The files of a certificate chain and of its key, which may be the same file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PairFiles {
    /// The chain, leaf first.
    pub certificate: PathBuf,
    /// The path of the private key file.
    pub key: PathBuf,
}

/// The earliest expiry among the certificates of a file.
#[derive(Debug, Clone)]
pub struct Expiry {
    /// The path of the certificate file.
    pub path: PathBuf,
    /// Whether the file contains trusted CAs.
    pub is_ca: bool,
    /// The time of the expiry. *Units*: Unix time in seconds.
    pub not_after_s: i64,
}

/// Logs a certificate that has expired or expires soon. *Units*: seconds until its expiry.
pub fn log_if_expiring(path: &Path, remaining_s: i64) {
    /// How long before its expiry a certificate causes a warning. `alerts.yml` uses the same
    /// period.
    const WARNING_PERIOD_S: i64 = 14 * 24 * 3600;
    const ADVICE: &str = "write the renewed certificate to this file; no restart is needed";
    let path = path.display();
    if remaining_s < 0 {
        tracing::error!(%path, advice = ADVICE, "a certificate has expired");
    } else if remaining_s < WARNING_PERIOD_S {
        let remaining_hours = remaining_s / 3600;
        tracing::warn!(%path, remaining_hours, advice = ADVICE, "a certificate expires soon");
    }
}

/// A file as it was last read.
#[derive(Clone)]
struct FileCopy {
    path: PathBuf,
    /// The file's content, or `None` if it could not be read.
    content: Option<Vec<u8>>,
    /// Whether the file is never read again, as is the case for a pipe.
    is_pinned: bool,
}

/// Reads files for a [`Reloading`] value, and records which files were read.
#[derive(Default)]
pub struct FileReader {
    copies: Vec<FileCopy>,
    expiries: Vec<Expiry>,
}

impl FileReader {
    /// Returns the content of a file.
    ///
    /// *Errors*: it cannot be read.
    pub fn read(&mut self, path: &Path) -> Result<Vec<u8>, FileError> {
        let earlier = self.copies.iter().find(|copy| copy.path == path);
        if let Some(content) = earlier.and_then(|copy| copy.content.clone()) {
            return Ok(content);
        }
        let is_pinned = path.metadata().is_ok_and(|it| !it.is_file() && !it.is_dir());
        let read = std::fs::read(path);
        let content = read.as_ref().ok().cloned();
        self.copies.push(FileCopy { path: path.to_owned(), content, is_pinned });
        read.map_err(|error| FileError::Read(path.to_owned(), error))
    }

    /// Makes every later read of a file return the content that it had at the start.
    ///
    /// *Errors*: it cannot be read.
    pub fn pin_content(&mut self, path: &Path) -> Result<(), FileError> {
        self.read(path)?;
        self.copies.iter_mut().filter(|copy| copy.path == path).for_each(|it| it.is_pinned = true);
        Ok(())
    }

    /// Reads a chain and its key.
    ///
    /// *Errors*: a file is missing or invalid, or the two are not a pair.
    pub fn read_pair(&mut self, files: &PairFiles) -> Result<CertifiedKey, FileError> {
        let chain = self.read_certificates(&files.certificate, false)?;
        let key = pem::private_key(&self.read(&files.key)?).map_err(|error| match error {
            PemError::NoKey => FileError::Content(files.key.clone(), "PEM private key"),
            error => FileError::Pem(files.key.clone(), error),
        })?;
        certified_key(chain, &key).map_err(|error| FileError::Pair(files.clone(), error.into()))
    }

    /// Reads files of CAs.
    ///
    /// *Errors*: a file is missing or damaged, or has no usable certificate.
    pub fn read_cas(&mut self, paths: &[PathBuf]) -> Result<TrustedCertificates, FileError> {
        let mut all = Vec::new();
        for path in paths {
            let certificates = self.read_certificates(path, true)?;
            if TrustedCertificates::from_file(path, &certificates).is_empty() {
                return Err(FileError::Content(path.clone(), "valid certificate"));
            }
            all.extend(certificates);
        }
        Ok(TrustedCertificates::new(&all))
    }

    fn read_certificates(
        &mut self,
        path: &Path,
        is_ca: bool,
    ) -> Result<Vec<CertificateDer<'static>>, FileError> {
        let found = pem::certificates(&self.read(path)?);
        let (found, path) = (found.map_err(|it| FileError::Pem(path.into(), it))?, path.to_owned());
        if found.is_empty() {
            return Err(FileError::Content(path, "PEM certificate"));
        }
        let end = found.iter().filter_map(|der| Some(validity(der)?.end)).min();
        self.expiries.extend(end.map(|end| Expiry { path, is_ca, not_after_s: end - 1 }));
        Ok(found)
    }
}

type Loader<T> = dyn Fn(&mut FileReader) -> Result<T, Box<dyn std::error::Error>> + Send + Sync;

/// A value that is rebuilt when its source files change.
pub struct Reloading<T> {
    load: Box<Loader<T>>,
    value: RwLock<(Arc<T>, Vec<Expiry>)>,
}

impl<T: Send + Sync + 'static> Reloading<T> {
    /// Builds the value. `load` must read its files through the reader that it gets.
    ///
    /// *Errors*: any error of `load`.
    pub fn new<E: std::error::Error + 'static>(
        load: impl Fn(&mut FileReader) -> Result<T, E> + Send + Sync + 'static,
    ) -> Result<Arc<Self>, E> {
        let mut reader = FileReader::default();
        let value = Arc::new(load(&mut reader)?);
        let reloading = Arc::new(Reloading {
            load: Box::new(move |reader| Ok(load(reader)?)),
            value: RwLock::new((value, reader.expiries)),
        });
        if reader.copies.iter().any(|copy| !copy.is_pinned) {
            let (weak, thread) = (Arc::downgrade(&reloading), std::thread::Builder::new());
            let follow = move || Self::follow(&weak, reader.copies);
            if let Err(error) = thread.name("certificates".to_owned()).spawn(follow) {
                tracing::warn!(%error, "cannot start a thread; certificates will not be reloaded");
            }
        }
        Ok(reloading)
    }

    /// Polls the files for changes until the value is dropped.
    fn follow(weak: &Weak<Self>, mut copies: Vec<FileCopy>) {
        loop {
            std::thread::sleep(CHECK_INTERVAL);
            let Some(reloading) = weak.upgrade() else { return };
            reloading.reload_if_changed(&mut copies);
        }
    }
}

impl<T> Reloading<T> {
    /// Returns the value. It is the same `Arc` until a file changes.
    pub fn current(&self) -> Arc<T> {
        Arc::clone(&self.value.read().0)
    }

    /// Returns the expiries of the certificates from which the current value was built.
    pub fn expiries(&self) -> Vec<Expiry> {
        self.value.read().1.clone()
    }

    fn reload_if_changed(&self, copies: &mut Vec<FileCopy>) {
        let has_changed =
            |it: &&FileCopy| !it.is_pinned && std::fs::read(&it.path).ok() != it.content;
        let Some(changed) = copies.iter().find(has_changed) else { return };
        let path = changed.path.display().to_string();
        copies.retain(|copy| copy.is_pinned);
        let mut reader = FileReader { copies: std::mem::take(copies), expiries: Vec::new() };
        match (self.load)(&mut reader) {
            Ok(value) => {
                *self.value.write() = (Arc::new(value), reader.expiries);
                tracing::info!(path, "reloaded certificates");
            }
            Err(error) => {
                tracing::warn!(path, %error, "failed to reload certificates; keeping the old ones");
            }
        }
        *copies = reader.copies;
    }
}

impl<T> fmt::Debug for Reloading<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reloading").finish_non_exhaustive()
    }
}

impl ResolvesServerCert for Reloading<CertifiedKey> {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.current())
    }
}
