//! The structural schema of a custom resource (a version's `openAPIV3Schema`), and the operations
//! that use it.
//!
//! An object passes: [`StructuralSchema::prune`] drops what the schema does not know,
//! [`StructuralSchema::add_defaults`] fills in what was left out, [`StructuralSchema::validate`]
//! says what is wrong with it. [`checks`] judges the schema itself, before a definition is taken.
//!
//! Invariants: a schema is finite and no deeper than the text that it was read from, and every walk
//! follows it: recursion is bounded by it. Patterns match in linear time. Must not know: which
//! definition a schema belongs to.

pub mod checks;
mod defaults;
mod faults;
mod formats;
mod lists;
mod numbers;
mod place;
mod prune;
mod read;
mod resources;
mod values;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use ::values::regex::{Regex, RegexError};

pub use self::checks::paths::FieldPathError;
pub use self::faults::{Fault, FaultKind};
pub use self::formats::is_known as is_known_format;
pub use self::place::SchemaPath;
pub use self::read::UnsupportedSchema;
use crate::Value;
use crate::types::{ListType, MapType, Name};

/// A structural schema, or one node of it.
///
/// The schemas below `allOf`, `anyOf`, `oneOf` and `not` have the same form; they only check.
#[derive(Clone, Debug, Default)]
pub struct StructuralSchema {
    /// `type`, empty for none.
    kind: Name,
    is_nullable: bool,
    keeps_unknown: bool,
    /// Whether neither fields nor nulls are dropped, whatever the schema says.
    is_unpruned: bool,
    is_resource: bool,
    is_int_or_string: bool,
    default: Option<Value>,
    list: ListType,
    map: MapType,
    items: Option<Box<StructuralSchema>>,
    properties: BTreeMap<Name, StructuralSchema>,
    additional: AdditionalProperties,
    limits: Option<Box<Limits>>,
}

/// What a node says of members that it does not name.
#[derive(Clone, Debug, Default)]
pub(crate) enum AdditionalProperties {
    /// Nothing: they are pruned.
    #[default]
    Unstated,
    /// They may be there, whatever they hold, or may not.
    Any(bool),
    /// They hold this.
    Of(Box<StructuralSchema>),
}

/// What a value must satisfy besides its type.
#[derive(Clone, Debug, Default)]
struct Limits {
    /// Empty if the schema has no format, or one that is not checked.
    format: Name,
    maximum: Option<f64>,
    is_maximum_excluded: bool,
    minimum: Option<f64>,
    is_minimum_excluded: bool,
    multiple_of: Option<f64>,
    length_max: Option<i64>,
    length_min: Option<i64>,
    /// A stored schema may have an invalid pattern, which then matches nothing.
    pattern: Option<Result<Regex, RegexError>>,
    items_max: Option<i64>,
    items_min: Option<i64>,
    properties_max: Option<i64>,
    properties_min: Option<i64>,
    required: Vec<Name>,
    allowed: Vec<Value>,
    all_of: Vec<StructuralSchema>,
    any_of: Vec<StructuralSchema>,
    one_of: Vec<StructuralSchema>,
    not: Option<Box<StructuralSchema>>,
}

/// What others ask of a schema: the types of lists and maps, by which server-side apply merges.
impl StructuralSchema {
    /// `type`: `object`, `array`, `string`, `integer`, `number` or `boolean`; empty where the
    /// schema does not say.
    #[must_use]
    pub fn kind(&self) -> &str {
        &self.kind
    }

    /// What a list here is taken for; unstated means atomic.
    #[must_use]
    pub fn list_type(&self) -> &ListType {
        &self.list
    }

    /// What a map or an object here is taken for; unstated means granular.
    #[must_use]
    pub fn map_type(&self) -> MapType {
        self.map
    }

    /// The schema of a list's elements.
    #[must_use]
    pub fn items(&self) -> Option<&Self> {
        self.items.as_deref()
    }

    /// The schema of a member: its own, or that of all members without one.
    #[must_use]
    pub fn member(&self, name: &str) -> Option<&Self> {
        self.properties.get(name).or_else(|| self.additional_properties())
    }

    /// Whether a member has a schema of its own.
    #[must_use]
    pub fn names(&self, member: &str) -> bool {
        self.properties.contains_key(member)
    }

    /// What stands here when a client leaves it out.
    #[must_use]
    pub fn default_value(&self) -> Option<&Value> {
        self.default.as_ref()
    }

    /// The members that have a schema of their own, by name.
    pub fn properties(&self) -> impl Iterator<Item = (&str, &Self)> {
        self.properties.iter().map(|(name, schema)| (name.as_str(), schema))
    }

    /// The schema of the members that are not named.
    #[must_use]
    pub fn additional_properties(&self) -> Option<&Self> {
        match &self.additional {
            AdditionalProperties::Of(schema) => Some(schema),
            _ => None,
        }
    }

    /// Whether null may stand here.
    #[must_use]
    pub fn is_nullable(&self) -> bool {
        self.is_nullable
    }

    /// `x-kubernetes-int-or-string`.
    #[must_use]
    pub fn is_int_or_string(&self) -> bool {
        self.is_int_or_string
    }

    /// `x-kubernetes-preserve-unknown-fields`.
    #[must_use]
    pub fn keeps_unknown_fields(&self) -> bool {
        self.keeps_unknown
    }

    /// `x-kubernetes-embedded-resource`.
    #[must_use]
    pub fn is_embedded_resource(&self) -> bool {
        self.is_resource
    }
}
