//! The data model of the schema: descriptions of every Kubernetes type, field and resource.
//!
//! Invariants: a [`TypeId`] is an index into the schema that returned it; a schema owns its names,
//! so schemas can be created and dropped independently; fields are in the order in which Go writes
//! them as JSON.
//!
//! Must not know: the format of the fact files, or how the descriptions are used.

use std::collections::HashMap;
use std::sync::Arc;

use crate::Value;

/// A name in the schema. Short names need no heap allocation, which matters because a schema has
/// ten thousand.
pub type Name = compact_str::CompactString;

/// The ID of a type. It is valid only for the schema that returned it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct TypeId(pub(crate) u32);

/// Group, version and kind. The core group is the empty string.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Gvk {
    /// The API group, empty for core.
    pub group: String,
    /// The version, such as `v1`.
    pub version: String,
    /// The kind, such as `Deployment`.
    pub kind: String,
}

impl Gvk {
    /// Returns the `apiVersion` value, such as `apps/v1`, or `v1` for the core group.
    pub fn api_version(&self) -> String {
        if self.group.is_empty() {
            self.version.clone()
        } else {
            format!("{}/{}", self.group, self.version)
        }
    }
}

/// The kinds that exist in every group version.
const COMMON_KINDS: [&str; 7] = [
    "CreateOptions",
    "DeleteOptions",
    "GetOptions",
    "ListOptions",
    "PatchOptions",
    "UpdateOptions",
    "WatchEvent",
];

/// The types, kinds and resources of one Kubernetes release.
#[derive(Debug)]
pub struct Schema {
    /// All types. The schemas of all custom resources share this list.
    pub(crate) types: Arc<Vec<Type>>,
    pub(crate) by_name: Arc<HashMap<Name, TypeId>>,
    pub(crate) kinds: ByKind<TypeId>,
    pub(crate) deprecations: ByKind<Deprecation>,
    pub(crate) resources: Vec<Arc<ResourceFacts>>,
    /// The versions of a CRD, if this is the schema of a custom resource.
    pub(crate) custom: Vec<CustomVersion>,
}

/// A map from kinds to values, keyed by kind name and then by group and version.
#[derive(Clone, Debug)]
pub(crate) struct ByKind<T>(HashMap<Name, Vec<(Name, Name, T)>>);

impl<T> Default for ByKind<T> {
    fn default() -> Self {
        Self(HashMap::new())
    }
}

impl<T> ByKind<T> {
    fn get(&self, group: &str, version: &str, kind: &str) -> Option<&T> {
        let of_version = |entry: &&(Name, Name, T)| entry.1 == version && entry.0 == group;
        self.0.get(kind)?.iter().find(of_version).map(|(_, _, value)| value)
    }

    fn has_version(&self, group: &str, version: &str) -> bool {
        self.0.values().flatten().any(|entry| entry.0 == group && entry.1 == version)
    }

    /// Adds a value unless the kind already has one. Returns whether the value was added.
    pub(crate) fn add(&mut self, group: &str, version: &str, kind: &str, value: T) -> bool {
        let is_new = self.get(group, version, kind).is_none();
        if is_new {
            self.0.entry(kind.into()).or_default().push((group.into(), version.into(), value));
        }
        is_new
    }
}

impl Schema {
    /// Returns the type of a kind. The core group is the empty string.
    ///
    /// Options and watch events are kinds of every group version that has any kind.
    pub fn kind(&self, group: &str, version: &str, kind: &str) -> Option<TypeId> {
        let found = self.kinds.get(group, version, kind);
        if found.is_none() && COMMON_KINDS.contains(&kind) {
            let known = self.kinds.has_version(group, version);
            return known.then(|| self.kinds.get("", "v1", kind).copied()).flatten();
        }
        found.copied()
    }

    /// Looks up a type by the end of its Go package path and its name, such as `core/v1.PodSpec`.
    pub fn named(&self, name: &str) -> Option<TypeId> {
        self.by_name.get(name).copied()
    }

    /// Returns the description of a type.
    pub fn get(&self, id: TypeId) -> &Type {
        &self.types[id.0 as usize]
    }

