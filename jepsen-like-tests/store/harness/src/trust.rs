//! The TLS trust settings for clients of a running cluster, from etcdctl-style flags.
//!
//! Must not know: what is sent over a connection.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use credentials::handshake::certified_key;
use credentials::{ServerTrust, TrustedCertificates};
use rustls::ClientConfig;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::SingleCertAndKey;

/// Where Linux distributions keep the CAs that they trust.
const SYSTEM_CAS: &[&str] = &[
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/cert.pem",
];

/// The TLS settings from the command-line flags.
#[derive(Debug, Clone, Default)]
pub(crate) struct Trust {
    /// The PEM file with the CAs of the servers. The system's CAs are used if it is not given.
    pub(crate) cacert: Option<PathBuf>,
    /// The PEM files of the client's certificate and key.
    pub(crate) identity: Option<(PathBuf, PathBuf)>,
    /// Whether to trust any server that holds the key of its certificate.
    pub(crate) skip_verify: bool,
}

impl Trust {
    /// Reads the files and builds the TLS client configuration.
    pub(crate) fn client_config(&self) -> Result<Arc<ClientConfig>> {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let trust = match self.skip_verify {
            true => ServerTrust::anyone(Arc::clone(&provider)),
            false => self.trust_from_cas(Arc::clone(&provider))?,
        };
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(trust));
        let mut config = match &self.identity {
            None => builder.with_no_client_auth(),
            Some((cert, key)) => {
                let secret = PrivateKeyDer::from_pem_file(key);
                let secret = secret.with_context(|| key.display().to_string())?;
                let pair = certified_key(certificates(cert)?, &secret)?;
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(pair)))
            }
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Arc::new(config))
    }

    fn trust_from_cas(&self, provider: Arc<CryptoProvider>) -> Result<ServerTrust> {
        let system = || SYSTEM_CAS.iter().map(PathBuf::from).find(|path| path.is_file());
        let path = self.cacert.clone().or_else(system);
        let path = path.context("this machine has no file of trusted CAs: give --cacert")?;
        let cas = TrustedCertificates::new(&certificates(&path)?);
        ensure!(!cas.is_empty(), "{}: none of its certificates can be used", path.display());
        Ok(ServerTrust::from_cas(provider, cas))
    }
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>> {
    let read = CertificateDer::pem_file_iter(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let found = read.with_context(|| path.display().to_string())?;
    ensure!(!found.is_empty(), "{}: it holds no certificate", path.display());
    Ok(found)
}

/// Opens a TLS stream to `host:port`.
pub(crate) async fn open(
    host: &str,
    port: u16,
    tls: Arc<ClientConfig>,
) -> io::Result<tokio_rustls::client::TlsStream<tokio::net::TcpStream>> {
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    let stream = tokio::net::TcpStream::connect((host, port)).await?;
    stream.set_nodelay(true)?;
    tokio_rustls::TlsConnector::from(tls).connect(name, stream).await
}
