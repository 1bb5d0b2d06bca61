//! The table of all admission plugins, which decides their order and the names that the flags
//! accept.

use std::sync::Arc;

use api_base::calls::{Caller, CredentialsByHost};
use credentials::reload::Reloading;
use registry::Registry;
use registry::admission::Plugin;

use self::Enablement::{Always, Off, On};
use super::always_pull_images::AlwaysPullImages;
use super::certificate_approval::CertificateApproval;
use super::certificate_signing::CertificateSigning;
use super::certificate_subject_restriction::CertificateSubjectRestriction;
use super::cluster_trust_bundle_attest::ClusterTrustBundleAttest;
use super::configuration::AdmissionConfiguration;
use super::default_ingress_class::DefaultIngressClass;
use super::default_storage_class::DefaultStorageClass;
use super::default_toleration_seconds::DefaultTolerationSeconds;
use super::deny_service_external_ips::DenyServiceExternalIPs;
use super::event_rate_limit::EventRateLimit;
use super::extended_resource_toleration::ExtendedResourceToleration;
use super::image_policy_webhook::{ImagePolicyWebhook, ImageReviewer};
use super::limit_pod_hard_anti_affinity_topology::LimitPodHardAntiAffinityTopology;
use super::limit_ranger::LimitRanger;
use super::namespace_lifecycle::NamespaceLifecycle;
use super::node_declared_feature_validator::NodeDeclaredFeatureValidator;
use super::node_restriction::NodeRestriction;
use super::owner_references_permission_enforcement::OwnerReferencesPermissionEnforcement;
use super::persistent_volume_claim_resize::PersistentVolumeClaimResize;
use super::pod_resize_validator::PodResizeValidator;
use super::pod_security::PodSecurity;
use super::pod_topology_labels::PodTopologyLabels;
use super::policies::{MutatingAdmissionPolicy, ValidatingAdmissionPolicy};
use super::priority::Priority;
use super::resource_quota::{QuotaClient, ResourceQuota};
use super::runtime_class::RuntimeClass;
use super::service_account::ServiceAccount;
use super::storage_object_in_use_protection::StorageObjectInUseProtection;
use super::taint_nodes_by_condition::TaintNodesByCondition;
use super::webhooks::{MutatingAdmissionWebhook, ValidatingAdmissionWebhook, WebhookCaller};