    /// Returns every type with its ID, sorted by name as in the fact file.
    pub fn types(&self) -> impl Iterator<Item = (TypeId, &Type)> {
        (0u32..).map(TypeId).zip(&*self.types)
    }

    /// Returns the resources that kube-apiserver serves by default, in discovery order: by group
    /// version as kube-apiserver lists them, then by name.
    pub fn resources(&self) -> &[Arc<ResourceFacts>] {
        &self.resources
    }

    /// Returns the deprecation details of a kind, if the kind is deprecated.
    pub fn deprecation(&self, group: &str, version: &str, kind: &str) -> Option<&Deprecation> {
        self.deprecations.get(group, version, kind)
    }

    /// Looks up a resource by group, version and plural name.
    pub fn resource(
        &self,
        group: &str,
        version: &str,
        plural: &str,
    ) -> Option<&Arc<ResourceFacts>> {
        self.resources.iter().find(|resource| {
            resource.plural == plural && resource.version == version && resource.group == group
        })
    }
}

/// The description of a Go struct, for JSON and protobuf encoding.
#[derive(Clone, Debug)]
pub struct Type {
    /// The end of the Go package path and the type name, such as `core/v1.PodSpec`.
    pub name: Name,
    /// The type's OpenAPI name, such as `io.k8s.api.core.v1.PodSpec`.
    pub openapi: String,
    /// Whether the type appears in Kubernetes' published OpenAPI documents.
    pub published: bool,
    /// The JSON fields in Go's order, with the fields of inlined structs flattened in place.
    pub fields: Vec<Field>,
    /// The protobuf members, sorted by tag. In protobuf, an inlined struct is a separate message.
    pub wire: Vec<WireMember>,
    /// The kinds that use this type, usually none or one.
    pub kinds: Vec<Gvk>,
    /// Whether server-side apply merges the struct field by field or treats it as atomic.
    pub map: MapType,
    /// Whether undeclared fields are kept, as in custom resources.
    pub is_open: bool,
    /// Groups of fields of which a discriminator field selects one, as OpenAPI declares them.
    pub unions: Vec<Union>,
    /// Indices into `fields`, sorted by JSON name.
    pub(crate) by_json: Vec<u16>,
    /// Indices of the fields that Go writes even when they are zero.
    pub(crate) always: Vec<u16>,
}

impl Type {
    /// Looks up a field by its JSON name, case-sensitively.
    pub fn field(&self, json: &str) -> Option<&Field> {
        let at = |index: &u16| self.fields[usize::from(*index)].json.as_str().cmp(json);
        let found = self.by_json.binary_search_by(at).ok()?;
        Some(&self.fields[usize::from(self.by_json[found])])
    }

    /// Returns the type name without its package, such as `PodSpec`.
    pub fn short_name(&self) -> &str {
        self.name.rsplit_once('.').map_or(&*self.name, |(_, short)| short)
    }
}

/// A member of a protobuf message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WireMember {
    /// The field `fields[index]`, encoded with its own tag.
    Field(u16),
    /// An inlined struct: a message under `tag` that holds these members.
    Inline {
        /// The tag of the message.
        tag: u32,
        /// Whether an absent message differs from an empty one.
        pointer: bool,
        /// The members of the message, sorted by tag.
        members: Vec<WireMember>,
    },
}

/// A field of a struct.
#[derive(Clone, Debug)]
pub struct Field {
    /// The name in JSON.
    pub json: Name,
    /// The tag in protobuf, 0 when protobuf does not carry the field.
    pub tag: u32,
    /// The type of the field's value.
    pub shape: Shape,
    /// Whether the field is a pointer in Go, so that zero differs from absent.
    pub pointer: bool,
    /// The condition under which Go omits the field from JSON.
    pub omit: Omit,
    /// How server-side apply merges the field if it is a list.
    pub list: ListType,
    /// How server-side apply merges the field if it is a map or a struct.
    pub map: MapType,
    /// How a strategic merge patch merges the field.
    pub patch: PatchStrategy,
    /// The key by which a strategic merge patch matches the elements of a list.
    pub merge_key: Option<Name>,
    /// Whether OpenAPI marks the field as required.
    pub required: bool,
    /// The values that OpenAPI allows, or empty if any value is allowed.
    pub enumeration: Vec<Name>,
    /// OpenAPI's `default`, where it is not Go's zero value.
    pub default: Option<Value>,
    /// The name of the field's Go type, such as `v1.PodPhase`, if the shape does not imply it.
    pub go_type: Option<Name>,
    /// The embedded Go structs that contain the field, outermost first. Error messages include
    /// their names.
    pub embedded: Vec<Name>,
}

