//! TLS for connecting to an external server as its client.

use std::path::Path;
use std::sync::Arc;

use credentials::{ServerTrust, TrustedCertificates};
use rustls::ClientConfig;
use rustls::crypto::CryptoProvider;
use rustls::sign::SingleCertAndKey;

use super::{TlsError, files};

/// Builds the configuration for connecting to a server signed by `trusted_ca` (by default, the
/// system's CAs). Presents `certificate`, if given. With `skip_verify`, any server is accepted.
///
/// *Errors*: a file is missing or unreadable, or a certificate does not match its key.
pub(crate) fn client_config(
    trusted_ca: Option<&Path>,
    certificate: Option<(&Path, &Path)>,
    skip_verify: bool,
) -> Result<ClientConfig, TlsError> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let unusable = |error: rustls::Error| TlsError(format!("TLS: {error}"));
    let trust = trust(trusted_ca, skip_verify, Arc::clone(&provider))?;
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .map_err(unusable)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(trust));
    let mut config = match certificate {
        None => builder.with_no_client_auth(),
        Some((cert, key)) => {
            let own = files::certified_key(cert, key)?;
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own)))
        }
    };
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(config)
}

fn trust(
    trusted_ca: Option<&Path>,
    skip_verify: bool,
    provider: Arc<CryptoProvider>,
) -> Result<ServerTrust, TlsError> {
    if skip_verify {
        return Ok(ServerTrust::anyone(provider));
    }
    let cas = match files::load_trusted_cas(trusted_ca) {
        // The system's CAs are not needed until a server presents a certificate.
        Err(_) if trusted_ca.is_none() => TrustedCertificates::default(),
        found => found?,
    };
    Ok(ServerTrust::from_cas(provider, cas))
}
