//! Reads the stored values of a built-in resource: decodes, converts and defaults them.
//!
//! A cluster keeps an object in its old form until the object is written again, so a store may
//! contain any version that kube-apiserver ever wrote, as JSON or protobuf.
//!
//! Invariant: the result is in the version that Engram stores, with all defaults applied. A value
//! in an unknown version is an error and is never guessed at. Must not know: any specific kind.

use std::borrow::Cow;
use std::sync::Arc;

use api_storage::cache::{Extract, InvalidObject, ReadObject, StoredReader};
use bytes::Bytes;
use schema::types::{Schema, TypeId};
use schema::{Value, protobuf, typed};

use super::behaviour::Behaviour;
use super::cidr::IpFamily;
use super::kind::{Hooks, Kinds, OldVersion};
use super::served_resource::ServedResource;

/// The decoder for the stored values of one built-in resource.
pub(super) struct BuiltInReader {
    schema: Arc<Schema>,
    type_id: TypeId,
    kind: String,
    api_version: String,
    hooks: &'static Hooks,
    extract: Option<Extract>,
    kinds: Kinds,
    behaviour: &'static dyn Behaviour,
    primary_family: IpFamily,
}

/// A stored value does not fit the schema of its resource.
#[derive(Debug, thiserror::Error)]
enum SchemaMismatch {
    #[error("its kind is {found:?}, not {expected:?}")]
    Kind { found: String, expected: String },
    #[error("no kind {kind:?} is registered for version {api_version:?}")]
    Version { kind: String, api_version: String },
    #[error("the schema lacks {} {}", .0.api_version, .0.kind)]
    NoSchema(OldVersion),
    #[error("its protobuf envelope names no kind and version")]
    UntypedEnvelope,
    #[error(transparent)]
    Protobuf(#[from] protobuf::ProtobufError),
    #[error(transparent)]
    FieldType(#[from] typed::TypeMismatch),
}

impl From<SchemaMismatch> for InvalidObject {
    fn from(mismatch: SchemaMismatch) -> Self {
        Self::Schema(mismatch.into())
    }
}

impl std::fmt::Debug for BuiltInReader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "BuiltInReader({} {})", self.api_version, self.kind)
    }
}

impl BuiltInReader {
    pub(super) fn new(resource: &ServedResource, kinds: Kinds, primary_family: IpFamily) -> Self {
        Self {
            schema: Arc::clone(&resource.schema),
            type_id: resource.stored_type_id,
            kind: resource.kind().to_owned(),
            api_version: resource.stored_api_version(),
            hooks: resource.hooks,
            extract: resource.rule.extract,
            kinds,
            behaviour: resource.behaviour,
            primary_family,
        }
    }

    /// Returns the old version that a value declares, or `None` if the value declares the current
    /// version or no version.
    fn version_of(
        &self,
        api_version: &str,
        kind: &str,
    ) -> Result<Option<&OldVersion>, SchemaMismatch> {
        if !kind.is_empty() && kind != self.kind {
            return Err(SchemaMismatch::Kind {
                found: kind.to_owned(),
                expected: self.kind.clone(),
            });
        }
        if api_version.is_empty() || api_version == self.api_version {
            return Ok(None);
        }
        let unknown = || SchemaMismatch::Version {
            kind: self.kind.clone(),
            api_version: api_version.to_owned(),
        };
        self.kinds.old_version(&self.kind, api_version).map(Some).ok_or_else(unknown)
    }

    fn type_of(&self, old: Option<&OldVersion>) -> Result<(&Schema, TypeId), SchemaMismatch> {
        let Some(old) = old else { return Ok((&self.schema, self.type_id)) };
        let found = Schema::find_stored_type(old.api_version, old.kind);
        found.ok_or(SchemaMismatch::NoSchema(*old))
    }

    /// Decodes a value using the type of the version that it was written in.
    fn decode(&self, stored: &[u8]) -> Result<(Value, Option<&OldVersion>), InvalidObject> {
        if stored.starts_with(&protobuf::MAGIC) {
            let envelope = protobuf::envelope(stored).map_err(SchemaMismatch::from)?;
            if envelope.kind.is_empty() || envelope.api_version.is_empty() {
                return Err(SchemaMismatch::UntypedEnvelope.into());
            }
            let old = self.version_of(&envelope.api_version, &envelope.kind)?;
            let (schema, id) = self.type_of(old)?;
            let value = protobuf::decode_as(schema, id, stored);
            return Ok((value.map_err(SchemaMismatch::from)?, old));
        }
        let value: Value = serde_json::from_slice(stored)?;
        if !value["metadata"].is_object() {
            return Err(InvalidObject::NoMetadata);
        }
        let text = |field: &str| value[field].as_str().unwrap_or_default();
        let old = self.version_of(text("apiVersion"), text("kind"))?;
        let (schema, id) = self.type_of(old)?;
        Ok((typed::normalize(schema, id, value).map_err(SchemaMismatch::from)?, old))
    }

    fn normalize(&self, value: Value) -> Result<Value, SchemaMismatch> {
        Ok(typed::normalize(&self.schema, self.type_id, value)?)
    }
}

impl StoredReader for BuiltInReader {
    fn read(&self, stored: &[u8]) -> Result<ReadObject, InvalidObject> {
        let (mut value, old) = self.decode(stored)?;
        if let Some(old) = old {
            (old.convert)(&mut value);
            value = self.normalize(value)?;
        }
        value["apiVersion"] = self.api_version.as_str().into();
        value["kind"] = self.kind.as_str().into();
        let decoded = value.clone();
        (self.hooks.default)(&mut value);
        (self.hooks.default_stored)(&mut value);
        self.behaviour.default_stored(&mut value, self.primary_family);
        let mut lacks_defaults = value != decoded;
        if lacks_defaults {
            value = self.normalize(value)?;
            lacks_defaults = value != decoded;
        }
        let fields = self.extract.map(|extract| extract(&value)).unwrap_or_default();
        Ok(ReadObject {
            json: Bytes::from(serde_json::to_vec(&value)?),
            fields: fields.into_iter().map(|(name, text)| (Cow::Borrowed(name), text)).collect(),
            is_outdated: lacks_defaults || old.is_some_and(|old| !old.is_still_written),
        })
    }
}
