//! Reads and validates an AuthorizationConfiguration.
//!
//! Invariant: an unknown field is an error, because a misspelt setting could allow more requests.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api_base::access::authz::ChainLink;
use serde::Deserialize;
use values::{duration, formats};

use super::AuthorizationMode;
use crate::authorizers::webhook::{AccessWebhook, AccessWebhookOptions, FailurePolicy};
use crate::configuration::{self, InvalidSetting, require};
use crate::webhook::{ReviewVersion, WebhookClient};

/// Compat: kube-apiserver's limit.
const CONDITIONS_MAX: usize = 64;

/// The content of the file.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct AuthorizationFile {
    api_version: String,
    kind: String,
    authorizers: Vec<AuthorizerEntry>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct AuthorizerEntry {
    r#type: String,
    name: String,
    webhook: Option<WebhookEntry>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct WebhookEntry {
    timeout: String,
    #[serde(rename = "authorizedTTL")]
    authorized_ttl: Option<String>,
    #[serde(rename = "unauthorizedTTL")]
    unauthorized_ttl: Option<String>,
    cache_authorized_requests: Option<bool>,
    cache_unauthorized_requests: Option<bool>,
    subject_access_review_version: ReviewVersion,
    #[serde(default)]
    match_condition_subject_access_review_version: String,
    failure_policy: FailurePolicy,
    connection_info: ConnectionEntry,
    #[serde(default)]
    match_conditions: Vec<ConditionEntry>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct ConnectionEntry {
    r#type: String,
    #[serde(default)]
    kube_config_file: PathBuf,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ConditionEntry {
    expression: String,
}

/// The modes in the order of the file. The mode `Webhook` comes with its authorizer.
pub(super) type ConfiguredModes = Vec<(AuthorizationMode, Option<ChainLink>)>;

impl AuthorizationFile {
    /// Validates the file, and opens its webhooks.
    pub(super) fn open(self) -> Result<ConfiguredModes, InvalidSetting> {
        configuration::require_kind(&self.api_version, &self.kind, "AuthorizationConfiguration")?;
        require(!self.authorizers.is_empty(), "authorizers", "must not be empty")?;
        let open = |(index, entry): (usize, &AuthorizerEntry)| {
            let field = &format!("authorizers[{index}]");
            let is_new = self.authorizers[..index].iter().all(|it| it.name != entry.name);
            require(is_new, field, "the name is repeated")?;
            entry.open().map_err(|error| InvalidSetting::new(field, error))
        };
        self.authorizers.iter().enumerate().map(open).collect()
    }
}

impl AuthorizerEntry {
    fn open(&self) -> Result<(AuthorizationMode, Option<ChainLink>), InvalidSetting> {
        let mode = AuthorizationMode::from_name(&self.r#type);
        let mode = mode.ok_or_else(|| InvalidSetting::new("type", "is not a valid mode"))?;
        let is_valid = (mode == AuthorizationMode::Webhook) == self.webhook.is_some();
        require(is_valid, "webhook", "is required for the type Webhook, and for no other type")?;
        let Some(webhook) = &self.webhook else {
            let name = self.r#type.to_lowercase();
            require(self.name == name, "name", &format!("must be {name}"))?;
            return Ok((mode, None));
        };
        require(formats::dns_subdomain(&self.name).is_empty(), "name", "must be a DNS subdomain")?;
        let webhook = webhook.open(&self.name).map_err(|it| InvalidSetting::new("webhook", it))?;
        Ok((mode, Some(ChainLink::Remote(Arc::new(webhook)))))
    }
}

impl WebhookEntry {
    fn open(&self, name: &str) -> Result<AccessWebhook, InvalidSetting> {
        let ConnectionEntry { r#type, kube_config_file: path } = &self.connection_info;
        require(r#type == "KubeConfigFile", "connectionInfo.type", "must be KubeConfigFile")?;
        require(path.is_absolute(), "connectionInfo.kubeConfigFile", "must be an absolute path")?;
        let mut options = AccessWebhookOptions::new(path.clone());
        options.version = self.subject_access_review_version;
        options.timeout = parse_duration("timeout", &self.timeout)?;
        let is_valid = !options.timeout.is_zero() && options.timeout <= WebhookClient::TIMEOUT_MAX;
        require(is_valid, "timeout", "must be > 0s and <= 30s")?;
        let (allowed, others) = (self.cache_authorized_requests, self.cache_unauthorized_requests);
        for (field, text, is_cached, ttl) in [
            ("authorizedTTL", &self.authorized_ttl, allowed, &mut options.authorized_ttl),
            ("unauthorizedTTL", &self.unauthorized_ttl, others, &mut options.unauthorized_ttl),
        ] {
            // Compat: unlike in the flags, zero selects the default.
            let given = parse_duration(field, text.as_deref().unwrap_or("0"))?;
            if is_cached == Some(false) {
                *ttl = Duration::ZERO;
            } else if !given.is_zero() {
                *ttl = given;
            }
        }
        let conditions = &self.match_conditions;
        require(
            conditions.len() <= CONDITIONS_MAX,
            "matchConditions",
            "must have at most 64 items",
        )?;
        let version = &self.match_condition_subject_access_review_version;
        let is_valid = version == "v1" || (version.is_empty() && conditions.is_empty());
        require(is_valid, "matchConditionSubjectAccessReviewVersion", "must be v1")?;
        let webhook = AccessWebhook::open(name, options);
        let webhook = webhook.map_err(|error| InvalidSetting::new("connectionInfo", error))?;
        webhook.with_policy(self.failure_policy, conditions.iter().map(|it| it.expression.as_str()))
    }
}

fn parse_duration(field: &str, text: &str) -> Result<Duration, InvalidSetting> {
    duration::parse_unsigned(text).map_err(|error| InvalidSetting::new(field, error))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn invalid_authorization_file_is_rejected() {
        let kubeconfig = tempfile::NamedTempFile::new().expect("a file");
        let text = "{clusters: [{cluster: {server: 'http://127.0.0.1:1'}}]}";
        std::fs::write(&kubeconfig, text).expect("written");
        let valid = json!({
            "apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthorizationConfiguration",
            "authorizers": [{"type": "RBAC", "name": "rbac"}, {"type": "Webhook", "name": "a",
                "webhook": {
                    "timeout": "3s", "subjectAccessReviewVersion": "v1", "failurePolicy": "Deny",
                    "connectionInfo": {
                        "type": "KubeConfigFile", "kubeConfigFile": kubeconfig.path(),
                    },
                    "matchConditionSubjectAccessReviewVersion": "v1",
                    "matchConditions": [{"expression": "true"}],
                },
            }],
        })
        .to_string();
        let open = |text: &str| configuration::parse::<AuthorizationFile>(text.as_bytes())?.open();
        assert_eq!(open(&valid).expect("valid").len(), 2);
        for (old, new, wanted) in [
            ("AuthorizationConfiguration", "Policy", "kind: must be"),
            ("\"RBAC\"", "\"Rbac\"", "not a valid mode"),
            ("\"rbac\"", "\"roles\"", "must be rbac"),
            ("\"a\"", "\"rbac\"", "the name is repeated"),
            ("\"RBAC\"", "\"Webhook\"", "is required for the type Webhook"),
            ("\"3s\"", "\"31s\"", "<= 30s"),
            ("\"3s\"", "\"0s\"", "> 0s"),
            ("\"Deny\"", "\"Allow\"", "unknown variant"),
            ("\"Deny\"", "null", "missing field"),
            ("\"Deny\"", "\"Deny\", \"failurePolicy\": \"NoOpinion\"", "failurePolicy"),
            ("\"matchConditions\"", "\"matchCondition\"", "unknown field"),
            ("\"KubeConfigFile\"", "\"InClusterConfig\"", "must be KubeConfigFile"),
            ("\"true\"", "\"request.user\"", "must evaluate to bool"),
            ("\"true\"", "\"request.name == ''\"", "compilation failed"),
        ] {
            let error = open(&valid.replace(old, new)).expect_err(wanted).to_string();
            assert!(error.contains(wanted), "{error}");
        }
    }
}
