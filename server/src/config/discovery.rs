//! Parses the `--discovery-*` flags, with etcd's checks and messages. Discovery lets the initial
//! members find each other. Must not know: gRPC, file contents.

use std::path::PathBuf;
use std::time::Duration;

use super::ConfigError;
use super::values::Values;

/// The settings of the discovery service, a store through which the initial members of a cluster
/// find each other.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiscoverySettings {
    /// The token that identifies this cluster in the discovery service.
    pub token: String,
    /// The endpoints of the discovery service, sorted and deduplicated.
    pub endpoints: Vec<String>,
    /// How long connecting to an endpoint may take.
    pub dial_timeout: Duration,
    /// How long a request may take.
    pub request_timeout: Duration,
    /// The interval between keepalive pings to the discovery service while waiting for other
    /// members.
    pub keepalive_time: Duration,
    /// The timeout for a response to a keepalive ping.
    pub keepalive_timeout: Duration,
    /// Whether endpoints without a scheme use plaintext, unless TLS files are given.
    pub insecure_transport: bool,
    /// Skips verification of the server's certificate.
    pub insecure_skip_verify: bool,
    /// The PEM files of the client certificate and its key.
    pub certificate: Option<(PathBuf, PathBuf)>,
    /// The PEM file of the CAs that are trusted for the discovery service.
    pub trusted_ca: Option<PathBuf>,
    /// The user name and password, if the discovery service requires authentication.
    pub user: Option<(String, Secret)>,
}

/// A string that is redacted in debug output.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(pub String);

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("…")
    }
}

/// A DNS domain whose SRV records list the initial members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiscoveryDomain {
    /// The DNS domain name.
    pub name: String,
    /// The suffix that distinguishes this cluster from others in the domain. Empty if it is the
    /// only cluster.
    pub service_name: String,
}

impl DiscoveryDomain {
    /// Reads the DNS discovery flags. Returns `None` if no domain is given.
    pub(super) fn read(values: &Values<'_>) -> Option<Self> {
        let name = values.text("discovery-srv").to_owned();
        let service_name = values.text("discovery-srv-name").to_owned();
        (!name.is_empty()).then_some(DiscoveryDomain { name, service_name })
    }

    /// Returns the SRV service name with this cluster's suffix appended.
    pub(crate) fn service(&self, service: &str) -> String {
        match self.service_name.as_str() {
            "" => service.to_owned(),
            name => format!("{service}-{name}"),
        }
    }
}

/// Returns the bootstrap error, if any, when `--initial-cluster` is empty. Compat:
/// `--discovery-srv-name` without a domain yields no members, not even this one.
pub(super) fn bootstrap_error(values: &Values<'_>, name: &str) -> Option<ConfigError> {
    let found_by = ["discovery-srv", "discovery-endpoints"];
    let is_lost = !values.text("discovery-srv-name").is_empty()
        && found_by.iter().all(|flag| values.text(flag).is_empty());
    is_lost.then(|| {
        ConfigError::unusable(format!(
            "couldn't find local name {name:?} in the initial cluster configuration"
        ))
    })
}

/// Reads the v3 discovery flags. Returns `None` if no endpoints are given.
pub(super) fn read(values: &Values<'_>) -> Result<Option<DiscoverySettings>, ConfigError> {
    let token = values.text("discovery-token").to_owned();
    let given = values.text("discovery-endpoints");
    let ways = ["initial-cluster", "discovery-endpoints", "discovery-srv"];
    if ways.iter().filter(|way| !values.text(way).is_empty()).count() > 1 {
        return Err(ConfigError::unusable(
            "multiple discovery or bootstrap flags are set. Choose one of \"initial-cluster\", \
             \"discovery-endpoints\" or \"discovery-srv\"",
        ));
    }
    if token.is_empty() != given.is_empty() {
        return Err(ConfigError::unusable(
            "both --discovery-token and --discovery-endpoints must be set",
        ));
    }
    if given.is_empty() {
        return Ok(None);
    }
    // Errors quote an endpoint, and credentials in it are never used.
    let given = super::secrets::mask_value("discovery-endpoints", given);
    let mut endpoints: Vec<String> = given.split(',').map(|text| text.trim().to_owned()).collect();
    if endpoints.iter().any(String::is_empty) {
        return Err(ConfigError::unusable(
            "--discovery-endpoints must not contain empty endpoints",
        ));
    }
    endpoints.sort();
    endpoints.dedup();
    Ok(Some(DiscoverySettings {
        token,
        endpoints,
        dial_timeout: values.duration("discovery-dial-timeout"),
        request_timeout: values.duration("discovery-request-timeout"),
        keepalive_time: values.duration("discovery-keepalive-time"),
        keepalive_timeout: values.duration("discovery-keepalive-timeout"),
        insecure_transport: values.switch("discovery-insecure-transport"),
        insecure_skip_verify: values.switch("discovery-insecure-skip-tls-verify"),
        certificate: certificate(values)?,
        trusted_ca: values.path("discovery-cacert"),
        user: user(values),
    }))
}

fn certificate(values: &Values<'_>) -> Result<Option<(PathBuf, PathBuf)>, ConfigError> {
    match (values.path("discovery-cert"), values.path("discovery-key")) {
        (Some(cert), Some(key)) => Ok(Some((cert, key))),
        (None, None) => Ok(None),
        (cert, key) => {
            let display = |path: Option<PathBuf>| {
                path.map(|path| path.display().to_string()).unwrap_or_default()
            };
            Err(ConfigError::unusable(format!(
                "KeyFile and CertFile must both be present[key: {}, cert: {}]",
                display(key),
                display(cert)
            )))
        }
    }
}

fn user(values: &Values<'_>) -> Option<(String, Secret)> {
    let name = values.text("discovery-user");
    let password = values.text("discovery-password").to_owned();
    (!name.is_empty()).then(|| (name.to_owned(), Secret(password)))
}
