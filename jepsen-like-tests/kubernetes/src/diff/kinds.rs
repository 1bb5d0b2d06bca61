//! The kinds that the differential tests exercise, read from `kinds.yaml`.
//!
//! Must not know: which requests are sent for them.

use anyhow::{Context, Result};
use serde::Deserialize;
use serde_json::Value;

/// A kind and its test data.
#[derive(Debug, Clone, Deserialize)]
pub struct ComparedKind {
    /// The prefix of the kind's paths: `api/v1` or `apis/<group>/<version>`.
    pub at: String,
    /// The resource's name.
    pub plural: String,
    /// Whether the kind is namespaced.
    pub namespaced: bool,
    /// Whether the kind has a status subresource.
    #[serde(default)]
    pub status: bool,
    /// Whether the kind has a scale subresource.
    #[serde(default)]
    pub scale: bool,
    /// Whether the kind is excluded from random scenarios, so that existing seeds keep generating
    /// the same requests. It still has a lifecycle scenario.
    #[serde(default)]
    pub later: bool,
    /// An example object, without `apiVersion` and name.
    object: Value,
    /// A valid merge patch that changes the example object.
    pub change: Value,
    /// A merge patch that must be rejected, or at least must not change any read-only field.
    pub wrong: Value,
}

impl ComparedKind {
    /// Returns the kind's name.
    #[must_use]
    pub fn kind(&self) -> &str {
        self.object["kind"].as_str().unwrap_or_default()
    }

    /// Returns whether this is the custom resource, which a scenario must define first.
    pub(super) fn is_custom(&self) -> bool {
        self.plural == "widgets"
    }

    /// Returns the API version, such as `v1` or `apps/v1`.
    #[must_use]
    pub fn api_version(&self) -> &str {
        self.at.split_once('/').map_or("", |(_, version)| version)
    }

    /// Returns the path of the kind's collection in a namespace.
    #[must_use]
    pub fn collection(&self, namespace: &str) -> String {
        if self.namespaced {
            return format!("/{}/namespaces/{namespace}/{}", self.at, self.plural);
        }
        format!("/{}/{}", self.at, self.plural)
    }

    /// Returns a new object of this kind with the given name and labels.
    #[must_use]
    pub fn object(&self, namespace: &str, name: &str, labels: &Value) -> Value {
        let mut object = in_namespace(&self.object, namespace);
        object["apiVersion"] = self.api_version().into();
        object["metadata"] = serde_json::json!({"name": name, "labels": labels});
        if self.namespaced {
            object["metadata"]["namespace"] = namespace.into();
        }
        object
    }
}

/// Returns the value with `{{ns}}` replaced by the namespace's name.
fn in_namespace(value: &Value, namespace: &str) -> Value {
    match value {
        Value::String(text) => text.replace("{{ns}}", namespace).into(),
        Value::Array(items) => items.iter().map(|item| in_namespace(item, namespace)).collect(),
        Value::Object(fields) => {
            let fields = fields.iter();
            fields.map(|(name, value)| (name.clone(), in_namespace(value, namespace))).collect()
        }
        other => other.clone(),
    }
}

/// Returns all kinds, in the order of the file.
pub fn all() -> Result<Vec<ComparedKind>> {
    serde_saphyr::from_str(include_str!("kinds.yaml")).context("kinds.yaml")
}

#[cfg(test)]
mod tests {
    #[test]
    fn kinds_yaml_parses_and_has_at_least_25_kinds() {
        let kinds = super::all().expect("the file is part of this crate");
        assert!(kinds.len() >= 25, "{}", kinds.len());
        for kind in &kinds {
            assert!(!kind.kind().is_empty() && !kind.api_version().is_empty(), "{}", kind.plural);
        }
    }
}
