//! Parses the encryption configuration: resources, providers and keys.
//!
//! Compat: the `EncryptionConfiguration` of `apiserver.config.k8s.io/v1`, with kube-apiserver's
//! validation messages. Invariant: an error message never contains a key.

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api_base::status::{BadValue, FieldErrors, quoted};
use api_base::validation::at::At;
use schema::Value;
use schema::decode::{self, DecodeError, Limits};

use super::cipher::Cipher;
use super::kms::{KmsProvider, settings};
use super::rules::{GroupResource, Provider, Rules};

const API_VERSION: &str = "apiserver.config.k8s.io/v1";
const KIND: &str = "EncryptionConfiguration";
const NOT_REST: [&str; 3] =
    ["apiserveripinfo", "serviceipallocations", "servicenodeportallocations"];
const PROVIDERS: [&str; 5] = ["kms", "aesgcm", "aescbc", "secretbox", "identity"];

/// A parsed encryption configuration file.
pub struct EncryptionConfiguration {
    pub(super) text: String,
    pub(super) rules: Rules,
}

/// An error in loading an encryption configuration file.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum EncryptionFileError {
    #[error("error opening encryption provider configuration file \"{}\": {error}", .path.display())]
    Open { path: PathBuf, error: std::io::Error },
    #[error("error while parsing file: {0}")]
    Parse(InvalidEncryption),
}

/// The reason why an encryption configuration is invalid.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum InvalidEncryption {
    #[error(transparent)]
    Syntax(#[from] DecodeError),
    #[error("Object '{0}' is missing: it must be {KIND} of {API_VERSION}")]
    MissingType(&'static str),
    #[error(
        "no kind {} is registered for version {}: use {KIND} of {API_VERSION}",
        quoted(.kind),
        quoted(.version)
    )]
    Kind { kind: String, version: String },
    #[error("strict decoding error: {0}")]
    RepeatedField(String),
    #[error("strict decoding error: unknown field {}", quoted(.0))]
    UnknownField(String),
    #[error("{}", .0.aggregate().unwrap_or_default())]
    Fields(FieldErrors),
    #[error("resource {} is masked by earlier rule {}", quoted(.resource), quoted(.earlier))]
    Masked { resource: String, earlier: String },
}

impl std::fmt::Debug for EncryptionConfiguration {
    /// Omits the text of the file, because it contains the keys.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("EncryptionConfiguration")
            .field("rules", &self.rules)
            .finish_non_exhaustive()
    }
}

impl EncryptionConfiguration {
    /// Reads a file.
    pub fn read(path: &Path) -> Result<Self, EncryptionFileError> {
        let text = std::fs::read_to_string(path)
            .map_err(|error| EncryptionFileError::Open { path: path.to_owned(), error })?;
        Self::parse(&text).map_err(EncryptionFileError::Parse)
    }

    /// Parses and validates a configuration in YAML or JSON.
    pub fn parse(text: &str) -> Result<Self, InvalidEncryption> {
        let document = decode::yaml(text.as_bytes(), Limits::default())?;
        if let Some(duplicate) = document.duplicates.into_iter().next() {
            return Err(InvalidEncryption::RepeatedField(duplicate));
        }
        let value = document.value;
        check_type(&value)?;
        check_known_fields(&value, "", &["apiVersion", "kind", "resources"])?;
        let mut errors = FieldErrors::new();
        validate_entries(&At::without_schema(&value).at("resources"), &mut errors);
        if !errors.is_empty() {
            return Err(InvalidEncryption::Fields(errors));
        }
        Ok(Self { text: text.to_owned(), rules: build_rules(&value)? })
    }
}

fn check_type(value: &Value) -> Result<(), InvalidEncryption> {
    let [version, kind] = ["apiVersion", "kind"].map(|it| value[it].as_str().unwrap_or_default());
    // Compat: kube-apiserver still reads the kind's first name, which many installers write.
    if matches!((version, kind), (API_VERSION, KIND) | ("v1", "EncryptionConfig")) {
        return Ok(());
    }
    for (name, given) in [("Kind", kind), ("apiVersion", version)] {
        if given.is_empty() {
            return Err(InvalidEncryption::MissingType(name));
        }
    }
    Err(InvalidEncryption::Kind { kind: kind.to_owned(), version: version.to_owned() })
}

