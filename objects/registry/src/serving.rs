//! Creates a registry, and manages the resources that it serves and their caches.
//!
//! Invariant: a request is handled with the resources that were served when it arrived, even if
//! they change in the meantime.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use api_base::access::issuer::Issuer;
use api_base::metrics::{Family, MetricFamily};
use api_base::status::{FieldErrors, Status};
use api_base::validation::at::At;
use api_storage::cache::{Cache, ObjectShape, Restores, StoredReader};
use api_storage::storage::{MeasuredStorage, Revision, Storage};
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use schema::types::Schema;

use super::Registry;
use super::admission::Plugin;
use super::catalogue::{Catalogue, PathTaken};
use super::cidr::{InvalidCidr, IpFamily, ServiceRanges};
use super::custom::{CustomResource, VersionStorage};
use super::kind::Kinds;
use super::port_range::PortRange;
use super::request::Target;
use super::seams::Seams;
use super::served_resource::{BodyType, ResourceOrigin, ServedResource};
use super::stored::BuiltInReader;

/// The configuration of a registry.
#[derive(Debug, Clone, Default)]
pub struct RegistryOptions {
    /// The ranges for Service cluster IPs, such as `10.0.0.0/24,fd00::/108`. If empty, Services get
    /// no cluster IP.
    pub service_cidr: String,
    /// The range for the node ports of Services.
    pub node_ports: PortRange,
    /// The validation that the operator adds to the rules of the kinds.
    pub policy: Option<ClusterPolicy>,
    /// How long Events are kept, if not for the time in their rules. Zero keeps them for ever.
    pub event_ttl: Option<Duration>,
    /// The clock and the random source.
    pub seams: Seams,
    /// The issuer of service account tokens. `None` if no tokens are issued.
    pub issuer: Option<Arc<Issuer>>,
    /// The stores other than the main store, each with the key prefixes that it holds.
    pub other_stores: Vec<(Vec<String>, Arc<dyn Storage>)>,
}

/// A function that validates an object, given its API group and kind. Unlike the rules of a kind,
/// it also rejects an update that keeps an error of the stored object, unless only metadata
/// changes.
pub type ClusterPolicy = fn(&str, &str, &At, &mut FieldErrors);

/// A registry cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum RegistryError {
    /// Two resources of the schema have the same path.
    #[error(transparent)]
    Path(#[from] PathTaken),
    /// The service address range is invalid.
    #[error(transparent)]
    ServiceRange(#[from] InvalidCidr),
}

impl std::fmt::Debug for Registry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Registry").field("catalogue", &self.catalogue).finish_non_exhaustive()
    }
}

impl Registry {
    /// Creates a registry of the built-in resources.
    ///
    /// *Errors*: the service address range is invalid.
    pub fn new(
        kinds: Kinds,
        storage: Arc<dyn Storage>,
        options: RegistryOptions,
    ) -> Result<Arc<Self>, RegistryError> {
        Self::from_schema(Schema::builtin(), kinds, storage, options)
    }

    /// Creates a registry of the resources in `schema`.
    ///
    /// *Errors*: the service address range is invalid.
    pub fn from_schema(
        schema: &Arc<Schema>,
        kinds: Kinds,
        storage: Arc<dyn Storage>,
        options: RegistryOptions,
    ) -> Result<Arc<Self>, RegistryError> {
        let catalogue = Catalogue::built_in(schema, kinds)?;
        let service_ranges = match options.service_cidr.as_str() {
            "" => None,
            cidr => Some(ServiceRanges::parse(cidr)?),
        };
        let RegistryOptions { other_stores, seams, issuer, node_ports, policy, .. } = options;
        Ok(Arc::new(Self {
            kinds,
            storage,
            other_stores,
            seams,
            service_ranges,
            node_ports,
            event_ttl: options.event_ttl,
            policy,
            plugins: OnceLock::new(),
            issuer,
            catalogue: ArcSwap::from_pointee(catalogue),
            changing: Mutex::default(),
            restores: Restores::default(),
        }))
    }