/// The type of a field's value or of a list or map element.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Shape {
    /// A boolean.
    Bool,
    /// A signed 32-bit integer.
    Int32,
    /// A signed 64-bit integer.
    Int64,
    /// A float.
    Float64,
    /// A Go `string`, or a named type based on it.
    String,
    /// Bytes, encoded as base64 in JSON.
    Bytes,
    /// An RFC 3339 timestamp in UTC, in whole seconds.
    Time,
    /// An RFC 3339 timestamp in UTC, with microseconds.
    MicroTime,
    /// A duration in Go's syntax, such as `1m0s`.
    Duration,
    /// A quantity, such as `500m`.
    Quantity,
    /// A number or a string.
    IntOrString,
    /// Arbitrary JSON: `RawExtension`, `JSON` or `FieldsV1`.
    Raw(RawForm),
    /// A list.
    List(Box<Shape>),
    /// A list that protobuf wraps in a message `{items = 1}`, such as `Verbs`.
    WrappedList(Box<Shape>),
    /// A map with string keys.
    Map(Box<Shape>),
    /// A struct.
    Object(TypeId),
    /// A union in a CRD schema: either a nested schema or an alternative form, such as a list or a
    /// boolean.
    SchemaOr(TypeId, SchemaOr),
}

impl Shape {
    /// Returns whether the Go type is a struct, which `omitempty` never considers empty.
    pub fn is_struct(&self) -> bool {
        match self {
            Self::Time | Self::MicroTime | Self::Duration | Self::Quantity => true,
            Self::IntOrString | Self::Object(_) | Self::SchemaOr(..) => true,
            Self::Raw(form) => *form != RawForm::Any,
            _ => false,
        }
    }

    /// Returns the element shape of a list or a map.
    pub fn element(&self) -> Option<&Shape> {
        match self {
            Self::List(inner) | Self::WrappedList(inner) | Self::Map(inner) => Some(inner),
            _ => None,
        }
    }
}

/// The Go type that holds an arbitrary JSON value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RawForm {
    /// `runtime.RawExtension`: an object, which in protobuf may have its own envelope.
    Extension,
    /// The `JSON` type of apiextensions: any value, stored as JSON text.
    Json,
    /// The `FieldsV1` type of `meta/v1`: an object, stored as JSON text.
    FieldsV1,
    /// A Go `interface{}`: any value. It is never encoded in protobuf.
    Any,
}

/// The three unions of `JSONSchemaProps`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SchemaOr {
    /// A schema or a list of schemas.
    Array,
    /// A schema or a boolean.
    Bool,
    /// A schema or a list of strings.
    StringArray,
}

/// The condition under which Go omits a field from JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Omit {
    /// The field is always written.
    Never,
    /// The field is omitted if it is empty (`omitempty`). Structs are never empty.
    Empty,
    /// The field is omitted if it is zero, even if it is a struct (`omitzero`, with or without
    /// `omitempty`).
    Zero,
}

/// How server-side apply merges a list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ListType {
    /// No list type is declared, so the list is treated as atomic.
    #[default]
    Unstated,
    /// The list is replaced as a whole.
    Atomic,
    /// A set of scalars.
    Set,
    /// The list is a map whose elements are identified by these key fields.
    Map(Vec<Name>),
}

/// How server-side apply merges a map or a struct.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MapType {
    /// No map type is declared, so the map is merged key by key.
    #[default]
    Unstated,
    /// The map is replaced as a whole.
    Atomic,
    /// The map is explicitly declared to be merged key by key.
    Granular,
}

/// A group of fields of which only one is set, with the discriminator field that selects it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Union {
    /// The JSON name of the discriminator field, if there is one.
    pub discriminator: Option<Name>,
    /// The JSON name of each field with its discriminator value, sorted.
    pub fields: Vec<(Name, Name)>,
}

