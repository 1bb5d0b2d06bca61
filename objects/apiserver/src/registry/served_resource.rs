//! A row: one resource in one version, as the generic verbs see it.
//!
//! Invariant: rows of one group and resource share one storage key and one rule; they differ in
//! version, and so in the conversion to and from the stored form.

use std::sync::{Arc, OnceLock};

use schema::apply::Layout;
use schema::types::{Name, ResourceFacts, Schema, TypeId};

use super::behaviour::Behaviour;
use super::custom::{CUSTOM, CUSTOM_WITH_STATUS, CustomRules};
use super::kind::{Conversion, Hooks, Kind, Kinds, ObjectPart};
use super::rules::ResourceRule;
use crate::cache::Cache;

/// The cache of a folder, created on first use.
pub(super) type CacheSlot = OnceLock<Arc<Cache>>;

/// Where the resources of a schema come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ResourceOrigin {
    /// They are there from the start.
    BuiltIn,
    /// They came later, and may go.
    Added,
}

/// One resource in one version.
pub struct ServedResource {
    /// What has its types.
    pub schema: Arc<Schema>,
    /// What discovery says of it.
    pub facts: Arc<ResourceFacts>,
    /// The type of its objects, in this version.
    pub type_id: TypeId,
    /// What the facts cannot say.
    pub rule: &'static ResourceRule,
    /// What its kind adds.
    pub hooks: &'static Hooks,
    /// How this version becomes the stored one and back, where its shape is another.
    pub conversion: Option<&'static Conversion>,
    /// The subresources by which a part of an object is changed.
    pub parts: &'static [ObjectPart],
    /// What its kind does by looking at more than the written object.
    pub behaviour: &'static dyn Behaviour,
    /// The group and version objects are stored in. For a custom resource they are the row's own:
    /// its storage converts.
    pub stored: (Name, Name),
    /// The type of objects as they are stored.
    pub stored_type_id: TypeId,
    /// The folder of the storage, as `/pods/`.
    pub folder: String,
    /// What judges its objects, if they are custom resources.
    pub(crate) custom: Option<Arc<CustomRules>>,
    /// Shared by all rows over the folder; each version of a custom resource has its own.
    pub(super) slot: Arc<CacheSlot>,
}

/// The type of a request's body.
#[derive(Debug, Clone, Copy)]
pub struct BodyType<'a> {
    /// The group.
    pub group: &'a str,
    /// The version.
    pub version: &'a str,
    /// The kind.
    pub kind: &'a str,
    /// The type in the schema.
    pub type_id: TypeId,
}

impl std::fmt::Debug for ServedResource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Resource({} {})", self.facts.api_version(), self.facts.plural)
    }
}

impl ServedResource {
    /// The row of what discovery names; none when its kind is not in the schema or nothing of it
    /// is stored.
    pub(super) fn new(
        schema: &Arc<Schema>,
        kinds: Kinds,
        facts: &Arc<ResourceFacts>,
        standing: ResourceOrigin,
    ) -> Option<Self> {
        Self::of_kind(schema, kinds.get(&facts.group, &facts.kind), facts, standing)
    }

    /// The row of one version of a custom resource.
    pub(super) fn custom(
        schema: &Arc<Schema>,
        facts: &Arc<ResourceFacts>,
        rules: &Arc<CustomRules>,
    ) -> Option<Self> {
        let has_status = facts.subresource("status").is_some();
        let kind = if has_status { &CUSTOM_WITH_STATUS } else { &CUSTOM };
        let mut row = Self::of_kind(schema, kind, facts, ResourceOrigin::Added)?;
        row.custom = Some(Arc::clone(rules));
        Some(row)
    }

    fn of_kind(
        schema: &Arc<Schema>,
        kind: &'static Kind,
        facts: &Arc<ResourceFacts>,
        standing: ResourceOrigin,
    ) -> Option<Self> {
        let rule = &kind.rule;
        let stored = match rule.stored {
            ("", "") => (facts.group.clone(), facts.version.clone()),
            (group, version) => (group.into(), version.into()),
        };
        let folder = match (rule.prefix, standing) {
            ("", ResourceOrigin::BuiltIn) => format!("/{}/", facts.plural),
            // Compat: what others call theirs may have the name of a built-in resource.
            ("", ResourceOrigin::Added) => format!("/{}/{}/", facts.group, facts.plural),
            (prefix, _) => format!("/{prefix}/"),
        };
        Some(Self {
            type_id: schema.kind(&facts.group, &facts.version, &facts.kind)?,
            rule,
            hooks: &kind.hooks,
            conversion: kind.conversions.iter().find(|known| facts.version == known.version),
            parts: kind.parts,
            behaviour: kind.behaviour,
            stored_type_id: schema.kind(&stored.0, &stored.1, &facts.kind)?,
            stored,
            folder,
            custom: None,
            slot: Arc::default(),
            schema: Arc::clone(schema),
            facts: Arc::clone(facts),
        })
    }

    /// The group, empty for core.
    #[must_use]
    pub fn group(&self) -> &str {
        &self.facts.group
    }

    /// The name in paths.
    #[must_use]
    pub fn plural(&self) -> &str {
        &self.facts.plural
    }

    /// The kind.
    #[must_use]
    pub fn kind(&self) -> &str {
        &self.facts.kind
    }

    /// The kind of its lists.
    #[must_use]
    pub fn list_kind(&self) -> String {
        self.schema.list_kind(&self.facts)
    }

    /// Whether objects live in namespaces.
    #[must_use]
    pub fn namespaced(&self) -> bool {
        self.facts.namespaced
    }

    /// Whether the version served is the version stored.
    #[must_use]
    pub fn is_stored_version(&self) -> bool {
        self.stored.0 == self.facts.group && self.stored.1 == self.facts.version
    }

    /// Whether the status is a part of its own.
    #[must_use]
    pub fn has_status(&self) -> bool {
        self.facts.subresource("status").is_some()
    }

    /// The `apiVersion` of stored objects.
    #[must_use]
    pub fn stored_api_version(&self) -> String {
        let (group, version) = &self.stored;
        if group.is_empty() { version.to_string() } else { format!("{group}/{version}") }
    }

    /// What a body sent to the resource, or to its subresource, must be; none if there is no such
    /// subresource.
    #[must_use]
    pub fn body_type(&self, subresource: Option<&str>) -> Option<BodyType<'_>> {
        let (group, version, kind) = match subresource {
            None => (&self.facts.group, &self.facts.version, &self.facts.kind),
            Some(name) => {
                let facts = self.facts.subresource(name)?;
                (&facts.group, &facts.version, &facts.kind)
            }
        };
        let type_id = self.schema.kind(group, version, kind)?;
        Some(BodyType { group, version, kind, type_id })
    }

    /// How the parts of its objects are merged by server-side apply.
    #[must_use]
    pub fn layout(&self) -> Layout<'_> {
        match &self.custom {
            Some(rules) => Layout::Custom(&self.schema, self.type_id, &rules.schema),
            None => Layout::Type(&self.schema, self.type_id),
        }
    }

    /// The rules by which a body is read that is a custom object, not its scale.
    #[must_use]
    pub fn rules_of(&self, body: &BodyType<'_>) -> Option<&CustomRules> {
        self.custom.as_deref().filter(|_| body.kind == self.kind())
    }

    /// The storage key of an object.
    #[must_use]
    pub fn key(&self, namespace: &str, name: &str) -> String {
        if self.namespaced() {
            format!("{}{namespace}/{name}", self.folder)
        } else {
            format!("{}{name}", self.folder)
        }
    }
}