/// Rejects unknown fields, because a misspelled field could leave data unencrypted.
fn check_known_fields(
    value: &Value,
    field_path: &str,
    known: &[&str],
) -> Result<(), InvalidEncryption> {
    let mut members = value.as_object().into_iter().flat_map(|map| map.keys());
    match members.find(|name| !known.contains(&name.as_str())) {
        Some(unknown) => Err(InvalidEncryption::UnknownField(format!("{field_path}{unknown}"))),
        None => Ok(()),
    }
}

fn require_non_empty(at: &At, item_name: &str, errors: &mut FieldErrors) {
    if at.is_empty() {
        at.required(errors, format!("at least one {item_name} is required"));
    }
}

fn validate_entries(list: &At, errors: &mut FieldErrors) {
    require_non_empty(list, "resources", errors);
    let mut kms_names = HashSet::new();
    for entry in list.items() {
        let (resources, providers) = (entry.at("resources"), entry.at("providers"));
        require_non_empty(&resources, &resources.path(), errors);
        validate_no_overlap(&resources, errors);
        for resource in resources.items() {
            if let Some(fault) = resource_name_error(resource.text()) {
                resource.invalid(errors, fault);
            }
        }
        require_non_empty(&providers, &providers.path(), errors);
        providers
            .items()
            .for_each(|provider| self::validate_provider(&provider, &mut kms_names, errors));
    }
}

/// Checks that no resource appears twice in a list, or together with a `*` that covers it.
fn validate_no_overlap(list: &At, errors: &mut FieldErrors) {
    let all: Vec<GroupResource> = list.items().map(|it| GroupResource::read(it.text())).collect();
    let pairs = || {
        all.iter().enumerate().flat_map(|(at, one)| all[at + 1..].iter().map(move |it| (one, it)))
    };
    if pairs().any(|(one, other)| one == other) {
        list.invalid(errors, "the same resource cannot be specified multiple times");
    }
    let covers = |one: &GroupResource, other: &GroupResource| {
        one.resource == "*" && (one.group == "*" || one.group == other.group)
    };
    if pairs().any(|(one, other)| one != other && (covers(one, other) || covers(other, one))) {
        let message = "using overlapping resources such as 'secrets' and '*.' in the same resource \
                     list is not allowed as they will be masked";
        list.invalid(errors, message);
    }
}

fn resource_name_error(name: &str) -> Option<&'static str> {
    let GroupResource { group, resource } = GroupResource::read(name);
    if name.contains(char::is_uppercase) {
        Some("resource name should not contain capital letters")
    } else if name == "*" {
        Some(
            "use '*.' to encrypt all the resources from core API group or *.* to encrypt all \
             resources",
        )
    } else if NOT_REST.contains(&name) {
        Some("resources which do not have REST API/s cannot be encrypted")
    } else if group == "events.k8s.io" {
        Some(
            "'*.events.k8s.io' objects are stored using the 'events' API group in etcd. Use \
             'events' instead in the config file",
        )
    } else if group == "extensions" {
        Some("'extensions' group has been removed and cannot be used for encryption")
    } else if group == "*" && resource != "*" {
        Some("encrypting the same resource across groups is not supported")
    } else {
        None
    }
}

