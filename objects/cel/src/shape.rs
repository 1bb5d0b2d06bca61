//! The shape of a JSON value, derived from its schema: its CEL type, how to read it, and its
//! maximum size.
//!
//! *Source*: `pkg/cel/types.go` and `pkg/cel/common/schemas.go` of k8s.io/apiserver. Sizes decide
//! which rules a CRD may have, so they are computed exactly as upstream does, quirks included.

mod schema;

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::types::Type;

pub use schema::field_name;

/// The CEL type and size limits of a JSON value.
#[derive(Clone, Debug, PartialEq)]
pub struct Shape {
    pub(crate) kind: ShapeKind,
    /// The maximum number of characters, elements or entries; 0 if not applicable.
    pub(crate) elements_max: u64,
    /// The minimum size of the value as JSON, in bytes.
    pub(crate) bytes_min: u64,
    pub(crate) fit: Fit,
}

/// Whether a value that does not match its shape is an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fit {
    /// A mismatch is not an error, because the shape does not come from a schema.
    Unchecked,
    /// A mismatch is an error, but null is allowed.
    Nullable,
    Exact,
}

/// The kind of value that a shape describes.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ShapeKind {
    /// Any value. Its CEL type follows from its JSON type.
    Any,
    Bool,
    Int,
    Double,
    String,
    /// Bytes, encoded in JSON as a base64 string.
    Bytes,
    Duration,
    Timestamp,
    List(Arc<Shape>, ListKind),
    Map(Arc<Shape>),
    Object(Arc<ObjectShape>),
    /// A value of this type that the caller constructs.
    Constructed(Type),
    /// A map that the caller constructs, with the shapes of its keys and of its values.
    ConstructedMap(Arc<Shape>, Arc<Shape>),
}

/// The `x-kubernetes-list-type` of a list, which decides when two lists are equal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[doc(hidden)]
pub enum ListKind {
    /// Lists are equal if they have the same elements in the same order.
    #[default]
    Atomic,
    /// Lists are equal if they have the same elements in any order.
    Set,
    /// Elements are matched by these key fields, and lists are equal if the matched elements are
    /// equal.
    Map(Vec<String>),
}

/// An object with named fields.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ObjectShape {
    pub(crate) name: Arc<str>,
    /// The fields, keyed by the escaped name that expressions use: see [`field_name`].
    pub(crate) fields: BTreeMap<String, ShapeField>,
}

/// A field of an object.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ShapeField {
    pub(crate) json_name: String,
    pub(crate) shape: Arc<Shape>,
}

/// The shape that accepts any value. It is used to read `dyn` values.
pub(crate) static ANY: Shape =
    Shape { kind: ShapeKind::Any, elements_max: 0, bytes_min: 1, fit: Fit::Unchecked };

impl Shape {
    /// Returns the shape of any value, whose CEL type follows from its JSON type.
    #[must_use]
    pub fn any() -> Arc<Shape> {
        Arc::new(ANY.clone())
    }

    /// Returns the shape of a string.
    #[must_use]
    pub fn string() -> Arc<Shape> {
        Arc::new(Shape {
            kind: ShapeKind::String,
            elements_max: 0,
            bytes_min: 2,
            fit: Fit::Unchecked,
        })
    }

    /// Returns the shape of a boolean.
    #[must_use]
    pub fn bool() -> Arc<Shape> {
        Arc::new(Shape {
            kind: ShapeKind::Bool,
            elements_max: 0,
            bytes_min: 4,
            fit: Fit::Unchecked,
        })
    }

    /// Returns the shape of an integer.
    #[must_use]
    pub fn int() -> Arc<Shape> {
        Arc::new(Shape { kind: ShapeKind::Int, elements_max: 0, bytes_min: 1, fit: Fit::Unchecked })
    }

    /// Returns the shape of a list with at most `elements_max` elements.
    #[must_use]
    pub fn list(element: Arc<Shape>, elements_max: u64) -> Arc<Shape> {
        let kind = ShapeKind::List(element, ListKind::Atomic);
        Arc::new(Shape { kind, elements_max, bytes_min: 2, fit: Fit::Unchecked })
    }

    /// Returns the shape of a map with string keys and at most `elements_max` entries.
    #[must_use]
    pub fn map(value: Arc<Shape>, elements_max: u64) -> Arc<Shape> {
        Arc::new(Shape {
            kind: ShapeKind::Map(value),
            elements_max,
            bytes_min: 2,
            fit: Fit::Unchecked,
        })
    }

    /// Returns the shape of an object with the given type name and fields. The fields are given by
    /// their JSON names.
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

    /// Returns a shape with a maximum size, for a value that no schema describes.
    pub(crate) fn bounded(kind: ShapeKind, elements_max: u64) -> Arc<Shape> {
        Arc::new(Shape { kind, elements_max, ..ANY.clone() })
    }

    /// Returns the CEL type of values with this shape.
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
            ShapeKind::Constructed(of_type) => of_type.clone(),
            ShapeKind::ConstructedMap(key, value) => Type::map(key.cel_type(), value.cel_type()),
        }
    }

    /// Returns how many such values fit in one request. A rule's cost is multiplied by this number
    /// if the enclosing schemas set no limit.
    #[must_use]
    pub fn cardinality_max(&self) -> u64 {
        crate::limits::REQUEST_BYTES_MAX / (self.bytes_min + 1)
    }

    /// Returns the shapes of the direct children: elements, map values or fields.
    pub(crate) fn inner(&self) -> Vec<&Arc<Shape>> {
        match &self.kind {
            ShapeKind::List(inner, _) | ShapeKind::Map(inner) => vec![inner],
            ShapeKind::Object(object) => object.fields.values().map(|field| &field.shape).collect(),
            _ => Vec::new(),
        }
    }
}

impl ObjectShape {
    /// Returns the shape of a field by its JSON name, even if expressions cannot name the field.
    pub(crate) fn shape_of_json(&self, json_name: &str) -> &Shape {
        let field = field_name(json_name).and_then(|name| self.fields.get(&name));
        field.map_or(&ANY, |field| &*field.shape)
    }

    /// Looks up a field by its name in an expression. Reserved words may be written without
    /// escaping.
    pub(crate) fn field(&self, name: &str) -> Option<&ShapeField> {
        self.fields.get(name).or_else(|| {
            let escaped = field_name(name).filter(|escaped| escaped.len() == name.len() + 4)?;
            self.fields.get(&escaped)
        })
    }
}
