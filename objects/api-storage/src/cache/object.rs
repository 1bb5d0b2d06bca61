//! A cached object: a single copy of its JSON with the revision filled in, plus the few fields that
//! selectors and the registry need.
//!
//! The JSON has the same layout as in kube-apiserver: kind, version, then the rest. The rest (the
//! *body*) is shared by the lists, gets and watch events of every version.
//!
//! Invariants: an object is immutable. Its body contains `metadata.resourceVersion` with the
//! object's revision, and contains neither `kind` nor `apiVersion`.
//!
//! Must not know: the structure of any kind; the meaning of a selectable field.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

use bytes::{BufMut as _, Bytes, BytesMut};
use serde_json::json;

use super::body::ObjectBody;
use super::labels::ObjectLabels;
use super::layout::build_body;
use super::scan::members;
use crate::storage::{Revision, StoredValue};

/// A function that extracts the selectable fields of an object, other than `metadata.name` and
/// `metadata.namespace`.
pub type Extract = fn(&serde_json::Value) -> Vec<(&'static str, String)>;

/// Decodes, converts and defaults the stored values of a resource.
pub trait StoredReader: fmt::Debug + Send + Sync {
    /// Decodes a stored value. *Errors*: the reason why the value is not an object of this
    /// resource.
    fn read(&self, stored: &[u8]) -> Result<ReadObject, InvalidObject>;

    /// Takes note of an object that this process is about to store as `json`, so that reading the
    /// same bytes can cost less. This never changes the result of [`Self::read`].
    fn expect_write(&self, _object: &serde_json::Value, _json: &Bytes) {}
}

/// A stored value is not an object of its resource.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum InvalidObject {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Utf8(#[from] std::str::Utf8Error),
    #[error("it is not a JSON object")]
    NotAnObject,
    #[error("it has no metadata")]
    NoMetadata,
    #[error("metadata is not an object")]
    MetadataNotAnObject,
    #[error("metadata.{0}: {1}")]
    Metadata(&'static str, serde_json::Error),
    /// This server cannot convert the version in which the object is stored.
    #[error(transparent)]
    Version(Box<dyn std::error::Error + Send + Sync>),
    /// Decoding rejected the kind or a field.
    #[error(transparent)]
    Schema(Box<dyn std::error::Error + Send + Sync>),
}

/// A stored object in the form in which it is served.
#[derive(Debug)]
pub struct ReadObject {
    /// The JSON of the object.
    pub json: Bytes,
    /// Whether the object is stored in an old version or lacks a default. If so, even an update
    /// without changes rewrites the object.
    pub is_outdated: bool,
    /// The object's selectable fields.
    pub fields: SelectableFields,
}

/// The fields of an object that field selectors can match, other than `metadata.name` and
/// `metadata.namespace`.
pub type SelectableFields = Vec<(Cow<'static, str>, String)>;

/// A description of how the objects of one resource are keyed and decoded.
#[derive(Debug, Clone)]
pub struct ObjectShape {
    /// The prefix of all keys, such as `/pods/`. The prefix ends with `/`.
    pub prefix: String,
    /// Whether keys have the form `namespace/name` rather than just the name.
    pub namespaced: bool,
    /// The function that extracts selectable fields. `None` if only the name and namespace are
    /// selectable.
    pub fields: Option<Extract>,
    /// A custom decoder for values and their selectable fields, which takes precedence over
    /// `fields`. `None` uses the stored JSON unchanged.
    pub reader: Option<Arc<dyn StoredReader>>,
}

impl ObjectShape {
    /// Returns the storage key of an object.
    #[must_use]
    pub fn key(&self, namespace: Option<&str>, name: &str) -> String {
        match namespace {
            Some(namespace) if self.namespaced => format!("{}{namespace}/{name}", self.prefix),
            _ => format!("{}{name}", self.prefix),
        }
    }

    /// Strips the resource's prefix from a key, leaving `namespace/name` or the name. Returns
    /// `None` if the key cannot belong to an object of this resource.
    pub(super) fn relative_key_of<'key>(&self, key: &'key str) -> Option<&'key str> {
        let relative_key = key.strip_prefix(&self.prefix)?;
        (!relative_key.is_empty() && relative_key.contains('/') == self.namespaced)
            .then_some(relative_key)
    }
}

/// The error for a stored value that cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the value of {key:?} cannot be read: {reason}")]
pub struct ObjectError {
    /// The key of the value.
    pub key: String,
    /// The revision at which the value was written.
    pub revision: Revision,
    /// The reason why the value cannot be read.
    pub reason: String,
    pub(super) fault: ReadFault,
}

/// The step at which reading a stored value failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadFault {
    /// A server with another key may be able to read the value.
    Decryption,
    /// The value is damaged, or has a version that this server does not know.
    Decoding,
}

