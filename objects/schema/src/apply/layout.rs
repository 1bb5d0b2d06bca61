//! Describes how the value at each position in an object is merged: by its Kubernetes type, or by
//! the value itself where no type is known.
//!
//! Invariant: a layout is as small as a few pointers, and is created anew for each position that a
//! traversal enters. A new source of types needs only a new variant; the traversals do not depend
//! on the variants.

use std::borrow::Cow;

use crate::Value;
use crate::openapi::default_of;
use crate::structural::StructuralSchema;
use crate::types::{Field, ListType, MapType, Name, RawForm, Schema, Shape, TypeId};

/// How a value is divided into separately owned fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LayoutForm<'s> {
    /// An atomic value, which has one set of owners.
    Whole,
    /// An object whose members are owned separately.
    Members,
    /// A list of unique scalars.
    Set,
    /// A list whose elements are identified by the values of these members.
    Keyed(&'s [Name]),
}

/// The type information that determines how the value at a position in an object is merged.
#[derive(Clone, Copy, Debug)]
pub enum Layout<'s> {
    /// A struct of a schema.
    Type(&'s Schema, TypeId),
    /// A field of a struct of a schema.
    Field(&'s Schema, &'s Field),
    /// An element of a list or map of a schema.
    Element(&'s Schema, &'s Shape),
    /// A custom resource. The type describes the metadata, and the structural schema describes
    /// everything else.
    Custom(&'s Schema, TypeId, &'s StructuralSchema),
    /// A position inside a custom resource, described by its structural schema.
    Structural(&'s StructuralSchema),
    /// A value of unknown type. Objects are merged by member, and all other values are atomic.
    Free,
    /// An atomic value, whatever it contains.
    Whole,
}

/// The required type of a scalar.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scalar {
    Text,
    Number,
    Bool,
    /// A string, a number or a boolean.
    Any,
}

