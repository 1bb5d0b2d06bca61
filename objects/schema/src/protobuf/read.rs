//! Decodes protobuf bytes into a JSON value. Zero values are left as decoded; [`crate::typed`]
//! normalizes them.
//!
//! Must not know: anything about envelopes except their wire format.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Number};
use values::duration;
use values::time::Time;

use super::wire::{WireField, WireReader, malformed};
use super::{Envelope, MAGIC, ProtobufError};
use crate::types::{Field, RawForm, Schema, SchemaOr, Shape, Type, TypeId, WireMember};
use crate::{Value, size};

/// The maximum nesting depth of messages.
const DEPTH_MAX: usize = 100;
/// The maximum total number of messages. Two input bytes can encode a message that takes several
/// hundred bytes of memory.
const MESSAGES_MAX: usize = 1 << 18;

/// Field numbers of `Unknown`, of its `TypeMeta`, and of the wrapper messages that hold a single
/// value.
pub(super) const RAW: u32 = 2;
pub(super) const FIRST: u32 = 1;
pub(super) const SECOND: u32 = 2;
pub(super) const THIRD: u32 = 3;
pub(super) const FOURTH: u32 = 4;

type DecodeResult<T = ()> = Result<T, ProtobufError>;

pub(super) fn envelope(body: &[u8]) -> DecodeResult<Envelope<'_>> {
    let mut envelope = Envelope::default();
    let mut reader = WireReader::new(body, "Unknown");
    while let Some((tag, wire)) = reader.next()? {
        match (tag, wire) {
            (FIRST, WireField::Bytes(data)) => type_meta(data, &mut envelope)?,
            (RAW, WireField::Bytes(raw)) => envelope.raw = raw,
            (THIRD | FOURTH, WireField::Bytes(_)) => {}
            (FIRST, wire) => return Err(wrong_wire(wire, "TypeMeta")),
            (RAW, wire) => return Err(wrong_wire(wire, "Raw")),
            (THIRD, wire) => return Err(wrong_wire(wire, "ContentEncoding")),
            (FOURTH, wire) => return Err(wrong_wire(wire, "ContentType")),
            (_, wire) => reader.skip(wire)?,
        }
    }
    Ok(envelope)
}

fn type_meta(data: &[u8], envelope: &mut Envelope<'_>) -> DecodeResult {
    let mut reader = WireReader::new(data, "TypeMeta");
    while let Some((tag, wire)) = reader.next()? {
        match (tag, wire) {
            (FIRST, WireField::Bytes(bytes)) => envelope.api_version = text(bytes),
            (SECOND, WireField::Bytes(bytes)) => envelope.kind = text(bytes),
            (FIRST, wire) => return Err(wrong_wire(wire, "APIVersion")),
            (SECOND, wire) => return Err(wrong_wire(wire, "Kind")),
            (_, wire) => reader.skip(wire)?,
        }
    }
    Ok(())
}

pub(super) fn too_large() -> ProtobufError {
    malformed("proto: message is too deep or has too many parts")
}

pub(super) struct MessageDecoder<'schema> {
    schema: &'schema Schema,
    depth: usize,
    messages: usize,
    /// How many more maps, messages in lists and objects of raw JSON the body may hold.
    objects_left: usize,
}

impl<'schema> MessageDecoder<'schema> {
    pub(super) fn new(schema: &'schema Schema) -> Self {
        Self { schema, depth: 0, messages: 0, objects_left: usize::MAX }
    }

    /// Returns a decoder that allows as many objects as a request in JSON.
    pub(super) fn for_request(schema: &'schema Schema) -> Self {
        Self { objects_left: size::OBJECTS_MAX, ..Self::new(schema) }
    }

    pub(super) fn message(&mut self, id: TypeId, data: &[u8]) -> DecodeResult<Value> {
        let mut map = Map::new();
        self.message_into(id, data, &mut map)?;
        Ok(Value::Object(map))
    }

    /// Decodes a message into `map`. A message that occurs twice is merged, as protobuf requires.
    fn message_into(
        &mut self,
        id: TypeId,
        data: &[u8],
        map: &mut Map<String, Value>,
    ) -> DecodeResult {
        let message_type = self.schema.get(id);
        self.members(message_type, &message_type.wire, data, map)
    }

