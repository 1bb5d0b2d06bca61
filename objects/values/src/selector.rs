//! Parses, prints and matches label selectors, from a query string (`a=b,c in (d,e)`) or from an
//! object (`matchLabels`).
//!
//! Invariant: a parsed selector prints to one canonical text, and that text parses to an equal
//! selector. The error messages are kube-apiserver's, because clients display them unchanged.
//!
//! Must not know: requests, storage, or any kind.

mod labels;
mod lexer;
mod parser;

use std::collections::{BTreeMap, HashMap};
use std::fmt;

pub use labels::{LabelSelector, Operator, Requirement};

/// An error from parsing a selector. The text becomes the message of a 400 Bad Request response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SelectorError(pub String);

impl SelectorError {
    fn new(text: impl fmt::Display) -> Self {
        Self(text.to_string())
    }
}

/// A borrowed map from names to strings, such as labels or selectable fields.
pub trait Lookup {
    /// Returns the value for `name`, if there is one.
    fn lookup(&self, name: &str) -> Option<&str>;
}

impl Lookup for BTreeMap<String, String> {
    fn lookup(&self, name: &str) -> Option<&str> {
        self.get(name).map(String::as_str)
    }
}

impl<S: std::hash::BuildHasher> Lookup for HashMap<String, String, S> {
    fn lookup(&self, name: &str) -> Option<&str> {
        self.get(name).map(String::as_str)
    }
}

/// Looks up keys in a JSON object such as `metadata.labels`. Values that are not strings count as
/// absent.
impl Lookup for serde_json::Map<String, serde_json::Value> {
    fn lookup(&self, name: &str) -> Option<&str> {
        self.get(name).and_then(serde_json::Value::as_str)
    }
}

/// Looks up keys in a JSON value. `null` and other non-objects act as an empty map.
impl Lookup for serde_json::Value {
    fn lookup(&self, name: &str) -> Option<&str> {
        self.get(name).and_then(serde_json::Value::as_str)
    }
}

/// Looks up keys in unsorted pairs. Objects have few labels, so a linear search is faster than
/// hashing.
impl<K: AsRef<str>, V: AsRef<str>> Lookup for [(K, V)] {
    fn lookup(&self, name: &str) -> Option<&str> {
        self.iter().find(|(key, _)| key.as_ref() == name).map(|(_, value)| value.as_ref())
    }
}

impl<K: AsRef<str>, V: AsRef<str>> Lookup for Vec<(K, V)> {
    fn lookup(&self, name: &str) -> Option<&str> {
        self.as_slice().lookup(name)
    }
}

impl<K: AsRef<str>, V: AsRef<str>, const N: usize> Lookup for [(K, V); N] {
    fn lookup(&self, name: &str) -> Option<&str> {
        self.as_slice().lookup(name)
    }
}

impl<T: Lookup + ?Sized> Lookup for &T {
    fn lookup(&self, name: &str) -> Option<&str> {
        (**self).lookup(name)
    }
}

/// Absent labels are an empty map.
impl<T: Lookup> Lookup for Option<T> {
    fn lookup(&self, name: &str) -> Option<&str> {
        self.as_ref().and_then(|map| map.lookup(name))
    }
}
