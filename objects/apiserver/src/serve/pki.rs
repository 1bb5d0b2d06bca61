//! The certificate folder: a CA and the certificates that it signs, created when they are missing.
//!
//! ```text
//! <cert-dir>/ca.crt, ca.key                  the CA, for ten years
//! <cert-dir>/apiserver.crt, apiserver.key    the serving certificate
//! <cert-dir>/<file>.crt, <file>.key          a client certificate: CN is the user, O its groups
//! <cert-dir>/front-proxy-ca.crt, .key        the CA of the certificate for extension servers
//! <cert-dir>/sa.key                          the key that signs service account tokens
//! ```
//!
//! Invariants: the only files that are ever replaced are certificates that Engram issued, and their
//! keys; a CA is never replaced; a start that is interrupted leaves a folder that the next can use.

use std::cell::Cell;
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use api_base::access::user::User;
use credentials::authority::AuthorityError;
use credentials::issuer::{self, IssuerError, KeyPair, PemPair, is_pair, new_key, serial_for};
use credentials::names::AlternativeName;
use credentials::pem::{self, PemError};
use credentials::reload::{FileError, FileReader, PairFiles};
use credentials::{Authority, Certificate, CertificateRequest, SigningKey};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

const DAY_SECONDS: i64 = 24 * 3600;
const LEAF_SECONDS: i64 = 365 * DAY_SECONDS;
/// The maximum number of names that a new serving certificate inherits from the old certificate.
const KEPT_NAMES_MAX: usize = 100;
/// How long before a certificate expires a warning is logged when the folder is opened.
const WARN_BEFORE_SECONDS: i64 = 30 * DAY_SECONDS;