    fn members(
        &mut self,
        message_type: &'schema Type,
        members: &'schema [WireMember],
        data: &[u8],
        map: &mut Map<String, Value>,
    ) -> DecodeResult {
        self.messages += 1;
        if self.depth == DEPTH_MAX || self.messages > MESSAGES_MAX {
            return Err(too_large());
        }
        self.depth += 1;
        let mut reader = WireReader::new(data, message_type.short_name());
        while let Some((tag, wire)) = reader.next()? {
            let tag_of = |member: &WireMember| match member {
                WireMember::Field(index) => message_type.fields[usize::from(*index)].tag,
                WireMember::Inline { tag, .. } => *tag,
            };
            let Ok(at) = members.binary_search_by_key(&tag, tag_of) else {
                reader.skip(wire)?;
                continue;
            };
            match (&members[at], wire) {
                (WireMember::Field(index), wire) => {
                    self.field(&message_type.fields[usize::from(*index)], wire, map)?;
                }
                (WireMember::Inline { members, .. }, WireField::Bytes(data)) => {
                    self.members(message_type, members, data, map)?;
                }
                (WireMember::Inline { .. }, wire) => return Err(wrong_wire(wire, "Inline")),
            }
        }
        self.depth -= 1;
        Ok(())
    }

    fn field(
        &mut self,
        field: &'schema Field,
        wire: WireField<'_>,
        map: &mut Map<String, Value>,
    ) -> DecodeResult {
        let slot = map.entry(&*field.json).or_insert(Value::Null);
        let read = match (&field.shape, wire) {
            (Shape::List(element), wire) => self.list(element, wire, slot),
            (Shape::Map(element), WireField::Bytes(data)) => self.map_entry(element, data, slot),
            (Shape::Object(id), WireField::Bytes(data)) => {
                if !slot.is_object() {
                    *slot = Value::Object(Map::new());
                }
                let Value::Object(inner) = slot else { return Ok(()) };
                self.message_into(*id, data, inner)
            }
            (shape, wire) => self.decode_value(shape, wire).map(|value| *slot = value),
        };
        read.map_err(|error| match error {
            ProtobufError::WrongWireType { wire_type, field: name } if name.is_empty() => {
                ProtobufError::WrongWireType { wire_type, field: capitalize(&field.json) }
            }
            other => other,
        })
    }

    fn list(
        &mut self,
        element: &'schema Shape,
        wire: WireField<'_>,
        slot: &mut Value,
    ) -> DecodeResult {
        if !slot.is_array() {
            *slot = Value::Array(Vec::with_capacity(1));
        }
        let Value::Array(items) = slot else { return Ok(()) };
        let packable = matches!(element, Shape::Bool | Shape::Int32 | Shape::Int64);
        if let (true, WireField::Bytes(data)) = (packable, wire) {
            let mut reader = WireReader::new(data, "");
            while let Some(varint) = reader.packed()? {
                items.push(self.decode_value(element, WireField::Varint(varint))?);
            }
            return Ok(());
        }
        if matches!(element, Shape::Object(_)) {
            self.count_objects(1)?;
        }
        items.push(self.decode_value(element, wire)?);
        Ok(())
    }

    fn count_objects(&mut self, count: usize) -> DecodeResult {
        self.objects_left = self.objects_left.checked_sub(count).ok_or_else(too_large)?;
        Ok(())
    }

    fn map_entry(
        &mut self,
        element: &'schema Shape,
        data: &[u8],
        slot: &mut Value,
    ) -> DecodeResult {
        let mut key = String::new();
        let mut value = Value::Null;
        let mut reader = WireReader::new(data, "");
        while let Some((tag, wire)) = reader.next()? {
            match (tag, wire) {
                (FIRST, WireField::Bytes(bytes)) => key = text(bytes),
                (SECOND, wire) => value = self.decode_value(element, wire)?,
                (_, wire) => reader.skip(wire)?,
            }
        }
        if !slot.is_object() {
            self.count_objects(1)?;
            *slot = Value::Object(Map::new());
        }
        if let Value::Object(entries) = slot {
            entries.insert(key, value);
        }
        Ok(())
    }