/// The name, the default and the constructor of every plugin. Each phase of admission calls the
/// plugins in this order.
///
/// *Source*: `AllOrderedPlugins` in Kubernetes' `pkg/kubeapiserver/options/plugins.go`.
const PLUGINS: &[(&str, Enablement, NewPlugin)] = &[
    ("NamespaceLifecycle", Always, |_| Box::new(NamespaceLifecycle)),
    ("LimitPodHardAntiAffinityTopology", Off, |_| Box::new(LimitPodHardAntiAffinityTopology)),
    ("LimitRanger", On, |_| Box::new(LimitRanger)),
    ("ServiceAccount", On, |_| Box::new(ServiceAccount)),
    ("NodeRestriction", Off, |_| Box::new(NodeRestriction)),
    ("TaintNodesByCondition", On, |_| Box::new(TaintNodesByCondition)),
    ("AlwaysPullImages", Off, |_| Box::new(AlwaysPullImages)),
    ("ImagePolicyWebhook", Off, |it| {
        let fails_open = it.configuration.image_policy.as_ref().is_some_and(|it| it.fails_open);
        Box::new(ImagePolicyWebhook { backend: it.images.clone(), fails_open })
    }),
    ("PodSecurity", On, |it| Box::new(PodSecurity::new(it.configuration.pod_security.clone()))),
    ("PodNodeSelector", Off, |it| Box::new(it.configuration.node_selector.clone())),
    ("Priority", On, |_| Box::new(Priority)),
    ("DefaultTolerationSeconds", On, |it| Box::new(it.tolerations)),
    ("PodTolerationRestriction", Off, |it| Box::new(it.configuration.tolerations.clone())),
    ("EventRateLimit", Off, |it| Box::new(EventRateLimit::new(&it.configuration.event_limits))),
    ("ExtendedResourceToleration", Off, |_| Box::new(ExtendedResourceToleration)),
    ("DefaultStorageClass", On, |_| Box::new(DefaultStorageClass)),
    ("StorageObjectInUseProtection", On, |_| Box::new(StorageObjectInUseProtection)),
    ("OwnerReferencesPermissionEnforcement", Off, |_| {
        Box::new(OwnerReferencesPermissionEnforcement)
    }),
    ("PersistentVolumeClaimResize", On, |_| Box::new(PersistentVolumeClaimResize)),
    ("RuntimeClass", On, |_| Box::new(RuntimeClass)),
    ("CertificateApproval", On, |_| Box::new(CertificateApproval)),
    ("CertificateSigning", On, |_| Box::new(CertificateSigning)),
    ("ClusterTrustBundleAttest", On, |_| Box::new(ClusterTrustBundleAttest)),
    ("CertificateSubjectRestriction", On, |_| Box::new(CertificateSubjectRestriction)),
    ("DefaultIngressClass", On, |_| Box::new(DefaultIngressClass)),
    ("DenyServiceExternalIPs", Off, |_| Box::new(DenyServiceExternalIPs)),
    ("PodTopologyLabels", On, |_| Box::new(PodTopologyLabels)),
    ("NodeDeclaredFeatureValidator", On, |_| Box::new(NodeDeclaredFeatureValidator)),
    ("PodResizeValidator", On, |_| Box::new(PodResizeValidator)),
    ("MutatingAdmissionPolicy", On, |it| {
        Box::new(MutatingAdmissionPolicy::new(it.configuration.mutating_policies.clone()))
    }),
    ("MutatingAdmissionWebhook", On, |it| {
        Box::new(MutatingAdmissionWebhook::new(
            &it.caller,
            it.configuration.mutating_webhooks.clone(),
        ))
    }),
    ("ValidatingAdmissionPolicy", On, |it| {
        Box::new(ValidatingAdmissionPolicy::new(it.configuration.validating_policies.clone()))
    }),
    ("ValidatingAdmissionWebhook", On, |it| {
        Box::new(ValidatingAdmissionWebhook::new(
            &it.caller,
            it.configuration.validating_webhooks.clone(),
        ))
    }),
    ("ResourceQuota", On, |it| {
        Box::new(ResourceQuota::new(it.quotas.clone(), it.configuration.limited_resources.clone()))
    }),
];

type NewPlugin = fn(&PluginDependencies<'_>) -> Box<dyn Plugin>;

/// The settings and handles that some plugins need in addition to their view of the cluster.
struct PluginDependencies<'a> {
    configuration: &'a AdmissionConfiguration,
    images: Option<Arc<dyn ImageReviewer>>,
    caller: Arc<WebhookCaller>,
    quotas: QuotaClient,
    tolerations: DefaultTolerationSeconds,
}

/// Whether a plugin runs if no flag names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Enablement {
    /// The plugin runs, and cannot be disabled.
    Always,
    /// The plugin runs unless it is disabled.
    On,
    /// The plugin runs only if it is enabled.
    Off,
}

impl Enablement {
    /// Looks up a plugin by its name in Kubernetes. Returns `None` if Engram has no such plugin.
    #[must_use]
    pub fn of(plugin: &str) -> Option<Self> {
        PLUGINS.iter().find(|(name, ..)| *name == plugin).map(|(_, enablement, _)| *enablement)
    }
}

/// The selection and configuration of the admission plugins.
#[derive(Debug, Clone, Default)]
pub struct AdmissionOptions {
    /// The names of the plugins that run in addition to the default plugins.
    pub enabled: Vec<String>,
    /// The names of the default plugins that do not run.
    pub disabled: Vec<String>,
    /// The contents of the admission configuration file.
    pub configuration: AdmissionConfiguration,
    /// The contents of the kubeconfigs that the configuration names.
    pub clients: AdmissionClients,
    /// The settings of DefaultTolerationSeconds.
    pub tolerations: DefaultTolerationSeconds,
}

/// The clients and credentials with which plugins call other servers.
#[derive(Debug, Clone, Default)]
pub struct AdmissionClients {
    /// The backend of ImagePolicyWebhook.
    pub images: Option<Arc<dyn ImageReviewer>>,
    /// The credentials for mutating webhooks.
    pub mutating: Option<Arc<Reloading<CredentialsByHost>>>,
    /// The credentials for validating webhooks.
    pub validating: Option<Arc<Reloading<CredentialsByHost>>>,
}

