//! Custom resources: kinds whose objects are validated by a schema instead of by code.
//!
//! Each version has its own [`CustomRules`], and is otherwise handled generically. Invariant: every
//! object that is read from a request or from the store has been processed with the schema of its
//! version, so unknown fields are pruned and defaults are applied. Must not know: how a definition
//! is written or stored.

mod behaviour;
mod reading;
mod replicas;
mod storage;
mod validation;
mod versions;

use std::sync::Arc;

use cel_rules::definition::SchemaRules;
use schema::structural::StructuralSchema;
use schema::types::{Name, Schema};

pub(crate) use self::behaviour::{CUSTOM, CUSTOM_WITH_STATUS};
pub(super) use self::storage::VersionStorage;
pub use self::validation::validate_embedded_resources;
pub use self::versions::{ConversionError, CustomVersions, VersionConverter};
use crate::parent_object::ParentObject;
use api_base::tables::CustomColumn;

/// The rules of one version of a custom resource, beyond its discovery data.
#[derive(Debug)]
pub struct CustomRules {
    /// The `apiVersion` of this version's objects.
    pub api_version: String,
    /// The structural schema of this version's objects.
    pub schema: Arc<StructuralSchema>,
    /// The CEL validation rules. `None` if the schema has no such rules.
    pub rules: Option<SchemaRules>,
    /// The table columns to show in addition to the name.
    pub columns: Vec<CustomColumn>,
    /// The selectable fields other than metadata, such as `spec.color`.
    pub selectable: Vec<Name>,
    /// The paths for the `scale` subresource, if that subresource is enabled.
    pub scale: Option<ScalePaths>,
    /// The warning for every request to a deprecated version.
    pub deprecation: Option<String>,
    /// Whether clients can use this version. The server also needs the unserved versions
    /// internally.
    pub is_served: bool,
    /// Whether the definition is being deleted, in which case no objects can be created.
    pub is_terminating: bool,
    /// The definition, which must be active whenever an object is created.
    pub definition: ParentObject,
    /// All versions of the resource.
    pub versions: Arc<CustomVersions>,
}

impl CustomRules {
    /// Returns whether this is the version in which objects are stored.
    pub fn is_stored(&self) -> bool {
        self.api_version == self.versions.stored
    }
}

/// The dot-separated field paths that the `scale` subresource reads from a custom object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScalePaths {
    /// The path of the desired replica count.
    pub spec_replicas: String,
    /// The path of the observed replica count.
    pub status_replicas: String,
    /// The path of the label selector string for the pods. Empty if the definition has no such
    /// path.
    pub selector: String,
}

/// A custom resource with all its versions.
#[derive(Clone, Debug)]
pub struct CustomResource {
    /// The schema that contains the resource's kinds, with one resource entry for each version.
    pub schema: Arc<Schema>,
    /// The rules of each version, in the same order as the schema's resources.
    pub rules: Vec<Arc<CustomRules>>,
}
