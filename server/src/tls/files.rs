//! Loads certificates, keys and revocation lists from files. Compat: error messages are those of
//! Go's `os` and `crypto/tls`, which etcd passes on.

use std::collections::HashSet;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use credentials::TrustedCertificates;
use credentials::pem::{self, PemError};
use credentials::reload::record_accepted;
use rustls::pki_types::CertificateDer;
use rustls::sign::CertifiedKey;
use x509_parser::prelude::{CertificateRevocationList, FromDer as _};

use super::TlsError;

/// The locations of the system's CA bundle, in the order in which Go searches them.
const SYSTEM_CAS: [&str; 6] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/pki/tls/cacert.pem",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// Reads a file named in the configuration, with Go's error messages.
pub(crate) fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    std::fs::read(path).map_err(|error| {
        let reason = match error.kind() {
            io::ErrorKind::NotFound => "no such file or directory".to_owned(),
            io::ErrorKind::PermissionDenied => "permission denied".to_owned(),
            _ => error.to_string(),
        };
        TlsError(format!("open {}: {reason}", path.display()))
    })
}

/// A file's metadata; `None` if it is missing.
pub(super) fn metadata(path: &Path) -> Option<std::fs::Metadata> {
    std::fs::metadata(path).ok()
}

/// Loads a certificate chain and its private key.
pub(super) fn certified_key(cert: &Path, key: &Path) -> Result<CertifiedKey, TlsError> {
    let chain = read_certificates(cert)?;
    if chain.is_empty() {
        let text = "tls: failed to find any PEM data in certificate input";
        return Err(TlsError(format!("{}: {text}", cert.display())));
    }
    let key_path = key.display();
    let key = pem::private_key(&read(key)?).map_err(|error| match error {
        PemError::Encrypted => TlsError(format!("{key_path}: {error}")),
        _ => TlsError(format!("{key_path}: tls: failed to find any PEM data in key input")),
    })?;
    credentials::handshake::certified_key(chain, &key).map_err(|error| match error {
        rustls::Error::InconsistentKeys(_) => {
            TlsError(format!("{key_path}: tls: private key does not match public key"))
        }
        error => TlsError(format!(
            "{key_path}: {error}; keys are RSA from 2048 bits, ECDSA on P-256, P-384 or P-521, or \
             Ed25519"
        )),
    })
}

fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    pem::certificates(&read(path)?)
        .map_err(|error| TlsError(format!("{}: it is not valid PEM: {error}", path.display())))
}

/// Returns the certificates of a file; none if it cannot be read.
pub(super) fn certificates_in(path: &Path) -> Vec<CertificateDer<'static>> {
    read_certificates(path).unwrap_or_default()
}

/// Loads the CAs from a file, or the system's CAs if no file is given. *Errors*: the file contains
/// no CA certificate.
pub(super) fn load_trusted_cas(file: Option<&Path>) -> Result<TrustedCertificates, TlsError> {
    let path = file.map(Path::to_owned).unwrap_or_else(system_cas);
    let found = read_certificates(&path)?;
    // Compat: unusable certificates are skipped. Go also does this for the system's CAs.
    let roots = match file {
        Some(path) => TrustedCertificates::from_file(path, &found),
        None => TrustedCertificates::new(&found),
    };
    if roots.is_empty() {
        return Err(TlsError(format!("{}: there is no CA certificate in it", path.display())));
    }
    Ok(roots)
}

fn system_cas() -> PathBuf {
    let existing = SYSTEM_CAS.iter().map(Path::new).find(|path| path.exists());
    existing.unwrap_or(Path::new(SYSTEM_CAS[0])).to_owned()
}

/// Loads the revoked serial numbers from a CRL file in DER or PEM format. Compat: as in etcd, only
/// serial numbers are compared, not the issuer. A valid file is [recorded](record_accepted).
pub fn load_revoked_serials(file: &Path) -> Result<HashSet<Vec<u8>>, TlsError> {
    let bytes = read(file)?;
    let unreadable =
        || TlsError(format!("{}: it is not a certificate revocation list", file.display()));
    let mut blocks = pem::file_blocks(&bytes).map_err(|_| unreadable())?.into_iter();
    let block = blocks.find(|block| block.label == "X509 CRL");
    let der = block.as_ref().map_or(&bytes, |block| &block.contents);
    let (_, list) = CertificateRevocationList::from_der(der).map_err(|_| unreadable())?;
    record_accepted(&[(file.to_owned(), bytes.clone())].into());
    let serials = list.iter_revoked_certificates();
    Ok(serials.map(|entry| entry.user_certificate.to_bytes_be()).collect())
}

/// Warns if a key file is readable by all users.
pub(super) fn warn_if_world_readable(key: &Path) {
    let Some(found) = metadata(key) else { return };
    let mode = found.permissions().mode() & 0o777;
    if mode & 0o007 != 0 {
        let mode = format!("{mode:o}");
        tracing::warn!(path = %key.display(), mode, "every local user can read this key file");
    }
}
