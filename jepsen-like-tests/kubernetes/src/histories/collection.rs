//! The collections that the clients of a round use, with their paths and their keys in the store.

use serde_json::{Value, json};

/// The start of the names of the clients' namespaces.
const NAMESPACE_PREFIX: &str = "h-";
/// The API group of the clients' custom resources.
const GROUP: &str = "a.histories.test";

pub(super) const NAMESPACES: Collection = Collection::core("Namespace", "");
pub(super) const DEFINITIONS: Collection =
    Collection::cluster_scoped("apiextensions.k8s.io", "CustomResourceDefinition");

/// The objects of one kind in one namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Collection {
    group: &'static str,
    pub(super) kind: &'static str,
    /// The namespace, which is empty for a cluster-scoped kind.
    pub(super) namespace: &'static str,
}

impl Collection {
    /// Describes a collection of the core API group.
    pub(super) const fn core(kind: &'static str, namespace: &'static str) -> Self {
        Self { group: "", kind, namespace }
    }

    /// Describes all objects of a cluster-scoped kind.
    pub(super) const fn cluster_scoped(group: &'static str, kind: &'static str) -> Self {
        Self { group, kind, namespace: "" }
    }

    /// Describes a collection of custom objects.
    pub(super) const fn custom(kind: &'static str, namespace: &'static str) -> Self {
        Self { group: GROUP, kind, namespace }
    }

    /// Returns whether the store's history hides the contents of the objects.
    pub(super) fn is_encrypted(self) -> bool {
        self.kind == "Secret"
    }

    /// Returns the `apiVersion` of the objects.
    pub(super) fn api_version(self) -> String {
        join(&[self.group, "v1"])
    }

    /// Returns the path of an object, or of the collection if `name` is empty.
    pub(super) fn path(self, name: &str) -> String {
        let root = if self.group.is_empty() { "/api" } else { "/apis" };
        let scope = if self.namespace.is_empty() { "" } else { "namespaces" };
        join(&[root, self.group, "v1", scope, self.namespace, &plural(self.kind), name])
    }

    /// Returns the key of an object, or the prefix of all keys if `name` is empty.
    pub(super) fn key(self, name: &str) -> String {
        format_key(self.group, self.kind, self.namespace, name)
    }

    /// Returns the CustomResourceDefinition of a custom kind.
    pub(super) fn definition(self) -> Value {
        let schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
        json!({
            "metadata": {"name": format!("{}.{GROUP}", plural(self.kind))},
            "spec": {
                "group": GROUP,
                "scope": "Namespaced",
                "names": {"plural": plural(self.kind), "kind": self.kind},
                "versions": [{
                    "name": "v1", "served": true, "storage": true,
                    "schema": {"openAPIV3Schema": schema},
                }],
            },
        })
    }
}

/// Returns the key of the namespace of a key, if that is one of the clients' namespaces.
pub(super) fn namespace_key(key: &str) -> Option<String> {
    let namespace = key.rsplit('/').nth(1).filter(|it| it.starts_with(NAMESPACE_PREFIX))?;
    Some(NAMESPACES.key(namespace))
}

/// Returns the key of the definition of a key, if that is one of the clients' definitions.
pub(super) fn definition_key(key: &str) -> Option<String> {
    let (plural, _) = key.strip_prefix(GROUP)?.strip_prefix('/')?.split_once('/')?;
    Some(DEFINITIONS.key(&format!("{plural}.{GROUP}")))
}

/// Returns the keys of the namespace and the definition of a key.
pub(super) fn parent_keys(key: &str) -> impl Iterator<Item = String> + use<> {
    namespace_key(key).into_iter().chain(definition_key(key))
}

/// Returns the key of the owner that a reference of the object at `key` names.
pub(super) fn owner_key(key: &str, reference: &Value) -> String {
    let text = |field: &str| reference[field].as_str().unwrap_or_default();
    let group = text("apiVersion").split_once('/').map_or("", |(group, _)| group);
    format_key(group, text("kind"), key.rsplit('/').nth(1).unwrap_or_default(), text("name"))
}

fn format_key(group: &str, kind: &str, namespace: &str, name: &str) -> String {
    // Of the built-in groups, only that of the definitions is a part of its keys.
    let group = if [GROUP, DEFINITIONS.group].contains(&group) { group } else { "" };
    let folder = if kind == "Service" { "specs" } else { "" };
    format!("{}/{name}", join(&[group, &plural(kind), folder, namespace]))
}

fn plural(kind: &str) -> String {
    format!("{}s", kind.to_lowercase())
}

fn join(segments: &[&str]) -> String {
    Vec::from_iter(segments.iter().copied().filter(|it| !it.is_empty())).join("/")
}
