//! The settings of a `kms` provider in the encryption configuration.

use std::collections::HashSet;
use std::time::Duration;

use api_base::status::{FieldErrors, quoted};
use api_base::validation::at::At;
use schema::Value;

use super::{KmsClient, KmsProvider};

pub(crate) const MEMBERS: [&str; 5] = ["apiVersion", "name", "endpoint", "timeout", "cachesize"];
/// The default timeout for calls to a plugin. Compat: the same value as in kube-apiserver.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Validates a `kms` provider. `names` contains the names of the preceding providers.
pub(crate) fn validate(kms: &At, names: &mut HashSet<String>, errors: &mut FieldErrors) {
    let [version, name, endpoint, timeout, cache_size] = MEMBERS.map(|member| kms.at(member));
    let text = name.text();
    if text.is_empty() {
        name.required(errors, "name is a mandatory field for a provider");
    } else if text.contains(':') {
        name.invalid(errors, format!("invalid KMS provider name {text}, must not contain ':'"));
    } else if !names.insert(text.to_owned()) {
        name.invalid(errors, format!("duplicate KMS provider name {text}, names must be unique"));
    }
    if timeout.is_set() && parse_duration(timeout.text()).is_none() {
        timeout.invalid(errors, "timeout should be a positive value");
    }
    let scheme = endpoint.text().split_once(':').unwrap_or_default().0;
    if endpoint.is_empty() {
        endpoint.invalid_as(errors, "", "endpoint is a mandatory field for a kms");
    } else if scheme != "unix" {
        let scheme = quoted(scheme);
        let message =
            format!("unsupported scheme {scheme} for KMS provider, only unix is supported");
        endpoint.invalid(errors, message);
    }
    if version.text() != "v2" {
        version.invalid_as(
            errors,
            version.text(),
            "only KMS v2 is supported: set apiVersion to v2",
        );
    } else if cache_size.is_set() {
        cache_size.invalid(errors, "cachesize is not supported in v2");
    }
}

fn parse_duration(text: &str) -> Option<Duration> {
    let nanos = values::duration::parse(text).ok().filter(|nanos| *nanos > 0)?;
    Some(Duration::from_nanos(nanos.unsigned_abs()))
}

impl KmsProvider {
    /// Creates a provider from validated settings. The provider does not call its plugin until it
    /// is started.
    pub(crate) fn from_settings(kms: &Value) -> Self {
        let text = |member: &str| kms[member].as_str().unwrap_or_default();
        let path = text("endpoint").trim_start_matches("unix:");
        let timeout = parse_duration(text("timeout")).unwrap_or(TIMEOUT);
        Self::new(text("name"), KmsClient::new(path.strip_prefix("//").unwrap_or(path), timeout))
    }
}