/// An error in loading or issuing the certificates of the folder.
#[derive(Debug, thiserror::Error)]
pub enum PkiError {
    /// The folder or a file in it cannot be accessed.
    #[error("cannot access {path}: {source}")]
    File {
        /// The path of the file or folder.
        path: String,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// A file does not have the expected content.
    #[error("{path} holds no {what}")]
    Content {
        /// The path of the file.
        path: String,
        /// The expected content.
        what: &'static str,
    },
    /// A file is damaged or encrypted.
    #[error("{0}: {1}")]
    Pem(String, PemError),
    /// A file is missing, and Engram cannot create it.
    #[error("{0} is missing, and cannot be created without {1}")]
    Missing(String, String),
    /// The CA cannot sign a certificate.
    #[error("cannot issue {0} with the CA {1}: {2}; Engram never replaces a CA")]
    Issue(String, String, AuthorityError),
    /// A key or a CA could not be generated.
    #[error("cannot make a certificate: {0}")]
    Make(#[from] IssuerError),
}

/// A CA in the certificate folder.
#[derive(Debug)]
pub(super) struct Pki {
    folder: PathBuf,
    /// The base name of the CA's files.
    name: &'static str,
    ca: Certificate,
    ca_certificate: String,
    /// The CA's private key; `None` if the operator keeps the key elsewhere.
    ca_key: Option<String>,
    renew_at_s: Cell<Option<i64>>,
}

impl Pki {
    /// Opens the CA whose files have this name. Creates the folder and the CA if they are missing.
    pub(super) fn open(folder: &Path, name: &'static str) -> Result<Self, PkiError> {
        durable::make_folder(folder).map_err(at(folder))?;
        let (path, key_path) = pair_paths(folder, name);
        let text = read_or_create(&path, || {
            let key = read_or_create(&key_path, || Ok(KeyPair::generate()?.to_pem()))?;
            self_signed_ca(name, &key, &key_path)
        })?;
        let ca_certificate = plain_certificates(&text, &show(&path))?;
        let ca = Certificate::from_pem(&ca_certificate)
            .ok_or_else(|| PkiError::Content { path: show(&path), what: "valid certificate" })?;
        warn_of_expiry(&ca, &path);
        let ca_key = durable::read_if_present(&key_path).map_err(at(&key_path))?;
        Ok(Pki {
            folder: folder.to_owned(),
            name,
            ca,
            ca_certificate,
            ca_key,
            renew_at_s: Cell::new(None),
        })
    }

    /// Returns the CA's certificate and its key, which is empty if the folder lacks it.
    pub(super) fn ca(&self) -> PemPair {
        let key = self.ca_key.clone().unwrap_or_default();
        PemPair { certificate: self.ca_certificate.clone(), key }
    }

    /// Returns whether the CA is meant for this server: Engram created it, or was given its key.
    pub(super) fn is_own(&self) -> bool {
        self.ca_key.is_some() || self.ca.subject.common_name() == ca_name(self.name)
    }

    /// Returns whether this CA signed the first certificate of a chain.
    pub(super) fn has_signed(&self, chain: &str) -> bool {
        Certificate::from_pem(chain).is_some_and(|leaf| leaf.is_signed_by(&self.ca))
    }

    /// Returns the earliest time at which a certificate returned so far is due for renewal, in Unix
    /// time.
    pub(super) fn renew_at_s(&self) -> Option<i64> {
        self.renew_at_s.get()
    }

    /// Returns the serving certificate, valid for these names and addresses.
    pub(super) fn server(&self, hosts: &[String]) -> Result<PemPair, PkiError> {
        let names = hosts.iter().map(|host| AlternativeName::for_host(host)).collect();
        let request = CertificateRequest::new("kube-apiserver", Vec::new(), names);
        self.leaf("apiserver", request, "server auth")
    }

    /// Returns the client certificate of a user.
    pub(super) fn client(&self, file: &str, user: &User) -> Result<PemPair, PkiError> {
        let request = CertificateRequest::new(&user.name, user.groups.clone(), Vec::new());
        self.leaf(file, request, "client auth")
    }

    fn leaf(
        &self,
        file: &str,
        request: CertificateRequest,
        usage: &str,
    ) -> Result<PemPair, PkiError> {
        if let Some(pair) = foreign_pair(&self.folder, file)? {
            return Ok(pair);
        }
        let pair = self.keep_or_issue(file, request, usage)?;
        let due = Certificate::from_pem(&pair.certificate).and_then(|leaf| self.due_at_s(&leaf));
        self.renew_at_s.set(self.renew_at_s.get().into_iter().chain(due).min());
        Ok(pair)
    }

    fn keep_or_issue(
        &self,
        file: &str,
        mut request: CertificateRequest,
        usage: &str,
    ) -> Result<PemPair, PkiError> {
        let (path, key_path) = pair_paths(&self.folder, file);
        let old = durable::read_if_present(&path).map_err(at(&path))?;
        let old_key = durable::read_if_present(&key_path).map_err(at(&key_path))?;
        let old_leaf = old.as_deref().and_then(Certificate::from_pem);
        let pair = old.zip(old_key.clone()).map(|(certificate, key)| PemPair { certificate, key });
        let Some((leaf, pair)) =
            old_leaf.as_ref().zip(pair).filter(|(it, of)| is_pair(it, &of.key))
        else {
            return self.complete_pair(file, request, usage, old_key);
        };
        let is_suitable =
            request.names.iter().all(|it| leaf.names.contains(it)) && leaf.is_signed_by(&self.ca);
        // Compat: up to 0.3.0, the certificate for kubelets was in `system:masters`.
        let has_extra_group =
            leaf.subject.organizations().iter().any(|it| !request.organizations.contains(it));
        let is_due = has_extra_group || self.due_at_s(leaf).is_some_and(|due| due <= now());
        if (is_suitable && !is_due) || self.ca_key.is_none() {
            warn_of_expiry(leaf, &path);
            if has_extra_group {
                let path = show(&path);
                tracing::warn!(path, "cannot narrow a certificate's groups without the CA's key");
            }
            return Ok(pair);
        }
        // Keep the old names, because other servers that share the folder need them and would
        // reissue the certificate.
        let others = leaf.names.iter().filter(|name| !request.names.contains(name));
        let others: Vec<_> = others.take(KEPT_NAMES_MAX).cloned().collect();
        request.names.extend(others);
        match self.renew(file, request, usage) {
            Err(error) if is_suitable && leaf.validity.contains(&now()) => {
                tracing::warn!(%error, "failed to renew a certificate; keeping the old one");
                Ok(pair)
            }
            renewed => renewed,
        }
    }

    /// Replaces a certificate that Engram issued, together with its key.
    fn renew(
        &self,
        file: &str,
        request: CertificateRequest,
        usage: &str,
    ) -> Result<PemPair, PkiError> {
        let ((path, key_path), key) = (pair_paths(&self.folder, file), new_key()?);
        let certificate = self.issue(file, request, usage, &key)?;
        // Order: the key is written first. The next start issues a certificate for a key that has
        // none.
        durable::replace_pair((&path, &certificate), (&key_path, &key)).map_err(at(&path))?;
        tracing::info!(path = show(&path), "renewed a certificate");
        Ok(PemPair { certificate, key })
    }

    /// Issues a certificate when there is no valid pair. An existing key is reused, because it may
    /// be the operator's.
    fn complete_pair(
        &self,
        file: &str,
        request: CertificateRequest,
        usage: &str,
        old_key: Option<String>,
    ) -> Result<PemPair, PkiError> {
        let (path, key_path) = pair_paths(&self.folder, file);
        let key = old_key.clone().map_or_else(new_key, Ok)?;
        let certificate = self.issue(file, request, usage, &key)?;
        if old_key.is_none() {
            durable::create(&key_path, &key).map_err(at(&key_path))?;
        }
        let old = durable::read_if_present(&path).map_err(at(&path))?;
        let is_own = old.is_some_and(|old| is_issued_by_engram(&old));
        let write = if is_own { durable::replace } else { durable::create };
        write(&path, &certificate).map_err(at(&path))?;
        Ok(PemPair { certificate, key })
    }

    /// Returns when a certificate is due for renewal: after two thirds of its lifetime. Returns
    /// `None` if it expires with its CA, because no certificate can outlive the CA.
    fn due_at_s(&self, leaf: &Certificate) -> Option<i64> {
        let std::ops::Range { start, end } = leaf.validity;
        (end < self.ca.validity.end).then_some(end - (end - start) / 3)
    }

    fn issue(
        &self,
        file: &str,
        request: CertificateRequest,
        usage: &str,
        key: &str,
    ) -> Result<String, PkiError> {
        let (path, key_path) = pair_paths(&self.folder, file);
        let (ca_path, ca_key_path) = pair_paths(&self.folder, self.name);
        let Some(ca_key) = &self.ca_key else {
            return Err(PkiError::Missing(show(&path), show(&ca_key_path)));
        };
        private_key(key, &show(&key_path))?;
        let key = SigningKey::from_pem(key)
            .map_err(|_| PkiError::Content { path: show(&key_path), what: "RSA or ECDSA key" })?;
        // Backdate the certificate by a day to tolerate clock skew.
        let (usages, start) = (["key encipherment", usage], now() - DAY_SECONDS);
        let authority = match self.ca.validity.end > now() {
            true => Authority::from_pem(&self.ca_certificate, ca_key),
            false => Err(AuthorityError::Expired),
        };
        authority
            .and_then(|ca| issuer::issue(&ca, request, &key, &usages, start, LEAF_SECONDS))
            .map_err(|error| PkiError::Issue(show(&path), show(&ca_path), error))
    }
}

/// Returns a certificate of the folder and its key, if the operator put them there.
///
/// *Errors*: the key is missing.
pub(super) fn foreign_pair(folder: &Path, file: &str) -> Result<Option<PemPair>, PkiError> {
    let (path, key_path) = pair_paths(folder, file);
    let certificate = durable::read_if_present(&path).map_err(at(&path))?;
    let is_linked = path.is_symlink() || key_path.is_symlink();
    let Some(certificate) = certificate.filter(|it| is_linked || !is_issued_by_engram(it)) else {
        return Ok(None);
    };
    Certificate::from_pem(&certificate).inspect(|leaf| warn_of_expiry(leaf, &path));
    let key = match durable::read_if_present(&key_path).map_err(at(&key_path))? {
        Some(key) => key,
        None if pem::private_key(certificate.as_bytes()).is_ok() => certificate.clone(),
        None => return Err(PkiError::Missing(show(&key_path), format!("replacing {file}.crt"))),
    };
    Ok(Some(PemPair { certificate, key }))
}

/// Returns the files of a pair in the folder. An operator may keep the key with the certificate.
pub fn pair_files(folder: &Path, file: &str) -> PairFiles {
    let (certificate, key) = pair_paths(folder, file);
    PairFiles { key: if key.exists() { key } else { certificate.clone() }, certificate }
}

/// Checks a CA that the operator has put into the folder of a running server. The CA must match its
/// key. Without a key, the users' CA must be one that Engram created, as [`Pki::is_own`] requires.
pub(super) fn check_new_ca(
    reader: &mut FileReader,
    folder: &Path,
    name: &str,
) -> Result<(), FileError> {
    let (certificate, key) = pair_paths(folder, name);
    let ca = Certificate::from_pem(&reader.read_ca_text(&certificate)?);
    let needs_key = name == "ca" && ca.is_none_or(|ca| ca.subject.common_name() != ca_name(name));
    match reader.read_authority(&PairFiles { certificate, key }) {
        Err(FileError::Read(_, it)) if it.kind() == io::ErrorKind::NotFound && !needs_key => Ok(()),
        read => read.map(drop),
    }
}

/// Returns whether a file holds exactly one certificate, which an API server issued for its folder.
/// An operator may have signed other certificates with the same CA.
pub(super) fn is_issued_by_engram(file: &str) -> bool {
    let is_alone = pem::file_blocks(file.as_bytes()).is_ok_and(|blocks| blocks.len() == 1);
    let Some(leaf) = Certificate::from_pem(file).filter(|_| is_alone) else { return false };
    // Compat: the first releases used random serial numbers and validity periods of whole days.
    let is_midnight = |seconds: i64| seconds % DAY_SECONDS == 0;
    leaf.serial == serial_for(&leaf.key)
        || (["ca", "front-proxy-ca"].map(ca_name).iter().any(|it| it == leaf.issuer.common_name())
            && is_midnight(leaf.validity.start)
            && is_midnight(leaf.validity.end - 1))
}

/// Returns the file of the key that signs service account tokens.
pub fn token_key_file(folder: &Path) -> PathBuf {
    folder.join("sa.key")
}

/// Creates the key that signs service account tokens. It is created once, because tokens outlive
/// the server that signed them.
pub(super) fn create_token_key(folder: &Path) -> Result<(), PkiError> {
    durable::make_folder(folder).map_err(at(folder))?;
    read_or_create(&token_key_file(folder), || Ok(KeyPair::generate()?.to_pem())).map(drop)
}

/// Reads a chain from PEM. *Errors*: the text is damaged, or has no certificate.
fn certificates(text: &str, path: &str) -> Result<Vec<CertificateDer<'static>>, PkiError> {
    match pem::certificates(text.as_bytes()) {
        Ok(chain) if !chain.is_empty() => Ok(chain),
        Ok(_) => Err(PkiError::Content { path: path.to_owned(), what: "PEM certificate" }),
        Err(error) => Err(PkiError::Pem(path.to_owned(), error)),
    }
}

/// Returns only the certificates of a file, so that a key in the same file is not published.
pub(super) fn plain_certificates(text: &str, path: &str) -> Result<String, PkiError> {
    Ok(certificates(text, path)?.iter().map(|der| pem::encode("CERTIFICATE", der)).collect())
}

/// Reads a private key from PEM. *Errors*: the text is damaged, or has no unencrypted key.
pub(super) fn private_key(text: &str, path: &str) -> Result<PrivateKeyDer<'static>, PkiError> {
    pem::private_key(text.as_bytes()).map_err(|error| match error {
        PemError::NoKey => PkiError::Content { path: path.to_owned(), what: "PEM private key" },
        error => PkiError::Pem(path.to_owned(), error),
    })
}

