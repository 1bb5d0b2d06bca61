//! Label selectors: read from a query (`a=b,c in (d,e)`) or from an object (`matchLabels`), printed
//! back, and matched.
//!
//! Invariant: a parsed selector prints to one canonical text, and that text parses to an equal
//! selector. Error texts are kube-apiserver's, since clients show them as they are.
//! Must not know: requests, storage, or any kind.

mod labels;
mod lexer;
mod parser;

use std::collections::{BTreeMap, HashMap};
use std::fmt;

pub use labels::{LabelSelector, Operator, Requirement};

/// A selector that does not parse: 400 BadRequest with this text as its message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SelectorError(pub String);

impl SelectorError {
    fn new(text: impl fmt::Display) -> Self {
        Self(text.to_string())
    }
}

/// A borrowed map of texts by name: labels, or selectable fields.
pub trait Lookup {
    /// The value under `name`, if there is one.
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

/// A JSON object such as `metadata.labels`; values that are no texts count as absent.
impl Lookup for serde_json::Map<String, serde_json::Value> {
    fn lookup(&self, name: &str) -> Option<&str> {
        self.get(name).and_then(serde_json::Value::as_str)
    }
}

/// A JSON value: `null` and everything else that is not an object is an empty map.
impl Lookup for serde_json::Value {
    fn lookup(&self, name: &str) -> Option<&str> {
        self.get(name).and_then(serde_json::Value::as_str)
    }
}

/// A few pairs in any order. Objects have few labels: looking through them beats hashing.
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
