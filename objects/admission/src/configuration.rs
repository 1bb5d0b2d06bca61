//! The admission configuration file, which holds the settings of admission plugins.
//!
//! Compat: the file is that of `--admission-control-config-file`, and errors in it are reported
//! with kube-apiserver's messages.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api_base::status::{UnregisteredKind, quoted};
use schema::Value;
use schema::decode::{self, DecodeError, Limits};
use serde::Deserialize as _;

use super::event_rate_limit::{self, EventLimit, EventRateLimit};
use super::image_policy_webhook::ImagePolicy;
use super::pod_node_selector::PodNodeSelector;
use super::pod_security::configuration::{
    self as pod_security, InvalidPodSecurity, PodSecurityConfiguration,
};
use super::pod_toleration_restriction::{self, PodTolerationRestriction};
use super::policies::StaticPolicy;
use super::resource_quota::LimitedResources;
use super::static_manifests::{ManifestFolderError, StaticManifests, StaticSource};
use super::webhooks::Webhook;

const KIND: &str = "AdmissionConfiguration";
const VERSIONS: [&str; 2] = ["apiserver.config.k8s.io/v1", "apiserver.k8s.io/v1alpha1"];
const MEMBERS: [(&str, &[&str]); 1] = [("", &["apiVersion", "kind", "plugins"])];
/// The plugins that have a configuration.
const CONFIGURABLE_PLUGINS: [&str; 10] = [
    "EventRateLimit",
    "ImagePolicyWebhook",
    "PodNodeSelector",
    "PodTolerationRestriction",
    super::pod_security::NAME,
    "ResourceQuota",
    "MutatingAdmissionPolicy",
    "MutatingAdmissionWebhook",
    "ValidatingAdmissionPolicy",
    "ValidatingAdmissionWebhook",
];
const OLD_QUOTA_VERSIONS: [&str; 2] =
    ["resourcequota.admission.k8s.io/v1beta1", "resourcequota.admission.k8s.io/v1alpha1"];
const PLUGIN_FIELDS: [&str; 3] = ["name", "path", "configuration"];

/// The parsed admission configuration file.
#[derive(Debug, Clone, Default)]
pub struct AdmissionConfiguration {
    pub(super) pod_security: PodSecurityConfiguration,
    pub(super) event_limits: Vec<EventLimit>,
    pub(super) node_selector: PodNodeSelector,
    pub(super) tolerations: PodTolerationRestriction,
    pub(super) limited_resources: LimitedResources,
    pub(super) mutating_policies: StaticSource<StaticPolicy>,
    pub(super) validating_policies: StaticSource<StaticPolicy>,
    pub(super) mutating_webhooks: StaticSource<Arc<Webhook>>,
    pub(super) validating_webhooks: StaticSource<Arc<Webhook>>,
    /// The settings of ImagePolicyWebhook.
    pub image_policy: Option<ImagePolicy>,
    /// The kubeconfig with the credentials for mutating webhooks.
    pub mutating_kubeconfig: Option<PathBuf>,
    /// The kubeconfig with the credentials for validating webhooks.
    pub validating_kubeconfig: Option<PathBuf>,
    /// The plugins that the file configures, but that do not run or have no settings.
    pub ignored_plugins: Vec<String>,
    /// The plugins that run without a part of their settings, each with the reason.
    pub incomplete_plugins: Vec<(String, String)>,
}

/// The admission configuration cannot be used.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum AdmissionFileError {
    #[error("failed to read plugin config: {0}")]
    File(InvalidDocument),
    #[error("couldn't init admission plugin {}: {}", quoted(.0), .1)]
    PluginFile(String, InvalidDocument),
    #[error("failed to initialize admission plugin \"PodSecurity\": {0}")]
    PodSecurity(InvalidPodSecurity),
}

