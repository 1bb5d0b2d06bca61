//! The TLS configuration of the API server's port, which is updated when its certificate files
//! change.

use std::sync::Arc;

use api_base::access::client_certificate::{AnyCertificate, ClientCas};
use credentials::reload::Reloading;
use parking_lot::Mutex;
use rustls::sign::CertifiedKey;
use rustls::{ConfigBuilder, ServerConfig, WantsVerifier};

use super::options::Options;
use super::sni::ServingCertificates;

/// Provides the TLS configuration for each new connection.
#[derive(Debug)]
pub(super) struct ServingTls {
    builder: ConfigBuilder<ServerConfig, WantsVerifier>,
    certificate: Arc<ServingCertificates>,
    /// The most recently built configuration, and the client CAs that it advertises.
    built: Mutex<Option<(ClientCas, Arc<ServerConfig>)>>,
}

impl ServingTls {
    /// Creates the provider of TLS configurations. *Errors*: the limits leave no usable cipher
    /// suite.
    pub(super) fn new(
        default: Arc<Reloading<CertifiedKey>>,
        options: &Options,
    ) -> Result<Self, rustls::Error> {
        let (limits, named) = (&options.tls, options.sni_certificates.clone());
        let certificate = Arc::new(ServingCertificates { default, named });
        let builder = ServerConfig::builder_with_provider(Arc::new(limits.provider()))
            .with_protocol_versions(&limits.versions())?;
        Ok(ServingTls { builder, certificate, built: Mutex::default() })
    }

    /// Returns a configuration that requests a client certificate from one of these CAs.
    pub(super) fn config(&self, cas: ClientCas) -> Arc<ServerConfig> {
        let mut built = self.built.lock();
        if let Some((_, config)) = built.as_ref().filter(|(named, _)| named.is_same(&cas)) {
            return Arc::clone(config);
        }
        let builder = self.builder.clone();
        let mut config = builder
            .with_client_cert_verifier(Arc::new(AnyCertificate::new(&cas)))
            .with_cert_resolver(self.certificate.clone());
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Arc::clone(&built.insert((cas, Arc::new(config))).1)
    }
}
