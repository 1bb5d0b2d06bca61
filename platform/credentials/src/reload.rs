//! Values that are built from certificate and key files, and rebuilt when those files change.
//!
//! Invariants: a change takes effect within [`CHECK_INTERVAL`]; files that cannot be used, such as
//! half of a new pair, leave the last good value in place and are reported once. Contents are
//! compared, not metadata, so a replaced link counts as a change too (ADR 12). Each value
//! has a thread that reads its files, so that a file system that hangs delays no request.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::RwLock;
use rustls::pki_types::CertificateDer;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use crate::authority::AuthorityError;
use crate::certificate::validity;
use crate::handshake::certified_key;
use crate::pem::{self, PemError};
use crate::{Authority, KeyError, SigningKey, TrustedCertificates};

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
    /// The file holds no key that can sign.
    #[error("error reading key file {}: {}", .0.display(), .1)]
    Key(PathBuf, KeyError),
    /// The certificate and the key do not form a CA that can sign.
    #[error("{} and {}: {}", .0.certificate.display(), .0.key.display(), .1)]
    Authority(PairFiles, Box<AuthorityError>),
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

/// Returns the expiries of the certificates that a [`Reloading`] value currently uses.
pub type ExpirySource = Box<dyn Fn() -> Vec<Expiry> + Send + Sync>;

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

/// The contents of files, by their absolute paths.
pub type FileContents = BTreeMap<PathBuf, Arc<[u8]>>;

static ACCEPTED: RwLock<FileContents> = RwLock::new(BTreeMap::new());

/// Returns the last content that this process has accepted from each file that it reloads. The file
/// itself may have become invalid since, or be gone. If two values share a file, either counts.
pub fn list_accepted() -> FileContents {
    ACCEPTED.read().clone()
}

/// Records valid files for [`list_accepted`], all at once, so that a key stays with its
/// certificate. [`Reloading`] does this itself.
pub fn record_accepted(files: &BTreeMap<PathBuf, Vec<u8>>) {
    ACCEPTED.write().extend(files.iter().map(|(path, content)| {
        (std::path::absolute(path).unwrap_or_else(|_| path.clone()), content.as_slice().into())
    }));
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
    /// The folders that were listed, with their files, or `None` if the listing failed.
    listings: Vec<(PathBuf, Option<Vec<PathBuf>>)>,
    expiries: Vec<Expiry>,
    /// The contents from which the new value is built.
    used: BTreeMap<PathBuf, Vec<u8>>,
    /// The contents from which the current value was built. It is empty during the first load.
    previous: BTreeMap<PathBuf, Vec<u8>>,
    /// Whether [`Self::check_change`] has rejected a change.
    has_rejected: bool,
    /// Whether the value is built from a configuration file, which selects the log messages.
    is_configuration: bool,
    /// Whether the value's owner calls [`record_accepted`] after a reload.
    is_deferred: bool,
}

impl FileReader {
    /// Returns the content of a file.
    ///
    /// *Errors*: it cannot be read.
    pub fn read(&mut self, path: &Path) -> Result<Vec<u8>, FileError> {
        if let Some(content) = self.used.get(path) {
            return Ok(content.clone());
        }
        let content = self.read_once(path)?;
        self.used.insert(path.to_owned(), content.clone());
        Ok(content)
    }

    /// Returns the content of a configuration file.
    ///
    /// *Errors*: it cannot be read.
    pub fn read_configuration(&mut self, path: &Path) -> Result<Vec<u8>, FileError> {
        self.is_configuration = true;
        self.read(path)
    }

    /// Returns the files that were read, for a value that takes effect some time after a reload.
    /// The caller passes them to [`record_accepted`] at that time.
    pub fn defer_acceptance(&mut self) -> BTreeMap<PathBuf, Vec<u8>> {
        self.is_deferred = true;
        self.used.clone()
    }

    /// Returns the sorted paths of the files in a folder of configuration files. Adding or removing
    /// a file counts as a change.
    ///
    /// *Errors*: the folder cannot be read.
    pub fn list_configurations(&mut self, folder: &Path) -> Result<Vec<PathBuf>, FileError> {
        self.is_configuration = true;
        let files = list_files(folder);
        self.listings.push((folder.to_owned(), files.as_ref().ok().cloned()));
        files.map_err(|error| FileError::Read(folder.to_owned(), error))
    }

