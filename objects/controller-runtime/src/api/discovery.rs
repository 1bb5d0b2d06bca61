//! Discovers the API server's resources, for controllers that work on all of them.
//!
//! Invariant: each stored resource is listed once, in the most stable version that serves it.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use kube::Client;
use kube::api::{ListParams, PartialObjectMeta};
use kube::core::discovery::ApiResource;
use kube::core::discovery::v2::APIResourceDiscovery;
use kube::core::{DynamicObject, GroupVersionKind, Version};
use kube::error::DiscoveryError;
use serde::Deserialize;
use serde_json::Value;

use crate::api::{Api, ListPage};
use crate::error::{ignore_not_found, message_of};

/// The label of the APIServices that the API server manages. It is `onstart` for built-in groups.
const AUTOMANAGED: &str = "kube-aggregator.kubernetes.io/automanaged";

/// An object of any kind, of which only the metadata is known.
pub type Metadata = PartialObjectMeta<DynamicObject>;

/// One resource of the API server.
#[derive(Debug)]
pub struct ResourceType {
    /// The resource's group, version, kind and plural name.
    pub api: ApiResource,
    /// Whether the resource's objects are namespaced.
    pub namespaced: bool,
    /// Whether [`discover_all`] found a CustomResourceDefinition for the resource.
    pub is_custom: bool,
    verbs: Vec<String>,
}