/// Reads a PEM file.
pub(super) fn read(path: &Path) -> Result<String, PkiError> {
    Ok(String::from_utf8_lossy(&std::fs::read(path).map_err(at(path))?).into_owned())
}

fn read_or_create(
    path: &Path,
    generate: impl FnOnce() -> Result<String, PkiError>,
) -> Result<String, PkiError> {
    if let Some(text) = durable::read_if_present(path).map_err(at(path))? {
        return Ok(text);
    }
    let text = generate()?;
    match durable::create(path, &text) {
        // Another server that shares the folder created the file first.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => read(path),
        created => created.map(|()| text).map_err(at(path)),
    }
}

fn ca_name(file: &str) -> String {
    format!("engram-{file}")
}

fn self_signed_ca(file: &str, key: &str, key_path: &Path) -> Result<String, PkiError> {
    private_key(key, &show(key_path))?;
    let key = KeyPair::from_pem(key).ok_or_else(|| {
        let path = show(&key_path.with_extension("crt"));
        PkiError::Missing(path, format!("replacing {file}.key"))
    })?;
    Ok(key.self_sign_ca(&ca_name(file), SystemTime::now())?)
}

fn warn_of_expiry(certificate: &Certificate, path: &Path) {
    let seconds_left = certificate.validity.end - now();
    if seconds_left < WARN_BEFORE_SECONDS {
        let (path, days_left) = (show(path), seconds_left.div_euclid(DAY_SECONDS));
        tracing::warn!(path, days_left, "a certificate is expiring, and Engram cannot renew it");
    }
}

fn now() -> i64 {
    jiff::Timestamp::now().as_second()
}

fn pair_paths(folder: &Path, file: &str) -> (PathBuf, PathBuf) {
    (folder.join(format!("{file}.crt")), folder.join(format!("{file}.key")))
}

fn show(path: &Path) -> String {
    path.display().to_string()
}

fn at(path: &Path) -> impl FnOnce(io::Error) -> PkiError {
    move |source| PkiError::File { path: show(path), source }
}

#[cfg(test)]
mod tests;
