//! The admission configuration of PodSecurity: default levels and exemptions.
//!
//! *Source*: Kubernetes 1.37, `pod-security-admission/admission/api`.

use std::collections::HashSet;

use api_base::status::{FieldErrors, FieldPath, aggregated};
use schema::Value;
use serde::Deserialize;
use values::formats;

use super::policy::{Policy, PolicyVersion, SecurityLevel, Standard};

/// The API group of the PodSecurity configuration.
pub(crate) const GROUP: &str = "pod-security.admission.config.k8s.io";
/// The kind of the PodSecurity configuration.
pub(crate) const KIND: &str = "PodSecurityConfiguration";
/// The allowed fields of the configuration, at the top level and in each nested object.
pub(crate) const MEMBERS: [(&str, &[&str]); 3] = [
    ("", &["apiVersion", "kind", "defaults", "exemptions"]),
    ("defaults", &["enforce", "enforce-version", "audit", "audit-version", "warn", "warn-version"]),
    ("exemptions", &["usernames", "namespaces", "runtimeClasses"]),
];

/// The configuration of the PodSecurity plugin: the default policy and the exemptions.
#[derive(Debug, Clone, Default)]
pub(crate) struct PodSecurityConfiguration {
    pub(super) defaults: Policy,
    pub(super) exemptions: Exemptions,
}

/// The users, namespaces and runtime classes that are exempt from all Pod Security checks.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Exemptions {
    pub(super) usernames: Vec<String>,
    pub(super) namespaces: Vec<String>,
    pub(super) runtime_classes: Vec<String>,
}

/// The configuration of PodSecurity is invalid. Compat: the messages are kube-apiserver's.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum InvalidPodSecurity {
    #[error("PodSecurity configuration error: {0}")]
    Defaults(String),
    #[error(transparent)]
    FieldType(#[from] serde_json::Error),
    #[error("PodSecurity invalid: {}", .0.aggregate().unwrap_or_default())]
    Exemptions(FieldErrors),
}

impl PodSecurityConfiguration {
    /// Reads a configuration whose members are known.
    pub(crate) fn read(value: &Value) -> Result<Self, InvalidPodSecurity> {
        let mut faults = Vec::new();
        let defaults = &value["defaults"];
        let mut standard = |name: &str| {
            let version_name = format!("{name}-version");
            let text = |name: &str| defaults[name].as_str().filter(|text| !text.is_empty());
            let level = SecurityLevel::parse(text(name).unwrap_or("privileged"));
            let version = PolicyVersion::parse(text(&version_name).unwrap_or("latest"));
            let mut take = |name: &str, reason: &str| faults.push(format!("{name}: {reason}"));
            if level.is_none() {
                take(name, SecurityLevel::INVALID_MESSAGE);
            }
            if version.is_none() {
                take(&version_name, PolicyVersion::INVALID_MESSAGE);
            }
            let none = Standard::default();
            Standard {
                level: level.unwrap_or(none.level),
                version: version.unwrap_or(none.version),
            }
        };
        let defaults = Policy {
            enforce: standard("enforce"),
            audit: standard("audit"),
            warn: standard("warn"),
        };
        if let Some(text) = aggregated(faults) {
            return Err(InvalidPodSecurity::Defaults(text));
        }
        let exemptions = match &value["exemptions"] {
            Value::Null => Exemptions::default(),
            given => Exemptions::deserialize(given)?,
        };
        let errors = exemptions.errors();
        if !errors.is_empty() {
            return Err(InvalidPodSecurity::Exemptions(errors));
        }
        Ok(Self { defaults, exemptions })
    }
}

impl Exemptions {
    fn errors(&self) -> FieldErrors {
        let mut errors = FieldErrors::new();
        let mut check = |field: &str, names: &[String], fault: fn(&str) -> String| {
            let mut seen = HashSet::new();
            for (at, name) in names.iter().enumerate() {
                let path = FieldPath::new("exemptions").child(field).index(at);
                let reason = fault(name);
                if !reason.is_empty() {
                    errors.invalid(&path, name, reason);
                } else if !seen.insert(name) {
                    errors.duplicate(&path, name);
                }
            }
        };
        check("namespaces", &self.namespaces, |name| formats::dns_label(name).join(", "));
        check("runtimeClasses", &self.runtime_classes, |name| {
            formats::dns_subdomain(name).join(", ")
        });
        check("usernames", &self.usernames, |name| match name {
            "" => "username must not be empty".to_owned(),
            _ => String::new(),
        });
        errors
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn configured_defaults_fall_back_to_privileged_and_latest() {
        let value = json!({"defaults": {"enforce": "baseline", "audit-version": "v1.30"}});
        let read = PodSecurityConfiguration::read(&value).expect("valid");
        let Policy { enforce, audit, warn } = read.defaults;
        assert_eq!(
            [enforce, audit, warn].map(|standard| standard.to_string()),
            ["baseline:latest", "privileged:v1.30", "privileged:latest"]
        );
    }

    #[test]
    fn invalid_configuration_is_rejected_with_the_kubernetes_message() {
        let table = [
            (
                json!({"defaults": {"enforce": "base", "enforce-version": "1.2"}}),
                "PodSecurity configuration error: [enforce: must be one of privileged, baseline, \
                 restricted, enforce-version: must be \"latest\" or \"v1.x\"]",
            ),
            (
                json!({"exemptions": {"usernames": ["a", "a"]}}),
                "PodSecurity invalid: exemptions.usernames[1]: Duplicate value: \"a\"",
            ),
            (
                json!({"exemptions": {"usernames": [""]}}),
                "PodSecurity invalid: exemptions.usernames[0]: Invalid value: \"\": username must \
                 not be empty",
            ),
        ];
        for (value, wanted) in table {
            assert_eq!(
                PodSecurityConfiguration::read(&value).expect_err("invalid").to_string(),
                wanted
            );
        }
    }
}
