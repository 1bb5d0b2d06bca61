//! Computes the total number of replicas that the owners of a set of pods want.
//!
//! Built-in owners are read from informers. For any other kind, the `scale` subresource is fetched.
//!
//! Invariant: each owner counts once, however many pods it has. A Deployment counts in place of its
//! ReplicaSets.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use controller_runtime::api::Api;
use controller_runtime::api::paths::version_path;
use controller_runtime::context::Context;
use controller_runtime::controller::all_synced;
use controller_runtime::error::{Error, ignore_not_found, is_not_found};
use controller_runtime::informer::{Informer, InformerKind};
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::ownership::controller_of;
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::autoscaling::v1::Scale;
use k8s_openapi::api::core::v1::{Pod, ReplicationController};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{APIResourceList, OwnerReference};
use kube::Client;
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use parking_lot::Mutex;
use tokio::time::Instant;

/// How long the discovery result for a kind is cached. It expires because definitions can change.
const DISCOVERY_CACHE_TTL: Duration = Duration::from_secs(30);

/// Looks up the owners of pods and their replica counts.
pub(super) struct PodOwners {
    client: Client,
    pub(super) deployments: Informer<Deployment>,
    pub(super) replica_sets: Informer<ReplicaSet>,
    pub(super) stateful_sets: Informer<StatefulSet>,
    pub(super) replication_controllers: Informer<ReplicationController>,
    /// Cached discovery results, keyed by `apiVersion` and `kind`.
    kinds: Mutex<HashMap<(String, String), (Instant, ApiResource)>>,
}

/// The total desired replica count of the owners of a set of pods.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct WantedReplicas {
    pub(super) count: i32,
    /// Whether some pods have no controller and are therefore not reflected in the count.
    pub(super) has_unmanaged_pods: bool,
}

/// The UID and desired replica count of one owner.
#[derive(Debug, Clone, PartialEq, Eq)]
struct OwnerScale {
    uid: String,
    replicas: i32,
}

impl PodOwners {
    /// Creates the lookup without waiting for its informers to sync.
    pub(super) fn new(context: &Context) -> Self {
        Self {
            client: context.client.clone(),
            deployments: context.informer(),
            replica_sets: context.informer(),
            stateful_sets: context.informer(),
            replication_controllers: context.informer(),
            kinds: Mutex::default(),
        }
    }

    /// Waits for the informers to sync. Returns `false` if shutdown comes first.
    pub(super) async fn synced(&self, context: &Context) -> bool {
        all_synced!(
            context,
            self.deployments,
            self.replica_sets,
            self.stateful_sets,
            self.replication_controllers
        )
    }

    /// Adds up the desired replicas of all owners of these pods, which must be in one namespace.
    ///
    /// *Errors*: returns [`Error::Object`] if an owner is gone or its kind has no scale
    /// subresource.
    pub(super) async fn wanted_replicas(&self, pods: &[Arc<Pod>]) -> Result<WantedReplicas, Error> {
        let mut looked_up = HashSet::new();
        let mut scales = HashMap::new();
        let mut wanted = WantedReplicas::default();
        for pod in pods {
            let Some(owner) = controller_of(&pod.metadata) else {
                wanted.has_unmanaged_pods = true;
                continue;
            };
            if !looked_up.insert(&owner.uid) {
                continue;
            }
            let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
            let scale = match self.cached_scale(namespace, owner) {
                Some(scale) => Some(scale),
                None => self.fetch_scale(namespace, owner).await?,
            };
            let scale = scale.ok_or_else(|| {
                let name = pod.metadata.name.as_deref().unwrap_or_default();
                Error::Object(format!("found no controllers for pod {name:?}"))
            })?;
            scales.insert(scale.uid, scale.replicas);
        }
        wanted.count = scales.values().fold(0, |sum: i32, replicas| sum.saturating_add(*replicas));
        Ok(wanted)
    }

