//! Parses the TLS flags: files, allowed names, versions and cipher suites.
//!
//! Compat: the checks and messages are etcd's. Must not know: file contents, rustls. `crate::tls`
//! reads the files.

use std::path::PathBuf;
use std::sync::Arc;

use super::values::Values;
use super::{ConfigError, Endpoint};

/// The names that a verified certificate must have to be accepted.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum AllowedNames {
    /// Accepts any certificate signed by the trusted CA.
    #[default]
    Any,
    /// Accepts only certificates with one of these common names.
    CommonNames(Vec<String>),
    /// Accepts only certificates that are valid for one of these host names or addresses.
    Hosts(Vec<String>),
}

/// The TLS files and options for either client or peer connections.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TlsFiles {
    /// The server's certificate with its chain, PEM.
    pub cert: Option<PathBuf>,
    /// The private key of the server certificate, PEM.
    pub key: Option<PathBuf>,
    /// The certificate presented on outgoing connections, if it differs from the server
    /// certificate.
    pub client_cert: Option<PathBuf>,
    /// The private key of the certificate for outgoing connections.
    pub client_key: Option<PathBuf>,
    /// The trusted CAs for verifying the other side's certificate, PEM.
    pub trusted_ca: Option<PathBuf>,
    /// The certificate revocation list, in DER (as for etcd) or PEM.
    pub revoked: Option<PathBuf>,
    /// Whether clients must present a certificate even without `trusted_ca`.
    pub client_cert_auth: bool,
    /// Whether to generate a self-signed certificate if no file is given.
    pub auto: bool,
    /// The names that the other side's certificate must have.
    pub allowed: AllowedNames,
    /// Whether to skip checking a connecting peer's address against the names in its certificate.
    pub skip_client_san: bool,
}

impl TlsFiles {
    /// Returns whether a server certificate is configured or will be generated.
    pub fn is_given(&self) -> bool {
        self.cert.is_some() || self.key.is_some() || self.auto
    }

    /// Whether clients must present a certificate. *Source*: etcd `TLSInfo.ServerConfig`.
    pub fn requires_client_certificate(&self) -> bool {
        self.trusted_ca.is_some() || self.client_cert_auth
    }
}

/// A version of TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TlsVersion {
    /// TLS 1.2
    V12,
    /// TLS 1.3
    V13,
}

/// The TLS settings from the flags.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsSettings {
    /// The TLS settings for client connections.
    pub clients: TlsFiles,
    /// The TLS settings for peer connections.
    pub peers: TlsFiles,
    /// The minimum TLS version.
    pub version_min: TlsVersion,
    /// The maximum TLS version.
    pub version_max: TlsVersion,
    /// The TLS 1.2 cipher suites by IANA name, or empty for all supported suites. TLS 1.3 suites
    /// are not configurable.
    pub cipher_suites: Vec<String>,
    /// The validity of a generated self-signed certificate, in years.
    pub self_signed_years: u64,
    /// Whether a connection is closed once its client certificate would no longer be accepted. No
    /// flag sets this; `engram cluster` does.
    pub rechecks_connections: bool,
    /// The clients whose certificates are revoked. Only `engram cluster` sets this too.
    pub denied_names: Option<DeniedNames>,
}

/// A function that returns whether the certificates with a common name are revoked now.
#[derive(Clone)]
pub struct DeniedNames(pub Arc<dyn Fn(&str) -> bool + Send + Sync>);

impl std::fmt::Debug for DeniedNames {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("DeniedNames")
    }
}