    /// Starts the caches of all resources and waits until they are filled.
    pub async fn ready(&self) {
        let catalogue = self.catalogue();
        let caches: Vec<_> =
            catalogue.resources().iter().map(|resource| self.cache(resource)).collect();
        for cache in caches {
            // Each wait times out after a few seconds, but the store may need longer.
            while cache.ready().await.is_err() {}
            // A rolling restart with a wrong key must stop at the first server.
            while cache.decrypts_nothing() {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        }
    }

    /// Starts serving the resources of `schema` in addition to the current resources.
    ///
    /// *Errors*: one of the new paths is already in use, in which case no resource is added.
    pub fn add(&self, schema: &Arc<Schema>) -> Result<(), PathTaken> {
        let _changing = self.changing.lock();
        let catalogue = self.catalogue.load().with(schema, self.kinds, ResourceOrigin::Added)?;
        self.catalogue.store(Arc::new(catalogue));
        Ok(())
    }

    /// Stops serving the resources of a schema and closes their watches. Stored objects are kept.
    pub fn remove(&self, schema: &Arc<Schema>) {
        let _changing = self.changing.lock();
        let (catalogue, removed) = self.catalogue.load().without(schema);
        self.catalogue.store(Arc::new(catalogue));
        removed.iter().filter_map(|resource| resource.slot.get()).for_each(|cache| cache.stop());
    }

    /// Atomically replaces the custom resources of the `old` schemas with `new`, however many there
    /// are. Closes the watches of resources whose objects are decoded differently afterwards.
    /// Stored objects are kept.
    pub fn replace_custom(&self, old: &[Arc<Schema>], new: &[CustomResource]) {
        let _changing = self.changing.lock();
        let (catalogue, removed) = self.catalogue.load().replace_custom(old, new);
        self.catalogue.store(Arc::new(catalogue));
        removed.iter().filter_map(|resource| resource.slot.get()).for_each(|cache| cache.stop());
    }

    /// Returns the current catalogue of served resources.
    #[must_use]
    pub fn catalogue(&self) -> Arc<Catalogue> {
        self.catalogue.load_full()
    }

    /// Returns the table of kinds that have logic beyond their schema.
    #[must_use]
    pub fn kinds(&self) -> Kinds {
        self.kinds
    }

    /// Returns the resource with the given group, version and plural name, if it is currently
    /// served.
    #[must_use]
    pub fn resource(
        &self,
        group: &str,
        version: &str,
        plural: &str,
    ) -> Option<Arc<ServedResource>> {
        self.catalogue.load().resource(group, version, plural).cloned()
    }

    /// Returns the cache of a resource, starting the cache on first use.
    pub fn cache<'r>(&self, resource: &'r ServedResource) -> &'r Arc<Cache> {
        resource.slot.get_or_init(|| {
            let primary = self.service_ranges.map_or(IpFamily::V4, |it| it.primary.family());
            let shape = ObjectShape {
                prefix: resource.folder.clone(),
                namespaced: resource.namespaced(),
                reader: Some(match &resource.custom {
                    Some(rules) => Arc::clone(rules) as Arc<dyn StoredReader>,
                    None => Arc::new(BuiltInReader::new(resource, self.kinds, primary)),
                }),
                fields: None,
            };
            Cache::start_in_group(self.storage_of(resource), shape, self.restores.clone())
        })
    }

    /// Returns the state of the caches that have been started, for `/metrics`.
    pub fn cache_metrics(&self) -> [MetricFamily; 2] {
        let labels = ["group", "version", "resource"];
        let help = "0 while the watch cache of a resource is not filled, or cannot be reloaded.";
        let ready = Family::gauge("engram_apiserver_cache_ready", help, labels);
        let help = "Stored objects that this server cannot decrypt, convert or decode.";
        let unreadable = Family::gauge("engram_apiserver_unreadable_objects", help, labels);
        for resource in self.catalogue().resources() {
            let Some(cache) = resource.slot.get() else { continue };
            let labels = [resource.group(), resource.facts.version.as_str(), resource.plural()];
            ready.series(labels).set(cache.is_ready().into());
            let count = cache.unreadable(None).len();
            unreadable.series(labels).set(i64::try_from(count).unwrap_or(i64::MAX));
        }
        [ready.collect(), unreadable.collect()]
    }

    /// Returns the number of objects of each resource, or -1 while that is unknown, for `/metrics`.
    pub fn count_metrics(&self) -> [MetricFamily; 2] {
        let help = "Stored objects, or -1 while their number is unknown.";
        let by_group = Family::gauge("apiserver_resource_objects", help, ["group", "resource"]);
        let by_name = Family::gauge("apiserver_storage_objects", help, ["resource"]);
        let catalogue = self.catalogue();
        // All versions of a resource have one folder, and so have the Events of both groups.
        let mut counts = std::collections::HashMap::new();
        for resource in catalogue
            .resources()
            .iter()
            .filter(|it| it.facts.verbs.iter().any(|verb| verb == "watch"))
        {
            let cache = resource.slot.get().filter(|cache| cache.is_ready());
            let count = cache.and_then(|cache| i64::try_from(cache.count()).ok()).unwrap_or(-1);
            let (name, known) = counts
                .entry(&resource.folder)
                .or_insert(([resource.group(), resource.plural()], count));
            *name = [resource.group(), resource.plural()].min(*name);
            *known = count.max(*known);
        }
        for ([group, plural], count) in counts.into_values() {
            by_group.series([group, plural]).set(count);
            by_name.series([format!("{plural}.{group}").trim_end_matches('.')]).set(count);
        }
        [by_group.collect(), by_name.collect()]
    }

    /// Returns the time after which an object of this resource expires.
    pub(crate) fn ttl_of(&self, resource: &ServedResource) -> Option<Duration> {
        resource
            .rule
            .ttl
            .map(|default| self.event_ttl.unwrap_or(default))
            .filter(|ttl| !ttl.is_zero())
    }

    /// Notifies the caches of a store that its history has been compacted up to `revision`.
    pub fn record_compaction(&self, store: &Arc<dyn Storage>, revision: Revision) {
        for resource in self.catalogue.load().resources() {
            if let Some(cache) = resource.slot.get()
                && Arc::ptr_eq(self.store_for(&resource.folder), store)
            {
                cache.record_compaction(revision);
            }
        }
    }

    /// Returns the main store. [`Registry::store_for`] returns the store of a key.
    pub fn storage(&self) -> &dyn Storage {
        self.storage.as_ref()
    }

    /// Returns the store that holds a key.
    pub fn store_for(&self, key: &str) -> &Arc<dyn Storage> {
        let has_key = |folder: &String| key.starts_with(folder);
        let other = self.other_stores.iter().find(|(folders, _)| folders.iter().any(has_key));
        other.map_or(&self.storage, |(_, store)| store)
    }

    /// Returns all stores. Each store has its own sequence of revisions.
    pub fn stores(&self) -> impl Iterator<Item = &Arc<dyn Storage>> {
        [&self.storage].into_iter().chain(self.other_stores.iter().map(|(_, store)| store))
    }

    /// Returns the storage that presents a resource's objects in that resource's stored version.
    pub(crate) fn storage_of(&self, resource: &ServedResource) -> Arc<dyn Storage> {
        let inner = MeasuredStorage::wrap(
            Arc::clone(self.store_for(&resource.folder)),
            &resource.stored.0,
            resource.plural(),
        );
        match resource.custom.as_ref().filter(|rules| rules.versions.has_several_versions()) {
            Some(rules) => Arc::new(VersionStorage { inner, rules: Arc::clone(rules) }),
            None => inner,
        }
    }

    /// Returns the clock and the random source.
    pub fn seams(&self) -> &Seams {
        &self.seams
    }

    /// Returns the ranges of Service cluster IPs, if any are configured.
    pub fn service_ranges(&self) -> Option<ServiceRanges> {
        self.service_ranges
    }

    /// Returns the range of the node ports of Services.
    pub fn node_ports(&self) -> PortRange {
        self.node_ports
    }

    /// Sets the admission plugins, in the order in which they run. Some plugins need a handle on
    /// the registry, so they are created after it. Call this once, before the first request.
    pub fn set_plugins(&self, plugins: Vec<Box<dyn Plugin>>) {
        assert!(self.plugins.set(plugins).is_ok(), "the admission plugins are already set");
    }

    pub(super) fn plugins(&self) -> &[Box<dyn Plugin>] {
        self.plugins.get().map_or(&[], Vec::as_slice)
    }

    /// Returns the issuer of service account tokens, if there is one.
    pub fn issuer(&self) -> Option<&Issuer> {
        self.issuer.as_deref()
    }

    /// Returns the `namespaces` resource.
    pub fn namespaces(&self) -> Option<Arc<ServedResource>> {
        let catalogue = self.catalogue.load();
        catalogue.resources().iter().find(|resource| resource.rule.is_namespace).cloned()
    }

    /// Returns the expected type of a request's body.
    pub fn body_type<'a>(&self, target: &'a Target) -> Result<BodyType<'a>, Status> {
        let body_type = target.resource.body_type(target.subresource.as_deref());
        body_type.ok_or_else(Status::no_such_path)
    }
}
