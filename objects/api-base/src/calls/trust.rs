//! The TLS configuration of outgoing calls, including the trusted CAs.

use std::sync::Arc;

use credentials::{ServerTrust, TrustedCertificates};
use rustls::ClientConfig;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::CertificateDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};

use super::CallError;

/// Returns a configuration that presents `identity`. Without `cas`, any server is accepted.
pub fn config(
    cas: Option<TrustedCertificates>,
    identity: Option<Arc<CertifiedKey>>,
) -> Arc<ClientConfig> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let trust = match cas {
        None => ServerTrust::anyone(Arc::clone(&provider)),
        Some(cas) => ServerTrust::from_cas(Arc::clone(&provider), cas),
    };
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("the default provider has the default versions")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(trust));
    let mut config = match identity {
        Some(key) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))),
        None => builder.with_no_client_auth(),
    };
    // Compat: use HTTP/1.1, so that each concurrent call has its own connection and calls spread
    // over the endpoints.
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Arc::new(config)
}

/// Parses the certificates of a PEM bundle. Compat: a damaged block is skipped and does not affect
/// the other blocks.
fn parse_certificates(bundle: &[u8]) -> Vec<CertificateDer<'static>> {
    credentials::pem::certificates(bundle).unwrap_or_else(|_| {
        let blocks = credentials::pem::blocks(bundle).flatten();
        blocks.filter(|it| it.label == "CERTIFICATE").map(|it| it.contents.into()).collect()
    })
}

/// Returns the CAs in a bundle, or the system's CAs if the bundle is empty.
///
/// *Errors*: the bundle contains no certificate.
pub(super) fn read_bundle(pem: &[u8]) -> Result<TrustedCertificates, CallError> {
    if pem.is_empty() {
        return Ok(TrustedCertificates::from_system());
    }
    let cas = TrustedCertificates::new(&parse_certificates(pem));
    if cas.is_empty() {
        let message = "unable to load root certificates: unable to parse bytes as PEM block";
        return Err(CallError::Setup(message.to_owned()));
    }
    Ok(cas)
}
