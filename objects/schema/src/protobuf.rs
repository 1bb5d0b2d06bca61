//! Encodes and decodes Kubernetes' protobuf format, driven by the schema.
//!
//! An encoded object is a four-byte magic prefix followed by an `Unknown` message (the envelope):
//!
//! ```text
//! "k8s\0"  1: TypeMeta{1: apiVersion, 2: kind}  2: raw  3: contentEncoding  4: contentType
//! ```
//!
//! `raw` holds the message of the object's kind.
//!
//! Invariants: a value always encodes to the bytes that Go's generated code writes (fields in tag
//! order, maps in key order, non-pointer scalars always present); no input makes decoding panic, or
//! recurse or allocate without bound.
//!
//! Must not know: any single kind.

mod read;
mod wire;
mod write;

use bytes::Bytes;

use self::read::MessageDecoder;
use crate::decode::Limits;
use crate::types::{Gvk, Schema, TypeId};
use crate::{Value, size, typed};

/// The four-byte prefix of every object that is encoded with an envelope.
pub const MAGIC: [u8; 4] = *b"k8s\0";

/// An error from decoding invalid protobuf bytes, or from encoding a value that protobuf cannot
/// represent.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProtobufError {
    /// The input is empty.
    #[error("empty data")]
    Empty,
    /// The input ends after the magic prefix.
    #[error("empty body")]
    EmptyBody,
    /// The input does not start with the magic prefix.
    #[error(
        "provided data does not appear to be a protobuf message, expected prefix [107 56 115 0]"
    )]
    NoMagic,
    /// The envelope does not name a kind.
    #[error(
        "Object 'Kind' is missing in 'runtime.TypeMeta{{APIVersion:{api_version:?}, Kind:\"\"}}'"
    )]
    NoKind {
        /// The `apiVersion` in the envelope.
        api_version: String,
    },
    /// The envelope does not name a version.
    #[error(
        "Object 'apiVersion' is missing in 'runtime.TypeMeta{{APIVersion:\"\", Kind:{kind:?}}}'"
    )]
    NoVersion {
        /// The `kind` in the envelope.
        kind: String,
    },
    /// The kind is not in the schema.
    #[error("no kind \"{kind}\" is registered for version \"{api_version}\"")]
    UnknownKind {
        /// The `apiVersion` in the envelope.
        api_version: String,
        /// The `kind` in the envelope.
        kind: String,
    },
    /// The bytes are not a valid message of the expected type.
    #[error("{0}")]
    Malformed(String),
    /// A field's encoding does not fit its type.
    #[error("proto: wrong wireType = {wire_type} for field {field}")]
    WrongWireType {
        /// The wire type in the input.
        wire_type: u8,
        /// The name of the field in Go.
        field: String,
    },
    /// A value does not match its type in the schema.
    #[error("{0}")]
    Mismatch(String),
}

/// A decoded protobuf envelope: the object's type information and its encoded message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Envelope<'data> {
    /// The API version, such as `apps/v1`. May be empty.
    pub api_version: String,
    /// The kind, such as `Deployment`. May be empty.
    pub kind: String,
    /// The object's encoded message.
    pub raw: &'data [u8],
}

/// Decodes only the envelope, not the object inside.
///
/// *Errors*: the bytes are not a valid envelope.
pub fn envelope(data: &[u8]) -> Result<Envelope<'_>, ProtobufError> {
    if data.is_empty() {
        return Err(ProtobufError::Empty);
    }
    let body = data.strip_prefix(&MAGIC).ok_or(ProtobufError::NoMagic)?;
    if body.is_empty() {
        return Err(ProtobufError::EmptyBody);
    }
    read::envelope(body)
}

/// Decodes an object as the kind that its envelope names. The result includes `apiVersion` and
/// `kind`.
///
/// *Errors*: the bytes are not an object of a known kind. Decoding never panics, and its
/// allocations are bounded.
pub fn decode(schema: &Schema, data: &[u8]) -> Result<(Gvk, Value), ProtobufError> {
    let envelope = envelope(data)?;
    let (gvk, id) = kind_of(schema, &envelope)?;
    let value = decode_enveloped(MessageDecoder::new(schema), schema, id, &envelope)?;
    Ok((gvk, value))
}

