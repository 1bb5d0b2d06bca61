//! Discovers the API server's resources, for controllers that work on all of them.
//!
//! Invariant: each stored resource is listed once, in the most stable version that serves it.

use std::collections::BTreeSet;
use std::sync::Arc;

use kube::api::PartialObjectMeta;
use kube::core::DynamicObject;
use kube::core::discovery::{ApiCapabilities, ApiResource, Scope};
use kube::{Client, Discovery};

use crate::api::Api;

/// An object of any kind, of which only the metadata is known.
pub type Metadata = PartialObjectMeta<DynamicObject>;

/// One resource of the API server.
#[derive(Debug)]
pub struct ResourceType {
    /// The resource's group, version, kind and plural name.
    pub api: ApiResource,
    /// Whether the resource's objects are namespaced.
    pub namespaced: bool,
    verbs: Vec<String>,
}

impl ResourceType {
    fn new(api: ApiResource, capabilities: ApiCapabilities) -> Self {
        let namespaced = matches!(capabilities.scope, Scope::Namespaced);
        Self { api, namespaced, verbs: capabilities.operations }
    }

    /// Returns whether the resource supports all of these verbs.
    pub fn supports(&self, verbs: &[&str]) -> bool {
        verbs.iter().all(|verb| self.verbs.iter().any(|v| v == verb))
    }

    /// Returns the resource's name as `plural.group`, such as `deployments.apps`. Core resources
    /// end with a dot, as Kubernetes prints them in conditions.
    pub fn dotted(&self) -> String {
        format!("{}.{}", self.api.plural, self.api.group)
    }

    /// Returns a metadata-only client for the resource's objects, in one namespace or in all.
    pub fn objects(&self, client: &Client, namespace: &str) -> Api<Metadata> {
        if self.namespaced && !namespace.is_empty() {
            Api::namespaced_with(client.clone(), namespace, &self.api)
        } else {
            Api::all_with(client.clone(), &self.api)
        }
    }

    /// Returns whether the resource is Events, which have no owners and expire by themselves.
    pub fn is_events(&self) -> bool {
        self.api.plural == "events" && matches!(self.api.group.as_str(), "" | "events.k8s.io")
    }
}

/// Discovers all resources with aggregated discovery, or group by group if the server does not
/// support that.
///
/// *Errors*: fails if the server is unreachable or the discovery of a group fails.
pub async fn discover(client: &Client) -> Result<Vec<Arc<ResourceType>>, kube::Error> {
    let found = match Discovery::new(client.clone()).run_aggregated().await {
        Ok(found) => found,
        Err(_) => Discovery::new(client.clone()).run().await?,
    };
    let mut seen = BTreeSet::new();
    let mut resources: Vec<_> = found
        .groups_alphabetical()
        .into_iter()
        .flat_map(|group| group.versions().flat_map(|version| group.versioned_resources(version)))
        .filter(|(api, _)| !api.plural.contains('/'))
        .filter(|(api, _)| seen.insert((api.group.clone(), api.plural.clone())))
        .map(|(api, capabilities)| Arc::new(ResourceType::new(api, capabilities)))
        .collect();
    // Keep only core Events, because the same resource is served under two groups.
    resources.retain(|r| !r.is_events() || r.api.group.is_empty());
    Ok(resources)
}

/// Returns the API versions whose resources are unknown because their extension server is not
/// responding.
///
/// *Errors*: fails if the server is unreachable.
pub async fn stale_versions(client: &Client) -> Result<BTreeSet<String>, kube::Error> {
    let mut stale = BTreeSet::new();
    for group in client.list_api_groups_aggregated().await?.items {
        let name = group.metadata.and_then(|it| it.name).unwrap_or_default();
        for version in group.versions {
            if version.freshness.as_deref() == Some("Stale") {
                stale.insert(format!("{name}/{}", version.version.unwrap_or_default()));
            }
        }
    }
    Ok(stale)
}

impl ResourceType {
    /// Describes a namespaced resource without discovery, for tests of controllers.
    pub fn for_tests(api_version: &str, kind: &str) -> Self {
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        let gvk = kube::core::GroupVersionKind::gvk(group, version, kind);
        let api = ApiResource::from_gvk(&gvk);
        Self { api, namespaced: true, verbs: Vec::new() }
    }
}