fn validate_provider(provider: &At, kms_names: &mut HashSet<String>, errors: &mut FieldErrors) {
    let given: Vec<&str> = PROVIDERS.into_iter().filter(|kind| provider.has(kind)).collect();
    match given[..] {
        [] => {
            let message = "provider does not contain any of the expected providers: KMS, AESGCM, \
                         AESCBC, Secretbox, Identity";
            provider.invalid_as(errors, BadValue::Omitted, message);
        }
        ["identity"] => {}
        ["kms"] => settings::validate(&provider.at("kms"), kms_names, errors),
        [kind] => {
            let keys = provider.at(kind);
            let keys = keys.at("keys");
            require_non_empty(&keys, "keys", errors);
            let lengths: &[usize] = if kind == "secretbox" { &[32] } else { &[16, 24, 32] };
            keys.items().for_each(|key| self::validate_key(&key, lengths, errors));
        }
        _ => {
            let message = "more than one provider specified in a single element, should split into \
                         different list elements";
            provider.invalid_as(errors, BadValue::Omitted, message);
        }
    }
}

fn validate_key(key: &At, lengths: &[usize], errors: &mut FieldErrors) {
    let (name, secret) = (key.at("name"), key.at("secret"));
    for (at, field) in [(&name, "name"), (&secret, "secret")] {
        if at.is_empty() {
            at.required(errors, format!("{field} is a mandatory field for a key"));
        }
    }
    if secret.is_empty() {
        return;
    }
    match values::base64::decode(secret.text()) {
        Err(_) => secret.invalid_as(errors, "REDACTED", "secrets must be base64 encoded"),
        Ok(bytes) if !lengths.contains(&bytes.len()) => {
            let expected: Vec<String> = lengths.iter().map(ToString::to_string).collect();
            let (length, expected) = (bytes.len(), expected.join(" "));
            let message = format!(
                "secret is not of the expected length, got {length}, expected one of [{expected}]"
            );
            secret.invalid_as(errors, "REDACTED", message);
        }
        Ok(_) => {}
    }
}

/// Builds the encryption rules from a validated configuration.
///
/// *Errors*: an entry is masked by an earlier entry, or a field is unknown.
fn build_rules(value: &Value) -> Result<Rules, InvalidEncryption> {
    let mut rules = Rules::default();
    for (at, entry) in value["resources"].as_array().into_iter().flatten().enumerate() {
        check_known_fields(entry, &format!("resources[{at}]."), &["resources", "providers"])?;
        for resource in entry["resources"].as_array().into_iter().flatten() {
            let name = resource.as_str().unwrap_or_default();
            let resource = GroupResource::read(name);
            for earlier in [GroupResource::all_of(&resource.group), GroupResource::all_of("*")] {
                if rules.providers.contains_key(&earlier) {
                    let (resource, earlier) = (name.to_owned(), format_resource(&earlier));
                    return Err(InvalidEncryption::Masked { resource, earlier });
                }
            }
            let field_path = format!("resources[{at}].providers");
            let providers = build_providers(&entry["providers"], &field_path, &mut rules)?;
            rules.providers.entry(resource).or_default().extend(providers);
        }
    }
    Ok(rules)
}

fn format_resource(resource: &GroupResource) -> String {
    format!("{}.{}", resource.resource, resource.group)
}

