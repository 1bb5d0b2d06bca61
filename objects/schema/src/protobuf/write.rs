//! Encodes a JSON value as protobuf, from the end to the beginning like Go's generated code.
//!
//! Must not know: where the bytes go.

use bytes::Bytes;
use values::duration;
use values::time::{Time, TimeError};

use super::read::{FIRST, FOURTH, RAW, SECOND, THIRD};
use super::wire::ReverseWriter;
use super::{MAGIC, ProtobufError};
use crate::Value;
use crate::types::{Field, Schema, SchemaOr, Shape, Type, TypeId, WireMember};

type EncodeResult = Result<(), ProtobufError>;

pub(super) fn message(schema: &Schema, id: TypeId, value: &Value) -> Result<Bytes, ProtobufError> {
    let mut write = MessageEncoder { schema, out: ReverseWriter::default() };
    write.message(id, value)?;
    Ok(write.out.into_bytes())
}

pub(super) fn enveloped(
    schema: &Schema,
    id: TypeId,
    value: &Value,
) -> Result<Bytes, ProtobufError> {
    let mut write = MessageEncoder { schema, out: ReverseWriter::default() };
    write.out.bytes_field(FOURTH, b"");
    write.out.bytes_field(THIRD, b"");
    let before = write.out.len();
    write.message(id, value)?;
    write.out.length(RAW, before);
    let before = write.out.len();
    for (tag, name) in [(SECOND, "kind"), (FIRST, "apiVersion")] {
        let text = value.get(name).and_then(Value::as_str).unwrap_or_default();
        write.out.bytes_field(tag, text.as_bytes());
    }
    write.out.length(FIRST, before);
    write.out.bytes(&MAGIC);
    Ok(write.out.into_bytes())
}

struct MessageEncoder<'schema> {
    schema: &'schema Schema,
    out: ReverseWriter,
}

impl<'schema> MessageEncoder<'schema> {
    fn message(&mut self, id: TypeId, value: &Value) -> EncodeResult {
        if !value.is_object() && !value.is_null() {
            return Err(mismatch(value, "an object"));
        }
        let message_type = self.schema.get(id);
        self.members(message_type, &message_type.wire, value)
    }

    fn members(
        &mut self,
        message_type: &'schema Type,
        members: &'schema [WireMember],
        value: &Value,
    ) -> EncodeResult {
        for member in members.iter().rev() {
            match member {
                WireMember::Field(index) => {
                    let field = &message_type.fields[usize::from(*index)];
                    self.field(field, value.get(&*field.json).unwrap_or(&Value::Null))?;
                }
                WireMember::Inline { tag, pointer, members } => {
                    let before = self.out.len();
                    self.members(message_type, members, value)?;
                    if !pointer || self.out.len() > before {
                        self.out.length(*tag, before);
                    }
                }
            }
        }
        Ok(())
    }

    fn field(&mut self, field: &'schema Field, value: &Value) -> EncodeResult {
        match (&field.shape, value) {
            // Absent lists, maps and bytes, and nil Go pointers, are not written.
            (
                Shape::List(_) | Shape::WrappedList(_) | Shape::Map(_) | Shape::Bytes,
                Value::Null,
            ) => Ok(()),
            (_, Value::Null) if field.pointer => Ok(()),
            (Shape::List(element), Value::Array(items)) => {
                items.iter().rev().try_for_each(|item| self.write_tagged(field.tag, element, item))
            }
            (Shape::Map(element), Value::Object(entries)) => {
                for (key, item) in entries.iter().rev() {
                    let before = self.out.len();
                    // A map entry omits its value if that is a nil byte slice in Go.
                    if !(item.is_null() && **element == Shape::Bytes) {
                        self.write_tagged(SECOND, element, item)?;
                    }
                    self.out.bytes_field(FIRST, key.as_bytes());
                    self.out.length(field.tag, before);
                }
                Ok(())
            }
            (shape, value) => self.write_tagged(field.tag, shape, value),
        }
    }

    /// Writes a value with its field key. Null is written as the zero value.
    fn write_tagged(&mut self, tag: u32, shape: &'schema Shape, value: &Value) -> EncodeResult {
        match shape {
            Shape::Bool => {
                let varint = zero_or(value, value.as_bool(), "a boolean")?;
                self.out.varint_field(tag, u64::from(varint));
                return Ok(());
            }
            Shape::Int32 | Shape::Int64 => {
                let number = zero_or(value, value.as_i64(), "an integer")?;
                self.out.varint_field(tag, number.cast_unsigned());
                return Ok(());
            }
            Shape::Float64 => {
                let number = zero_or(value, value.as_f64(), "a number")?;
                self.out.bytes(&number.to_le_bytes());
                self.out.key(tag, 1);
                return Ok(());
            }
            _ => {}
        }
        let before = self.out.len();
        self.write_delimited(shape, value)?;
        self.out.length(tag, before);
        Ok(())
    }

