//! Map and object values: JSON objects that are read lazily, and maps that expressions build.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value as Json;

use super::{Text, Value, read};
use crate::shape::{ObjectShape, Shape};

/// A map, or an object with named fields.
#[derive(Clone, Debug)]
pub enum Map<'a> {
    /// A JSON object, read in place.
    #[doc(hidden)]
    Json(JsonMap<'a>),
    /// A map or object that an expression built.
    #[doc(hidden)]
    Made(Arc<Entries<'a>>),
}

/// A JSON object with the shapes of its fields.
#[derive(Clone, Copy, Debug)]
pub struct JsonMap<'a> {
    pub(crate) fields: &'a serde_json::Map<String, Json>,
    pub(crate) shape: FieldShapes<'a>,
}

/// How the values of a JSON object are read.
#[derive(Clone, Copy, Debug)]
pub(crate) enum FieldShapes<'a> {
    /// The object is a map, so all of its values are read with the same shape.
    Same(&'a Shape),
    /// Each field has its own shape. Expressions cannot select fields that have none.
    Named(&'a ObjectShape),
}

/// The contents of a map or object that an expression built.
#[derive(Clone, Debug, Default)]
pub struct Entries<'a> {
    /// The type name of an object; `None` for a map.
    pub(crate) object_name: Option<Arc<str>>,
    /// The original key and the value of each entry, indexed by the normalized key.
    pub(crate) entries: BTreeMap<Key<'a>, (Value<'a>, Value<'a>)>,
    /// The value of a missing key; `None` makes it an error.
    pub(crate) fallback: Option<Value<'a>>,
}

/// A normalized map key: `1`, `1u` and `1.0` are the same key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key<'a> {
    Bool(bool),
    Whole(i128),
    /// The bits of a number with a fraction.
    Fraction(u64),
    Text(Text<'a>),
}

impl<'a> Key<'a> {
    /// Converts a value to a map key; `None` for values that cannot be keys, such as lists.
    pub(crate) fn from_value(value: &Value<'a>) -> Option<Key<'a>> {
        Some(match value {
            Value::Bool(value) => Key::Bool(*value),
            Value::Int(value) => Key::Whole(i128::from(*value)),
            Value::Uint(value) => Key::Whole(i128::from(*value)),
            Value::Double(value) if value.fract() == 0.0 && value.abs() < 1e30 => {
                Key::Whole(*value as i128)
            }
            Value::Double(value) if !value.is_nan() => Key::Fraction(value.to_bits()),
            Value::String(text) => Key::Text(text.clone()),
            _ => return None,
        })
    }
}

impl<'a> JsonMap<'a> {
    /// Returns a field by its JSON name, even if expressions cannot name the field.
    pub(crate) fn value(&self, json_name: &str) -> Option<Value<'a>> {
        let shape = match self.shape {
            FieldShapes::Same(shape) => shape,
            FieldShapes::Named(object) => object.shape_of_json(json_name),
        };
        self.fields.get(json_name).map(|value| read(value, shape))
    }
}

impl<'a> Map<'a> {
    /// Returns the number of entries.
    #[must_use]
    pub fn len(&self) -> usize {
        match self {
            Map::Json(json) => json.fields.len(),
            Map::Made(built) => built.entries.len(),
        }
    }

    /// Returns whether the map is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the type name of an object; `None` for a map.
    pub(crate) fn object_name(&self) -> Option<&str> {
        match self {
            Map::Json(JsonMap { shape: FieldShapes::Named(object), .. }) => Some(&object.name),
            Map::Json(_) => None,
            Map::Made(built) => built.object_name.as_deref(),
        }
    }

    /// Returns the value of a field or string key.
    #[must_use]
    pub fn field(&self, name: &str) -> Option<Value<'a>> {
        match self {
            Map::Json(json) => match json.shape {
                FieldShapes::Same(shape) => json.fields.get(name).map(|value| read(value, shape)),
                FieldShapes::Named(object) => {
                    let field = object.field(name)?;
                    // Compat: a field that is null counts as missing.
                    let value = json.fields.get(&field.json_name).filter(|value| !value.is_null());
                    value.map(|value| read(value, &field.shape))
                }
            },
            Map::Made(built) => {
                let key = Key::Text(Text::Shared(name.into()));
                built.entries.get(&key).map(|(_, value)| value.clone())
            }
        }
    }

    /// Returns the value for a key.
    pub(crate) fn get(&self, key: &Value<'a>) -> Option<Value<'a>> {
        match (self, key) {
            (_, Value::String(name)) if matches!(self, Map::Json(_)) => self.field(name),
            (Map::Json(_), _) => None,
            (Map::Made(built), key) => {
                built.entries.get(&Key::from_value(key)?).map(|(_, value)| value.clone())
            }
        }
    }

    /// Returns the default value for missing keys; `None` if a missing key is an error.
    pub(crate) fn fallback(&self) -> Option<Value<'a>> {
        if let Map::Made(built) = self { built.fallback.clone() } else { None }
    }

    /// Iterates over the entries in a deterministic order.
    pub fn iter(&self) -> Box<dyn Iterator<Item = (Value<'a>, Value<'a>)> + '_> {
        match self {
            Map::Json(json) => {
                let names = json.fields.keys().filter_map(|name| Some((name, json.value(name)?)));
                Box::new(names.map(|(name, value)| (Value::String(Text::Borrowed(name)), value)))
            }
            Map::Made(built) => Box::new(built.entries.values().cloned()),
        }
    }

    /// Returns the map with one more entry; `None` if it already has the key. An unshared map grows
    /// in place, which is how loops build maps.
    pub(crate) fn with(self, key: Value<'a>, value: Value<'a>) -> Option<Map<'a>> {
        let mut built = match self {
            Map::Made(built) => built,
            Map::Json(_) => {
                let entries = self.iter().filter_map(|(k, v)| Some((Key::from_value(&k)?, (k, v))));
                Arc::new(Entries { entries: entries.collect(), ..Entries::default() })
            }
        };
        let place = Key::from_value(&key)?;
        let old = Arc::make_mut(&mut built).entries.insert(place, (key, value));
        old.is_none().then_some(Map::Made(built))
    }
}