impl ResourceType {
    fn new(group: &str, version: &str, found: APIResourceDiscovery) -> Self {
        let kind = found.response_kind.and_then(|it| it.kind).unwrap_or_default();
        let kind = GroupVersionKind::gvk(group, version, &kind);
        let api = ApiResource::from_gvk_with_plural(&kind, &found.resource.unwrap_or_default());
        let namespaced = found.scope.as_deref() == Some("Namespaced");
        Self { api, namespaced, is_custom: false, verbs: found.verbs }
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

/// The resources that a server lists, and the API versions in which it may have more.
#[derive(Debug, Default)]
pub struct DiscoveredResources {
    /// The listed resources, ordered by group.
    pub resources: Vec<Arc<ResourceType>>,
    /// The API versions whose extension server is not responding.
    pub stale: BTreeSet<String>,
    /// The names of the stored definitions and APIServices that the server does not list, and the
    /// errors that prevented this check. A starting server of an earlier release lists none.
    pub unloaded: Vec<String>,
    /// The listed API versions, as `version.group`.
    versions: BTreeSet<String>,
}

/// Discovers the resources that the server lists. A resource that is not listed may still exist.
///
/// *Errors*: fails if the server is unreachable or lacks aggregated discovery.
pub async fn discover(client: &Client) -> kube::Result<Vec<Arc<ResourceType>>> {
    Ok(read_discovery(client, &BTreeSet::new()).await?.resources)
}

/// Like [`discover`], but also finds out whether the list is complete. The caller must be allowed
/// to read CustomResourceDefinitions and APIServices.
pub async fn discover_all(client: &Client) -> kube::Result<DiscoveredResources> {
    // Order: discovery comes last, so that it must include everything that was stored before.
    let (definitions, services, failure) = match list_registrations(client).await {
        Ok((definitions, services)) => (definitions, services, None),
        Err(error) => (BTreeSet::new(), Vec::new(), Some(message_of(&error))),
    };
    let mut found = read_discovery(client, &definitions).await?;
    found.unloaded.extend(failure);
    // These versions hide the custom resources of the same group and version.
    let mut reserved = BTreeSet::new();
    for service in &services {
        let name = service["metadata"]["name"].as_str().unwrap_or_default();
        let is_extension = !service["spec"]["service"].is_null();
        if is_extension || service["metadata"]["labels"][AUTOMANAGED] == "onstart" {
            reserved.insert(name);
        }
        if is_extension && !found.versions.contains(name) {
            found.unloaded.push(name.to_owned());
        }
    }
    let listed = found.resources.iter().map(|resource| resource.dotted()).collect();
    let api = definitions_api(client);
    for name in definitions.difference(&listed) {
        match ignore_not_found(api.call(|to| to.get(name)).returning::<Definition>().await) {
            Ok(Some(stored)) if stored.is_served(&reserved) => found.unloaded.push(name.clone()),
            Ok(_) => {}
            Err(error) => found.unloaded.push(message_of(&error)),
        }
    }
    Ok(found)
}

/// Returns a client for CustomResourceDefinitions that does not parse their schemas.
pub fn definitions_api(client: &Client) -> Api<DynamicObject> {
    Api::all_with(client.clone(), &ApiResource::erase::<CustomResourceDefinition>(&()))
}

/// Returns the names of all CustomResourceDefinitions, and all APIServices.
async fn list_registrations(client: &Client) -> kube::Result<(BTreeSet<String>, Vec<Value>)> {
    let all = ListParams::default();
    let definitions = ignore_not_found(definitions_api(client).list_metadata(&all).await)?;
    let services = Api::<APIService>::all(client.clone()).call(|to| to.list(&all));
    let services = ignore_not_found(services.returning::<ListPage<Value>>().await)?;
    let names = definitions.into_iter().flatten().filter_map(|it| it.name).collect();
    Ok((names, services.and_then(|page| page.items).unwrap_or_default()))
}

async fn read_discovery(
    client: &Client,
    definitions: &BTreeSet<String>,
) -> kube::Result<DiscoveredResources> {
    let core = client.list_core_api_versions_aggregated().await?.items;
    let mut groups = client.list_api_groups_aggregated().await?.items;
    if core.is_empty() || groups.is_empty() {
        return Err(kube::Error::Discovery(DiscoveryError::EmptyApiGroup(String::new())));
    }
    groups.sort_by_cached_key(|group| group.metadata.as_ref()?.name.clone());
    let mut found = DiscoveredResources::default();
    // Keep only core Events, because the same resource is served under two groups.
    let mut seen = BTreeSet::from(["events.events.k8s.io".to_owned()]);
    for mut group in core.into_iter().chain(groups) {
        let name = group.metadata.and_then(|it| it.name).unwrap_or_default();
        group.versions.sort_by_cached_key(|it| {
            Reverse(Version::parse(it.version.as_deref().unwrap_or_default()).priority())
        });
        for listed in group.versions {
            let version = listed.version.unwrap_or_default();
            found.versions.insert(format!("{version}.{name}"));
            if listed.freshness.as_deref() == Some("Stale") {
                found.stale.insert(format!("{name}/{version}"));
            }
            for resource in listed.resources {
                let mut resource = ResourceType::new(&name, &version, resource);
                resource.is_custom = definitions.contains(&resource.dotted());
                if !resource.api.plural.contains('/') && seen.insert(resource.dotted()) {
                    found.resources.push(Arc::new(resource));
                }
            }
        }
    }
    Ok(found)
}

/// The parts of a CustomResourceDefinition that decide whether discovery lists it.
#[derive(Deserialize)]
struct Definition {
    spec: DefinitionSpec,
    #[serde(default)]
    status: Value,
}

#[derive(Deserialize)]
struct DefinitionSpec {
    group: String,
    versions: Vec<DefinitionVersion>,
}

#[derive(Deserialize)]
struct DefinitionVersion {
    name: String,
    served: bool,
}

impl Definition {
    fn is_served(&self, reserved: &BTreeSet<&str>) -> bool {
        let mut conditions = self.status["conditions"].as_array().into_iter().flatten();
        let mut served = self.spec.versions.iter().filter(|version| version.served);
        conditions.any(|it| it["type"] == "Established" && it["status"] == "True")
            && served.any(|it| !reserved.contains(&*format!("{}.{}", it.name, self.spec.group)))
    }
}

impl ResourceType {
    /// Describes a namespaced resource without discovery, for tests of controllers.
    pub fn for_tests(api_version: &str, kind: &str) -> Self {
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        let gvk = kube::core::GroupVersionKind::gvk(group, version, kind);
        let api = ApiResource::from_gvk(&gvk);
        Self { api, namespaced: true, is_custom: false, verbs: Vec::new() }
    }
}
