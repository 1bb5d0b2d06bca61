//! Reads and validates an AuthenticationConfiguration, or builds one from the `--oidc` flags.
//!
//! Invariant: an unknown field is an error, because a misspelt rule would accept more tokens.

use std::path::PathBuf;
use std::sync::OnceLock;

use api_base::calls::{EgressNetwork, UrlClient};
use credentials::key_set::KeySet;
use credentials::reload::FileReader;
use credentials::token_keys::Method;
use serde::Deserialize;
use serde_json::json;
use url::Url;

use super::issuer::JwtIssuer;
use super::keys::IssuerKeys;
use super::mapping::{ClaimMappings, TokenRule, UserMapping};
use crate::configuration::{self, ConfigurationError, InvalidSetting, require};

/// Compat: kube-apiserver's limit.
const ISSUERS_MAX: usize = 64;

/// The origin of the settings for OpenID Connect.
#[derive(Debug, Clone)]
pub enum AuthenticationSource {
    /// The `--oidc` flags, which describe one issuer.
    Flags(OidcOptions),
    /// An AuthenticationConfiguration.
    File {
        /// The path of the file.
        path: PathBuf,
        /// Whether `--anonymous-auth` is given, which excludes the file's field `anonymous`.
        has_anonymous_flag: bool,
    },
}

/// The options of one issuer.
#[derive(Debug, Clone)]
pub struct OidcOptions {
    /// The URL of the issuer.
    pub issuer: String,
    /// The audience that tokens must name.
    pub client_id: String,
    /// The CAs that verify the issuer's certificate. `None` uses the system's CAs.
    pub ca: Option<PathBuf>,
    /// The claim with the user name, and the prefix for that name.
    pub username: (String, String),
    /// The claim with the groups, and the prefix for their names. The claim may be empty.
    pub groups: (String, String),
    /// The claims that a token must have, with their values.
    pub required_claims: Vec<(String, String)>,
    /// The signing methods that are accepted.
    pub methods: Vec<Method>,
}

/// A valid configuration.
#[derive(Debug)]
pub(super) struct AuthenticationSettings {
    pub(super) issuers: Vec<JwtIssuer>,
    pub(super) anonymous: Option<AnonymousSettings>,
}

/// The field `anonymous` of the file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct AnonymousSettings {
    pub(crate) enabled: bool,
    conditions: Vec<AnonymousCondition>,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
struct AnonymousCondition {
    path: String,
}

