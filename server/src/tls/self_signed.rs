//! `--auto-tls` and `--peer-auto-tls`: a self-signed certificate, stored in the data directory.
//!
//! Invariant: an existing certificate is reused, so that the member presents the same one after a
//! restart. *Source*: etcd `SelfCert`, for the folder, the file names, the subject's organization
//! and the hosts.

use std::path::Path;

use credentials::issuer::{IssuerError, KeyPair};

use super::TlsError;
use crate::clock::date;
use crate::config::{Endpoint, TlsFiles, TlsSettings};

/// Returns the TLS files of the self-signed certificate, generating it if it does not exist yet.
pub(super) fn load_or_generate(
    files: &TlsFiles,
    folder: &Path,
    listeners: &[Endpoint],
    settings: &TlsSettings,
) -> Result<TlsFiles, TlsError> {
    let (cert, key) = (folder.join("cert.pem"), folder.join("key.pem"));
    if !(cert.exists() && key.exists()) {
        let hosts = listeners.iter().map(|url| url.host.clone()).collect();
        let (cert_pem, key_pem) = generate(hosts, settings.self_signed_years)
            .map_err(|error| TlsError(format!("cannot generate a certificate: {error}")))?;
        let written = durable::make_folder(folder)
            .and_then(|()| durable::replace(&key, &key_pem))
            .and_then(|()| durable::replace_with_mode(&cert, cert_pem.as_bytes(), 0o644));
        written.map_err(|error| TlsError(format!("cannot write {}: {error}", folder.display())))?;
        tracing::warn!(path = %cert.display(), "automatically generate certificates");
    }
    Ok(TlsFiles {
        cert: Some(cert.clone()),
        key: Some(key.clone()),
        client_cert: Some(cert),
        client_key: Some(key),
        ..files.clone()
    })
}

fn generate(hosts: Vec<String>, years: u64) -> Result<(String, String), IssuerError> {
    let days = u16::try_from(years.saturating_mul(365)).unwrap_or(u16::MAX);
    let key = KeyPair::generate()?;
    Ok((key.self_sign_member(hosts, date(), days)?, key.to_pem()))
}
