//! The structural schema of a custom resource (a version's `openAPIV3Schema`), and the operations
//! that use it.
//!
//! An object goes through three steps: [`StructuralSchema::prune`] drops unknown fields,
//! [`StructuralSchema::add_defaults`] fills in omitted fields, and [`StructuralSchema::validate`]
//! returns the validation errors. [`checks`] validates the schema itself before a CRD is accepted.
//!
//! Invariants: a schema is finite and no deeper than the text that it was parsed from, and every
//! traversal follows the schema, so recursion is bounded. Patterns match in linear time.
//!
//! Must not know: which CRD a schema belongs to.

pub mod checks;
mod defaults;
mod faults;
mod formats;
mod lists;
mod numbers;
mod prune;
mod read;
mod resources;
mod schema_path;
mod values;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use ::values::regex::{Regex, RegexError};

pub use self::faults::{Fault, FaultKind};
pub use self::formats::is_known as is_known_format;
pub use self::read::UnsupportedSchema;
pub use self::schema_path::SchemaPath;
use crate::Value;
use crate::types::{ListType, MapType, Name};

/// A structural schema, or one of its nodes.
///
/// The schemas under `allOf`, `anyOf`, `oneOf` and `not` use the same type, but only validate
/// values.
#[derive(Clone, Debug, Default)]
pub struct StructuralSchema {
    /// The `type` keyword, or empty if it is not set.
    kind: Name,
    is_nullable: bool,
    keeps_unknown: bool,
    /// Whether a node above this node has `x-kubernetes-preserve-unknown-fields`.
    is_below_unknown: bool,
    /// Whether the node has a format other than `byte`, even a format that is not checked.
    has_special_format: bool,
    /// Whether unknown fields and nulls are kept, regardless of the schema.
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

/// The `additionalProperties` of a schema node: the rule for members that `properties` does not
/// list.
#[derive(Clone, Debug, Default)]
pub(crate) enum AdditionalProperties {
    /// The keyword is not set, so unlisted members are pruned.
    #[default]
    Unstated,
    /// Unlisted members are allowed with any value (`true`) or forbidden (`false`).
    Any(bool),
    /// Unlisted members must match this schema.
    Of(Box<StructuralSchema>),
}

/// The constraints that a value must satisfy in addition to its type.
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

/// Accessors for other modules, such as the list and map types that server-side apply needs for
/// merging.
impl StructuralSchema {
    /// Returns the `type` keyword: `object`, `array`, `string`, `integer`, `number` or `boolean`,
    /// or an empty string if it is not set.
    #[must_use]
    pub fn kind(&self) -> &str {
        &self.kind
    }

    /// Returns `x-kubernetes-list-type`. An unstated type means atomic.
    #[must_use]
    pub fn list_type(&self) -> &ListType {
        &self.list
    }

    /// Returns `x-kubernetes-map-type`. An unstated type means granular.
    #[must_use]
    pub fn map_type(&self) -> MapType {
        self.map
    }

    /// Returns the schema of a list's elements.
    #[must_use]
    pub fn items(&self) -> Option<&Self> {
        self.items.as_deref()
    }

    /// Returns a member's schema from `properties`, falling back to `additionalProperties`.
    #[must_use]
    pub fn member(&self, name: &str) -> Option<&Self> {
        self.properties.get(name).or_else(|| self.additional_properties())
    }

    /// Returns whether `properties` lists the member.
    #[must_use]
    pub fn has_property(&self, member: &str) -> bool {
        self.properties.contains_key(member)
    }

    /// Returns the default that applies when a client omits this value.
    #[must_use]
    pub fn default_value(&self) -> Option<&Value> {
        self.default.as_ref()
    }

    /// Returns the schema of the members that `properties` does not list.
    #[must_use]
    pub fn additional_properties(&self) -> Option<&Self> {
        match &self.additional {
            AdditionalProperties::Of(schema) => Some(schema),
            _ => None,
        }
    }

    /// Returns whether `x-kubernetes-int-or-string` is set.
    #[must_use]
    pub fn is_int_or_string(&self) -> bool {
        self.is_int_or_string
    }

    /// Returns whether `x-kubernetes-preserve-unknown-fields` is set.
    #[must_use]
    pub fn keeps_unknown_fields(&self) -> bool {
        self.keeps_unknown
    }

    /// Returns whether server-side apply accepts members for which the node has no schema. Compat:
    /// apply accepts more members than pruning keeps.
    pub(crate) fn accepts_unlisted_members(&self) -> bool {
        let is_open = self.is_below_unknown || self.properties.is_empty();
        self.keeps_unknown
            || match self.additional {
                AdditionalProperties::Any(is_allowed) => is_allowed,
                AdditionalProperties::Unstated | AdditionalProperties::Of(_) => is_open,
            }
    }

    pub(crate) fn has_special_format(&self) -> bool {
        self.has_special_format
    }

    /// Returns whether `x-kubernetes-embedded-resource` is set.
    #[must_use]
    pub fn is_embedded_resource(&self) -> bool {
        self.is_resource
    }
}