/// An API object in the form in which it is cached and sent to clients.
pub struct Object {
    /// The key relative to the resource's prefix: `namespace/name`, or the name.
    relative_key: Box<str>,
    /// The offset of the name within the relative key.
    name_offset: usize,
    /// The `kind` and `apiVersion` values as stored, including their JSON quotes.
    kind: Box<str>,
    api_version: Box<str>,
    revision: Revision,
    body: ObjectBody,
    /// The byte range of the revision's digits within the body.
    revision_range: Range<usize>,
    uid: Box<str>,
    labels: ObjectLabels,
    fields: SelectableFields,
    is_outdated: bool,
    /// The reason why the object has only a name.
    placeholder: Option<Box<ObjectError>>,
    /// One slot for each [`EncodedPart`]. The slots are boxed because most objects never need them.
    encoded: OnceLock<Box<[EncodedSlot; 2]>>,
}

/// The part of an object that is also cached in a second encoding.
#[derive(Debug, Clone, Copy)]
pub enum EncodedPart {
    /// The whole object.
    Whole,
    /// Only the object's metadata.
    Metadata,
}

type EncodedSlot = OnceLock<Bytes>;

impl Object {
    /// Decodes a stored value.
    ///
    /// *Errors*: the value cannot be decoded, or its key does not belong to this resource.
    pub fn read(shape: &ObjectShape, stored: &StoredValue) -> Result<Arc<Object>, ObjectError> {
        let (key, revision) = (&stored.key, stored.revision);
        let fail = |reason, fault| ObjectError { key: key.clone(), revision, reason, fault };
        let Some(relative_key) = shape.relative_key_of(key) else {
            let reason = format!("no object under {:?} has such a key", shape.prefix);
            return Err(fail(reason, ReadFault::Decoding));
        };
        if let Some(reason) = stored.decryption_fault() {
            return Err(fail(reason, ReadFault::Decryption));
        }
        let object = Self::parse(shape, relative_key, &stored.value, revision);
        object.map(Arc::new).map_err(|error| fail(error.to_string(), ReadFault::Decoding))
    }

    /// Builds the placeholder that the cache keeps for an unreadable value.
    ///
    /// *Errors*: `error` itself, if the key cannot belong to an object.
    pub(super) fn placeholder(
        shape: &ObjectShape,
        error: ObjectError,
    ) -> Result<Arc<Object>, ObjectError> {
        let placeholder = || {
            let relative_key = shape.relative_key_of(&error.key)?;
            let metadata = match relative_key.split_once('/') {
                Some((namespace, name)) => json!({"name": name, "namespace": namespace}),
                None => json!({"name": relative_key}),
            };
            let plain = ObjectShape { fields: None, reader: None, ..shape.clone() };
            let json = json!({"metadata": metadata}).to_string();
            Self::parse(&plain, relative_key, json.as_bytes(), error.revision).ok()
        };
        let Some(mut object) = placeholder() else { return Err(error) };
        object.placeholder = Some(Box::new(error));
        Ok(Arc::new(object))
    }

