//! The description of one resource in one version, as the generic verbs use it.
//!
//! Invariant: all versions of a resource share one storage key and one rule. They differ only in
//! the version, and therefore in the conversion to and from the stored form.

use std::sync::{Arc, OnceLock};

use api_storage::cache::Cache;
use schema::apply::Layout;
use schema::types::{Name, ResourceFacts, Schema, TypeId};

use super::behaviour::Behaviour;
use super::custom::{CUSTOM, CUSTOM_WITH_STATUS, CustomRules};
use super::kind::{Conversion, Hooks, Kind, Kinds, ObjectPart};
use super::rules::ResourceRule;

/// The cache for a storage prefix, created on first use.
pub type CacheSlot = OnceLock<Arc<Cache>>;

/// The origin of a schema's resources.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResourceOrigin {
    /// The resources are served from startup.
    BuiltIn,
    /// The resources were added at run time and may be removed again.
    Added,
}

/// One resource in one version.
pub struct ServedResource {
    /// The schema that contains the resource's types.
    pub schema: Arc<Schema>,
    /// The resource's discovery information.
    pub facts: Arc<ResourceFacts>,
    /// The type of the objects in this version.
    pub type_id: TypeId,
    /// The special rules that the discovery information cannot express.
    pub rule: &'static ResourceRule,
    /// The hooks of the resource's kind.
    pub hooks: &'static Hooks,
    /// The conversion to and from the stored version, if this version has a different schema.
    pub conversion: Option<&'static Conversion>,
    /// The subresources that update one part of an object.
    pub parts: &'static [ObjectPart],
    /// The kind's logic that needs more than the written object.
    pub behaviour: &'static dyn Behaviour,
    /// The group and version in which objects are stored. For a custom resource these are the
    /// served group and version, because its storage does the conversion.
    pub stored: (Name, Name),
    /// The type of the objects in the stored version.
    pub stored_type_id: TypeId,
    /// The key prefix in the storage, such as `/pods/`.
    pub folder: String,
    /// The schema and validation rules, if this is a custom resource.
    pub custom: Option<Arc<CustomRules>>,
    /// The cache, shared by all resources with the same key prefix. Each version of a custom
    /// resource has its own cache.
    pub(super) slot: Arc<CacheSlot>,
}

/// The type of a request's body.
#[derive(Debug, Clone, Copy)]
pub struct BodyType<'a> {
    /// The API group of the body.
    pub group: &'a str,
    /// The API version of the body, without the group.
    pub version: &'a str,
    /// The kind of the body.
    pub kind: &'a str,
    /// The ID of the body's type in the schema.
    pub type_id: TypeId,
}

impl std::fmt::Debug for ServedResource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Resource({} {})", self.facts.api_version(), self.facts.plural)
    }
}

impl ServedResource {
    /// Builds the description for a discovery entry. Returns `None` if the schema lacks the kind in
    /// the served or the stored version.
    pub(super) fn new(
        schema: &Arc<Schema>,
        kinds: Kinds,
        facts: &Arc<ResourceFacts>,
        origin: ResourceOrigin,
    ) -> Option<Self> {
        Self::from_kind(schema, kinds.get(&facts.group, &facts.kind), facts, origin)
    }

    /// Builds the description of one version of a custom resource.
    pub(super) fn custom(
        schema: &Arc<Schema>,
        facts: &Arc<ResourceFacts>,
        rules: &Arc<CustomRules>,
    ) -> Option<Self> {
        let has_status = facts.subresource("status").is_some();
        let kind = if has_status { &CUSTOM_WITH_STATUS } else { &CUSTOM };
        let mut resource = Self::from_kind(schema, kind, facts, ResourceOrigin::Added)?;
        resource.custom = Some(Arc::clone(rules));
        Some(resource)
    }

    fn from_kind(
        schema: &Arc<Schema>,
        kind: &'static Kind,
        facts: &Arc<ResourceFacts>,
        origin: ResourceOrigin,
    ) -> Option<Self> {
        let rule = &kind.rule;
        let stored = match rule.stored {
            ("", "") => (facts.group.clone(), facts.version.clone()),
            (group, version) => (group.into(), version.into()),
        };
        let folder = match (rule.prefix, origin) {
            ("", ResourceOrigin::BuiltIn) => format!("/{}/", facts.plural),
            // Compat: include the group, because an added resource may have the same name as a
            // built-in resource.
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

    /// Returns the API group, which is empty for the core group.
    #[must_use]
    pub fn group(&self) -> &str {
        &self.facts.group
    }

    /// Returns the plural name used in paths.
    #[must_use]
    pub fn plural(&self) -> &str {
        &self.facts.plural
    }

    /// Returns the kind of the resource's objects.
    #[must_use]
    pub fn kind(&self) -> &str {
        &self.facts.kind
    }

    /// Returns the kind of the resource's lists.
    #[must_use]
    pub fn list_kind(&self) -> String {
        self.schema.list_kind(&self.facts)
    }

    /// Returns whether the resource is namespaced.
    #[must_use]
    pub fn namespaced(&self) -> bool {
        self.facts.namespaced
    }

    /// Returns whether the served version is also the stored version.
    #[must_use]
    pub fn is_stored_version(&self) -> bool {
        self.stored.0 == self.facts.group && self.stored.1 == self.facts.version
    }

    /// Returns whether the resource has a `status` subresource.
    #[must_use]
    pub fn has_status(&self) -> bool {
        self.facts.subresource("status").is_some()
    }

    /// Returns the `apiVersion` of stored objects.
    #[must_use]
    pub fn stored_api_version(&self) -> String {
        let (group, version) = &self.stored;
        if group.is_empty() { version.to_string() } else { format!("{group}/{version}") }
    }

    /// Returns the expected type of a request body for the resource or one of its subresources.
    /// Returns `None` if the subresource does not exist.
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

    /// Returns the schema that server-side apply uses to merge the resource's objects.
    #[must_use]
    pub fn layout(&self) -> Layout<'_> {
        match &self.custom {
            Some(rules) => Layout::Custom(&self.schema, self.type_id, &rules.schema),
            None => Layout::Type(&self.schema, self.type_id),
        }
    }

    /// Returns the custom resource rules for decoding a body, or `None` if the body is not a custom
    /// object, as with a `Scale`.
    #[must_use]
    pub fn rules_of(&self, body: &BodyType<'_>) -> Option<&CustomRules> {
        self.custom.as_deref().filter(|_| body.kind == self.kind())
    }

    /// Returns the storage key of an object.
    #[must_use]
    pub fn key(&self, namespace: &str, name: &str) -> String {
        if self.namespaced() {
            format!("{}{namespace}/{name}", self.folder)
        } else {
            format!("{}{name}", self.folder)
        }
    }
}
