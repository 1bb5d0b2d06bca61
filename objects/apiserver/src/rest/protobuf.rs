//! Builds protobuf responses for objects, lists and watch events from encoded messages.
//!
//! ```text
//! object  "k8s\0"  1: {1: apiVersion, 2: kind}  2: message  3: ""  4: ""
//! list    an object whose message is  1: metadata  2: item  2: item …
//! event   length (4 bytes, big-endian)  1: type  2: {1: object}
//! ```
//!
//! Invariant: a cached object is encoded when a list or a watch first needs it, and only once.

use std::sync::Arc;

use api_base::status::Status;
use api_base::tables::Headers;
use api_storage::cache::{EncodedPart, Object};
use bytes::Bytes;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint};
use registry::ServedResource;
use schema::Value;
use schema::protobuf::{MAGIC, encode_message};
use schema::types::{Schema, TypeId};

use super::negotiate::{Encoding, ResponseForm, ResponseShape};
use super::resource_request::ResourceRequest;
use super::response::ListChunks;
use super::shapes::Shaper;

/// The size of the length prefix before each event in a watch stream.
pub(super) const LENGTH_BYTES: usize = 4;
/// The size at which a chunk of a list is sent.
const CHUNK_BYTES: usize = 64 * 1024;
/// The two empty fields that follow the message in an envelope.
const ENVELOPE_END: &[u8] = b"\x1a\x00\x22\x00";
const METADATA: &str = "PartialObjectMetadata";
const META_V1: &str = "meta.k8s.io/v1";
const META_V1_BETA: &str = "meta.k8s.io/v1beta1";

/// Encodes a document of any built-in kind. *Errors*: the document's kind is not built in.
pub(super) fn document(value: &Value) -> Result<Bytes, Status> {
    let api_version = value["apiVersion"].as_str().unwrap_or_default();
    let kind = value["kind"].as_str().unwrap_or_default();
    let head = TypeHead { api_version: api_version.to_owned(), kind: kind.to_owned() };
    if api_version == META_V1_BETA && kind != METADATA {
        let item = type_of(META_V1, METADATA)?;
        let items = value["items"].as_array().into_iter().flatten().map(|it| message(item, it));
        return Ok(head.list(&value["metadata"], items.collect::<Result<_, _>>()?)?.into_bytes());
    }
    Ok(head.object(&message(type_of(api_version, kind)?, value)?))
}

/// Encodes a list of a built-in resource, one item at a time.
pub(super) fn list(
    resource: &ServedResource,
    metadata: &Value,
    items: impl Iterator<Item = Result<Value, Status>>,
) -> Result<Bytes, Status> {
    let head = TypeHead { api_version: resource.facts.api_version(), kind: resource.list_kind() };
    let messages = items.map(|item| message(resource.type_id, &item?));
    Ok(head.list(metadata, messages.collect::<Result<_, _>>()?)?.into_bytes())
}

/// Wraps an encoded object in a length-prefixed watch event.
pub(super) fn event(event_type: &str, object: &[u8]) -> Bytes {
    let length = field_bytes(event_type.len()) + field_bytes(field_bytes(object.len()));
    let mut out = Vec::with_capacity(LENGTH_BYTES + length);
    out.extend(u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes());
    put_field(&mut out, 1, event_type.as_bytes());
    put_length(&mut out, 2, field_bytes(object.len()));
    put_field(&mut out, 1, object);
    out.into()
}

/// Encodes the cached objects of one request, whole or as metadata.
pub(super) struct CachedEncoder {
    resource: Arc<ServedResource>,
    shaper: Shaper,
    part: EncodedPart,
    head: TypeHead,
}

impl CachedEncoder {
    /// Creates an encoder for a list or for single objects. Returns `None` if the cached encoding
    /// does not match the requested format.
    pub(super) fn new(
        request: &ResourceRequest<'_>,
        form: ResponseForm,
        is_list: bool,
    ) -> Option<Self> {
        let resource = &request.target.resource;
        if form.encoding != Encoding::Protobuf || !resource.is_stored_version() {
            return None;
        }
        let (part, api_version, kind) = match (form.shape, is_list) {
            (ResponseShape::Object, _) => {
                (EncodedPart::Whole, resource.facts.api_version(), resource.kind())
            }
            (ResponseShape::Metadata(version), false)
            | (ResponseShape::MetadataList(version), true) => {
                (EncodedPart::Metadata, version.to_owned(), METADATA)
            }
            _ => return None,
        };
        let kind = if is_list { format!("{kind}List") } else { kind.to_owned() };
        let (resource, shaper) = (Arc::clone(resource), Shaper::new(request).ok()?);
        Some(Self { resource, shaper, part, head: TypeHead { api_version, kind } })
    }

    pub(super) fn object(&self, object: &Object) -> Result<Bytes, Status> {
        Ok(self.head.object(self.message(object)?))
    }

    pub(super) async fn list(
        &self,
        metadata: &Value,
        items: &[Arc<Object>],
    ) -> Result<ProtobufList, Status> {
        let mut messages = Vec::with_capacity(items.len());
        for item in items {
            // Yield to other requests, because encoding a large resource for the first time is
            // slow.
            tokio::task::coop::consume_budget().await;
            messages.push(self.message(item)?.clone());
        }
        self.head.list(metadata, messages)
    }

