//! The shape of a JSON value, from its schema: its CEL type, how to read it, and its maximum size.
//!
//! *Source*: `pkg/cel/types.go` and `pkg/cel/common/schemas.go` of k8s.io/apiserver. Sizes decide
//! which rules a definition may have, so they are computed in the same way, oddities included.

mod schema;

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::types::Type;

pub use schema::field_name;

/// The shape of a JSON value.
#[derive(Clone, Debug, PartialEq)]
pub struct Shape {
    pub(crate) kind: ShapeKind,
    /// The most characters, elements or entries that it may have; 0 where that says nothing.
    pub(crate) elements_max: u64,
    /// The fewest bytes that it may take as JSON.
    pub(crate) bytes_min: u64,
    pub(crate) fit: Fit,
}

/// Whether a value that does not have its shape is an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fit {
    /// It is not: the shape comes from no schema.
    Unchecked,
    /// It is, unless it is null.
    Nullable,
    Exact,
}

/// What a shape is.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ShapeKind {
    /// Anything, read by what it turns out to be.
    Any,
    Bool,
    Int,
    Double,
    String,
    /// Base64.
    Bytes,
    Duration,
    Timestamp,
    List(Arc<Shape>, ListKind),
    Map(Arc<Shape>),
    Object(Arc<ObjectShape>),
}

/// Which lists are equal: `x-kubernetes-list-type`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[doc(hidden)]
pub enum ListKind {
    /// Those with the same elements in the same order.
    #[default]
    Atomic,
    /// Those with the same elements.
    Set,
    /// Those whose elements with the same values of these keys are equal.
    Map(Vec<String>),
}

/// An object with named fields.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ObjectShape {
    pub(crate) name: Arc<str>,
    /// By the name that expressions use: see [`field_name`].
    pub(crate) fields: BTreeMap<String, ShapeField>,
}

/// A field of an object.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ShapeField {
    pub(crate) json_name: String,
    pub(crate) shape: Arc<Shape>,
}

/// Anything: what `dyn` values are read by.
pub(crate) static ANY: Shape =
    Shape { kind: ShapeKind::Any, elements_max: 0, bytes_min: 1, fit: Fit::Unchecked };

impl Shape {
    /// Any value, read by what it turns out to be.
    #[must_use]
    pub fn any() -> Arc<Shape> {
        Arc::new(ANY.clone())
    }

    /// A text.
    #[must_use]
    pub fn string() -> Arc<Shape> {
        Arc::new(Shape {
            kind: ShapeKind::String,
            elements_max: 0,
            bytes_min: 2,
            fit: Fit::Unchecked,
        })
    }

    /// A truth value.
    #[must_use]
    pub fn bool() -> Arc<Shape> {
        Arc::new(Shape {
            kind: ShapeKind::Bool,
            elements_max: 0,
            bytes_min: 4,
            fit: Fit::Unchecked,
        })
    }

    /// An integer.
    #[must_use]
    pub fn int() -> Arc<Shape> {
        Arc::new(Shape { kind: ShapeKind::Int, elements_max: 0, bytes_min: 1, fit: Fit::Unchecked })
    }

    /// A floating-point number.
    #[must_use]
    pub fn double() -> Arc<Shape> {
        Arc::new(Shape {
            kind: ShapeKind::Double,
            elements_max: 0,
            bytes_min: 1,
            fit: Fit::Unchecked,
        })
    }

    /// A list of at most so many of these.
    #[must_use]
    pub fn list(element: Arc<Shape>, elements_max: u64) -> Arc<Shape> {
        let kind = ShapeKind::List(element, ListKind::Atomic);
        Arc::new(Shape { kind, elements_max, bytes_min: 2, fit: Fit::Unchecked })
    }

    /// A map from texts to at most so many of these.
    #[must_use]
    pub fn map(value: Arc<Shape>, elements_max: u64) -> Arc<Shape> {
        Arc::new(Shape {
            kind: ShapeKind::Map(value),
            elements_max,
            bytes_min: 2,
            fit: Fit::Unchecked,
        })
    }

    /// An object with these fields, by their names in JSON, and the name of its type.
    #[must_use]
    pub fn object<'f>(
        name: &str,
        fields: impl IntoIterator<Item = (&'f str, Arc<Shape>)>,
    ) -> Arc<Shape> {
        let fields = fields.into_iter().filter_map(|(json_name, shape)| {
            Some((field_name(json_name)?, ShapeField { json_name: json_name.to_owned(), shape }))
        });
        let object = ObjectShape { name: name.into(), fields: fields.collect() };
        Arc::new(Shape {
            kind: ShapeKind::Object(Arc::new(object)),
            elements_max: 0,
            bytes_min: 2,
            fit: Fit::Unchecked,
        })
    }

    /// The type that expressions see.
    #[must_use]
    pub fn cel_type(&self) -> Type {
        match &self.kind {
            ShapeKind::Any => Type::Dyn,
            ShapeKind::Bool => Type::Bool,
            ShapeKind::Int => Type::Int,
            ShapeKind::Double => Type::Double,
            ShapeKind::String => Type::String,
            ShapeKind::Bytes => Type::Bytes,
            ShapeKind::Duration => Type::Duration,
            ShapeKind::Timestamp => Type::Timestamp,
            ShapeKind::List(element, _) => Type::list(element.cel_type()),
            ShapeKind::Map(value) => Type::map(Type::String, value.cel_type()),
            ShapeKind::Object(object) => Type::Object(object.name.clone()),
        }
    }

    /// How often such a value may stand in one request: what a rule's cost is multiplied by where
    /// no schema above it has a limit.
    #[must_use]
    pub fn cardinality_max(&self) -> u64 {
        crate::limits::REQUEST_BYTES_MAX / (self.bytes_min + 1)
    }

    /// The shapes right within this one.
    pub(crate) fn inner(&self) -> Vec<&Arc<Shape>> {
        match &self.kind {
            ShapeKind::List(inner, _) | ShapeKind::Map(inner) => vec![inner],
            ShapeKind::Object(object) => object.fields.values().map(|field| &field.shape).collect(),
            _ => Vec::new(),
        }
    }
}

impl ObjectShape {
    /// How the value of a JSON field is read that may have no name in expressions.
    pub(crate) fn shape_of_json(&self, json_name: &str) -> &Shape {
        let field = field_name(json_name).and_then(|name| self.fields.get(&name));
        field.map_or(&ANY, |field| &*field.shape)
    }

    /// A field by the name in an expression; reserved words may be written as they are.
    pub(crate) fn field(&self, name: &str) -> Option<&ShapeField> {
        self.fields.get(name).or_else(|| {
            let escaped = field_name(name).filter(|escaped| escaped.len() == name.len() + 4)?;
            self.fields.get(&escaped)
        })
    }
}
