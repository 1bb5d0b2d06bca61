//! Normalizes a value as decoding into Go's type and encoding again would.
//!
//! Kubernetes decodes a body into a Go struct and encodes that struct again: unknown fields are
//! dropped, zero values are added or removed according to `omitempty`, and quantities and times get
//! Go's canonical form. It then stores the struct as protobuf, which does not distinguish an empty
//! list from a missing one, so an empty list that Go always writes is read back as null. This
//! module applies the same changes directly to the value, using the schema.
//!
//! Invariants: normalizing twice gives the same result as once (except for Go's zero time behind a
//! pointer, which is written as null and then read as absent); a value is traversed once, in step
//! with the sorted fields of its type; a path is built only when there is an error. Compat: if
//! there are several errors, Go reports the first in document order, Engram the first in name
//! order.
//!
//! Must not know: any single kind.

mod empty;
mod leaves;
mod strict;
mod unknown;

use std::cell::Cell;

use serde_json::Map;

pub use self::empty::{EmptyPart, empty_parts};
pub use self::strict::strict_findings;
pub use self::unknown::unknown_fields;
use crate::Value;
use crate::types::{Field, Name, Omit, Schema, SchemaOr, Shape, Type, TypeId};

/// The maximum number of zero values added to one object. A four-byte `null` in a list of structs
/// can grow to a kilobyte; realistic objects need a few hundred.
const ADDED_MAX: usize = 1 << 17;

/// An error for a value that cannot be decoded into its Go type, with the message of Go's decoder.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct TypeMismatch {
    /// The full error text, which follows a prefix such as `cannot be handled as a Deployment: `.
    pub message: String,
}

/// Normalizes a value as Go's typed decoding and encoding would: drops unknown fields, nulls and
/// omitted zero values, adds the zero values that Go always writes, and formats quantities and
/// times like Go.
///
/// *Errors*: a value has the wrong type, with the message of Go's decoder. The input is consumed.
pub fn normalize(schema: &Schema, id: TypeId, value: Value) -> Result<Value, TypeMismatch> {
    normalize_by(&Walk { schema, added: Cell::new(0), keeps_empty: false }, id, value)
}

/// Normalizes a value that a client sent and that has not been stored yet. An empty list or map
/// that Go always writes stays empty instead of becoming null, because the sender owns that field.
///
/// *Errors*: those of [`normalize`].
pub fn normalize_sent(schema: &Schema, id: TypeId, value: Value) -> Result<Value, TypeMismatch> {
    normalize_by(&Walk { schema, added: Cell::new(0), keeps_empty: true }, id, value)
}

fn normalize_by(walk: &Walk<'_>, id: TypeId, mut value: Value) -> Result<Value, TypeMismatch> {
    match walk.object(id, &mut value) {
        Ok(()) => Ok(value),
        Err(mismatch) => {
            let expected = || walk.schema.go_name(id);
            Err(TypeMismatch { message: mismatch.into_message(expected) })
        }
    }
}

/// A decoding error that is propagating up; each enclosing struct adds its segment of the path.
#[derive(Debug)]
pub(crate) enum Mismatch {
    /// A complete error message from the parser of a value such as a time or a quantity. The
    /// message is reported without a field path.
    Whole(String),
    /// A JSON value whose type does not match the Go type.
    Type {
        /// A description of the JSON value that was found, such as `string` or `number 1.5`.
        found: String,
        /// The name of the expected Go type, if the decoder of the value supplies it, such as
        /// `int32` for an IntOrString. If `None`, the name comes from the struct field's schema.
        expected: Option<&'static str>,
        /// The number of lists and maps that enclose the mismatched value within its struct field.
        levels: usize,
        /// The name of the expected Go type, set when the error reaches a struct field.
        expected_text: String,
        /// The name of the innermost struct.
        owner: Option<Name>,
        /// The field names of the path, innermost first.
        path: Vec<Name>,
    },
}

impl Mismatch {
    fn of(value: &Value, expected: Option<&'static str>) -> Self {
        let found = match value {
            Value::Null => "null".to_owned(),
            Value::Bool(_) => "bool".to_owned(),
            Value::Number(_) => "number".to_owned(),
            Value::String(_) => "string".to_owned(),
            Value::Array(_) => "array".to_owned(),
            Value::Object(_) => "object".to_owned(),
        };
        Self::found(found, expected)
    }

    fn found(found: String, expected: Option<&'static str>) -> Self {
        let (owner, expected_text, path) = (None, String::new(), Vec::new());
        Self::Type { found, expected, levels: 0, expected_text, owner, path }
    }

    /// Chooses which of two errors to report. Compat: Go continues after a type mismatch and
    /// reports the first one at the end; if the parser of a value such as a time fails, Go stops
    /// and reports that error instead.
    fn after(self, earlier: Option<Self>) -> Self {
        match (earlier, &self) {
            (Some(whole @ Self::Whole(_)), _) => whole,
            (Some(earlier), Self::Type { .. }) => earlier,
            _ => self,
        }
    }