    fn decode_value(&mut self, shape: &'schema Shape, wire: WireField<'_>) -> DecodeResult<Value> {
        Ok(match (shape, wire) {
            (Shape::Bool, WireField::Varint(varint)) => Value::Bool(varint != 0),
            (Shape::Int32, WireField::Varint(varint)) => Value::from(int32(varint)),
            (Shape::Int64, WireField::Varint(varint)) => Value::from(varint.cast_signed()),
            (Shape::Float64, WireField::Fixed64(bits)) => {
                Number::from_f64(f64::from_bits(bits)).map_or(Value::Null, Value::Number)
            }
            (Shape::String, WireField::Bytes(bytes)) => Value::String(text(bytes)),
            (Shape::Bytes, WireField::Bytes(bytes)) => Value::String(STANDARD.encode(bytes)),
            (Shape::Time, WireField::Bytes(data)) => time(data, Time::to_seconds_text)?,
            (Shape::MicroTime, WireField::Bytes(data)) => time(data, Time::to_micros_text)?,
            (Shape::Duration, WireField::Bytes(data)) => {
                let (nanos, ..) = numbers(data)?;
                Value::String(duration::print(nanos.cast_signed()))
            }
            (Shape::Quantity, WireField::Bytes(data)) => quantity(data)?,
            (Shape::IntOrString, WireField::Bytes(data)) => int_or_string(data)?,
            (Shape::Raw(form), WireField::Bytes(data)) => self.raw(*form, data)?,
            (Shape::WrappedList(element), WireField::Bytes(data)) => {
                self.decode_wrapped_list(element, data)?
            }
            (Shape::Object(id), WireField::Bytes(data)) => self.message(*id, data)?,
            (Shape::SchemaOr(id, other), WireField::Bytes(data)) => {
                self.schema_or(*id, *other, data)?
            }
            (Shape::List(element), wire) => {
                let mut list = Value::Array(Vec::new());
                self.list(element, wire, &mut list)?;
                list
            }
            (_, wire) => return Err(wrong_wire(wire, "")),
        })
    }

    fn decode_wrapped_list(&mut self, element: &'schema Shape, data: &[u8]) -> DecodeResult<Value> {
        let mut list = Value::Array(Vec::new());
        let mut reader = WireReader::new(data, "");
        while let Some((tag, wire)) = reader.next()? {
            if tag == FIRST {
                self.list(element, wire, &mut list)?;
            } else {
                reader.skip(wire)?;
            }
        }
        Ok(list)
    }

    fn schema_or(&mut self, id: TypeId, other: SchemaOr, data: &[u8]) -> DecodeResult<Value> {
        let schema_tag = if other == SchemaOr::Bool { SECOND } else { FIRST };
        let mut value = if other == SchemaOr::Bool { Value::Bool(false) } else { Value::Null };
        let mut items = Vec::new();
        let mut reader = WireReader::new(data, "");
        while let Some((tag, wire)) = reader.next()? {
            match (other, wire) {
                (_, WireField::Bytes(data)) if tag == schema_tag => {
                    value = self.message(id, data)?
                }
                (SchemaOr::Bool, WireField::Varint(varint))
                    if tag == FIRST && !value.is_object() =>
                {
                    value = Value::Bool(varint != 0);
                }
                (SchemaOr::Array, WireField::Bytes(data)) if tag == SECOND => {
                    self.count_objects(1)?;
                    items.push(self.message(id, data)?);
                }
                (SchemaOr::StringArray, WireField::Bytes(bytes)) if tag == SECOND => {
                    items.push(Value::String(text(bytes)));
                }
                (_, wire) => reader.skip(wire)?,
            }
        }
        Ok(if items.is_empty() { value } else { Value::Array(items) })
    }

    /// Decodes a field that holds arbitrary JSON as text. A `RawExtension` may hold a protobuf
    /// envelope instead.
    fn raw(&mut self, form: RawForm, data: &[u8]) -> DecodeResult<Value> {
        let Some(raw) = first_bytes(data)?.filter(|raw| !raw.is_empty()) else {
            return Ok(Value::Null);
        };
        if form == RawForm::Extension && raw.starts_with(&MAGIC) {
            return self.decode_nested_envelope(raw);
        }
        self.count_objects(size::count_objects(raw))?;
        match serde_json::from_slice(raw) {
            Ok(value) => Ok(value),
            // Compat: invalid managed fields are ignored, because the object is usable without
            // them.
            Err(_) if form == RawForm::FieldsV1 => Ok(Value::Null),
            Err(error) => Err(malformed(&format!("raw JSON: {error}"))),
        }
    }