    fn read_once(&mut self, path: &Path) -> Result<Vec<u8>, FileError> {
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

    /// Returns the content of a file as text.
    ///
    /// *Errors*: it cannot be read.
    pub fn read_text(&mut self, path: &Path) -> Result<String, FileError> {
        Ok(String::from_utf8_lossy(&self.read(path)?).into_owned())
    }

    /// Runs `check` if a file differs from the content that is in use; the first load skips it. If
    /// the check fails, its error is logged and later reads of the file return the content that is
    /// in use, so that changes to the other files still take effect. The check runs again when a
    /// file that it has read changes.
    pub fn check_change<E: fmt::Display>(
        &mut self,
        path: &Path,
        check: impl FnOnce(&mut Self) -> Result<(), E>,
    ) {
        let Some(previous) = self.previous.get(path).cloned() else { return };
        if self.read_once(path).is_ok_and(|content| content == previous) {
            return;
        }
        let before = (self.used.clone(), self.expiries.clone());
        let checked = check(self);
        (self.used, self.expiries) = before;
        if let Err(error) = checked {
            log_failure(path, &error);
            self.used.insert(path.to_owned(), previous);
            self.has_rejected = true;
        }
    }

    /// Reads a key that signs tokens.
    ///
    /// *Errors*: the file is missing, or has no usable private key.
    pub fn read_signing_key(&mut self, path: &Path) -> Result<SigningKey, FileError> {
        SigningKey::from_pem(&self.read_text(path)?).map_err(|it| FileError::Key(path.into(), it))
    }

    /// Reads a CA that signs certificates.
    ///
    /// *Errors*: a file is missing or invalid, or the two are not a pair.
    pub fn read_authority(&mut self, files: &PairFiles) -> Result<Authority, FileError> {
        self.read_certificates(&files.certificate, true)?;
        Authority::from_pem(&self.read_text(&files.certificate)?, &self.read_text(&files.key)?)
            .map_err(|error| FileError::Authority(files.clone(), error.into()))
    }

    /// Returns the unchanged text of a file of CAs.
    ///
    /// *Errors*: the file is missing or damaged, or has no certificate.
    pub fn read_ca_text(&mut self, path: &Path) -> Result<String, FileError> {
        self.read_certificates(path, true)?;
        self.read_text(path)
    }

    /// Records the expiry of certificates that the caller has parsed from this file.
    pub fn record_expiry(&mut self, path: &Path, is_ca: bool, found: &[CertificateDer<'_>]) {
        let end = found.iter().filter_map(|der| Some(validity(der)?.end)).min();
        let path = path.to_owned();
        self.expiries.extend(end.map(|end| Expiry { path, is_ca, not_after_s: end - 1 }));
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
        self.record_expiry(&path, is_ca, &found);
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
        record_accepted(&reader.used);
        let reloading = Arc::new(Reloading {
            load: Box::new(move |reader| Ok(load(reader)?)),
            value: RwLock::new((value, std::mem::take(&mut reader.expiries))),
        });
        if reader.copies.iter().any(|copy| !copy.is_pinned) || !reader.listings.is_empty() {
            let (weak, thread) = (Arc::downgrade(&reloading), std::thread::Builder::new());
            let follow = move || Self::follow(&weak, reader);
            if let Err(error) = thread.name("certificates".to_owned()).spawn(follow) {
                tracing::warn!(%error, "cannot start a thread; certificates will not be reloaded");
            }
        }
        Ok(reloading)
    }

    /// Returns a function that calls [`Self::expiries`], for callers that do not know `T`.
    pub fn expiry_source(self: &Arc<Self>) -> ExpirySource {
        let reloading = Arc::clone(self);
        Box::new(move || reloading.expiries())
    }

    /// Polls the files for changes until the value is dropped.
    fn follow(weak: &Weak<Self>, mut last: FileReader) {
        loop {
            std::thread::sleep(CHECK_INTERVAL);
            let Some(reloading) = weak.upgrade() else { return };
            reloading.reload_if_changed(&mut last);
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

    /// `last` holds the files as they were last read, and the contents that are in use.
    fn reload_if_changed(&self, last: &mut FileReader) {
        let has_changed =
            |it: &&FileCopy| !it.is_pinned && std::fs::read(&it.path).ok() != it.content;
        let file = last.copies.iter().find(has_changed).map(|copy| &copy.path);
        let folder = last.listings.iter().find(|(folder, files)| list_files(folder).ok() != *files);
        let Some(path) = file.or(folder.map(|(path, _)| path)).cloned() else { return };
        let copies = last.copies.iter().filter(|copy| copy.is_pinned).cloned().collect();
        let mut reader = FileReader { copies, previous: last.used.clone(), ..Default::default() };
        match (self.load)(&mut reader) {
            Ok(_) if reader.has_rejected && reader.used == last.used => {}
            Ok(value) => {
                // Order: a backup has the new files as soon as a client can see their effect.
                if !reader.is_deferred {
                    record_accepted(&reader.used);
                }
                *self.value.write() = (Arc::new(value), reader.expiries);
                last.used = reader.used;
                let path = path.display().to_string();
                match last.is_configuration {
                    true => tracing::info!(path, "reloaded a configuration"),
                    false => tracing::info!(path, "reloaded certificates"),
                }
            }
            Err(error) if last.is_configuration => {
                tracing::warn!(%error, "failed to reload a configuration; keeping the old one");
            }
            Err(error) => log_failure(&path, &error),
        }
        last.copies = reader.copies;
        last.listings = reader.listings;
    }
}

fn list_files(folder: &Path) -> std::io::Result<Vec<PathBuf>> {
    let paths = std::fs::read_dir(folder)?.map(|entry| entry.map(|entry| entry.path()));
    let mut paths = paths.collect::<Result<Vec<_>, _>>()?;
    paths.retain(|path| !path.is_dir());
    paths.sort();
    Ok(paths)
}

fn log_failure(path: &Path, error: &dyn fmt::Display) {
    let path = path.display().to_string();
    tracing::warn!(path, %error, "failed to reload certificates; keeping the old ones");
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

#[cfg(test)]
mod tests;