impl<'s> Layout<'s> {
    /// Returns how a value at this position is merged.
    pub fn form(self, value: &Value) -> LayoutForm<'s> {
        match self {
            Self::Type(schema, id) => members_unless(schema.get(id).map),
            Self::Custom(..) => LayoutForm::Members,
            // Check the schema's type too, because a field set is traversed without the values.
            Self::Structural(schema) if schema.kind() == "array" || value.is_array() => {
                match schema.list_type() {
                    ListType::Set => LayoutForm::Set,
                    ListType::Map(keys) => LayoutForm::Keyed(keys),
                    ListType::Unstated | ListType::Atomic => LayoutForm::Whole,
                }
            }
            Self::Structural(schema) if schema.kind() == "object" || value.is_object() => {
                members_unless(schema.map_type())
            }
            Self::Field(schema, field) => match &field.shape {
                Shape::List(_) | Shape::WrappedList(_) => list_form(field),
                Shape::Object(id) if field.map == MapType::Unstated => {
                    members_unless(schema.get(*id).map)
                }
                Shape::Object(_) | Shape::Map(_) => members_unless(field.map),
                _ if self.is_free() && value.is_object() => LayoutForm::Members,
                _ => LayoutForm::Whole,
            },
            Self::Element(schema, Shape::Object(id)) => members_unless(schema.get(*id).map),
            Self::Element(_, Shape::Map(_)) => LayoutForm::Members,
            _ if self.is_free() && value.is_object() => LayoutForm::Members,
            _ => LayoutForm::Whole,
        }
    }

    /// Returns whether any value is allowed here, so that the value alone determines how it is
    /// merged.
    ///
    /// Compat: OpenAPI declares this for the fields that hold arbitrary JSON, except for the fields
    /// that hold whole objects.
    pub(super) fn is_free(self) -> bool {
        match self.shape() {
            Some((_, shape)) => {
                matches!(shape, Shape::SchemaOr(..) | Shape::Raw(RawForm::Json | RawForm::Any))
            }
            None => matches!(self, Self::Free),
        }
    }

    /// Returns the layout of a member and whether the type declares it, or `None` if the type
    /// allows no such member.
    pub fn member(self, name: &str) -> Option<(Layout<'s>, bool)> {
        match self.shape() {
            Some((schema, Shape::Object(id))) => Self::Type(schema, *id).member(name),
            Some((schema, Shape::Map(element))) => Some((Self::Element(schema, element), false)),
            Some(_) => Some((Self::Free, false)),
            None => match self {
                Self::Type(schema, id) => {
                    schema.get(id).field(name).map(|field| (Self::Field(schema, field), true))
                }
                Self::Custom(schema, id, own) => {
                    let known = Self::Type(schema, id).member(name);
                    // The root is never a bare object, because it has the fields of every resource.
                    let has_rule = own.has_property(name) || own.keeps_unknown_fields();
                    known.or_else(|| Self::Structural(own).member(name).filter(|_| has_rule))
                }
                Self::Structural(schema)
                    if schema.is_embedded_resource()
                        && matches!(name, "apiVersion" | "kind" | "metadata") =>
                {
                    let (types, id) = crate::custom::any_object();
                    Self::Type(types, id).member(name)
                }
                Self::Structural(schema) => match schema.member(name) {
                    Some(inside) => Some((Self::Structural(inside), schema.has_property(name))),
                    None => schema.accepts_unlisted_members().then_some((Self::Free, false)),
                },
                Self::Whole => Some((Self::Whole, false)),
                _ => Some((Self::Free, false)),
            },
        }
    }

    /// Returns the layout of the elements of a list.
    #[must_use]
    pub fn element(self) -> Layout<'s> {
        match self.shape() {
            Some((schema, Shape::List(element) | Shape::WrappedList(element))) => {
                Self::Element(schema, element)
            }
            None => match self {
                Self::Structural(schema) => schema.items().map_or(Self::Free, Self::Structural),
                _ => Self::Whole,
            },
            _ => Self::Whole,
        }
    }

    /// Returns the default value of a key field, for a list element that omits the field.
    pub(super) fn default_of(self, key: &str) -> Option<Cow<'s, Value>> {
        match self.member(key)? {
            (Self::Field(_, field), _) => match &field.default {
                Some(default) => Some(Cow::Borrowed(default)),
                None => default_of(field).map(Cow::Owned),
            },
            (Self::Structural(schema), _) => schema.default_value().map(Cow::Borrowed),
            _ => None,
        }
    }

    /// Returns the required scalar type, if any.
    pub(super) fn scalar(self) -> Option<Scalar> {
        if let Self::Structural(schema) = self {
            return match schema.kind() {
                "" => None,
                _ if schema.is_int_or_string() => Some(Scalar::Any),
                "string" if schema.has_special_format() => Some(Scalar::Any),
                "string" => Some(Scalar::Text),
                "integer" | "number" => Some(Scalar::Number),
                "boolean" => Some(Scalar::Bool),
                _ => None,
            };
        }
        let (_, shape) = self.shape()?;
        Some(match shape {
            Shape::Bool => Scalar::Bool,
            Shape::Int32 | Shape::Int64 | Shape::Float64 => Scalar::Number,
            Shape::String | Shape::Bytes | Shape::Duration => Scalar::Text,
            Shape::Time | Shape::MicroTime | Shape::Quantity => Scalar::Any,
            // Compat: an `IntOrString` may hold anything until the object is converted.
            _ => return None,
        })
    }

    pub(super) fn is_map(self) -> bool {
        matches!(self, Self::Type(..) | Self::Custom(..))
            || matches!(self, Self::Structural(schema) if schema.kind() == "object")
            || matches!(self.shape(), Some((_, Shape::Object(_) | Shape::Map(_))))
    }

    pub(super) fn is_list(self) -> bool {
        matches!(self, Self::Structural(schema) if schema.kind() == "array")
            || matches!(self.shape(), Some((_, Shape::List(_) | Shape::WrappedList(_))))
    }

    fn shape(self) -> Option<(&'s Schema, &'s Shape)> {
        match self {
            Self::Field(schema, field) => Some((schema, &field.shape)),
            Self::Element(schema, shape) => Some((schema, shape)),
            _ => None,
        }
    }
}

fn members_unless(map: MapType) -> LayoutForm<'static> {
    if map == MapType::Atomic { LayoutForm::Whole } else { LayoutForm::Members }
}

/// Returns how a list field is merged. Compat: if OpenAPI specifies no list type, the field's
/// strategic merge patch settings apply.
fn list_form(field: &Field) -> LayoutForm<'_> {
    match &field.list {
        ListType::Atomic => LayoutForm::Whole,
        ListType::Set => LayoutForm::Set,
        ListType::Map(keys) => LayoutForm::Keyed(keys),
        ListType::Unstated if !field.patch.merges() => LayoutForm::Whole,
        ListType::Unstated => match &field.merge_key {
            Some(key) => LayoutForm::Keyed(std::slice::from_ref(key)),
            None => LayoutForm::Set,
        },
    }
}
