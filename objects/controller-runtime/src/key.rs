//! The key that identifies an object within its kind: its namespace and name.
//!
//! Invariant: the namespace of a cluster-scoped object is the empty string, so that keys of both
//! scopes sort and print the same way.

use std::fmt;

use kube::Resource;
use kube::api::ObjectMeta;

/// The namespace and name of an object. The kind is implied by where the key is used.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectKey {
    /// The object's namespace, which is empty for cluster-scoped kinds.
    pub namespace: String,
    /// The object's `metadata.name`.
    pub name: String,
}

impl ObjectKey {
    /// Creates a key from a namespace and a name.
    pub fn new(namespace: impl Into<String>, name: impl Into<String>) -> Self {
        Self { namespace: namespace.into(), name: name.into() }
    }

    /// Returns the key of an object. A missing name, which a server never sends, becomes the empty
    /// string.
    pub fn of<K: Resource>(object: &K) -> Self {
        Self::from_meta(object.meta())
    }

    /// Returns the key of the object that has this metadata.
    pub fn from_meta(meta: &ObjectMeta) -> Self {
        Self {
            namespace: meta.namespace.clone().unwrap_or_default(),
            name: meta.name.clone().unwrap_or_default(),
        }
    }
}

impl fmt::Display for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.namespace.is_empty() {
            f.write_str(&self.name)
        } else {
            write!(f, "{}/{}", self.namespace, self.name)
        }
    }
}