impl AdmissionOptions {
    /// Returns whether the named plugin runs.
    #[must_use]
    pub fn runs(&self, plugin: &str) -> bool {
        let is_in = |names: &[String]| names.iter().any(|name| name == plugin);
        match Enablement::of(plugin) {
            Some(Always) => true,
            Some(On) => !is_in(&self.disabled),
            Some(Off) => is_in(&self.enabled),
            None => false,
        }
    }
}

/// Creates the selected plugins and passes them to a new registry.
pub fn install(registry: &Arc<Registry>, options: &AdmissionOptions) {
    let dependencies = PluginDependencies {
        configuration: &options.configuration,
        images: options.clients.images.clone(),
        caller: Arc::new(WebhookCaller::new(
            Arc::downgrade(registry).into(),
            Caller::new(options.clients.mutating.clone()),
            Caller::new(options.clients.validating.clone()),
        )),
        quotas: QuotaClient::new(registry),
        tolerations: options.tolerations,
    };
    let selected = PLUGINS.iter().filter(|(name, ..)| options.runs(name));
    registry.set_plugins(selected.map(|(.., new)| new(&dependencies)).collect());
}

#[cfg(test)]
mod tests {
    use api_storage::storage::MemoryStorage;
    use registry::RegistryOptions;
    use resources::KINDS;

    use super::*;

    /// All plugins of kube-apiserver 1.37.0, in its order.
    const KUBERNETES: &str = "\
        AlwaysAdmit NamespaceAutoProvision NamespaceLifecycle NamespaceExists \
        LimitPodHardAntiAffinityTopology LimitRanger ServiceAccount NodeRestriction \
        TaintNodesByCondition AlwaysPullImages ImagePolicyWebhook PodSecurity PodNodeSelector \
        Priority DefaultTolerationSeconds PodTolerationRestriction EventRateLimit \
        ExtendedResourceToleration DefaultStorageClass StorageObjectInUseProtection \
        PodGroupProtection OwnerReferencesPermissionEnforcement PersistentVolumeClaimResize \
        RuntimeClass CertificateApproval CertificateSigning ClusterTrustBundleAttest \
        CertificateSubjectRestriction DefaultIngressClass DenyServiceExternalIPs \
        PodTopologyLabels NodeDeclaredFeatureValidator PodResizeValidator \
        MutatingAdmissionPolicy MutatingAdmissionWebhook ValidatingAdmissionPolicy \
        ValidatingAdmissionWebhook ResourceQuota AlwaysDeny";

    #[test]
    fn plugins_have_the_names_and_the_order_of_kubernetes() {
        let implemented = KUBERNETES.split(' ').filter(|name| Enablement::of(name).is_some());
        let table: Vec<&str> = PLUGINS.iter().map(|(name, ..)| *name).collect();
        assert_eq!(table, implemented.collect::<Vec<_>>());
    }

    #[test]
    fn each_name_creates_the_plugin_of_that_name() {
        let storage = Arc::new(MemoryStorage::new());
        let registry = Registry::new(KINDS, storage, RegistryOptions::default()).expect("valid");
        let dependencies = PluginDependencies {
            tolerations: DefaultTolerationSeconds::default(),
            configuration: &AdmissionConfiguration::default(),
            images: None,
            caller: Arc::new(WebhookCaller::new(
                Arc::downgrade(&registry).into(),
                Caller::default(),
                Caller::default(),
            )),
            quotas: QuotaClient::new(&registry),
        };
        for (name, _, new) in PLUGINS {
            let plugin = format!("{:?}", new(&dependencies));
            assert_eq!(plugin.split([' ', '(']).next(), Some(*name));
        }
    }

    #[test]
    fn options_select_plugins_relative_to_their_defaults() {
        let names = ["NamespaceLifecycle", "Priority", "NodeRestriction", "AlwaysDeny"];
        let all = names.map(str::to_owned).to_vec();
        let runs = |options: AdmissionOptions| names.map(|name| options.runs(name));
        assert_eq!(runs(AdmissionOptions::default()), [true, true, false, false]);
        let enabled = AdmissionOptions { enabled: all.clone(), ..Default::default() };
        assert_eq!(runs(enabled), [true, true, true, false]);
        let disabled = AdmissionOptions { disabled: all, ..Default::default() };
        assert_eq!(runs(disabled), [true, false, false, false]);
    }
}