    fn out_of_element(mut self) -> Self {
        if let Self::Type { levels, owner: None, .. } = &mut self {
            *levels += 1;
        }
        self
    }

    fn out_of_field(mut self, schema: &Schema, struct_type: &Type, field: &Field) -> Self {
        if let Self::Type { expected, levels, expected_text, owner, path, .. } = &mut self {
            if owner.is_none() {
                *owner = Some(struct_type.short_name().into());
                *expected_text = match expected {
                    Some(known) => (*known).to_owned(),
                    None => schema.go_type(field, *levels),
                };
            }
            path.push(field.json.clone());
            path.extend(field.embedded.iter().rev().cloned());
        }
        self
    }

    fn into_message(self, root: impl FnOnce() -> String) -> String {
        match self {
            Self::Whole(message) => message,
            Self::Type { found, owner: None, .. } => {
                format!("json: cannot unmarshal {found} into Go value of type {}", root())
            }
            Self::Type { found, expected_text, owner: Some(owner), mut path, .. } => {
                path.reverse();
                let path = path.join(".");
                format!(
                    "json: cannot unmarshal {found} into Go struct field {owner}.{path} of type \
                     {expected_text}"
                )
            }
        }
    }
}

type WalkResult = Result<(), Mismatch>;

/// Checks a value of a Go type with a custom JSON decoder, as if the value were not inside a
/// struct.
pub(crate) fn check_alone(shape: &Shape, value: &Value) -> Result<(), String> {
    leaves::normalize(shape, &mut value.clone()).map_err(|mismatch| {
        let expected = match mismatch {
            Mismatch::Type { expected: Some(expected), .. } => expected,
            _ => leaves::go_type(shape),
        };
        mismatch.into_message(|| expected.to_owned())
    })
}

struct Walk<'schema> {
    schema: &'schema Schema,
    added: Cell<usize>,
    keeps_empty: bool,
}

