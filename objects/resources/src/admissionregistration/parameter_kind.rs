//! The kind of the objects that an admission policy receives as `params`.

use std::fmt;
use std::sync::Arc;

use api_base::tables::read::text;
use registry::{Catalogue, ServedResource};
use schema::Value;

/// A policy's `paramKind`.
#[derive(Debug, Clone)]
pub struct ParameterKind {
    pub(crate) group: String,
    pub(crate) version: String,
    pub(crate) kind: String,
}

impl ParameterKind {
    /// Reads the `paramKind` of a policy. Returns `None` if the policy has no parameters.
    pub fn from_policy(policy: &Value) -> Option<Self> {
        let value = policy["spec"].get("paramKind")?;
        let api_version = text(value, "apiVersion");
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        let [group, version, kind] = [group, version, text(value, "kind")].map(str::to_owned);
        Some(Self { group, version, kind })
    }

    /// Returns the resource that serves this kind, if there is one.
    pub fn resolve(&self, catalogue: &Catalogue) -> Option<Arc<ServedResource>> {
        let Self { group, version, kind } = self;
        let found = catalogue.resources().iter().find(|resource| {
            resource.kind() == kind
                && resource.group() == group
                && resource.facts.version == version.as_str()
        });
        found.cloned()
    }
}

impl fmt::Display for ParameterKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}, Kind={}", self.group, self.version, self.kind)
    }
}