/// The main file, or the configuration of one plugin, cannot be read as its kind.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum InvalidDocument {
    #[error(
        "unable to read admission control configuration from {} [{error}]",
        quoted(&.path.to_string_lossy())
    )]
    Open { path: PathBuf, error: std::io::Error },
    #[error("cannot read {}: {error}", .path.display())]
    OpenPluginFile { path: PathBuf, error: std::io::Error },
    #[error(transparent)]
    Syntax(#[from] DecodeError),
    #[error("Object '{field}' is missing in '{text}'")]
    MissingType { field: &'static str, text: String },
    #[error(transparent)]
    Kind(#[from] UnregisteredKind),
    #[error("strict decoding error: unknown field {}", quoted(.0))]
    UnknownField(String),
    #[error("strict decoding error: {0}")]
    RepeatedField(String),
    #[error("{0} must be a string: quote it")]
    NotText(String),
    #[error(transparent)]
    Field(#[from] serde_json::Error),
    #[error(transparent)]
    Manifests(#[from] Box<ManifestFolderError>),
}

impl AdmissionConfiguration {
    /// Reads the file, and those that it names. Compat: the configuration of a plugin is read only
    /// if the plugin runs.
    pub fn read(path: &Path, runs: &dyn Fn(&str) -> bool) -> Result<Self, AdmissionFileError> {
        let in_file = AdmissionFileError::File;
        let text = std::fs::read_to_string(path)
            .map_err(|error| in_file(InvalidDocument::Open { path: path.to_owned(), error }))?;
        let value = decode_yaml(&text).map_err(in_file)?;
        check_type(&value, &text, &VERSIONS, KIND).map_err(in_file)?;
        reject_unknown_fields(&value, &MEMBERS).map_err(in_file)?;
        let mut read = Self::default();
        let mut seen = BTreeMap::new();
        for (at, plugin) in value["plugins"].as_array().into_iter().flatten().enumerate() {
            let mut fields = plugin.as_object().into_iter().flat_map(|map| map.keys());
            if let Some(field) = fields.find(|name| !PLUGIN_FIELDS.contains(&name.as_str())) {
                return Err(in_file(InvalidDocument::UnknownField(format!(
                    "plugins[{at}].{field}"
                ))));
            }
            let is_text = |member: &&str| plugin[*member].is_null() || plugin[*member].is_string();
            if let Some(field) = ["name", "path"].iter().find(|member| !is_text(member)) {
                return Err(in_file(InvalidDocument::NotText(format!("plugins[{at}].{field}"))));
            }
            let name = plugin["name"].as_str().unwrap_or_default();
            // Compat: if a plugin has several entries, only the first is used.
            match seen.insert(name, plugin) {
                None => read.read_plugin(name, plugin, path, runs)?,
                Some(earlier) if earlier == plugin || !runs(name) => {}
                Some(_) => {
                    let reason = "only the first of its entries is read".to_owned();
                    read.incomplete_plugins.push((name.to_owned(), reason));
                }
            }
        }
        Ok(read)
    }

    fn read_plugin(
        &mut self,
        name: &str,
        plugin: &Value,
        file: &Path,
        runs: &dyn Fn(&str) -> bool,
    ) -> Result<(), AdmissionFileError> {
        let (inline, path) =
            (&plugin["configuration"], plugin["path"].as_str().unwrap_or_default());
        if inline.is_null() && path.is_empty() {
            return Ok(());
        }
        if !CONFIGURABLE_PLUGINS.contains(&name) || !runs(name) {
            self.ignored_plugins.push(name.to_owned());
            return Ok(());
        }
        let failed = |error| AdmissionFileError::PluginFile(name.to_owned(), error);
        let (value, text) = if inline.is_null() {
            let path = file.parent().unwrap_or(Path::new("")).join(path);
            let text = std::fs::read_to_string(&path)
                .map_err(|error| failed(InvalidDocument::OpenPluginFile { path, error }))?;
            (decode_yaml(&text).map_err(failed)?, text)
        } else {
            (inline.clone(), inline.to_string())
        };
        if name != super::pod_security::NAME {
            return self.read_settings(name, &value, &text).map_err(failed);
        }
        let versions = ["v1", "v1beta1", "v1alpha1"];
        let versions = versions.map(|version| format!("{}/{version}", pod_security::GROUP));
        let versions = versions.each_ref().map(String::as_str);
        check_type(&value, &text, &versions, pod_security::KIND).map_err(failed)?;
        reject_unknown_fields(&value, &pod_security::MEMBERS).map_err(failed)?;
        self.pod_security =
            PodSecurityConfiguration::read(&value).map_err(AdmissionFileError::PodSecurity)?;
        Ok(())
    }

    fn read_settings(
        &mut self,
        name: &str,
        value: &Value,
        text: &str,
    ) -> Result<(), InvalidDocument> {
        match name {
            "EventRateLimit" => {
                check_type(value, text, &[event_rate_limit::API_VERSION], "Configuration")?;
                self.event_limits = EventRateLimit::read_limits(value)?;
            }
            "ImagePolicyWebhook" => self.image_policy = Some(ImagePolicy::read(value)?),
            "PodTolerationRestriction" => {
                check_type(
                    value,
                    text,
                    &[pod_toleration_restriction::API_VERSION],
                    "Configuration",
                )?;
                self.tolerations = PodTolerationRestriction::read(value)?;
                self.record_unknown_fields(name, value, |it| {
                    ["default", "whitelist"].contains(&it)
                });
            }
            "PodNodeSelector" => {
                self.node_selector = PodNodeSelector::read(value)?;
                self.record_unknown_fields(name, value, PodNodeSelector::is_field);
            }
            "ResourceQuota" => {
                check_type(value, text, &OLD_QUOTA_VERSIONS, "Configuration").or_else(|_| {
                    check_type(value, text, &VERSIONS[..1], "ResourceQuotaConfiguration")
                })?;
                reject_unknown_fields(value, &[("", &["apiVersion", "kind", "limitedResources"])])?;
                self.limited_resources = LimitedResources::read(value)?;
            }
            _ => self.read_static_manifests(name, value, text)?,
        }
        Ok(())
    }

    /// Records unknown fields instead of rejecting them, for the plugins in whose settings
    /// kube-apiserver skips such fields.
    fn record_unknown_fields(&mut self, name: &str, value: &Value, is_known: fn(&str) -> bool) {
        for field in value.as_object().into_iter().flat_map(|map| map.keys()) {
            if !is_known(field) && !["apiVersion", "kind", "metadata"].contains(&field.as_str()) {
                let reason = format!("unknown field {}", quoted(field));
                self.incomplete_plugins.push((name.to_owned(), reason));
            }
        }
    }

    /// Reads the settings of a plugin that runs webhooks or policies.
    fn read_static_manifests(
        &mut self,
        name: &str,
        value: &Value,
        text: &str,
    ) -> Result<(), InvalidDocument> {
        reject_unknown_fields(
            value,
            &[("", &["apiVersion", "kind", "kubeConfigFile", "staticManifestsDir"])],
        )?;
        let read = |field| {
            Option::<String>::deserialize(value.get(field).unwrap_or_default())
                .map(Option::unwrap_or_default)
        };
        let kubeconfig = Some(read("kubeConfigFile")?).filter(|it| !it.is_empty()).map(Into::into);
        match name {
            "MutatingAdmissionWebhook" => self.mutating_kubeconfig = kubeconfig,
            "ValidatingAdmissionWebhook" => self.validating_kubeconfig = kubeconfig,
            _ => {}
        }
        let folder = read("staticManifestsDir")?;
        if folder.is_empty() {
            return Ok(());
        }
        let subject = if name.ends_with("Webhook") { "WebhookAdmission" } else { name };
        check_type(value, text, &VERSIONS[..1], &format!("{subject}Configuration"))?;
        let policies = |kind| {
            StaticManifests::follow(&folder, kind, StaticPolicy::from_manifests).map_err(Box::new)
        };
        let webhooks = |kind| {
            StaticManifests::follow(&folder, kind, Webhook::from_manifests).map_err(Box::new)
        };
        match name {
            "MutatingAdmissionPolicy" => {
                self.mutating_policies = policies("MutatingAdmissionPolicy")?
            }
            "ValidatingAdmissionPolicy" => {
                self.validating_policies = policies("ValidatingAdmissionPolicy")?
            }
            "MutatingAdmissionWebhook" => {
                self.mutating_webhooks = webhooks("MutatingWebhookConfiguration")?
            }
            _ => self.validating_webhooks = webhooks("ValidatingWebhookConfiguration")?,
        }
        Ok(())
    }

    /// Returns whether EventRateLimit has any limit to enforce.
    #[must_use]
    pub fn has_event_limits(&self) -> bool {
        !self.event_limits.is_empty()
    }
}

/// Rejects a repeated key, because it would hide a setting.
fn decode_yaml(text: &str) -> Result<Value, InvalidDocument> {
    let document = decode::yaml(text.as_bytes(), Limits::default())?;
    match document.duplicates.into_iter().next() {
        Some(duplicate) => Err(InvalidDocument::RepeatedField(duplicate)),
        None => Ok(document.value),
    }
}

fn check_type(
    value: &Value,
    text: &str,
    versions: &[&str],
    kind: &str,
) -> Result<(), InvalidDocument> {
    let given = |name: &str| value[name].as_str().unwrap_or_default();
    let (its_version, its_kind) = (given("apiVersion"), given("kind"));
    for (what, given) in [("Kind", its_kind), ("apiVersion", its_version)] {
        if given.is_empty() {
            return Err(InvalidDocument::MissingType {
                field: what,
                text: text.trim_end().to_owned(),
            });
        }
    }
    if its_kind == kind && versions.contains(&its_version) {
        return Ok(());
    }
    Err(UnregisteredKind::new(its_kind, its_version).into())
}

/// Rejects unknown fields, because a misspelled field would silently disable a protection.
fn reject_unknown_fields(value: &Value, known: &[(&str, &[&str])]) -> Result<(), InvalidDocument> {
    for (place, names) in known {
        let (object, dot) = if place.is_empty() { (value, "") } else { (&value[*place], ".") };
        let mut fields = object.as_object().into_iter().flat_map(|map| map.keys());
        if let Some(field) = fields.find(|name| !names.contains(&name.as_str())) {
            return Err(InvalidDocument::UnknownField(format!("{place}{dot}{field}")));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: &str = "apiVersion: apiserver.config.k8s.io/v1\nkind: AdmissionConfiguration\n";

    fn read(text: &str) -> Result<AdmissionConfiguration, AdmissionFileError> {
        let folder = tempfile::tempdir().expect("a folder");
        let own = "{apiVersion: pod-security.admission.config.k8s.io/v1, kind: \
                   PodSecurityConfiguration, exemptions: {namespaces: [a]}}";
        std::fs::write(folder.path().join("own"), own).expect("written");
        let path = folder.path().join("file");
        std::fs::write(&path, text).expect("written");
        AdmissionConfiguration::read(&path, &|name| name != "PodNodeSelector")
    }

    #[test]
    fn plugin_configuration_is_read_from_a_referenced_file() {
        let text =
            format!("{HEAD}plugins: [{{name: PodSecurity, path: own}}, {{name: X, path: z}}]");
        let read = read(&text).expect("valid");
        assert_eq!(read.ignored_plugins, ["X"]);
        assert!(format!("{:?}", read.pod_security).contains("namespaces: [\"a\"]"));
    }

    #[test]
    fn invalid_configuration_of_an_optional_plugin_is_an_error_only_if_it_is_enabled() {
        let disabled = format!("{HEAD}plugins: [{{name: PodNodeSelector, path: missing}}]");
        assert_eq!(read(&disabled).expect("not read").ignored_plugins, ["PodNodeSelector"]);
        let head = format!("apiVersion: {}, kind: Configuration", event_rate_limit::API_VERSION);
        for limit in ["type: Node, qps: 1, burst: 1", "type: User, qps: 0, burst: 1", "type: User"]
        {
            let own = format!("{{{head}, limits: [{{{limit}}}]}}");
            let text = format!("{HEAD}plugins: [{{name: EventRateLimit, configuration: {own}}}]");
            let error = read(&text).expect_err(limit).to_string();
            assert!(
                error.starts_with("couldn't init admission plugin \"EventRateLimit\""),
                "{error}"
            );
        }
    }

    #[test]
    fn misspelled_limited_resources_are_rejected() {
        let head = format!("apiVersion: {}, kind: ResourceQuotaConfiguration", VERSIONS[0]);
        for (settings, is_valid) in [
            ("limitedResources: [{resource: pods, matchContains: [cpu]}]", true),
            ("limitedResources: [{resource: pods, matchContain: [cpu]}]", false),
            ("limitedResources: [{resource: ''}]", false),
            ("limitedResource: []", false),
        ] {
            let plugin = format!("{{name: ResourceQuota, configuration: {{{head}, {settings}}}}}");
            assert_eq!(read(&format!("{HEAD}plugins: [{plugin}]")).is_ok(), is_valid, "{settings}");
        }
    }

    #[test]
    fn invalid_static_manifests_are_rejected() {
        let folder = tempfile::tempdir().expect("a folder");
        let own = serde_json::json!({
                    "apiVersion": VERSIONS[0], "kind": "MutatingAdmissionPolicyConfiguration",
                    "staticManifestsDir": folder.path(),
        });
        let text =
            format!("{HEAD}plugins: [{{name: MutatingAdmissionPolicy, configuration: {own}}}]");
        let binding = "---\napiVersion: admissionregistration.k8s.io/v1\n\
                       kind: MutatingAdmissionPolicyBinding\n\
                       metadata: {name: b.static.k8s.io}\nspec: {policyName: p}\n";
        let with_parameters = ": p, paramRef: {name: a, parameterNotFoundAction: Deny}";
        for (manifest, message) in [
            (binding.to_owned(), "does not exist in the manifest directory"),
            (binding.repeat(2), "duplicate name"),
            ("{\"kind\":\"List\"}\n{}".to_owned(), "after top-level value"),
            (format!("{binding}spec: {{}}"), "strict decoding error"),
            (binding.replace("policyName", "policy"), "unknown field"),
            (binding.replace(": p", ": P"), "spec.policyName: Invalid value"),
            (binding.replace(": p", with_parameters), "spec.paramRef is not supported"),
            (binding.replace(".static", ""), "must have a name ending with"),
            (binding.replace("Mutating", "Validating"), "unsupported resource type"),
        ] {
            std::fs::write(folder.path().join("a.yaml"), manifest).expect("written");
            let error = read(&text).expect_err(message).to_string();
            assert!(error.contains(message), "{error}");
        }
    }

    #[test]
    fn invalid_configuration_is_rejected_with_kube_apiserver_messages() {
        let own =
            |text: &str| format!("{HEAD}plugins: [{{name: PodSecurity, configuration: {text}}}]");
        let version = "apiVersion: pod-security.admission.config.k8s.io/v1";
        let kind = "kind: PodSecurityConfiguration";
        let plugin = "couldn't init admission plugin \"PodSecurity\": ";
        let table = [
            (
                format!("{HEAD}plugin: []"),
                "failed to read plugin config: strict decoding error: unknown field \"plugin\""
                    .to_owned(),
            ),
            (
                format!("{HEAD}plugins: [{{name: X, path: yes}}]"),
                "failed to read plugin config: plugins[0].path must be a string: quote it"
                    .to_owned(),
            ),
            (
                own(&format!("{{{version}, {kind}, defaults: {{enforc: baseline}}}}")),
                format!("{plugin}strict decoding error: unknown field \"defaults.enforc\""),
            ),
            (
                own(&format!("{{apiVersion: a/v1, {kind}}}")),
                format!(
                    "{plugin}no kind \"PodSecurityConfiguration\" is registered for version \
                     \"a/v1\" in scheme \"pkg/runtime/scheme.go:111\""
                ),
            ),
            (
                own("{defaults: {}}"),
                format!("{plugin}Object 'Kind' is missing in '{{\"defaults\":{{}}}}'"),
            ),
        ];
        for (text, expected) in table {
            assert_eq!(read(&text).expect_err("it is wrong").to_string(), expected);
        }
    }
}