/// Decodes an object as the given type, regardless of the kind in its envelope. This is needed for
/// `DeleteOptions`, which carry the resource's group version.
///
/// *Errors*: those of [`decode`], except that the kind is not checked.
pub fn decode_as(schema: &Schema, id: TypeId, data: &[u8]) -> Result<Value, ProtobufError> {
    decode_enveloped(MessageDecoder::new(schema), schema, id, &envelope(data)?)
}

/// Decodes a request body like [`decode_as`], with the limits that JSON has on the number of
/// objects and on their depth.
pub fn decode_request(schema: &Schema, id: TypeId, data: &[u8]) -> Result<Value, ProtobufError> {
    let value =
        decode_enveloped(MessageDecoder::for_request(schema), schema, id, &envelope(data)?)?;
    // A message can be two levels of JSON, and raw JSON adds its own. The object is stored as JSON,
    // and could not be read again.
    if size::depth(&value) > Limits::default().depth_max {
        return Err(read::too_large());
    }
    Ok(value)
}

/// Returns the type of the kind that an object's envelope names.
///
/// *Errors*: the bytes are not an envelope of a known kind.
pub fn type_of(schema: &Schema, data: &[u8]) -> Result<TypeId, ProtobufError> {
    kind_of(schema, &envelope(data)?).map(|(_, id)| id)
}

/// Encodes an object with its envelope, taking `apiVersion` and `kind` from the value.
///
/// *Errors*: the value is not in the form that [`typed::normalize`] produces.
pub fn encode(schema: &Schema, id: TypeId, value: &Value) -> Result<Bytes, ProtobufError> {
    write::enveloped(schema, id, value)
}

/// Encodes a message without an envelope, as used for watch frames.
///
/// *Errors*: the same as for [`encode`].
pub fn encode_message(schema: &Schema, id: TypeId, value: &Value) -> Result<Bytes, ProtobufError> {
    write::message(schema, id, value)
}

fn kind_of(schema: &Schema, envelope: &Envelope<'_>) -> Result<(Gvk, TypeId), ProtobufError> {
    let Envelope { api_version, kind, .. } = envelope.clone();
    if kind.is_empty() {
        return Err(ProtobufError::NoKind { api_version });
    }
    if api_version.is_empty() {
        return Err(ProtobufError::NoVersion { kind });
    }
    let (group, version) = api_version.split_once('/').unwrap_or(("", &api_version));
    let gvk = Gvk { group: group.to_owned(), version: version.to_owned(), kind };
    match schema.kind(&gvk.group, &gvk.version, &gvk.kind) {
        Some(id) => Ok((gvk, id)),
        None => Err(ProtobufError::UnknownKind { api_version, kind: gvk.kind }),
    }
}

fn decode_enveloped(
    mut decoder: MessageDecoder<'_>,
    schema: &Schema,
    id: TypeId,
    envelope: &Envelope<'_>,
) -> Result<Value, ProtobufError> {
    let mut value = decoder.message(id, envelope.raw)?;
    if let Value::Object(map) = &mut value {
        for (name, text) in [("apiVersion", &envelope.api_version), ("kind", &envelope.kind)] {
            if !text.is_empty() && schema.get(id).field(name).is_some() {
                map.insert(name.to_owned(), Value::String(text.clone()));
            }
        }
    }
    normalize_decoded(schema, id, value)
}

/// Normalizes a decoded value, so that zero values are present or omitted as in JSON.
fn normalize_decoded(schema: &Schema, id: TypeId, value: Value) -> Result<Value, ProtobufError> {
    typed::normalize(schema, id, value)
        .map_err(|mismatch| ProtobufError::Mismatch(mismatch.message))
}

#[cfg(test)]
mod tests;
