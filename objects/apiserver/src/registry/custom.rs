//! Custom resources: kinds whose objects are judged by data instead of code.
//!
//! A version has its [`CustomRules`]; everything else about it is generic. Invariant: an object
//! that was read, from a request or from the store, has passed the schema of its version: nothing
//! unknown is in it, and defaults are. Must not know: how a definition is written or kept.

mod behaviour;
mod conversions;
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
pub(crate) use self::versions::{ConversionError, CustomVersions, VersionConverter};
use crate::tables::CustomColumn;

/// The rules of one version of a custom resource, beyond its discovery data.
#[derive(Debug)]
pub struct CustomRules {
    /// The `apiVersion` of its objects.
    pub(crate) api_version: String,
    /// What its objects are like.
    pub(crate) schema: Arc<StructuralSchema>,
    /// What else they must be, in CEL; `None` where nothing else is asked.
    pub(crate) rules: Option<SchemaRules>,
    /// How they are shown, besides their names.
    pub(crate) columns: Vec<CustomColumn>,
    /// The fields by which they can be selected besides their metadata, as `spec.color`.
    pub(crate) selectable: Vec<Name>,
    /// Where replicas are found, if they can be scaled.
    pub(crate) scale: Option<ScalePaths>,
    /// The warning for every request to a deprecated version.
    pub(crate) deprecation: Option<String>,
    /// Whether clients can use this version. The server itself needs the others too.
    pub(crate) is_served: bool,
    /// Whether the kind is being deleted, so that nothing is created.
    pub(crate) is_ending: bool,
    /// All versions of the resource.
    pub(crate) versions: Arc<CustomVersions>,
}

impl CustomRules {
    /// Whether objects are written to the store in this version.
    pub(crate) fn is_stored(&self) -> bool {
        self.api_version == self.versions.stored
    }
}

/// Where the replicas of an object are found: members with dots between them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ScalePaths {
    /// How many are wanted.
    pub(crate) wanted: String,
    /// How many there are.
    pub(crate) present: String,
    /// Which pods they are, as the text of a selector; empty for nowhere.
    pub(crate) selector: String,
}

/// A custom resource in all its versions.
#[derive(Clone, Debug)]
pub struct CustomResource {
    /// What has its kinds; one row for each version.
    pub(crate) schema: Arc<Schema>,
    /// The rules of each row.
    pub(crate) rules: Vec<Arc<CustomRules>>,
}