impl Walk<'_> {
    /// Normalizes a struct. Null becomes the zero struct.
    fn object(&self, id: TypeId, value: &mut Value) -> WalkResult {
        let struct_type = self.schema.get(id);
        match value {
            Value::Object(map) => self.fields(struct_type, map),
            Value::Null => {
                *value = self.zero_object(struct_type)?;
                Ok(())
            }
            other => Err(Mismatch::of(other, None)),
        }
    }

    /// Normalizes the fields of a struct. The map's keys and the type's fields are both sorted, so
    /// they are traversed in step.
    fn fields(&self, struct_type: &Type, map: &mut Map<String, Value>) -> WalkResult {
        let mut names =
            struct_type.by_json.iter().map(|index| &struct_type.fields[usize::from(*index)]);
        let mut next = names.next();
        let mut failed = None;
        map.retain(|name, value| {
            // Most names differ in their first byte, so this is quicker than a call of `memcmp`.
            while next.is_some_and(|field| field.json.bytes().lt(name.bytes())) {
                next = names.next();
            }
            let Some(field) = next.filter(|field| field.json == name) else {
                return struct_type.is_open;
            };
            if value.is_null() {
                return false;
            }
            self.field(field, value).unwrap_or_else(|mismatch| {
                let mismatch = mismatch.out_of_field(self.schema, struct_type, field);
                failed = Some(mismatch.after(failed.take()));
                false
            })
        });
        if let Some(mismatch) = failed {
            return Err(mismatch);
        }
        self.add_always_written_fields(struct_type, map)
    }

    fn add_always_written_fields(
        &self,
        struct_type: &Type,
        map: &mut Map<String, Value>,
    ) -> WalkResult {
        for index in &struct_type.always {
            let field = &struct_type.fields[usize::from(*index)];
            if !map.contains_key(&*field.json) {
                let zero = if field.pointer { Value::Null } else { self.zero(&field.shape)? };
                map.insert(field.json.to_string(), zero);
                self.added.set(self.added.get() + 1);
            }
        }
        if self.added.get() > ADDED_MAX {
            return Err(Mismatch::Whole("too many empty parts".to_owned()));
        }
        Ok(())
    }

    /// Normalizes a field, and returns whether Go would write it.
    fn field(&self, field: &Field, value: &mut Value) -> Result<bool, Mismatch> {
        self.shape(&field.shape, value)?;
        Ok(match field.omit {
            Omit::Never if self.keeps_empty => true,
            Omit::Never => {
                if matches!(field.shape, Shape::List(_) | Shape::Map(_)) && is_empty(value) {
                    *value = Value::Null;
                }
                true
            }
            Omit::Empty => field.pointer || field.shape.is_struct() || !is_empty(value),
            Omit::Zero => !value.is_null() && (field.pointer || !is_empty(value)),
        })
    }

    fn shape(&self, shape: &Shape, value: &mut Value) -> WalkResult {
        match shape {
            Shape::Object(id) => self.object(*id, value),
            Shape::List(element) | Shape::WrappedList(element) => self.list(element, value),
            Shape::Map(element) => self.map(element, value),
            Shape::SchemaOr(id, other) => self.schema_or(*id, *other, value),
            leaf => leaves::normalize(leaf, value),
        }
    }

    fn list(&self, element: &Shape, value: &mut Value) -> WalkResult {
        let Value::Array(items) = value else { return Err(Mismatch::of(value, None)) };
        self.elements(element, items.iter_mut())
    }

    fn map(&self, element: &Shape, value: &mut Value) -> WalkResult {
        let Value::Object(entries) = value else { return Err(Mismatch::of(value, None)) };
        self.elements(element, entries.values_mut())
    }

    fn elements<'value>(
        &self,
        element: &Shape,
        items: impl Iterator<Item = &'value mut Value>,
    ) -> WalkResult {
        let mut failed = None;
        for item in items {
            if let Err(mismatch) = self.element(element, item) {
                let whole = matches!(mismatch, Mismatch::Whole(_));
                failed = Some(mismatch.after(failed));
                if whole {
                    break;
                }
            }
        }
        failed.map_or(Ok(()), Err)
    }

    /// Normalizes a list or map element. As in Go, a null element becomes the zero value.
    fn element(&self, shape: &Shape, value: &mut Value) -> WalkResult {
        if value.is_null() {
            *value = match shape {
                // Compat: stored objects are read back from protobuf, where bytes are never null.
                Shape::Bytes => Value::String(String::new()),
                shape => self.zero(shape)?,
            };
            return Ok(());
        }
        self.shape(shape, value).map_err(Mismatch::out_of_element)
    }

    /// Normalizes a `JSONSchemaPropsOr…` union. Compat: Go's decoder for the array unions leaves a
    /// value of neither form at zero.
    fn schema_or(&self, id: TypeId, other: SchemaOr, value: &mut Value) -> WalkResult {
        match (other, &mut *value) {
            (_, Value::Object(_)) => self.object(id, value),
            (SchemaOr::Bool, Value::Bool(_)) => Ok(()),
            (SchemaOr::Array, Value::Array(_)) => self.list(&Shape::Object(id), value),
            (SchemaOr::StringArray, Value::Array(_)) => self.list(&Shape::String, value),
            (SchemaOr::Bool, _) => {
                Err(Mismatch::Whole("boolean or JSON schema expected".to_owned()))
            }
            (SchemaOr::Array | SchemaOr::StringArray, found) => {
                *found = Value::Null;
                Ok(())
            }
        }
    }

    /// Returns the JSON that Go writes for the zero value of a shape.
    fn zero(&self, shape: &Shape) -> Result<Value, Mismatch> {
        match shape {
            Shape::Object(id) => self.zero_object(self.schema.get(*id)),
            leaf => Ok(leaves::zero(leaf)),
        }
    }

    fn zero_object(&self, struct_type: &Type) -> Result<Value, Mismatch> {
        let mut map = Map::new();
        self.add_always_written_fields(struct_type, &mut map)?;
        Ok(Value::Object(map))
    }
}

/// Returns whether Go's `omitempty` considers the value empty.
fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(value) => !value,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(entries) => entries.is_empty(),
    }
}

impl Schema {
    /// Returns a type's name as Go's reflection prints it, such as `v1.PodSpec`.
    fn go_name(&self, id: TypeId) -> String {
        let name = self.get(id).name.as_str();
        name.split_once('/').map_or(name, |(_, rest)| rest).to_owned()
    }

    /// Returns the Go type name of a field, or of the elements nested `levels` lists or maps deep
    /// inside it.
    fn go_type(&self, field: &Field, levels: usize) -> String {
        let mut shape = &field.shape;
        let mut written = field.go_type.as_deref();
        for _ in 0..levels {
            let Some(element) = shape.element() else { break };
            shape = element;
            let inner = written.and_then(|text| Some(text.split_once(']')?.1));
            written = inner.map(|text| text.trim_start_matches('*'));
        }
        written.map_or_else(|| self.go_shape(shape), str::to_owned)
    }

    fn go_shape(&self, shape: &Shape) -> String {
        match shape {
            Shape::List(element) | Shape::WrappedList(element) => {
                format!("[]{}", self.go_shape(element))
            }
            Shape::Map(element) => format!("map[string]{}", self.go_shape(element)),
            Shape::Object(id) => self.go_name(*id),
            leaf => leaves::go_type(leaf).to_owned(),
        }
    }
}

#[cfg(test)]
mod tests;