    /// Writes the payload of a length-delimited field.
    fn write_delimited(&mut self, shape: &'schema Shape, value: &Value) -> EncodeResult {
        match shape {
            Shape::String => self.out.bytes(text(value)?.as_bytes()),
            Shape::Bytes => {
                let bytes = values::base64::decode(text(value)?);
                self.out.bytes(&bytes.map_err(|_| mismatch(value, "base64"))?);
            }
            Shape::Time => self.time(value, Time::parse)?,
            Shape::MicroTime => self.time(value, Time::parse_micros)?,
            Shape::Duration => {
                let nanos = match value {
                    Value::Null => 0,
                    other => duration::parse(text(other)?)
                        .map_err(|error| ProtobufError::Mismatch(error.to_string()))?,
                };
                self.out.varint_field(FIRST, nanos.cast_unsigned());
            }
            Shape::Quantity => {
                let quantity = if value.is_null() { "0" } else { text(value)? };
                self.out.bytes_field(FIRST, quantity.as_bytes());
            }
            Shape::IntOrString => self.int_or_string(value)?,
            Shape::Raw(_) => {
                if !value.is_null() {
                    // Compat: Go's controllers compare a revision's bytes with their own encoding.
                    let json = values::quote::html_safe(&value.to_string());
                    self.out.bytes_field(FIRST, json.as_bytes());
                }
            }
            Shape::Object(id) => self.message(*id, value)?,
            Shape::SchemaOr(id, other) => self.schema_or(*id, *other, value)?,
            Shape::List(element) | Shape::WrappedList(element) => {
                let items = value.as_array().map(Vec::as_slice).unwrap_or_default();
                items.iter().rev().try_for_each(|item| self.write_tagged(FIRST, element, item))?;
            }
            _ => return Err(mismatch(value, "something that protobuf carries")),
        }
        Ok(())
    }

    fn time(&mut self, value: &Value, parse: fn(&str) -> Result<Time, TimeError>) -> EncodeResult {
        if value.is_null() {
            return Ok(());
        }
        let time =
            parse(text(value)?).map_err(|error| ProtobufError::Mismatch(error.to_string()))?;
        if time != Time::ZERO {
            self.out.varint_field(SECOND, u64::from(time.nanos));
            self.out.varint_field(FIRST, time.seconds.cast_unsigned());
        }
        Ok(())
    }

    fn int_or_string(&mut self, value: &Value) -> EncodeResult {
        let (kind, number, text) = match value {
            Value::String(text) => (1, 0, text.as_str()),
            other => (0, zero_or(other, other.as_i64(), "an integer or a string")?, ""),
        };
        self.out.bytes_field(THIRD, text.as_bytes());
        self.out.varint_field(SECOND, number.cast_unsigned());
        self.out.varint_field(FIRST, kind);
        Ok(())
    }

    fn schema_or(&mut self, id: TypeId, other: SchemaOr, value: &Value) -> EncodeResult {
        let schema_tag = if other == SchemaOr::Bool { SECOND } else { FIRST };
        match value {
            Value::Object(_) => {
                let before = self.out.len();
                self.message(id, value)?;
                self.out.length(schema_tag, before);
            }
            Value::Array(items) => {
                for item in items.iter().rev() {
                    let before = self.out.len();
                    match item {
                        Value::String(text) => self.out.bytes(text.as_bytes()),
                        schema => self.message(id, schema)?,
                    }
                    self.out.length(SECOND, before);
                }
            }
            _ => {}
        }
        if other == SchemaOr::Bool {
            let allows = value.is_object() || value.as_bool().unwrap_or(false);
            self.out.varint_field(FIRST, u64::from(allows));
        }
        Ok(())
    }
}

fn text(value: &Value) -> Result<&str, ProtobufError> {
    zero_or(value, value.as_str(), "a string")
}

fn zero_or<T: Default>(
    value: &Value,
    found: Option<T>,
    expected: &'static str,
) -> Result<T, ProtobufError> {
    match found {
        Some(found) => Ok(found),
        None if value.is_null() => Ok(T::default()),
        None => Err(mismatch(value, expected)),
    }
}

fn mismatch(value: &Value, expected: &str) -> ProtobufError {
    let text: String = value.to_string().chars().take(64).collect();
    ProtobufError::Mismatch(format!("{text} is not {expected}"))
}
