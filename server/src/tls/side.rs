//! The TLS configuration for either clients or peers, reloaded when its files change.

use std::path::PathBuf;
use std::sync::Arc;

use credentials::certificate::validity;
use credentials::{Purpose, ServerTrust, TrustedCertificates};
use parking_lot::Mutex;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ServerConfig, SupportedCipherSuite, SupportedProtocolVersion};

use super::expiry::Expiry;
use super::revoked::RevocationList;
use super::stamps::Stamps;
use super::verify::{ClientVerifier, Rules, ServerVerifier};
use super::{TlsError, files};
use crate::config::{TlsFiles, TlsSettings, TlsVersion};

/// The ALPN protocols, since gRPC and HTTP/1.1 share a port. If the client offers both, the first
/// is chosen.
const PROTOCOLS: [&[u8]; 2] = [b"h2", b"http/1.1"];

/// The TLS state for either client connections or peer connections.
#[derive(Debug)]
pub struct TlsSide {
    files: TlsFiles,
    /// Whether the certificate is self-signed. In that case no CA vouches for it or for a peer's
    /// certificate.
    self_signed: bool,
    pub(super) rechecks_connections: bool,
    provider: Arc<CryptoProvider>,
    versions: Vec<&'static SupportedProtocolVersion>,
    watched: Vec<PathBuf>,
    pub(super) revoked: Arc<RevocationList>,
    loaded: Mutex<LoadedConfigs>,
}

#[derive(Debug, Clone)]
struct LoadedConfigs {
    /// The files' metadata at the last check.
    stamps: Stamps,
    configs: Configs,
}

/// The TLS configurations built from the files.
#[derive(Debug, Clone)]
struct Configs {
    accepting: Arc<ServerConfig>,
    dialling: Arc<ClientConfig>,
    expiries: Arc<[Expiry]>,
    roots: TrustedCertificates,
}

impl TlsSide {
    /// Loads the TLS files. *Errors*: a file cannot be used.
    pub(super) fn load(
        files: TlsFiles,
        self_signed: bool,
        settings: &TlsSettings,
    ) -> Result<Self, TlsError> {
        let provider = Arc::new(provider(&settings.cipher_suites));
        let versions = versions(settings);
        let watched = watched_files(&files);
        let stamps = Stamps::read(&watched);
        let names = settings.denied_names.clone();
        let revoked = Arc::new(RevocationList::load(files.revoked.as_deref(), names)?);
        let configs = build_configs(&files, self_signed, &provider, &versions, &revoked)?;
        if let Some(key) = &files.key {
            files::warn_if_world_readable(key);
        }
        let loaded = Mutex::new(LoadedConfigs { stamps, configs });
        Ok(TlsSide {
            files,
            self_signed,
            rechecks_connections: settings.rechecks_connections,
            provider,
            versions,
            watched,
            revoked,
            loaded,
        })
    }

    /// Returns the current configuration for incoming connections.
    pub fn accepting(&self) -> Arc<ServerConfig> {
        self.current().accepting
    }

    /// Returns the current configuration for outgoing connections.
    pub fn dialling(&self) -> Arc<ClientConfig> {
        self.current().dialling
    }

    /// Returns the expiries of the certificates in use.
    pub(crate) fn expiries(&self) -> Vec<Expiry> {
        self.current().expiries.to_vec()
    }

    /// Returns whether a client's chain leads to a CA that is trusted now.
    pub(super) fn trusts_client(&self, chain: &[CertificateDer<'_>]) -> bool {
        let Some((leaf, issuers)) = chain.split_first() else { return false };
        let now = UnixTime::since_unix_epoch(crate::clock::since_1970());
        self.current().roots.verify(leaf, issuers, Purpose::Client, now).is_ok()
    }

    /// Whether a client's address must appear in its certificate.
    pub(super) fn compares_addresses(&self) -> bool {
        !self.files.skip_client_san
    }

    /// Formats the files and settings as etcd logs them.
    pub fn describe(&self) -> String {
        let path = |path: &Option<PathBuf>| {
            path.as_ref().map(|path| path.display().to_string()).unwrap_or_default()
        };
        let files = &self.files;
        format!(
            "cert = {}, key = {}, client-cert={}, client-key={}, trusted-ca = {}, \
             client-cert-auth = {}, crl-file = {}",
            path(&files.cert),
            path(&files.key),
            path(&files.client_cert),
            path(&files.client_key),
            path(&files.trusted_ca),
            files.client_cert_auth,
            path(&files.revoked)
        )
    }

    /// Returns the current configurations. Checks the files' metadata, and reloads them only if
    /// they changed.
    fn current(&self) -> Configs {
        let mut loaded = self.loaded.lock();
        let stamps = Stamps::read(&self.watched);
        if loaded.stamps == stamps {
            return loaded.configs.clone();
        }
        // Update the metadata even if loading fails, so that the failure is logged once per change,
        // not once per connection.
        loaded.stamps = stamps;
        match build_configs(
            &self.files,
            self.self_signed,
            &self.provider,
            &self.versions,
            &self.revoked,
        ) {
            Ok(configs) => {
                tracing::info!(tls_info = self.describe(), "certificates were read again");
                loaded.configs = configs;
            }
            Err(error) => {
                let going_on = "with the previously loaded certificates";
                tracing::warn!(%error, going_on, "failed to create peer certificate");
            }
        }
        loaded.configs.clone()
    }
}

fn watched_files(files: &TlsFiles) -> Vec<PathBuf> {
    let all = [&files.cert, &files.key, &files.client_cert, &files.client_key, &files.trusted_ca];
    all.into_iter().flatten().cloned().collect()
}

fn provider(chosen: &[String]) -> CryptoProvider {
    let mut provider = rustls::crypto::aws_lc_rs::default_provider();
    let is_chosen = |suite: &SupportedCipherSuite| match suite {
        SupportedCipherSuite::Tls13(_) => true,
        SupportedCipherSuite::Tls12(_) => {
            let name = format!("{:?}", suite.suite());
            chosen.is_empty() || chosen.contains(&name)
        }
    };
    provider.cipher_suites.retain(is_chosen);
    provider
}

fn versions(settings: &TlsSettings) -> Vec<&'static SupportedProtocolVersion> {
    let mut versions = Vec::new();
    if settings.version_max >= TlsVersion::V13 {
        versions.push(&rustls::version::TLS13);
    }
    if settings.version_min <= TlsVersion::V12 {
        versions.push(&rustls::version::TLS12);
    }
    versions
}