impl PartialEq for DeniedNames {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for DeniedNames {}

/// The supported TLS 1.2 cipher suites, all with forward secrecy and authenticated encryption.
pub const CIPHER_SUITES: [&str; 6] = [
    "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
];

/// The TLS 1.3 cipher suites. As in etcd, their names are accepted and they are always enabled.
const SUITES_13: [&str; 3] =
    ["TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"];

/// Cipher suites that etcd accepts but Engram does not, because they lack forward secrecy or
/// authenticated encryption.
const SUITES_WEAK: [&str; 13] = [
    "TLS_RSA_WITH_RC4_128_SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
];
const SUITES_WEAK_TOO: [&str; 3] = [
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
];

impl TlsSettings {
    pub(super) fn read(
        values: &Values<'_>,
        warnings: &mut Vec<String>,
    ) -> Result<Self, ConfigError> {
        let (version_min, version_max) =
            versions(values.text("tls-min-version"), values.text("tls-max-version"))?;
        let cipher_suites = cipher_suites(&values.list("cipher-suites"), version_min, warnings)?;
        let settings = TlsSettings {
            clients: clients(values)?,
            peers: peers(values)?,
            version_min,
            version_max,
            cipher_suites,
            self_signed_years: values.number("self-signed-cert-validity"),
            rechecks_connections: false,
            denied_names: None,
        };
        let auto = settings.clients.auto || settings.peers.auto;
        if auto && !(1..=100).contains(&settings.self_signed_years) {
            return Err(ConfigError::unusable(
                "selfSignedCertValidity is invalid,it should be greater than 0 (and at most 100)",
            ));
        }
        Ok(settings)
    }
}

fn clients(values: &Values<'_>) -> Result<TlsFiles, ConfigError> {
    let files = TlsFiles {
        cert: values.path("cert-file"),
        key: values.path("key-file"),
        client_cert: values.path("client-cert-file"),
        client_key: values.path("client-key-file"),
        trusted_ca: values.path("trusted-ca-file"),
        revoked: values.path("client-crl-file"),
        client_cert_auth: values.switch("client-cert-auth"),
        auto: values.switch("auto-tls"),
        allowed: allowed(
            &values.list("client-cert-allowed-cn"),
            &values.list("client-cert-allowed-hostname"),
        )?,
        skip_client_san: true,
    };
    check_key_pairs(&files)?;
    Ok(files)
}

fn peers(values: &Values<'_>) -> Result<TlsFiles, ConfigError> {
    let files = TlsFiles {
        cert: values.path("peer-cert-file"),
        key: values.path("peer-key-file"),
        client_cert: values.path("peer-client-cert-file"),
        client_key: values.path("peer-client-key-file"),
        trusted_ca: values.path("peer-trusted-ca-file"),
        revoked: values.path("peer-crl-file"),
        client_cert_auth: values.switch("peer-client-cert-auth"),
        auto: values.switch("peer-auto-tls"),
        allowed: allowed(
            &values.list("peer-cert-allowed-cn"),
            &values.list("peer-cert-allowed-hostname"),
        )?,
        skip_client_san: values.switch("peer-skip-client-san-verification"),
    };
    check_key_pairs(&files)?;
    Ok(files)
}

fn allowed(names: &[String], hosts: &[String]) -> Result<AllowedNames, ConfigError> {
    match (names, hosts) {
        ([], []) => Ok(AllowedNames::Any),
        (names, []) => Ok(AllowedNames::CommonNames(names.to_vec())),
        ([], hosts) => Ok(AllowedNames::Hosts(hosts.to_vec())),
        (names, hosts) => Err(ConfigError::unusable(format!(
            "AllowedCNs and AllowedHostnames are mutually exclusive (cns={names:?}, \
             hostnames={hosts:?})"
        ))),
    }
}

/// Rejects a certificate without its key, or a key without its certificate.
fn check_key_pairs(files: &TlsFiles) -> Result<(), ConfigError> {
    let display = |path: &Option<PathBuf>| {
        path.as_ref().map(|path| path.display().to_string()).unwrap_or_default()
    };
    if files.cert.is_some() != files.key.is_some() {
        return Err(ConfigError::unusable(format!(
            "KeyFile and CertFile must both be present[key: {}, cert: {}]",
            display(&files.key),
            display(&files.cert)
        )));
    }
    if files.client_cert.is_some() != files.client_key.is_some() {
        return Err(ConfigError::unusable(format!(
            "ClientKeyFile and ClientCertFile must both be present or both absent: key: {}, \
             cert: {}]",
            display(&files.client_key),
            display(&files.client_cert)
        )));
    }
    Ok(())
}

fn versions(min: &str, max: &str) -> Result<(TlsVersion, TlsVersion), ConfigError> {
    let read = |text: &str, when_empty| match text {
        "" => Ok(when_empty),
        "TLS1.2" => Ok(TlsVersion::V12),
        "TLS1.3" => Ok(TlsVersion::V13),
        other => Err(ConfigError::unusable(format!(
            "unexpected TLS version {other:?} (must be one of: TLS1.2, TLS1.3)"
        ))),
    };
    let (oldest, newest) = (read(min, TlsVersion::V12)?, read(max, TlsVersion::V13)?);
    if oldest > newest {
        return Err(ConfigError::unusable(format!(
            "min version ({min}) is greater than max version ({max})"
        )));
    }
    Ok((oldest, newest))
}

/// Returns the supported TLS 1.2 suites from the given list, and warns about unsupported ones.
///
/// *Errors*: the list has unsupported suites and no supported TLS 1.2 suite, or only TLS 1.3 is
/// enabled.
fn cipher_suites(
    given: &[String],
    oldest: TlsVersion,
    warnings: &mut Vec<String>,
) -> Result<Vec<String>, ConfigError> {
    if !given.is_empty() && oldest == TlsVersion::V13 {
        return Err(ConfigError::unusable(
            "cipher suites cannot be configured when only TLS1.3 is enabled",
        ));
    }
    let (mut suites, mut rejected) = (Vec::new(), Vec::new());
    for name in given {
        let whole = match name.as_str() {
            "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305" | "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305" => {
                format!("{name}_SHA256")
            }
            other => other.to_owned(),
        };
        if CIPHER_SUITES.contains(&whole.as_str()) {
            suites.push(whole);
        } else if SUITES_WEAK.iter().chain(&SUITES_WEAK_TOO).any(|weak| *weak == whole) {
            rejected.push(format!(
                "TLS cipher suite {name:?} is rejected: it lacks forward secrecy or authenticated \
                 encryption; offered are {}",
                CIPHER_SUITES.join(",")
            ));
        } else if !SUITES_13.contains(&whole.as_str()) {
            rejected.push(format!("unexpected TLS cipher suite {name:?}"));
        }
    }
    // An empty result would enable all suites, which is more than the operator requested, so fail
    // instead.
    match rejected.first() {
        Some(reason) if suites.is_empty() => Err(ConfigError::unusable(reason.clone())),
        _ => {
            warnings.append(&mut rejected);
            Ok(suites)
        }
    }
}

/// Checks that every TLS URL has a certificate. *Source*: etcd's listener checks.
pub(super) fn check_listeners(
    tls: &TlsSettings,
    clients: &[Endpoint],
    peers: &[Endpoint],
    metrics: &[Endpoint],
) -> Result<(), ConfigError> {
    let secure = |urls: &[Endpoint]| urls.iter().find(|url| url.is_secure()).cloned();
    if let Some(url) = secure(clients).filter(|_| !tls.clients.is_given()) {
        return Err(ConfigError::unusable(format!(
            "TLS key/cert (--cert-file, --key-file) must be provided for client url {url} with \
             HTTPS scheme"
        )));
    }
    if let Some(url) = secure(peers).filter(|_| !tls.peers.is_given()) {
        return Err(ConfigError::unusable(format!(
            "cannot listen on TLS for {}: KeyFile and CertFile are not presented",
            url.authority()
        )));
    }
    if secure(metrics).is_some() && !tls.clients.is_given() {
        return Err(ConfigError::unusable(
            "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url",
        ));
    }
    Ok(())
}

/// Warns if TLS options are set for URLs that do not use TLS.
pub(super) fn warn_about_plaintext_urls(
    tls: &TlsSettings,
    clients: &[Endpoint],
    peers: &[Endpoint],
    warnings: &mut Vec<String>,
) {
    let sides = [("client-url", &tls.clients, clients), ("peer-url", &tls.peers, peers)];
    for (name, files, urls) in sides {
        for url in urls.iter().filter(|url| !url.is_secure()) {
            if files.cert.is_some() {
                warnings.push(format!(
                    "scheme is http or unix while key and cert files are present; ignoring key \
                     and cert files ({name} {url})"
                ));
            }
            if files.client_cert_auth {
                warnings.push(format!(
                    "scheme is http or unix while --client-cert-auth is enabled; ignoring client \
                     cert auth for this URL ({name} {url})"
                ));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_cipher_suite_among_supported_ones_only_warns() {
        let read = |names: &str| {
            let given: Vec<String> = names.split(',').map(str::to_owned).collect();
            let mut warnings = Vec::new();
            let suites = cipher_suites(&given, TlsVersion::V12, &mut warnings);
            (suites.map(|suites| suites.len()).map_err(|error| error.text), warnings.len())
        };
        let good = "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_AES_128_GCM_SHA256";
        assert_eq!(read(good), (Ok(1), 0));
        assert_eq!(read(&format!("{good},TLS_NEW")), (Ok(1), 1));
        assert_eq!(read(&format!("{good},TLS_RSA_WITH_AES_128_CBC_SHA")), (Ok(1), 1));
        let unknown = "unexpected TLS cipher suite \"TLS_NEW\"".to_owned();
        assert_eq!(read("TLS_NEW"), (Err(unknown), 0));
        assert!(read("TLS_RSA_WITH_AES_128_CBC_SHA").0.is_err(), "all would be offered instead");
    }
}
