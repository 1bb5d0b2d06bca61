//! A snapshot of all served resources, indexed by group, version and name.
//!
//! Invariants: a catalogue is immutable, and a request keeps the catalogue that it started with.
//! Built-in resources with the same storage prefix share one cache. Built-in resources come first,
//! followed by the others ordered by group, version and name. Must not know: storage, or how
//! discovery presents resources.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use schema::types::Schema;
use values::versions;

use super::custom::CustomResource;
use super::kind::Kinds;
use super::served_resource::{CacheSlot, ResourceOrigin, ServedResource};

/// An immutable snapshot of the resources that the server serves.
#[derive(Debug, Default)]
pub struct Catalogue {
    resources: Vec<Arc<ServedResource>>,
    /// The served resources plus the unserved versions of custom resources, sorted by [`name_of`].
    by_name: Vec<Arc<ServedResource>>,
}

/// The error for a resource path that is already in use.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0} is served already")]
pub struct PathTaken(pub String);

impl Catalogue {
    /// Returns a copy of the catalogue in which the given resources replace the served resources.
    fn with_served(&self, resources: Vec<Arc<ServedResource>>) -> Self {
        let mut by_name = resources.clone();
        by_name.extend(self.by_name.iter().filter(|resource| !is_served(resource)).cloned());
        by_name.sort_by(|one, other| name_of(one).cmp(&name_of(other)));
        Self { resources, by_name }
    }

    /// Builds a catalogue with only the resources of `schema`.
    ///
    /// *Errors*: two resources have the same path.
    pub fn built_in(schema: &Arc<Schema>, kinds: Kinds) -> Result<Self, PathTaken> {
        Self::default().with(schema, kinds, ResourceOrigin::BuiltIn)
    }

    /// Returns a copy of the catalogue with the resources of `schema` added after the other
    /// built-in resources.
    ///
    /// *Errors*: one of the new paths is already in use.
    pub(super) fn with(
        &self,
        schema: &Arc<Schema>,
        kinds: Kinds,
        origin: ResourceOrigin,
    ) -> Result<Self, PathTaken> {
        let mut resources = self.resources.clone();
        let mut slots: HashMap<String, Arc<CacheSlot>> = HashMap::new();
        for facts in schema.resources() {
            if self.resource(&facts.group, &facts.version, &facts.plural).is_some() {
                return Err(PathTaken(format!("{}/{}", facts.api_version(), facts.plural)));
            }
            let Some(mut resource) = ServedResource::new(schema, kinds, facts, origin) else {
                continue;
            };
            resource.slot = Arc::clone(slots.entry(resource.folder.clone()).or_default());
            resources.insert(
                resources.partition_point(|resource| resource.custom.is_none()),
                Arc::new(resource),
            );
        }
        Ok(self.with_served(resources))
    }

    /// Returns a copy of the catalogue without the resources of `schema`, together with the removed
    /// resources.
    pub(super) fn without(&self, schema: &Arc<Schema>) -> (Self, Vec<Arc<ServedResource>>) {
        let is_in_schema = |resource: &Arc<ServedResource>| Arc::ptr_eq(&resource.schema, schema);
        let (removed, left) = self.resources.iter().cloned().partition(is_in_schema);
        (self.with_served(left), removed)
    }

