//! The webhook configurations, policies or bindings of one kind, parsed, compiled and sorted by
//! name.
//!
//! Invariants: each revision of an object is parsed only once. As long as no configuration changes,
//! a request allocates nothing in this module.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use api_base::status::Status;
use api_storage::cache::ContentsVersion;
use api_storage::storage::Revision;
use parking_lot::Mutex;
use registry::admission::ClusterView;
use registry::{ServedResource, errors};
use resources::admissionregistration::GROUP;
use schema::Value;

/// A cache of the compiled admission configurations of one kind.
#[derive(Debug)]
pub(crate) struct Configurations<T> {
    plural: &'static str,
    read: fn(&Value) -> T,
    resource: OnceLock<Option<Arc<ServedResource>>>,
    latest: Mutex<Arc<ConfigurationSet<T>>>,
}

/// A snapshot of the compiled configurations.
#[derive(Debug)]
pub(crate) struct ConfigurationSet<T> {
    version: Option<ContentsVersion>,
    by_name: BTreeMap<String, (Revision, Arc<T>)>,
}

impl<T> ConfigurationSet<T> {
    pub(crate) fn get(&self, name: &str) -> Option<&Arc<T>> {
        self.by_name.get(name).map(|(_, read)| read)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<T>> {
        self.by_name.values().map(|(_, read)| read)
    }
}

impl<T> Configurations<T> {
    pub(crate) fn new(plural: &'static str, read: fn(&Value) -> T) -> Self {
        let empty = ConfigurationSet { version: None, by_name: BTreeMap::new() };
        Self { plural, read, resource: OnceLock::new(), latest: Mutex::new(Arc::new(empty)) }
    }

    fn resource(&self, cluster: ClusterView<'_>) -> Option<&ServedResource> {
        self.resource.get_or_init(|| cluster.resource((GROUP, "v1", self.plural))).as_deref()
    }

    /// Returns whether any configuration exists, or true if that is not known yet.
    pub(crate) fn may_exist(&self, cluster: ClusterView<'_>) -> bool {
        self.resource(cluster).is_some_and(|resource| !cluster.cache(resource).is_known_empty())
    }

    /// Returns the configurations that are currently in the watch cache. *Errors*: the cache has
    /// not synced yet.
    pub(crate) async fn all(
        &self,
        cluster: ClusterView<'_>,
    ) -> Result<Arc<ConfigurationSet<T>>, Status> {
        let known = Arc::clone(&self.latest.lock());
        let Some(resource) = self.resource(cluster) else { return Ok(known) };
        let cache = cluster.cache(resource);
        if known.version.is_some() && known.version == cache.contents_version() {
            return Ok(known);
        }
        let contents = cache.contents().await;
        let (version, objects) =
            contents.map_err(|error| errors::from_cache_error(resource, "list", error))?;
        let mut latest = self.latest.lock();
        if latest.version < Some(version) {
            let mut by_name = BTreeMap::new();
            let is_same_load = latest.version.is_some_and(|it| it.is_same_generation(version));
            for object in objects {
                let read = match latest.by_name.get(object.name()).filter(|_| is_same_load) {
                    Some((revision, read)) if *revision == object.revision() => Arc::clone(read),
                    _ => {
                        let value = serde_json::from_slice(&object.json());
                        Arc::new((self.read)(&value.map_err(Status::internal)?))
                    }
                };
                by_name.insert(object.name().to_owned(), (object.revision(), read));
            }
            *latest = Arc::new(ConfigurationSet { version: Some(version), by_name });
        }
        Ok(Arc::clone(&latest))
    }
}