    fn parse(
        shape: &ObjectShape,
        relative_key: &str,
        json: &[u8],
        revision: Revision,
    ) -> Result<Object, InvalidObject> {
        let (read, mut fields, is_outdated) = match (&shape.reader, shape.fields) {
            (Some(reader), _) => {
                let read = reader.read(json)?;
                (Some(read.json), read.fields, read.is_outdated)
            }
            (None, Some(extract)) => {
                let value = serde_json::from_slice(json)?;
                let named = |(name, value)| (Cow::Borrowed(name), value);
                (None, extract(&value).into_iter().map(named).collect(), false)
            }
            (None, None) => (None, Vec::new(), false),
        };
        fields.shrink_to_fit();
        let json = read.as_deref().unwrap_or(json);
        let top = members(json, 0).ok_or(InvalidObject::NotAnObject)?;
        let find = |name: &[u8]| top.iter().find(|member| member.name == name);
        let metadata = find(b"metadata").ok_or(InvalidObject::NoMetadata)?;
        let metadata =
            members(json, metadata.value.start).ok_or(InvalidObject::MetadataNotAnObject)?;
        let in_metadata = |name: &[u8], default: &'static [u8]| {
            let member = metadata.iter().find(|member| member.name == name);
            member.map_or(default, |member| &json[member.value.clone()])
        };
        let uid = serde_json::from_slice(in_metadata(b"uid", b"\"\""));
        let labels: Result<Option<BTreeMap<_, _>>, _> =
            serde_json::from_slice(in_metadata(b"labels", b"null"));
        let text = |name: &[u8]| -> Result<Box<str>, InvalidObject> {
            let member = find(name).map_or(&b"\"\""[..], |member| &json[member.value.clone()]);
            Ok(std::str::from_utf8(member)?.into())
        };
        let (body, revision_range) = build_body("", json, &top, &metadata, revision);
        Ok(Object {
            relative_key: relative_key.into(),
            name_offset: relative_key.find('/').map_or(0, |slash| slash + 1),
            kind: text(b"kind")?,
            api_version: text(b"apiVersion")?,
            revision,
            body: ObjectBody::new(&body),
            revision_range,
            uid: uid.map_err(|error| InvalidObject::Metadata("uid", error))?,
            labels: ObjectLabels::new(
                labels
                    .map_err(|error| InvalidObject::Metadata("labels", error))?
                    .unwrap_or_default(),
            ),
            fields,
            is_outdated,
            placeholder: None,
            encoded: OnceLock::new(),
        })
    }

    /// Returns a copy of the object with a different revision. Watchers receive such a copy when an
    /// object is deleted or stops matching their selector.
    #[must_use]
    pub(super) fn at_revision(&self, revision: Revision) -> Object {
        let mut old = BytesMut::with_capacity(self.body.len());
        self.body.put(&mut old);
        // Invariant: the body holds the object's revision.
        debug_assert_eq!(&old[self.revision_range.clone()], self.revision.to_string().as_bytes());
        let digits = revision.to_string();
        let mut body = BytesMut::with_capacity(self.body.len() + digits.len());
        body.put_slice(&old[..self.revision_range.start]);
        body.put_slice(digits.as_bytes());
        body.put_slice(&old[self.revision_range.end..]);
        Object {
            relative_key: self.relative_key.clone(),
            name_offset: self.name_offset,
            kind: self.kind.clone(),
            api_version: self.api_version.clone(),
            revision,
            body: ObjectBody::new(&body),
            revision_range: self.revision_range.start..self.revision_range.start + digits.len(),
            uid: self.uid.clone(),
            labels: self.labels.clone(),
            fields: self.fields.clone(),
            is_outdated: self.is_outdated,
            placeholder: self.placeholder.clone(),
            encoded: OnceLock::new(),
        }
    }

    /// Returns the namespace, if the resource is namespaced.
    #[must_use]
    pub fn namespace(&self) -> Option<&str> {
        self.name_offset.checked_sub(1).map(|end| &self.relative_key[..end])
    }

    /// Returns the object's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.relative_key[self.name_offset..]
    }

    /// Returns `namespace/name`, or just the name. Objects are sorted by this key.
    #[must_use]
    pub fn relative_key(&self) -> &str {
        &self.relative_key
    }

    /// Returns `metadata.uid`.
    #[must_use]
    pub fn uid(&self) -> &str {
        &self.uid
    }

    /// Returns the revision of the last write or of the deletion, which is the object's
    /// `metadata.resourceVersion`.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Returns whether the object is stored in an old version or lacks a default. See
    /// [`ReadObject::is_outdated`].
    pub fn is_outdated(&self) -> bool {
        self.is_outdated
    }

    /// Returns the read error if this object is a placeholder for an unreadable stored value.
    pub fn read_error(&self) -> Option<&ObjectError> {
        self.placeholder.as_deref()
    }

    /// Returns whether this object has only a name, because its stored value is unreadable.
    pub fn is_placeholder(&self) -> bool {
        self.placeholder.is_some()
    }

    /// Returns `metadata.labels`.
    #[must_use]
    pub fn labels(&self) -> &ObjectLabels {
        &self.labels
    }

    /// Returns the value of a selectable field: `metadata.name`, `metadata.namespace`, or a field
    /// that the resource defines.
    #[must_use]
    pub fn field(&self, name: &str) -> Option<&str> {
        match name {
            "metadata.name" => Some(self.name()),
            "metadata.namespace" => Some(self.namespace().unwrap_or_default()),
            _ => self.fields.iter().find(|(known, _)| *known == name).map(|(_, is)| is.as_str()),
        }
    }

    pub(super) fn body(&self) -> &ObjectBody {
        &self.body
    }

    /// Returns the length of the object's JSON, without its kind and version.
    #[must_use]
    pub fn json_bytes(&self) -> usize {
        self.body.len()
    }

    /// Returns the object's JSON in the stored version, including the revision.
    #[must_use]
    pub fn json(&self) -> Bytes {
        self.json_with_type(&self.kind, &self.api_version)
    }

    /// Returns the object's JSON under another kind or version that has the same schema.
    #[must_use]
    pub fn json_as(&self, kind: &str, api_version: &str) -> Bytes {
        self.json_with_type(&format!("{kind:?}"), &format!("{api_version:?}"))
    }

    /// Returns the slot that caches the protobuf encoding of `part`. The first reader that needs
    /// the encoding fills the slot.
    pub fn encoded(&self, part: EncodedPart) -> &EncodedSlot {
        &self.encoded.get_or_init(Box::default)[part as usize]
    }

    fn json_with_type(&self, kind: &str, api_version: &str) -> Bytes {
        let mut out =
            BytesMut::with_capacity(self.body.len() + kind.len() + api_version.len() + 26);
        self.put_json(&mut out, kind, api_version);
        out.freeze()
    }

    fn put_json(&self, out: &mut BytesMut, kind: &str, api_version: &str) {
        out.put_slice(b"{\"kind\":");
        out.put_slice(kind.as_bytes());
        out.put_slice(b",\"apiVersion\":");
        out.put_slice(api_version.as_bytes());
        out.put_slice(b",");
        self.body.put(out);
    }

    /// Appends the object's JSON in the stored version to `out`.
    pub(super) fn put_stored_json(&self, out: &mut BytesMut) {
        self.put_json(out, &self.kind, &self.api_version);
    }
}

impl fmt::Debug for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Object({} at {})", self.relative_key, self.revision)
    }
}
