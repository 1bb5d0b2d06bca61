//! Builds the TLS configuration from etcdctl's flags.
//!
//! Invariants: without `--cacert` the system's CAs are trusted; `--insecure-skip-tls-verify`
//! disables only the checks of the certificate's name and issuer.
//!
//! Must not know: which endpoint is dialed.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use credentials::handshake::certified_key;
use credentials::{ServerTrust, TrustedCertificates};
use rustls::ClientConfig;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::sign::SingleCertAndKey;

use crate::ToolError;
use crate::catalogue::Id;

/// The paths at which Linux distributions keep their trusted CA bundles.
const SYSTEM_CAS: &[&str] = &[
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// The values of etcdctl's TLS flags: certificate and key files, and verification options.
#[derive(Debug, Clone, Default)]
pub(crate) struct Files {
    pub(crate) cacert: Option<PathBuf>,
    pub(crate) cert: Option<PathBuf>,
    pub(crate) key: Option<PathBuf>,
    pub(crate) skip_verify: bool,
    /// The name that every server certificate must be valid for, instead of the dialed host.
    pub(crate) valid_for: Option<String>,
}

impl Files {
    /// Returns whether any TLS file is set, in which case endpoints without a scheme use TLS.
    pub(crate) fn has_any_file(&self) -> bool {
        self.cacert.is_some() || self.cert.is_some() || self.key.is_some()
    }

    /// Reads the files and builds the TLS client configuration.
    ///
    /// *Errors*: `TlsFiles`, with the name of the unusable file.
    pub(crate) fn config(&self) -> Result<Arc<ClientConfig>, ToolError> {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .map_err(|error| ToolError::new(Id::Tls, error.to_string()))?;
        let valid_for = self.valid_for.clone().map(ServerName::try_from).transpose();
        let valid_for = valid_for.map_err(|error| ToolError::Usage(error.to_string()))?;
        let trust = self.trust(provider)?.valid_for(valid_for);
        let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(trust));
        let mut config = match (&self.cert, &self.key) {
            (None, None) => builder.with_no_client_auth(),
            (Some(cert), Some(key)) => {
                let chain = certificates(cert)?;
                let file = std::fs::read(key).map_err(|error| file_error(key, error))?;
                let secret =
                    credentials::pem::private_key(&file).map_err(|error| file_error(key, error))?;
                let pair =
                    certified_key(chain, &secret).map_err(|error| file_error(cert, error))?;
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(pair)))
            }
            _ => {
                let text = "--cert and --key must be specified together";
                return Err(ToolError::new(Id::TlsFiles, text));
            }
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Arc::new(config))
    }

    fn trust(&self, provider: Arc<CryptoProvider>) -> Result<ServerTrust, ToolError> {
        if self.skip_verify {
            return Ok(ServerTrust::anyone(provider));
        }
        let Some(path) = self.cacert.clone().or_else(system_cas) else {
            return Ok(ServerTrust::from_cas(provider, TrustedCertificates::default()));
        };
        let cas = TrustedCertificates::new(&certificates(&path)?);
        if cas.is_empty() {
            return Err(file_error(&path, "it holds no valid certificate"));
        }
        Ok(ServerTrust::from_cas(provider, cas))
    }
}

fn system_cas() -> Option<PathBuf> {
    let chosen = std::env::var_os("SSL_CERT_FILE").map(PathBuf::from);
    let mut paths = chosen.into_iter().chain(SYSTEM_CAS.iter().map(PathBuf::from));
    paths.find(|path| path.is_file())
}

/// Reads the certificates in a PEM file.
///
/// *Errors*: `TlsFiles` if the file contains no certificate.
pub(crate) fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, ToolError> {
    let file = std::fs::read(path).map_err(|error| file_error(path, error))?;
    let all = credentials::pem::certificates(&file).map_err(|error| file_error(path, error))?;
    if all.is_empty() {
        return Err(file_error(path, "it holds no certificate"));
    }
    Ok(all)
}

fn file_error(path: &Path, reason: impl std::fmt::Display) -> ToolError {
    ToolError::new(Id::TlsFiles, format!("{}: {reason}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::Files;

    #[test]
    fn client_certificate_without_a_key_is_rejected() {
        let files = Files { cert: Some("/nonexistent".into()), ..Files::default() };
        let error = files.config().expect_err("half a pair");
        assert_eq!(error.entry().id, "E-CTL-012");
    }

    #[test]
    fn error_for_a_missing_ca_file_includes_its_path() {
        let files = Files { cacert: Some("/nonexistent/ca.pem".into()), ..Files::default() };
        let error = files.config().expect_err("no such file");
        assert!(error.to_string().starts_with("/nonexistent/ca.pem: "), "{error}");
    }
}