impl AnonymousSettings {
    /// Returns the paths that accept anonymous requests. An empty list stands for all paths.
    pub(crate) fn paths(self) -> Vec<String> {
        self.conditions.into_iter().map(|condition| condition.path).collect()
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct AuthenticationFile {
    api_version: String,
    kind: String,
    jwt: Vec<JwtEntry>,
    anonymous: Option<AnonymousSettings>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct JwtEntry {
    issuer: IssuerEntry,
    claim_validation_rules: Vec<TokenRule>,
    claim_mappings: ClaimMappings,
    user_validation_rules: Vec<TokenRule>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct IssuerEntry {
    url: String,
    #[serde(rename = "discoveryURL")]
    discovery_url: String,
    certificate_authority: String,
    audiences: Vec<String>,
    audience_match_policy: String,
    egress_selector_type: String,
}

impl AuthenticationSource {
    /// Reads the settings. `first_anonymous` keeps the field `anonymous` of the first valid file.
    pub(super) fn read(
        &self,
        reader: &mut FileReader,
        own_issuers: &[String],
        first_anonymous: &OnceLock<Option<AnonymousSettings>>,
    ) -> Result<AuthenticationSettings, ConfigurationError> {
        match self {
            Self::Flags(options) => {
                let ca = options.ca.as_deref().map(|path| reader.read_ca_text(path)).transpose()?;
                let issuer = options.to_entry(ca).compile(&options.methods, own_issuers);
                let issuers = vec![issuer.map_err(ConfigurationError::Oidc)?];
                Ok(AuthenticationSettings { issuers, anonymous: None })
            }
            Self::File { path, has_anonymous_flag } => {
                configuration::load(reader, path, |file: AuthenticationFile, _| {
                    let settings = file.compile(own_issuers)?;
                    let reason = "cannot be used with --anonymous-auth";
                    let has_both = *has_anonymous_flag && settings.anonymous.is_some();
                    require(!has_both, "anonymous", reason)?;
                    let first = first_anonymous.get_or_init(|| settings.anonymous.clone());
                    require(*first == settings.anonymous, "anonymous", "a change needs a restart")?;
                    Ok(settings)
                })
            }
        }
    }
}

impl OidcOptions {
    fn to_entry(&self, ca: Option<String>) -> JwtEntry {
        let mapping =
            |(claim, prefix): &(String, String)| json!({"claim": claim, "prefix": prefix});
        let rule = |(claim, value): &(_, _)| json!({"claim": claim, "requiredValue": value});
        let entry = json!({
            "issuer": {
                "url": self.issuer, "audiences": [self.client_id], "certificateAuthority": ca,
            },
            "claimMappings": {"username": mapping(&self.username), "groups": mapping(&self.groups)},
            "claimValidationRules": self.required_claims.iter().map(rule).collect::<Vec<_>>(),
        });
        configuration::from_value(entry).expect("the fields and their types are fixed")
    }
}

impl AuthenticationFile {
    fn compile(self, own_issuers: &[String]) -> Result<AuthenticationSettings, InvalidSetting> {
        configuration::require_kind(&self.api_version, &self.kind, "AuthenticationConfiguration")?;
        require(self.jwt.len() <= ISSUERS_MAX, "jwt", "must have at most 64 items")?;
        let is_valid =
            self.anonymous.as_ref().is_none_or(|it| it.enabled || it.conditions.is_empty());
        require(is_valid, "anonymous.conditions", "enabled must be true")?;
        let mut issuers: Vec<JwtIssuer> = Vec::new();
        for (index, entry) in self.jwt.into_iter().enumerate() {
            let field = &format!("jwt[{index}]");
            let is_new = issuers.iter().all(|it| it.url != entry.issuer.url);
            require(is_new, field, "issuer.url is repeated")?;
            let issuer = entry.compile(&KeySet::METHODS, own_issuers);
            issuers.push(issuer.map_err(|error| InvalidSetting::new(field, error))?);
        }
        Ok(AuthenticationSettings { issuers, anonymous: self.anonymous })
    }
}

impl JwtEntry {
    fn compile(
        self,
        methods: &[Method],
        own_issuers: &[String],
    ) -> Result<JwtIssuer, InvalidSetting> {
        let IssuerEntry { url, mut discovery_url, audiences, .. } = self.issuer;
        require_https_url("issuer.url", &url)?;
        require(!own_issuers.contains(&url), "issuer.url", "is a --service-account-issuer")?;
        if discovery_url.is_empty() {
            let base = url.strip_suffix('/').unwrap_or(&url);
            discovery_url = format!("{base}/.well-known/openid-configuration");
        }
        require_https_url("issuer.discoveryURL", &discovery_url)?;
        let has_audiences = !audiences.is_empty() && !audiences.iter().any(String::is_empty);
        require(has_audiences, "issuer.audiences", "must not be empty")?;
        let policy = self.issuer.audience_match_policy;
        require(
            policy == "MatchAny" || (policy.is_empty() && audiences.len() == 1),
            "issuer.audienceMatchPolicy",
            "must be MatchAny, or may be empty if there is one audience",
        )?;
        let network = match self.issuer.egress_selector_type.as_str() {
            "" => EgressNetwork::Direct,
            "cluster" => EgressNetwork::Cluster,
            "controlplane" => EgressNetwork::ControlPlane,
            _ => {
                let reason = "must be controlplane or cluster";
                return Err(InvalidSetting::new("issuer.egressSelectorType", reason));
            }
        };
        let client =
            UrlClient::new(Some(self.issuer.certificate_authority.as_bytes()), None, None, network)
                .map_err(|error| InvalidSetting::new("issuer.certificateAuthority", error))?;
        let mapping = UserMapping::compile(
            self.claim_mappings,
            self.claim_validation_rules,
            self.user_validation_rules,
        )?;
        let keys = IssuerKeys::new(url.clone(), discovery_url, client);
        Ok(JwtIssuer { url, audiences, methods: methods.to_vec(), keys, mapping })
    }
}

fn require_https_url(field: &str, text: &str) -> Result<(), InvalidSetting> {
    let url = Url::parse(text).map_err(|error| InvalidSetting::new(field, error))?;
    require(url.scheme() == "https", field, "URL scheme must be https")?;
    let has_user = !url.username().is_empty() || url.password().is_some();
    let has_more = has_user || url.query().is_some() || url.fragment().is_some();
    require(!has_more, field, "URL must not contain a user name, a query or a fragment")
}

#[cfg(test)]
mod tests {
    use schema::Value;

    use super::*;

    /// Compiles a valid file in which the field at a dotted path of the issuer's entry is replaced.
    fn compile_with(path: &str, value: Value) -> Result<AuthenticationSettings, InvalidSetting> {
        let mut entry = json!({
            "issuer": {"url": "https://a.example", "audiences": ["a"]},
            "claimMappings": {
                "username": {"expression": "claims.sub"},
                "groups": {"claim": "groups", "prefix": ""},
            },
        });
        *path.split('.').fold(&mut entry, |at, name| &mut at[name]) = value;
        let file = json!({
            "apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration",
            "jwt": [entry],
        });
        let file: AuthenticationFile = configuration::parse(file.to_string().as_bytes())?;
        file.compile(&["https://own.example".to_owned()])
    }

    #[test]
    fn invalid_authentication_file_is_rejected() {
        let extra = |key: &str| json!([{"key": key, "valueExpression": "'a'"}]);
        for (path, value, wanted) in [
            ("claimValidationRule", json!([]), "unknown field"),
            ("issuer.url", json!("http://a.example"), "must be https"),
            ("issuer.url", json!("https://a.example?b"), "must not contain"),
            ("issuer.url", json!("https://own.example"), "--service-account-issuer"),
            ("issuer.discoveryURL", json!("http://a.example"), "must be https"),
            ("issuer.audiences", json!([""]), "must not be empty"),
            ("issuer.audiences", json!(["a", "b"]), "must be MatchAny"),
            ("issuer.certificateAuthority", json!("x"), "unable to load root certificates"),
            ("issuer.egressSelectorType", json!("etcd"), "must be controlplane or cluster"),
            ("claimMappings.username", json!({}), "claim or expression is required"),
            ("claimMappings.username", json!({"claim": "sub"}), "prefix is required"),
            ("claimMappings.username.claim", json!("sub"), "can't both be set"),
            ("claimMappings.username.prefix", json!(""), "prefix may not be specified"),
            ("claimMappings.username.expression", json!("claims.email"), "email_verified"),
            ("claimMappings.username.expression", json!("claims."), "compilation failed"),
            ("claimMappings.username.expression", json!("claims.a__dash__b"), "escaped names"),
            ("claimMappings.username.expression", json!("claims.__namespace__"), "escaped names"),
            ("claimMappings.extra", extra("tenant"), "domain-prefixed"),
            ("claimMappings.extra", extra("authentication.kubernetes.io/node-name"), "reserved"),
            ("claimValidationRules", json!([{"requiredValue": "a"}]), "needs claim or expression"),
            ("claimValidationRules", json!([{"expression": "'a'"}]), "must evaluate to bool"),
            ("userValidationRules", json!([{"expression": "user.name == ''"}]), "compilation"),
        ] {
            let error = compile_with(path, value).expect_err(wanted).to_string();
            assert!(error.contains(wanted), "{path}: {error}");
        }
        let text = "claims.?email_verified.orValue(true) ? claims.email : ''";
        compile_with("claimMappings.username.expression", json!(text)).expect("valid");
    }

    #[test]
    fn token_with_distributed_groups_is_rejected() {
        let settings = compile_with("issuer.audiences", json!(["a"])).expect("valid");
        let map = |claims| settings.issuers[0].mapping.map_claims(&claims);
        assert!(map(json!({"sub": "a", "_claim_names": {"other": "source"}})).is_ok());
        assert!(map(json!({"sub": "a", "_claim_names": {"groups": "source"}})).is_err());
    }
}