fn build_configs(
    files: &TlsFiles,
    self_signed: bool,
    provider: &Arc<CryptoProvider>,
    versions: &[&'static SupportedProtocolVersion],
    revoked: &Arc<RevocationList>,
) -> Result<Configs, TlsError> {
    let key = |cert: &Option<PathBuf>, key: &Option<PathBuf>| match (cert, key) {
        (Some(cert), Some(key)) => files::certified_key(cert, key).map(Some),
        _ => Ok(None),
    };
    let own = key(&files.cert, &files.key)?
        .ok_or_else(|| TlsError("KeyFile and CertFile are not presented".to_owned()))?;
    let own = Arc::new(own);
    warn_if_not_valid(&own);
    let client_cert =
        key(&files.client_cert, &files.client_key)?.map_or(Arc::clone(&own), Arc::new);
    let roots = roots(files, self_signed)?;
    let cas = files.trusted_ca.as_deref().map(files::certificates_in).unwrap_or_default();
    let expiries = [
        Expiry::earliest("server", files.cert.as_deref(), &own.cert),
        Expiry::earliest("client", files.client_cert.as_deref(), &client_cert.cert),
        Expiry::earliest("ca", files.trusted_ca.as_deref(), &cas),
    ];
    let (allowed, revoked) = (files.allowed.clone(), Arc::clone(revoked));
    let rules = Arc::new(Rules { allowed, revoked });
    let parts = TlsParts { provider, versions, roots, rules };
    Ok(Configs {
        expiries: expiries.into_iter().flatten().collect(),
        accepting: Arc::new(parts.accepting(own, files.requires_client_certificate())?),
        dialling: Arc::new(parts.dialling(client_cert, self_signed)?),
        roots: parts.roots,
    })
}

/// Returns the trusted CAs.
///
/// *Shape*: empty if no certificate has to be verified, or if only a peer's would be verified,
/// against the system's CAs, and the system has no CAs.
fn roots(files: &TlsFiles, self_signed: bool) -> Result<TrustedCertificates, TlsError> {
    if !files.requires_client_certificate() && self_signed {
        return Ok(TrustedCertificates::default());
    }
    match files::load_trusted_cas(files.trusted_ca.as_deref()) {
        Err(_) if !files.requires_client_certificate() => Ok(TrustedCertificates::default()),
        found => found,
    }
}

/// The inputs shared by the server and the client configuration.
struct TlsParts<'a> {
    provider: &'a Arc<CryptoProvider>,
    versions: &'a [&'static SupportedProtocolVersion],
    roots: TrustedCertificates,
    rules: Arc<Rules>,
}

fn unusable(error: impl std::fmt::Display) -> TlsError {
    TlsError(format!("TLS: {error}"))
}

impl TlsParts<'_> {
    fn accepting(
        &self,
        own: Arc<CertifiedKey>,
        wants_client_cert: bool,
    ) -> Result<ServerConfig, TlsError> {
        let builder = ServerConfig::builder_with_provider(Arc::clone(self.provider))
            .with_protocol_versions(self.versions)
            .map_err(unusable)?;
        let builder = if wants_client_cert {
            builder.with_client_cert_verifier(Arc::new(ClientVerifier {
                provider: Arc::clone(self.provider),
                ca_names: self.roots.subjects().collect(),
                cas: self.roots.clone(),
                rules: Arc::clone(&self.rules),
            }))
        } else {
            builder.with_no_client_auth()
        };
        let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(own)));
        config.alpn_protocols = PROTOCOLS.map(<[u8]>::to_vec).to_vec();
        // A resumed session would skip the certificate checks.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(config)
    }

    fn dialling(
        &self,
        client_cert: Arc<CertifiedKey>,
        self_signed: bool,
    ) -> Result<ClientConfig, TlsError> {
        let (rules, provider) = (Arc::clone(&self.rules), Arc::clone(self.provider));
        let trust = match self_signed {
            true => ServerTrust::anyone(provider),
            false => ServerTrust::from_cas(provider, self.roots.clone()),
        };
        let mut config = ClientConfig::builder_with_provider(Arc::clone(self.provider))
            .with_protocol_versions(self.versions)
            .map_err(unusable)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(ServerVerifier { trust, rules }))
            .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(client_cert)));
        config.alpn_protocols = vec![PROTOCOLS[0].to_vec()];
        config.resumption = rustls::client::Resumption::disabled();
        Ok(config)
    }
}

fn warn_if_not_valid(own: &CertifiedKey) {
    let Some(validity) = own.end_entity_cert().ok().and_then(|der| validity(der)) else { return };
    let now = i64::try_from(crate::clock::since_1970().as_secs()).unwrap_or(i64::MAX);
    if validity.end <= now {
        tracing::warn!("own certificate has expired: clients and peers will reject it");
    } else if now < validity.start {
        tracing::warn!("own certificate is not valid yet: clients and peers will reject it");
    }
}
