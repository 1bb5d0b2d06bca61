//! List values: JSON arrays that are read lazily, and lists that expressions build.

use std::sync::Arc;

use serde_json::Value as Json;

use super::{Value, read};
use crate::shape::{ListKind, Shape};

/// A CEL list value.
#[derive(Clone, Debug)]
pub enum List<'a> {
    /// A JSON array, read in place.
    #[doc(hidden)]
    Json(JsonList<'a>),
    /// A list that an expression built.
    Made(Arc<Vec<Value<'a>>>),
    /// The result of concatenating a JSON set or map list with another list. Its elements are
    /// unique.
    #[doc(hidden)]
    Merged(Arc<Vec<Value<'a>>>, &'a ListKind),
}

/// The elements of a JSON array, with the shape by which they are read.
#[derive(Clone, Copy, Debug)]
pub struct JsonList<'a> {
    pub(crate) elements: &'a [Json],
    pub(crate) shape: &'a Shape,
    pub(crate) kind: &'a ListKind,
}

impl<'a> List<'a> {
    /// Returns the number of elements.
    #[must_use]
    pub fn len(&self) -> usize {
        match self {
            List::Json(json) => json.elements.len(),
            List::Made(elements) | List::Merged(elements, _) => elements.len(),
        }
    }

    /// Returns whether the list is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the element at this zero-based index.
    #[must_use]
    pub fn get(&self, at: usize) -> Option<Value<'a>> {
        match self {
            List::Json(json) => json.elements.get(at).map(|element| read(element, json.shape)),
            List::Made(elements) | List::Merged(elements, _) => elements.get(at).cloned(),
        }
    }

    /// Returns the list type if it requires unique elements (set or map).
    pub(crate) fn distinct_kind(&self) -> Option<&'a ListKind> {
        match self {
            List::Json(JsonList { kind: ListKind::Atomic, .. }) | List::Made(_) => None,
            List::Json(json) => Some(json.kind),
            List::Merged(_, kind) => Some(kind),
        }
    }

    /// Iterates over the elements in order.
    pub fn iter(&self) -> impl Iterator<Item = Value<'a>> + '_ {
        (0..self.len()).filter_map(|at| self.get(at))
    }

    /// Concatenates the lists. An unshared list grows in place, which is how loops build lists.
    pub(crate) fn concat(self, other: &List<'a>) -> Value<'a> {
        if self.is_empty() {
            return Value::List(other.clone());
        }
        if let Some(kind) = self.distinct_kind() {
            return super::equality::merge_lists(kind, &self, other);
        }
        let mut elements = match self {
            List::Made(elements) => elements,
            List::Json(_) | List::Merged(..) => Arc::new(self.iter().collect()),
        };
        Arc::make_mut(&mut elements).extend(other.iter());
        Value::List(List::Made(elements))
    }
}
