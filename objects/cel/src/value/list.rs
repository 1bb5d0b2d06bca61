//! Lists: of the JSON, read element by element, or made.

use std::sync::Arc;

use serde_json::Value as Json;

use super::{Value, read};
use crate::shape::{ListKind, Shape};

/// A list.
#[derive(Clone, Debug)]
pub enum List<'a> {
    /// A list of the JSON.
    #[doc(hidden)]
    Json(JsonList<'a>),
    /// A list that an expression made.
    Made(Arc<Vec<Value<'a>>>),
    /// A list of the JSON with elements added, each of which it has once.
    #[doc(hidden)]
    Merged(Arc<Vec<Value<'a>>>, &'a ListKind),
}

/// Elements of the JSON with the shape that they are read by.
#[derive(Clone, Copy, Debug)]
pub struct JsonList<'a> {
    pub(crate) elements: &'a [Json],
    pub(crate) shape: &'a Shape,
    pub(crate) kind: &'a ListKind,
}

impl<'a> List<'a> {
    /// How many elements it has.
    #[must_use]
    pub fn len(&self) -> usize {
        match self {
            List::Json(json) => json.elements.len(),
            List::Made(elements) | List::Merged(elements, _) => elements.len(),
        }
    }

    /// Whether it has none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The element at this place, from 0.
    #[must_use]
    pub fn get(&self, at: usize) -> Option<Value<'a>> {
        match self {
            List::Json(json) => json.elements.get(at).map(|element| read(element, json.shape)),
            List::Made(elements) | List::Merged(elements, _) => elements.get(at).cloned(),
        }
    }

    /// What makes elements the same, where each may be there once.
    pub(crate) fn distinct_kind(&self) -> Option<&'a ListKind> {
        match self {
            List::Json(JsonList { kind: ListKind::Atomic, .. }) | List::Made(_) => None,
            List::Json(json) => Some(json.kind),
            List::Merged(_, kind) => Some(kind),
        }
    }

    /// The elements in their order.
    pub fn iter(&self) -> impl Iterator<Item = Value<'a>> + '_ {
        (0..self.len()).filter_map(|at| self.get(at))
    }

    /// Concatenates the lists. An unshared list grows in place, which is how loops build lists.
    pub(crate) fn joined(self, other: &List<'a>) -> Value<'a> {
        if self.is_empty() {
            return Value::List(other.clone());
        }
        if let Some(kind) = self.distinct_kind() {
            return super::equality::merged(kind, &self, other);
        }
        let mut elements = match self {
            List::Made(elements) => elements,
            List::Json(_) | List::Merged(..) => Arc::new(self.iter().collect()),
        };
        Arc::make_mut(&mut elements).extend(other.iter());
        Value::List(List::Made(elements))
    }
}
