//! Builds the client of an S3 bucket from its URL and the environment.
//!
//! Invariant: the role of the machine is used only if no variable names other credentials.

#[cfg(test)]
mod tests;
mod transport;

use std::collections::BTreeMap;
use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use credentials::{ServerTrust, TrustedCertificates, pem};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Setting, Checksum};
use object_store::prefix::PrefixStore;
use object_store::{BackoffConfig, ObjectStore, RetryConfig};
use rustls::ClientConfig;
use url::Url;

use transport::Connector;

/// The variables that each source of credentials needs, in the order in which the client tries the
/// sources. Without a complete source, the client would use the role of the machine.
const CREDENTIAL_SOURCES: [&[&str]; 4] = [
    &["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"],
    &["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"],
    &["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"],
    &["AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"],
];
/// These variables show that the user means other credentials than those of the machine.
const CREDENTIAL_HINTS: [&str; 3] =
    ["AWS_SESSION_TOKEN", "AWS_CONTAINER_AUTHORIZATION_TOKEN", "AWS_ROLE_SESSION_NAME"];

/// The settings of an S3 client, apart from its URL.
pub(super) struct S3Settings {
    /// The environment variables that start with `AWS_`.
    variables: BTreeMap<String, String>,
    /// The time after which a transfer without progress fails.
    stall_timeout: Duration,
    /// The time after the start of a request in which a failure is retried.
    retry_timeout: Duration,
    /// The longest pause before a retry. It delays the first upload after an outage.
    pause_max: Duration,
}

impl S3Settings {
    pub(super) fn from_env() -> Self {
        let all = std::env::vars_os();
        Self::new(all.filter_map(|it| it.0.into_string().ok().zip(it.1.into_string().ok())))
    }

    fn new(variables: impl Iterator<Item = (String, String)>) -> Self {
        Self {
            variables: variables.filter(|(name, _)| name.starts_with("AWS_")).collect(),
            stall_timeout: Duration::from_secs(30),
            // An outage of a minute can begin at the end of a part that took half a minute.
            retry_timeout: Duration::from_secs(120),
            pause_max: Duration::from_secs(2),
        }
    }

    /// Creates a client, without sending a request.
    pub(super) fn connect(&self, url: &Url) -> Result<Arc<dyn ObjectStore>, Box<dyn Error>> {
        self.check_credentials()?;
        let retry = RetryConfig {
            backoff: BackoffConfig { max_backoff: self.pause_max, ..BackoffConfig::default() },
            max_retries: 1000,
            retry_timeout: self.retry_timeout,
        };
        let connector = Connector { tls: self.configure_tls()?, stall_timeout: self.stall_timeout };
        let builder = self.apply_variables(url).with_retry(retry).with_http_connector(connector);
        // The client panics if these settings do not fit into a URL or a header.
        let read = |setting: &Setting| builder.get_config_value(setting);
        let endpoint = read(&Setting::S3Endpoint).or(read(&Setting::Endpoint));
        endpoint.as_deref().map(check_endpoint).transpose()?;
        for setting in [Setting::AccessKeyId, Setting::Token, Setting::Region] {
            if read(&setting).is_some_and(|text| !is_graphic(&text)) {
                let name = setting.as_ref();
                return Err(format!("{name} has a space or another invalid character").into());
            }
        }
        let prefix = object_store::path::Path::from_url_path(url.path())?;
        Ok(Arc::new(PrefixStore::new(builder.build()?, prefix)))
    }

    /// Returns the value of a variable, unless it is empty.
    fn read(&self, name: &str) -> Option<&str> {
        self.variables.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    fn check_credentials(&self) -> Result<(), Box<dyn Error>> {
        let find_missing =
            |names: &[&'static str]| names.iter().copied().find(|name| self.read(name).is_none());
        if CREDENTIAL_SOURCES.iter().any(|names| find_missing(names).is_none()) {
            return Ok(());
        }
        // An empty variable counts here: it is more likely a lost secret than a choice.
        let is_set = |name: &&str| self.variables.contains_key(*name);
        let begun = CREDENTIAL_SOURCES.into_iter().find(|names| names.iter().any(is_set));
        if let Some(name) = begun.and_then(find_missing) {
            Err(format!("the credentials are incomplete: {name} is missing or empty").into())
        } else if let Some(name) = CREDENTIAL_HINTS.into_iter().find(is_set) {
            Err(format!("the credentials are incomplete: {name} alone is not enough").into())
        } else if self.read("AWS_METADATA_ENDPOINT").is_none() {
            Err("no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY".into())
        } else {
            Ok(())
        }
    }

    fn apply_variables(&self, url: &Url) -> AmazonS3Builder {
        let mut builder = AmazonS3Builder::new();
        let has_checksum = self.read("AWS_CHECKSUM_ALGORITHM") != Some("none");
        if has_checksum {
            // A bucket with Object Lock rejects an upload without a checksum.
            builder = builder.with_checksum_algorithm(Checksum::SHA256);
        }
        for (name, value) in self.variables.iter().filter(|it| !it.1.is_empty()) {
            match name.to_ascii_lowercase().parse() {
                Ok(Setting::Checksum) if !has_checksum => {}
                Ok(setting) => builder = builder.with_config(setting, value),
                Err(_) => {}
            }
        }
        for (name, value) in url.query_pairs() {
            let setting = if name == "region" { Setting::Region } else { Setting::S3Endpoint };
            builder = builder.with_config(setting, value);
        }
        builder.with_bucket_name(url.host_str().unwrap_or_default()).with_allow_http(true)
    }

    fn configure_tls(&self) -> Result<ClientConfig, Box<dyn Error>> {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let skips = self.read("AWS_ALLOW_INVALID_CERTIFICATES").unwrap_or_default().to_lowercase();
        let trust = if ["1", "true", "on", "yes", "y"].contains(&&*skips) {
            ServerTrust::anyone(Arc::clone(&provider))
        } else if let Some(path) = self.read("AWS_CA_BUNDLE") {
            let cas = read_cas(Path::new(path));
            let cas = cas.map_err(|error| format!("AWS_CA_BUNDLE: {path}: {error}"))?;
            ServerTrust::from_cas(Arc::clone(&provider), cas)
        } else {
            // The system's CAs follow `SSL_CERT_FILE` and `SSL_CERT_DIR`.
            ServerTrust::from_system(Arc::clone(&provider))
        };
        Ok(ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(trust))
            .with_no_client_auth())
    }
}

/// Rejects the address of a server unless it is an HTTP URL.
pub(super) fn check_endpoint(text: &str) -> Result<(), &'static str> {
    let lower = text.to_lowercase();
    if !lower.starts_with("https://") && !lower.starts_with("http://") {
        Err("the endpoint must start with https:// or http://")
    } else if !is_graphic(text) || Url::parse(text).is_err() {
        Err("the endpoint has an invalid host or port, a space or another invalid character")
    } else {
        Ok(())
    }
}

fn is_graphic(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_graphic())
}

/// Returns the CAs of a file and of the system. Compat: 0.3.0 trusted those of the system even if
/// `AWS_CA_BUNDLE` was set.
fn read_cas(path: &Path) -> Result<TrustedCertificates, Box<dyn Error>> {
    let mut all = pem::certificates(&std::fs::read(path)?)?;
    if TrustedCertificates::from_file(path, &all).is_empty() {
        return Err("it holds no valid certificate".into());
    }
    all.extend(pem::certificates(TrustedCertificates::from_system().to_pem().as_bytes())?);
    Ok(TrustedCertificates::new(&all))
}
