//! Reads the stored values of a built-in resource: decodes, converts and defaults them.
//!
//! A cluster keeps an object in its old form until the object is written again, so a store may
//! contain any version that kube-apiserver ever wrote, as JSON or protobuf.
//!
//! Invariant: the result is in the version that Engram stores, with all defaults applied. A value
//! in an unknown version is an error and is never guessed at. Must not know: any specific kind.

use std::borrow::Cow;
use std::sync::{Arc, LazyLock};

use api_base::metrics::{Family, IntCounter};
use api_storage::cache::{
    Extract, InvalidObject, ReadObject, SelectableFields, StoredReader, find_member,
};
use bytes::Bytes;
use schema::types::{Schema, TypeId};
use schema::{Value, protobuf, size, typed};
use serde::de::IgnoredAny;

use super::behaviour::Behaviour;
use super::cidr::IpFamily;
use super::kind::{Hooks, Kinds, OldVersion};
use super::served_resource::ServedResource;
use super::stored_writes::{ExpectedWrites, OBJECT_BYTES_MAX};

/// A depth of nesting that the JSON parser certainly accepts.
const DEPTH_MAX: usize = 64;

/// Returns the counter of the stored objects of a built-in resource that `reader` has parsed.
pub fn parse_counter(reader: &str, resource: &str) -> IntCounter {
    static PARSES: LazyLock<&Family<IntCounter, 2>> = LazyLock::new(|| {
        let name = "engram_apiserver_object_parses_total";
        Family::counter(name, "Stored objects that were parsed.", ["reader", "resource"]).register()
    });
    PARSES.series([reader, resource])
}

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
    expected: ExpectedWrites,
    parses: IntCounter,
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
        match mismatch {
            SchemaMismatch::Version { .. } => Self::Version(mismatch.into()),
            _ => Self::Schema(mismatch.into()),
        }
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
            expected: ExpectedWrites::default(),
            parses: parse_counter("cache", resource.plural()),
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

    fn apply_defaults(&self, value: &mut Value) {
        (self.hooks.default)(value);
        (self.hooks.default_stored)(value);
        self.behaviour.default_stored(value, self.primary_family);
    }

    fn selectable_fields(&self, value: &Value) -> SelectableFields {
        let fields = self.extract.map(|extract| extract(value)).unwrap_or_default();
        fields.into_iter().map(|(name, text)| (Cow::Borrowed(name), text)).collect()
    }

    /// Returns whether an object would be read as it is written. It might not be, because the later
    /// stages of a write can add parts that lack their defaults.
    fn reads_as_written(&self, object: &Value) -> bool {
        if object["apiVersion"] != *self.api_version || object["kind"] != *self.kind {
            return false;
        }
        // The managed fields are large, have no defaults, and are normalized before every write.
        let copy = |value: &Value, except: &str| -> Value {
            other_members(value, except).map(|(name, it)| (name.clone(), it.clone())).collect()
        };
        let mut read = copy(object, "metadata");
        read["metadata"] = copy(&object["metadata"], "managedFields");
        let Ok(mut read) = self.normalize(read) else { return false };
        self.apply_defaults(&mut read);
        let is_same = |a: &Value, b: &Value, except: &str| {
            other_members(a, except).eq(other_members(b, except))
        };
        is_same(&read, object, "metadata")
            && is_same(&read["metadata"], &object["metadata"], "managedFields")
            && size::depth(object) <= DEPTH_MAX
    }

    /// Returns the stored bytes as they are, if decoding and defaults do not change them. This
    /// holds for almost every object that this release has written, and takes half the time to find
    /// out.
    fn read_unchanged(&self, stored: &[u8]) -> Option<ReadObject> {
        let rest = without_field_owners(stored)?;
        let (mut value, None) = self.decode(&rest).ok()? else { return None };
        if value["apiVersion"] != *self.api_version || value["kind"] != *self.kind {
            return None;
        }
        self.apply_defaults(&mut value);
        let mut json = Vec::with_capacity(rest.len());
        serde_json::to_writer(&mut json, &value).ok()?;
        (json == rest).then(|| ReadObject {
            json: Bytes::copy_from_slice(stored),
            fields: self.selectable_fields(&value),
            is_outdated: false,
        })
    }
}