fn build_providers(
    list: &Value,
    field_path: &str,
    rules: &mut Rules,
) -> Result<Vec<Provider>, InvalidEncryption> {
    let mut providers = Vec::new();
    for (at, provider) in list.as_array().into_iter().flatten().enumerate() {
        check_known_fields(provider, &format!("{field_path}[{at}]."), &PROVIDERS)?;
        let cipher_of = |kind: &str, key: &[u8]| match kind {
            "aesgcm" => Cipher::gcm(key),
            "aescbc" => Cipher::cbc(key),
            _ => Cipher::secretbox(key),
        };
        for kind in ["aesgcm", "aescbc", "secretbox"] {
            for key in provider[kind]["keys"].as_array().into_iter().flatten() {
                let secret = values::base64::decode(key["secret"].as_str().unwrap_or_default());
                let cipher = secret.ok().and_then(|secret| cipher_of(kind, &secret));
                let cipher = cipher.expect("the key has been validated");
                let name = key["name"].as_str().unwrap_or_default();
                providers.push(Provider::sealing(kind, name, cipher));
            }
        }
        if let Some(kms) = provider.get("kms").filter(|kms| !kms.is_null()) {
            check_known_fields(kms, &format!("{field_path}[{at}].kms."), &settings::MEMBERS)?;
            // All resources of one entry share the same plugin client.
            let known = rules.plugins.entry(kms["name"].to_string());
            let plugin = known.or_insert_with(|| Arc::new(KmsProvider::from_settings(kms)));
            providers.push(Provider::Kms(Arc::clone(plugin)));
        }
        if provider.get("identity").is_some() {
            providers.push(Provider::Identity);
        }
    }
    Ok(providers)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_error(resources: &str) -> String {
        let text = format!("apiVersion: {API_VERSION}\nkind: {KIND}\nresources: {resources}\n");
        EncryptionConfiguration::parse(&text)
            .map(|_| String::new())
            .unwrap_or_else(|error| error.to_string())
    }

    const KEY: &str = "{name: a, secret: MDEyMzQ1Njc4OWFiY2RlZg==}";

    #[test]
    fn a_key_may_end_with_a_line_break() {
        let provider = r#"{aescbc: {keys: [{name: a, secret: "MDEyMzQ1Njc4OWFiY2RlZg==\n"}]}}"#;
        assert_eq!(
            parse_error(&format!("[{{resources: [secrets], providers: [{provider}]}}]")),
            ""
        );
    }

    #[test]
    fn errors_use_kube_apiserver_messages_and_never_contain_keys() {
        let entry = |resources: &str, providers: &str| {
            parse_error(&format!("[{{resources: [{resources}], providers: [{providers}]}}]"))
        };
        assert_eq!(
            entry(
                "secrets, '*.apps'",
                &format!("{{aescbc: {{keys: [{KEY}]}}}}, {{identity: {{}}}}")
            ),
            ""
        );
        for (found, wanted) in [
            (parse_error("[]"), "resources: Required value: at least one resources is required"),
            (entry("", "{identity: {}}"), "at least one resources[0].resources is required"),
            (entry("secrets", ""), "at least one resources[0].providers is required"),
            (
                entry("Secrets", "{identity: {}}"),
                "resource name should not contain capital letters",
            ),
            (entry("'*'", "{identity: {}}"), "use '*.' to encrypt all the resources"),
            (entry("secrets, secrets", "{identity: {}}"), "cannot be specified multiple times"),
            (entry("secrets, '*.'", "{identity: {}}"), "using overlapping resources"),
            (entry("secrets.*", "{identity: {}}"), "the same resource across groups"),
            (entry("secrets", "{}"), "does not contain any of the expected providers"),
            (entry("secrets", "{identity: {}, aescbc: {}}"), "more than one provider"),
            (entry("secrets", "{aesgcm: {keys: []}}"), "at least one keys is required"),
            (
                entry("secrets", &format!("{{secretbox: {{keys: [{KEY}]}}}}")),
                "got 16, expected one of [32]",
            ),
            (
                entry("secrets", "{aescbc: {keys: [{name: a, secret: hunter2}]}}"),
                "must be base64 encoded",
            ),
            (
                entry("secrets", "{kms: {name: a, endpoint: 'unix:///x'}}"),
                "only KMS v2 is supported",
            ),
            (entry("secrets", "{kms: {name: 'a:b'}}"), "must not contain ':'"),
            (entry("secrets", "{kms: {name: a}}, {kms: {name: a}}"), "names must be unique"),
            (entry("secrets", "{kms: {endpoint: 'tcp://a'}}"), "only unix is supported"),
            (entry("secrets", "{kms: {timeout: 0s}}"), "should be a positive value"),
        ] {
            assert!(found.contains(wanted), "{wanted}: {found}");
            assert!(!found.contains("MDEy") && !found.contains("hunter2"), "{found}");
        }
        let masked = "[{resources: ['*.*'], providers: [{identity: {}}]}, {resources: [secrets], \
                      providers: [{identity: {}}]}]";
        assert_eq!(parse_error(masked), "resource \"secrets\" is masked by earlier rule \"*.*\"");
    }
}
