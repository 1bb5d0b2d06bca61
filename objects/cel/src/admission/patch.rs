//! Converts the result of a mutation to JSON: an apply configuration, or the operations of a JSON
//! patch.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value as Json;
use values::quote::quoted;

use crate::environment::is_object_part;
use crate::limits::REQUEST_BYTES_MAX;
use crate::{Map, Value};

/// The maximum nesting depth of a patch, which is the same as for a request body.
const DEPTH_MAX: usize = 100;

/// The reason why the value of a mutation cannot be converted to JSON.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the fields")]
pub enum PatchValueError {
    /// The JSON is larger than a request may be.
    #[error("the patch is larger than {REQUEST_BYTES_MAX} bytes")]
    TooLarge,
    /// The value is nested more deeply than a request may be.
    #[error("exceeded max depth of {DEPTH_MAX}")]
    TooDeep,
    /// JSON has no form for this value.
    #[error("{0} cannot be converted to JSON")]
    Unsupported(String),
    /// This key of a map is not a string.
    #[error("map key {0} is not a string")]
    Key(String),
    /// An object's type is not named after its path, as `Object.spec` is.
    #[error(
        "type mismatch: unexpected type name {}, expected {}, which matches field name path from \
         root Object type",
        quoted(.name),
        quoted(.expected)
    )]
    TypeName { name: String, expected: String },
}

/// Returns the JSON of a value.
pub fn patch_json(value: &Value<'_>) -> Result<Json, PatchValueError> {
    PatchWriter { bytes_left: REQUEST_BYTES_MAX }.json(value, None, 0)
}

struct PatchWriter {
    bytes_left: u64,
}

impl PatchWriter {
    fn spend(&mut self, bytes: usize) -> Result<(), PatchValueError> {
        let left = self.bytes_left.checked_sub(bytes as u64);
        self.bytes_left = left.ok_or(PatchValueError::TooLarge)?;
        Ok(())
    }

    /// Converts one value. `place` is the type name that an object must have at this position;
    /// `None` outside any object.
    fn json(
        &mut self,
        value: &Value<'_>,
        place: Option<&str>,
        depth: usize,
    ) -> Result<Json, PatchValueError> {
        if depth > DEPTH_MAX {
            return Err(PatchValueError::TooDeep);
        }
        let json = match value {
            Value::Null | Value::Optional(None) => Json::Null,
            Value::Bool(value) => Json::from(*value),
            Value::Int(value) => Json::from(*value),
            Value::Uint(value) => Json::from(*value),
            // Compat: Go writes 2.0 as 2, which an integer field accepts.
            Value::Double(value) if value.fract() == 0.0 && value.abs() < 9e15 => {
                Json::from(*value as i64)
            }
            Value::Double(value) if value.is_finite() => Json::from(*value),
            Value::String(_) | Value::Duration(_) | Value::Timestamp(_) => value.to_string().into(),
            Value::Bytes(bytes) => STANDARD.encode(bytes).into(),
            Value::Optional(Some(inner)) => self.json(inner, place, depth + 1)?,
            Value::List(list) => {
                let elements = list.iter().map(|element| self.json(&element, place, depth + 1));
                Json::Array(elements.collect::<Result<_, _>>()?)
            }
            Value::Map(map) => self.object(map, place, depth + 1)?,
            other => return Err(PatchValueError::Unsupported(other.to_string())),
        };
        self.spend(2 + json.as_str().map_or(0, str::len))?;
        Ok(json)
    }

    fn object(
        &mut self,
        map: &Map<'_>,
        place: Option<&str>,
        depth: usize,
    ) -> Result<Json, PatchValueError> {
        let name = map.object_name().filter(|name| is_object_part(name));
        if let Some((name, place)) = name.zip(place).filter(|(name, place)| name != place) {
            return Err(PatchValueError::TypeName {
                name: name.to_owned(),
                expected: place.to_owned(),
            });
        }
        let mut members = serde_json::Map::new();
        for (key, value) in map.iter() {
            let key = key.as_str().ok_or_else(|| PatchValueError::Key(key.to_string()))?;
            self.spend(key.len())?;
            let inside = name.map(|name| format!("{name}.{key}"));
            members.insert(key.to_owned(), self.json(&value, inside.as_deref().or(place), depth)?);
        }
        Ok(Json::Object(members))
    }
}