    /// Returns a copy of the catalogue in which `new` replaces the custom resources of the `old`
    /// schemas, together with the resources whose caches are outdated. A path that is in use keeps
    /// its current resource.
    ///
    /// For unaffected resources, only pointers are copied and nothing is sorted again.
    pub(super) fn replace_custom(
        &self,
        old: &[Arc<Schema>],
        new: &[CustomResource],
    ) -> (Self, Vec<Arc<ServedResource>>) {
        let old: HashSet<*const Schema> = old.iter().map(Arc::as_ptr).collect();
        let is_old = |resource: &Arc<ServedResource>| old.contains(&Arc::as_ptr(&resource.schema));
        let (mut removed, by_name): (Vec<_>, _) = self.by_name.iter().cloned().partition(is_old);
        let resources =
            self.resources.iter().filter(|resource| !is_old(resource)).cloned().collect();
        let mut next = Self { resources, by_name };
        let mut kept: HashSet<*const CacheSlot> = HashSet::new();
        for custom in new {
            for (facts, rules) in custom.schema.resources().iter().zip(&custom.rules) {
                let Some(mut resource) = ServedResource::custom(&custom.schema, facts, rules)
                else {
                    continue;
                };
                let mut versions = self.versions(&facts.group, &facts.plural).iter();
                match versions.find(|before| before.facts.version == facts.version) {
                    Some(before) if !is_old(before) => continue,
                    Some(before) if digest_of(before) == digest_of(&resource) => {
                        resource.slot = Arc::clone(&before.slot);
                        kept.insert(Arc::as_ptr(&resource.slot));
                    }
                    _ => {}
                }
                next.insert(Arc::new(resource));
            }
        }
        removed.retain(|resource| !kept.contains(&Arc::as_ptr(&resource.slot)));
        (next, removed)
    }

    fn insert(&mut self, resource: Arc<ServedResource>) {
        let rank = |resource: &ServedResource| {
            let version = Reverse(versions::priority(&resource.facts.version));
            resource
                .custom
                .as_ref()
                .map(|_| (resource.facts.group.clone(), version, resource.facts.plural.clone()))
        };
        if is_served(&resource) {
            let own = rank(&resource);
            let at = self.resources.partition_point(|other| rank(other) <= own);
            self.resources.insert(at, Arc::clone(&resource));
        }
        let at = self.by_name.partition_point(|other| name_of(other) <= name_of(&resource));
        self.by_name.insert(at, resource);
    }

    /// Returns all served resources, in discovery order.
    #[must_use]
    pub fn resources(&self) -> &[Arc<ServedResource>] {
        &self.resources
    }

    /// Returns whether any resource of the group is served.
    #[must_use]
    pub fn has_group(&self, group: &str) -> bool {
        self.group_resources(group).iter().any(|resource| is_served(resource))
    }

    /// Returns whether the group has built-in resources.
    #[must_use]
    pub fn is_built_in(&self, group: &str) -> bool {
        self.resources
            .iter()
            .take_while(|resource| resource.custom.is_none())
            .any(|resource| resource.group() == group)
    }

    /// Returns the served resource with the given group, version and plural name.
    #[must_use]
    pub fn resource(
        &self,
        group: &str,
        version: &str,
        plural: &str,
    ) -> Option<&Arc<ServedResource>> {
        let mut versions = self.versions(group, plural).iter();
        versions.find(|resource| resource.facts.version == version && is_served(resource))
    }

    /// Returns all versions of a resource, including versions that are not served.
    pub fn versions(&self, group: &str, plural: &str) -> &[Arc<ServedResource>] {
        let start = self.by_name.partition_point(|resource| name_of(resource) < (group, plural));
        let rest = &self.by_name[start..];
        &rest[..rest.iter().take_while(|resource| name_of(resource) == (group, plural)).count()]
    }

    fn group_resources(&self, group: &str) -> &[Arc<ServedResource>] {
        let rest =
            &self.by_name[self.by_name.partition_point(|resource| resource.group() < group)..];
        &rest[..rest.partition_point(|resource| resource.group() == group)]
    }
}

fn name_of(resource: &ServedResource) -> (&str, &str) {
    (resource.group(), resource.plural())
}

fn is_served(resource: &ServedResource) -> bool {
    resource.custom.as_ref().is_none_or(|rules| rules.is_served)
}

/// Returns the digest of a custom resource. Two definitions of a path with the same digest decode
/// stored objects identically, so the cache can be kept.
fn digest_of(resource: &ServedResource) -> Option<[u8; 32]> {
    resource.custom.as_ref().map(|rules| rules.versions.digest)
}
