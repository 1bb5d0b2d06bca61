//! What is served at one moment: every row, found by its path.
//!
//! Invariants: a catalogue never changes; a request keeps the one it began with. Built-in rows over
//! one folder of the storage share one cache. Built-in resources come first, then others by group,
//! version and name. Must not know: storage, nor how discovery presents them.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use schema::types::Schema;
use values::versions;

use super::custom::CustomResource;
use super::kind::Kinds;
use super::served_resource::{CacheSlot, ResourceOrigin, ServedResource};

/// See the module's page.
#[derive(Debug, Default)]
pub struct Catalogue {
    rows: Vec<Arc<ServedResource>>,
    /// The same and the versions of custom resources that are not served, sorted by [`name_of`].
    by_name: Vec<Arc<ServedResource>>,
}

/// A path that something else has already.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0} is served already")]
pub struct PathTaken(pub String);

impl Catalogue {
    /// With these rows in place of the served ones.
    fn serving(&self, rows: Vec<Arc<ServedResource>>) -> Self {
        let mut by_name = rows.clone();
        by_name.extend(self.by_name.iter().filter(|row| !is_served(row)).cloned());
        by_name.sort_by(|one, other| name_of(one).cmp(&name_of(other)));
        Self { rows, by_name }
    }

    /// The resources of a schema alone.
    ///
    /// *Errors*: two of them have one path.
    pub(crate) fn built_in(schema: &Arc<Schema>, kinds: Kinds) -> Result<Self, PathTaken> {
        Self::default().with(schema, kinds, ResourceOrigin::BuiltIn)
    }

    /// With the resources of one more schema behind the other built-in ones.
    ///
    /// *Errors*: one of their paths is taken.
    pub(super) fn with(
        &self,
        schema: &Arc<Schema>,
        kinds: Kinds,
        standing: ResourceOrigin,
    ) -> Result<Self, PathTaken> {
        let mut rows = self.rows.clone();
        let mut slots: HashMap<String, Arc<CacheSlot>> = HashMap::new();
        for facts in schema.resources() {
            if self.resource(&facts.group, &facts.version, &facts.plural).is_some() {
                return Err(PathTaken(format!("{}/{}", facts.api_version(), facts.plural)));
            }
            let Some(mut row) = ServedResource::new(schema, kinds, facts, standing) else {
                continue;
            };
            row.slot = Arc::clone(slots.entry(row.folder.clone()).or_default());
            rows.insert(rows.partition_point(|row| row.custom.is_none()), Arc::new(row));
        }
        Ok(self.serving(rows))
    }

    /// Without the resources of a schema, and those.
    pub(super) fn without(&self, schema: &Arc<Schema>) -> (Self, Vec<Arc<ServedResource>>) {
        let is_of_it = |row: &Arc<ServedResource>| Arc::ptr_eq(&row.schema, schema);
        let (gone, left) = self.rows.iter().cloned().partition(is_of_it);
        (self.serving(left), gone)
    }

    /// Replaces the custom resources of these schemas; also returns those whose cache is outdated.
    /// A path that is in use keeps its current resource.
    ///
    /// The other rows cost a copy of their pointers: nothing is sorted again.
    pub(super) fn exchange(
        &self,
        old: &[Arc<Schema>],
        new: &[CustomResource],
    ) -> (Self, Vec<Arc<ServedResource>>) {
        let old: HashSet<*const Schema> = old.iter().map(Arc::as_ptr).collect();
        let is_old = |row: &Arc<ServedResource>| old.contains(&Arc::as_ptr(&row.schema));
        let (mut gone, by_name): (Vec<_>, _) = self.by_name.iter().cloned().partition(is_old);
        let rows = self.rows.iter().filter(|row| !is_old(row)).cloned().collect();
        let mut next = Self { rows, by_name };
        let mut kept: HashSet<*const CacheSlot> = HashSet::new();
        for custom in new {
            for (facts, rules) in custom.schema.resources().iter().zip(&custom.rules) {
                let Some(mut row) = ServedResource::custom(&custom.schema, facts, rules) else {
                    continue;
                };
                let mut versions = self.versions(&facts.group, &facts.plural).iter();
                match versions.find(|before| before.facts.version == facts.version) {
                    Some(before) if !is_old(before) => continue,
                    Some(before) if digest_of(before) == digest_of(&row) => {
                        row.slot = Arc::clone(&before.slot);
                        kept.insert(Arc::as_ptr(&row.slot));
                    }
                    _ => {}
                }
                next.insert(Arc::new(row));
            }
        }
        gone.retain(|row| !kept.contains(&Arc::as_ptr(&row.slot)));
        (next, gone)
    }

    fn insert(&mut self, row: Arc<ServedResource>) {
        let rank = |row: &ServedResource| {
            let version = Reverse(versions::priority(&row.facts.version));
            row.custom
                .as_ref()
                .map(|_| (row.facts.group.clone(), version, row.facts.plural.clone()))
        };
        if is_served(&row) {
            let own = rank(&row);
            let at = self.rows.partition_point(|other| rank(other) <= own);
            self.rows.insert(at, Arc::clone(&row));
        }
        let at = self.by_name.partition_point(|other| name_of(other) <= name_of(&row));
        self.by_name.insert(at, row);
    }

    /// Every row, in discovery order.
    #[must_use]
    pub fn resources(&self) -> &[Arc<ServedResource>] {
        &self.rows
    }

    /// Whether there is such a group.
    #[must_use]
    pub fn has_group(&self, group: &str) -> bool {
        self.of_group(group).iter().any(|row| is_served(row))
    }

    /// Whether a group has built-in resources.
    #[must_use]
    pub fn is_built_in(&self, group: &str) -> bool {
        self.rows.iter().take_while(|row| row.custom.is_none()).any(|row| row.group() == group)
    }

    /// The row of a path.
    #[must_use]
    pub fn resource(
        &self,
        group: &str,
        version: &str,
        plural: &str,
    ) -> Option<&Arc<ServedResource>> {
        let mut versions = self.versions(group, plural).iter();
        versions.find(|row| row.facts.version == version && is_served(row))
    }

    /// The rows of a resource, also of versions that are not served.
    pub(crate) fn versions(&self, group: &str, plural: &str) -> &[Arc<ServedResource>] {
        let start = self.by_name.partition_point(|row| name_of(row) < (group, plural));
        let rest = &self.by_name[start..];
        &rest[..rest.iter().take_while(|row| name_of(row) == (group, plural)).count()]
    }

    fn of_group(&self, group: &str) -> &[Arc<ServedResource>] {
        let rest = &self.by_name[self.by_name.partition_point(|row| row.group() < group)..];
        &rest[..rest.partition_point(|row| row.group() == group)]
    }
}

fn name_of(row: &ServedResource) -> (&str, &str) {
    (row.group(), row.plural())
}

fn is_served(row: &ServedResource) -> bool {
    row.custom.as_ref().is_none_or(|rules| rules.is_served)
}

/// Rows of one path with the same digest read stored objects alike, so the cache can stay.
fn digest_of(row: &ServedResource) -> Option<[u8; 32]> {
    row.custom.as_ref().map(|rules| rules.versions.digest)
}
