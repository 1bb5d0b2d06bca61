//! Whom to believe: the TLS of calls.

use std::sync::{Arc, OnceLock};

use credentials::{ServerTrust, TrustedCertificates};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::CertificateDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore};

use super::CallError;

/// How a server proves who it is, by those who may have signed its certificate; by those that the
/// machine trusts, if no CA is named.
///
/// *Errors*: the bundle holds no certificate.
pub(super) fn client_config(ca_bundle: &[u8]) -> Result<Arc<ClientConfig>, CallError> {
    config(Some(ca_bundle), None)
}

/// The same with a client certificate; without a bundle, any server is believed.
pub(crate) fn config(
    ca_bundle: Option<&[u8]>,
    identity: Option<Arc<CertifiedKey>>,
) -> Result<Arc<ClientConfig>, CallError> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let trust = match ca_bundle {
        None => ServerTrust::anyone(Arc::clone(&provider)),
        Some(pem) => {
            let roots = if pem.is_empty() { of_machine() } else { of_bundle(pem)? };
            let listed = certificates(pem);
            ServerTrust::of_cas(Arc::clone(&provider), roots, TrustedCertificates::new(listed))
                .map_err(|error| CallError::Setup(error.to_string()))?
        }
    };
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| CallError::Setup(error.to_string()))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(trust));
    let mut config = match identity {
        Some(key) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))),
        None => builder.with_no_client_auth(),
    };
    // Compat: one connection per call under way, so that calls spread over endpoints.
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

/// Compat: a damaged block in a bundle is not trusted, and does not affect the others.
fn certificates(bundle: &[u8]) -> Vec<CertificateDer<'static>> {
    credentials::pem::certificates(bundle).unwrap_or_else(|_| {
        let blocks = credentials::pem::blocks(bundle).flatten();
        blocks.filter(|it| it.label == "CERTIFICATE").map(|it| it.contents.into()).collect()
    })
}

fn of_bundle(pem: &[u8]) -> Result<RootCertStore, CallError> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates(pem));
    if roots.is_empty() {
        let why = "unable to load root certificates: unable to parse bytes as PEM block";
        return Err(CallError::Setup(why.to_owned()));
    }
    Ok(roots)
}

fn of_machine() -> RootCertStore {
    static ROOTS: OnceLock<RootCertStore> = OnceLock::new();
    let read = || {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        roots
    };
    ROOTS.get_or_init(read).clone()
}
