//! The read access that admission plugins have to the cluster.
//!
//! Invariant: nothing that this module exposes can write to the store.

use std::collections::HashMap;
use std::sync::Arc;

use api_base::status::Status;
use api_storage::cache::{Cache, ListQuery, Object};
use schema::Value;

use crate::catalogue::Catalogue;
use crate::seams::Seams;
use crate::served_resource::ServedResource;
use crate::{Registry, errors};

/// The API group, the version and the plural name of a resource.
pub type ResourceId<'a> = (&'a str, &'a str, &'a str);

/// A read-only view of the cluster. A resource that is not served has no objects, and the namespace
/// is ignored for a cluster-scoped resource. `conversion` adds the conversion between API versions.
#[derive(Debug, Clone, Copy)]
pub struct ClusterView<'a> {
    pub(super) registry: &'a Registry,
    pub(super) assumed: Option<&'a HashMap<String, Value>>,
}

impl<'a> ClusterView<'a> {
    /// Returns the resources that are currently served.
    pub fn catalogue(self) -> Arc<Catalogue> {
        self.registry.catalogue()
    }

    /// Returns a resource if it is currently served.
    pub fn resource(self, id: ResourceId<'_>) -> Option<Arc<ServedResource>> {
        self.registry.resource(id.0, id.1, id.2)
    }

    /// Returns the clock and the random source.
    pub fn seams(self) -> &'a Seams {
        self.registry.seams()
    }

    /// Returns the watch cache of a resource, for a plugin that follows its changes.
    pub fn cache(self, resource: &ServedResource) -> &Cache {
        self.registry.cache(resource)
    }

    /// Returns an object from the cache, which may be stale.
    pub fn peek(self, id: ResourceId<'_>, namespace: &str, name: &str) -> Option<Arc<Object>> {
        let resource = self.resource(id)?;
        self.cache(&resource).peek(resource.namespaced().then_some(namespace), name)
    }

    /// Like [`Self::peek`], for a plugin that acts on an object's absence.
    ///
    /// *Errors*: the cache is not filled, or the object is unreadable.
    pub fn try_peek(
        self,
        id: ResourceId<'_>,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Arc<Object>>, Status> {
        let Some(resource) = self.resource(id) else { return Ok(None) };
        let found =
            self.cache(&resource).try_peek(resource.namespaced().then_some(namespace), name);
        found.map_err(|error| errors::from_cache_error(&resource, "get", error))
    }

    /// Returns an object from the cache, or from the store if the cache does not have it.
    pub async fn get(
        self,
        id: ResourceId<'_>,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Value>, Status> {
        let find_assumed = || self.assumed?.get(&self.resource(id)?.key(namespace, name));
        if let Some(assumed) = find_assumed() {
            return Ok(Some(assumed.clone()));
        }
        self.registry.get_referenced(id, namespace, name).await
    }

    /// Lists objects. The query's resource version decides whether the result may be stale.
    pub async fn list(
        self,
        id: ResourceId<'_>,
        query: ListQuery,
    ) -> Result<Vec<Arc<Object>>, Status> {
        let Some(resource) = self.resource(id) else { return Ok(Vec::new()) };
        let listed = self.cache(&resource).list(query).await;
        Ok(listed.map_err(|error| errors::from_cache_error(&resource, "list", error))?.items)
    }

    /// Lists and decodes the cached objects of one namespace or of all namespaces.
    pub async fn list_cached(
        self,
        id: ResourceId<'_>,
        namespace: Option<&str>,
    ) -> Result<Vec<Value>, Status> {
        self.registry.list_cached(id, namespace).await
    }

    /// Lists the cached objects of a namespace. This is cheap enough for every write.
    ///
    /// *Errors*: an object is unreadable, so a plugin would skip its rules.
    pub async fn list_namespace(
        self,
        id: ResourceId<'_>,
        namespace: &str,
    ) -> Result<Vec<Arc<Object>>, Status> {
        let Some(resource) = self.resource(id) else { return Ok(Vec::new()) };
        let listed = self.cache(&resource).all_in_namespace(namespace).await;
        listed.map_err(|error| errors::from_cache_error(&resource, "list", error))
    }
}