    fn message<'a>(&self, object: &'a Object) -> Result<&'a Bytes, Status> {
        let slot = object.encoded(self.part);
        if let Some(message) = slot.get() {
            return Ok(message);
        }
        let value: Value = serde_json::from_slice(&object.json()).map_err(Status::internal)?;
        let message = match self.part {
            EncodedPart::Whole => {
                encode_message(&self.resource.schema, self.resource.type_id, &value)
                    .map_err(Status::internal)?
            }
            EncodedPart::Metadata => {
                let form =
                    ResponseForm { shape: ResponseShape::Metadata(META_V1), ..ResponseForm::PLAIN };
                let metadata = self.shaper.single(&value, form, Headers::Hidden)?;
                message(type_of(META_V1, METADATA)?, &metadata)?
            }
        };
        Ok(slot.get_or_init(|| Bytes::copy_from_slice(&message)))
    }
}

/// An iterator over the chunks of a list. It shares the items with the cache, so a list that is
/// being sent is never in memory as a whole.
#[derive(Clone)]
pub(super) struct ProtobufList {
    /// The bytes before the first item. Empty once they have been written.
    head: Vec<u8>,
    items: std::vec::IntoIter<Bytes>,
    items_field: u32,
    bytes_left: usize,
}

impl ProtobufList {
    fn into_bytes(self) -> Bytes {
        Vec::from_iter(self).concat().into()
    }
}

impl Iterator for ProtobufList {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        if self.bytes_left == 0 {
            return None;
        }
        let mut out = std::mem::take(&mut self.head);
        out.reserve(self.bytes_left.min(CHUNK_BYTES));
        while out.len() < CHUNK_BYTES {
            let Some(item) = self.items.next() else {
                out.extend(ENVELOPE_END);
                break;
            };
            put_field(&mut out, self.items_field, &item);
        }
        self.bytes_left -= out.len();
        Some(out.into())
    }
}

impl ListChunks for ProtobufList {
    fn bytes_left(&self) -> usize {
        self.bytes_left
    }

    fn to_vec(&self) -> Vec<Bytes> {
        self.clone().collect()
    }
}

/// The API version and kind that a protobuf envelope declares for its message.
struct TypeHead {
    api_version: String,
    kind: String,
}

impl TypeHead {
    fn object(&self, message: &[u8]) -> Bytes {
        [&self.start_envelope(message.len()), message, ENVELOPE_END].concat().into()
    }

    fn list(&self, metadata: &Value, items: Vec<Bytes>) -> Result<ProtobufList, Status> {
        let list_meta = Schema::builtin().named("meta/v1.ListMeta").expect("a built-in type");
        let metadata = message(list_meta, metadata)?;
        // Compat: the `meta.k8s.io/v1beta1` list has its two field numbers swapped.
        let (of_metadata, of_items) =
            if self.api_version == META_V1_BETA { (2, 1) } else { (1, 2) };
        let length: usize = items.iter().map(|item| field_bytes(item.len())).sum();
        let mut head = self.start_envelope(field_bytes(metadata.len()) + length);
        put_field(&mut head, of_metadata, &metadata);
        let bytes_left = head.len() + length + ENVELOPE_END.len();
        Ok(ProtobufList { head, items: items.into_iter(), items_field: of_items, bytes_left })
    }

    /// Returns the bytes that precede a message of this length.
    fn start_envelope(&self, length: usize) -> Vec<u8> {
        let head = field_bytes(self.api_version.len()) + field_bytes(self.kind.len());
        let mut out = Vec::with_capacity(head + 16);
        out.extend(MAGIC);
        put_length(&mut out, 1, head);
        put_field(&mut out, 1, self.api_version.as_bytes());
        put_field(&mut out, 2, self.kind.as_bytes());
        put_length(&mut out, 2, length);
        out
    }
}

fn type_of(api_version: &str, kind: &str) -> Result<TypeId, Status> {
    let api_version = match api_version {
        // Compat: the discovery documents of the core group have no `apiVersion`.
        "" => "v1",
        META_V1_BETA => META_V1,
        other => other,
    };
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    let found = Schema::builtin().kind(group, version, kind);
    found.ok_or_else(|| Status::internal(format!("{api_version} {kind} has no form in protobuf")))
}

fn message(id: TypeId, value: &Value) -> Result<Bytes, Status> {
    encode_message(Schema::builtin(), id, value).map_err(Status::internal)
}

/// Returns the encoded size of a field with `length` bytes of content and a field number below 16.
fn field_bytes(length: usize) -> usize {
    1 + encoded_len_varint(length as u64) + length
}

fn put_length(out: &mut Vec<u8>, number: u32, length: usize) {
    encode_key(number, WireType::LengthDelimited, out);
    encode_varint(length as u64, out);
}

fn put_field(out: &mut Vec<u8>, number: u32, bytes: &[u8]) {
    put_length(out, number, bytes.len());
    out.extend_from_slice(bytes);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_list_is_sent_in_small_chunks_of_the_announced_length() {
        let head = TypeHead { api_version: "v1".to_owned(), kind: "PodList".to_owned() };
        for count in [0, 8, 500] {
            let list =
                head.list(&serde_json::json!({}), vec![vec![7; 9000].into(); count]).unwrap();
            let chunks = list.to_vec();
            assert!(chunks.iter().all(|chunk| chunk.len() < 2 * CHUNK_BYTES));
            let bytes = chunks.concat();
            assert!(bytes.len() == list.bytes_left && bytes.ends_with(ENVELOPE_END));
        }
    }
}