fn other_members<'a>(
    object: &'a Value,
    except: &str,
) -> impl Iterator<Item = (&'a String, &'a Value)> {
    object.as_object().into_iter().flatten().filter(move |(name, _)| name.as_str() != except)
}

/// Returns an object's JSON with an empty `fieldsV1` in each entry of `managedFields`. No schema
/// and no default applies to these sets, and they have most of an object's nested maps.
fn without_field_owners(stored: &[u8]) -> Option<Vec<u8>> {
    const MEMBER: &str = r#","fieldsV1":"#;
    let entries = find_member(stored, &["metadata", "managedFields"])?;
    let mut rest = str::from_utf8(&stored[entries.clone()]).ok()?;
    let mut kept = Vec::with_capacity(stored.len());
    kept.extend_from_slice(&stored[..entries.start]);
    while let Some((before, after)) = rest.split_once(MEMBER) {
        let mut sets = serde_json::Deserializer::from_str(after).into_iter::<IgnoredAny>();
        sets.next()?.ok()?;
        let set;
        (set, rest) = after.split_at_checked(sets.byte_offset())?;
        if !is_plain_set(set) {
            return None;
        }
        kept.extend([before, MEMBER, "{}"].concat().into_bytes());
    }
    kept.extend_from_slice(rest.as_bytes());
    kept.extend_from_slice(&stored[entries.end..]);
    Some(kept)
}

/// Returns whether valid JSON is an object on one line that a full parse certainly accepts.
fn is_plain_set(json: &str) -> bool {
    let (mut depth, mut is_text, mut bytes) = (0, false, json.bytes());
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_text = !is_text,
            b'\\' if bytes.next() == Some(b'u') => return false,
            _ if is_text => {}
            b'{' if depth < DEPTH_MAX => depth += 1,
            b'}' => depth -= 1,
            b':' | b',' => {}
            _ => return false,
        }
    }
    json.starts_with('{')
}

impl StoredReader for BuiltInReader {
    fn expect_write(&self, object: &Value, json: &Bytes) {
        if json.len() <= OBJECT_BYTES_MAX && self.reads_as_written(object) {
            let fields = self.selectable_fields(object);
            self.expected.push(ReadObject { json: json.clone(), fields, is_outdated: false });
        }
    }

    fn read(&self, stored: &[u8]) -> Result<ReadObject, InvalidObject> {
        if let Some(written) = self.expected.take(stored) {
            return Ok(written);
        }
        self.parses.inc();
        if let Some(unchanged) = self.read_unchanged(stored) {
            return Ok(unchanged);
        }
        let (mut value, old) = self.decode(stored)?;
        if let Some(old) = old {
            (old.convert)(&mut value);
            value = self.normalize(value)?;
        }
        value["apiVersion"] = self.api_version.as_str().into();
        value["kind"] = self.kind.as_str().into();
        let decoded = value.clone();
        self.apply_defaults(&mut value);
        let mut lacks_defaults = value != decoded;
        if lacks_defaults {
            value = self.normalize(value)?;
            lacks_defaults = value != decoded;
        }
        Ok(ReadObject {
            json: Bytes::from(serde_json::to_vec(&value)?),
            fields: self.selectable_fields(&value),
            is_outdated: lacks_defaults || old.is_some_and(|old| !old.is_still_written),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn object(set: &str) -> Vec<u8> {
        let entry = format!(r#"{{"fieldsType":"FieldsV1","fieldsV1":{set},"manager":"m"}}"#);
        format!(r#"{{"metadata":{{"managedFields":[{entry},{entry}]}},"fieldsV1":1}}"#).into_bytes()
    }

    #[test]
    fn only_plain_sets_of_field_owners_are_skipped_when_an_object_is_read() {
        let plain = r#"{"f:spec":{"k:{\"name\":\"a}\\\"}":{".":{}}}}"#;
        assert_eq!(without_field_owners(&object(plain)), Some(object("{}")));
        let deep = r#"{"a":"#.repeat(200) + "{}" + &"}".repeat(200);
        for odd in [&deep, "null", "\"\"", "{\n}", "{:}", r#"{"a":1e999}"#, r#"{"\ud800":{}}"#] {
            assert_eq!(without_field_owners(&object(odd)), None, "{odd}");
        }
    }
}