    fn decode_nested_envelope(&mut self, data: &[u8]) -> DecodeResult<Value> {
        let envelope = super::envelope(data)?;
        let (_, id) = super::kind_of(self.schema, &envelope)?;
        let (mut map, objects_left) = (Map::new(), self.objects_left);
        self.message_into(id, envelope.raw, &mut map)?;
        map.insert("apiVersion".to_owned(), Value::String(envelope.api_version));
        map.insert("kind".to_owned(), Value::String(envelope.kind));
        let object = super::normalize_decoded(self.schema, id, Value::Object(map))?;
        // The zero values of an empty message can be many objects, so count the result instead.
        self.objects_left = objects_left;
        self.count_objects(size::memory_bytes(&object) / size::OBJECT_BYTES)?;
        Ok(object)
    }
}

/// Converts a varint to an `i32`. Compat: Go discards the high bits.
fn int32(varint: u64) -> i32 {
    let low = u32::try_from(varint & u64::from(u32::MAX)).unwrap_or(0);
    low.cast_signed()
}

/// Converts bytes to a string. Compat: Go keeps invalid UTF-8, and its JSON encoder writes the
/// replacement character for it.
fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn wrong_wire(wire: WireField<'_>, field: &str) -> ProtobufError {
    ProtobufError::WrongWireType { wire_type: wire.wire_type(), field: field.to_owned() }
}

fn capitalize(json: &str) -> String {
    let mut letters = json.chars();
    letters.next().map(|first| first.to_ascii_uppercase()).into_iter().chain(letters).collect()
}

/// Returns the bytes of field 1, which is the content of a single-value wrapper message.
fn first_bytes(data: &[u8]) -> DecodeResult<Option<&[u8]>> {
    let mut found = None;
    let mut reader = WireReader::new(data, "");
    while let Some((tag, wire)) = reader.next()? {
        match (tag, wire) {
            (FIRST, WireField::Bytes(bytes)) => found = Some(bytes),
            (_, wire) => reader.skip(wire)?,
        }
    }
    Ok(found)
}

/// Returns fields 1 and 2 of a message as integers and field 3 as a string.
fn numbers(data: &[u8]) -> DecodeResult<(u64, u64, String)> {
    let mut found = (0, 0, String::new());
    let mut reader = WireReader::new(data, "");
    while let Some((tag, wire)) = reader.next()? {
        match (tag, wire) {
            (FIRST, WireField::Varint(varint)) => found.0 = varint,
            (SECOND, WireField::Varint(varint)) => found.1 = varint,
            (THIRD, WireField::Bytes(bytes)) => found.2 = text(bytes),
            (_, wire) => reader.skip(wire)?,
        }
    }
    Ok(found)
}

/// Decodes a timestamp. Go's zero time is an empty message in protobuf and null in JSON.
fn time(data: &[u8], print: impl Fn(Time) -> String) -> DecodeResult<Value> {
    if data.is_empty() {
        return Ok(Value::Null);
    }
    let (seconds, nanos, _) = numbers(data)?;
    let nanos = u32::try_from(nanos).ok().filter(|nanos| *nanos < 1_000_000_000).unwrap_or(0);
    let time = Time { seconds: seconds.cast_signed(), nanos };
    Ok(if time == Time::ZERO { Value::Null } else { Value::String(print(time)) })
}

fn quantity(data: &[u8]) -> DecodeResult<Value> {
    Ok(first_bytes(data)?
        .filter(|bytes| !bytes.is_empty())
        .map_or(Value::Null, |bytes| Value::String(text(bytes))))
}

fn int_or_string(data: &[u8]) -> DecodeResult<Value> {
    let (kind, number, text) = numbers(data)?;
    Ok(if kind == 0 { Value::from(int32(number)) } else { Value::String(text) })
}