    fn cached_scale(&self, namespace: &str, owner: &OwnerReference) -> Option<OwnerScale> {
        match (group_of(owner), owner.kind.as_str()) {
            ("", "ReplicationController") => {
                let found = look_up(&self.replication_controllers, namespace, owner)?;
                Some(scale_of(owner, found.spec.as_ref().and_then(|spec| spec.replicas)))
            }
            ("apps", "StatefulSet") => {
                let found = look_up(&self.stateful_sets, namespace, owner)?;
                Some(scale_of(owner, found.spec.replicas))
            }
            ("apps" | "extensions", "ReplicaSet") => {
                let set = look_up(&self.replica_sets, namespace, owner)?;
                match controller_of(&set.metadata).filter(|above| above.kind == "Deployment") {
                    Some(above) => {
                        let found = look_up(&self.deployments, namespace, above)?;
                        Some(scale_of(above, found.spec.replicas))
                    }
                    None => Some(scale_of(owner, set.spec.replicas)),
                }
            }
            _ => None,
        }
    }

    /// Fetches the owner's scale subresource. Returns `None` if the owner is gone or another object
    /// has taken its name.
    async fn fetch_scale(
        &self,
        namespace: &str,
        owner: &OwnerReference,
    ) -> Result<Option<OwnerScale>, Error> {
        let resource = self.scalable_resource(owner).await?;
        let api = Api::<DynamicObject>::namespaced_with(self.client.clone(), namespace, &resource);
        let scale = api.call(|to| to.get_subresource("scale", &owner.name));
        let scale = ignore_not_found(scale.returning::<Scale>().await)?;
        let scale = scale.filter(|scale| scale.metadata.uid.as_ref() == Some(&owner.uid));
        // Compat: a Scale omits `replicas` when it is zero.
        Ok(scale.map(|scale| OwnerScale {
            uid: owner.uid.clone(),
            replicas: scale.spec.and_then(|spec| spec.replicas).unwrap_or_default(),
        }))
    }

    /// Finds the resource for an owner's kind. Fails if it has no scale subresource.
    async fn scalable_resource(&self, owner: &OwnerReference) -> Result<ApiResource, Error> {
        let key = (owner.api_version.clone(), owner.kind.clone());
        let cached = self.kinds.lock().get(&key).cloned();
        if let Some((since, known)) = cached
            && since.elapsed() < DISCOVERY_CACHE_TTL
        {
            return Ok(known);
        }
        let (group, version) = match owner.api_version.split_once('/') {
            Some(parts) => parts,
            None => ("", owner.api_version.as_str()),
        };
        let path = version_path(&owner.api_version).map_err(|it| Error::Object(it.to_string()))?;
        let request = http::Request::get(path).body(Vec::new()).map_err(kube::Error::HttpError)?;
        let listed = self.client.request::<APIResourceList>(request).await;
        let resources = match listed {
            Ok(listed) => listed.resources,
            Err(error) if is_not_found(&error) => Vec::new(),
            Err(error) => return Err(error.into()),
        };
        let is_it = |name: &str, kind: &str| kind == owner.kind && !name.contains('/');
        let Some(found) = resources.iter().find(|r| is_it(&r.name, &r.kind)) else {
            let OwnerReference { api_version, kind, .. } = owner;
            let message = format!("no matches for kind {kind:?} in version {api_version:?}");
            return Err(Error::Object(message));
        };
        let plural = &found.name;
        if !resources.iter().any(|r| r.kind == "Scale" && r.name == format!("{plural}/scale")) {
            let dot = if group.is_empty() { "" } else { "." };
            let message = format!("{plural}{dot}{group} does not implement the scale subresource");
            return Err(Error::Object(message));
        }
        let kind = GroupVersionKind::gvk(group, version, &owner.kind);
        let resource = ApiResource::from_gvk_with_plural(&kind, plural);
        self.kinds.lock().insert(key, (Instant::now(), resource.clone()));
        Ok(resource)
    }
}

fn group_of(owner: &OwnerReference) -> &str {
    owner.api_version.split_once('/').map_or("", |(group, _)| group)
}

fn scale_of(owner: &OwnerReference, replicas: Option<i32>) -> OwnerScale {
    OwnerScale { uid: owner.uid.clone(), replicas: replicas.unwrap_or(1) }
}

/// Returns the referenced owner from the cache, unless the cached object has the same name but a
/// different UID.
fn look_up<K: InformerKind>(
    informer: &Informer<K>,
    namespace: &str,
    owner: &OwnerReference,
) -> Option<Arc<K>> {
    let found = informer.get(&ObjectKey::new(namespace, owner.name.as_str()))?;
    (found.meta().uid.as_ref() == Some(&owner.uid)).then_some(found)
}