/// How a strategic merge patch merges a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PatchStrategy {
    /// No strategy is declared: lists are replaced and maps are merged.
    Unstated,
    /// The value is explicitly declared to be replaced.
    Replace,
    /// The patch is merged into the existing value.
    Merge,
    /// Keys that the patch does not list in `$retainKeys` are removed.
    RetainKeys,
    /// The list is merged, and element keys that the patch does not list in `$retainKeys` are
    /// removed.
    MergeRetainKeys,
}

impl PatchStrategy {
    /// Returns whether a list with this strategy is merged rather than replaced.
    pub fn merges(self) -> bool {
        matches!(self, Self::Merge | Self::MergeRetainKeys)
    }
}

/// One version of a custom resource, with the data for its discovery and OpenAPI documents.
#[derive(Clone, Debug)]
pub struct CustomVersion {
    /// The discovery information of this version.
    pub facts: ResourceFacts,
    /// The kind of the resource's list objects.
    pub list_kind: Name,
    /// The `openAPIV3Schema` of the definition, as JSON text.
    pub schema: Arc<str>,
    /// The fields by which objects can be selected besides their metadata.
    pub selectable: Vec<Name>,
}

impl CustomVersion {
    /// Returns the OpenAPI name of a kind or list kind, such as `com.example.v1.CronTab`.
    #[must_use]
    pub fn openapi_name(&self, kind: &str) -> String {
        let mut group: Vec<&str> = self.facts.group.split('.').collect();
        group.reverse();
        format!("{}.{}.{kind}", group.join("."), self.facts.version)
    }
}

/// The discovery information of a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResourceFacts {
    /// The group, empty for core.
    pub group: Name,
    /// The version.
    pub version: Name,
    /// The plural name used in URL paths, such as `deployments`.
    pub plural: Name,
    /// The singular name, such as `deployment`.
    pub singular: Name,
    /// The kind.
    pub kind: Name,
    /// Whether the resource is namespaced.
    pub namespaced: bool,
    /// The short names, such as `deploy`.
    pub short_names: Vec<Name>,
    /// The categories, such as `all`.
    pub categories: Vec<Name>,
    /// The supported verbs, sorted by name.
    pub verbs: Vec<Name>,
    /// The hash of the storage version, or empty if the resource is not stored.
    pub storage_version_hash: Name,
    /// Whether a delete request returns the deleted object instead of a `Status`.
    pub returns_deleted: bool,
    /// The subresources, sorted by name.
    pub subresources: Vec<SubresourceFacts>,
    /// The deprecation details, if this version is deprecated.
    pub deprecated: Option<Deprecation>,
}

impl SubresourceFacts {
    /// Returns whether the subresource supports a verb.
    pub fn has_verb(&self, verb: &str) -> bool {
        self.verbs.iter().any(|known| known == verb)
    }
}

impl ResourceFacts {
    /// Returns the `apiVersion` value, such as `apps/v1`, or `v1` for the core group.
    pub fn api_version(&self) -> String {
        if self.group.is_empty() {
            self.version.to_string()
        } else {
            format!("{}/{}", self.group, self.version)
        }
    }

    /// Looks up a subresource by name, such as `status`.
    pub fn subresource(&self, name: &str) -> Option<&SubresourceFacts> {
        self.subresources.iter().find(|facts| facts.name == name)
    }

    /// Returns whether the resource supports a verb.
    pub fn has_verb(&self, verb: &str) -> bool {
        self.verbs.iter().any(|known| known == verb)
    }
}

/// The discovery information of a subresource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubresourceFacts {
    /// The last segment of the URL path, such as `scale`.
    pub name: Name,
    /// The kind that the subresource accepts and returns.
    pub kind: Name,
    /// The API group of the subresource's kind.
    pub group: Name,
    /// The API version of the subresource's kind.
    pub version: Name,
    /// The supported verbs, sorted by name.
    pub verbs: Vec<Name>,
}

/// The details in the warning for a deprecated API version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deprecation {
    /// The Kubernetes release that deprecated the version, such as `1.21`.
    pub since: Name,
    /// The first Kubernetes release that does not serve the version, such as `1.25`.
    pub removed_in: Option<Name>,
    /// The `apiVersion` and kind of the replacement API.
    pub replacement: Option<(Name, Name)>,
}
