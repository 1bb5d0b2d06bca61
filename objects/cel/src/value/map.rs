//! Maps and objects: of the JSON, or made.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value as Json;

use super::{Text, Value, read};
use crate::shape::{ObjectShape, Shape};

/// A map, or an object with named fields.
#[derive(Clone, Debug)]
pub enum Map<'a> {
    /// An object of the JSON.
    #[doc(hidden)]
    Json(JsonMap<'a>),
    /// A map or an object that an expression made.
    #[doc(hidden)]
    Made(Arc<Entries<'a>>),
}

/// An object of the JSON with what is known of its fields.
#[derive(Clone, Copy, Debug)]
pub struct JsonMap<'a> {
    pub(crate) fields: &'a serde_json::Map<String, Json>,
    pub(crate) shape: FieldShapes<'a>,
}

/// How the values of a JSON object are read.
#[derive(Clone, Copy, Debug)]
pub(crate) enum FieldShapes<'a> {
    /// All by one shape.
    Same(&'a Shape),
    /// Each by its own; fields without one are not seen.
    Named(&'a ObjectShape),
}

/// What an expression put together.
#[derive(Clone, Debug, Default)]
pub struct Entries<'a> {
    /// The name of the type where this is an object, not a map.
    pub(crate) object_name: Option<Arc<str>>,
    /// Keys as they were written, with their values.
    pub(crate) entries: BTreeMap<Key<'a>, (Value<'a>, Value<'a>)>,
    /// The value of a missing key; `None` makes it an error.
    pub(crate) fallback: Option<Value<'a>>,
}

/// A key by what it is equal to: `1`, `1u` and `1.0` are one key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key<'a> {
    Bool(bool),
    Whole(i128),
    /// The bits of a number with a fraction.
    Fraction(u64),
    Text(Text<'a>),
}

impl<'a> Key<'a> {
    /// The key that a value is, none for lists and the like.
    pub(crate) fn of(value: &Value<'a>) -> Option<Key<'a>> {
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
    /// The value by its name in JSON, also where expressions cannot name it.
    pub(crate) fn value(&self, json_name: &str) -> Option<Value<'a>> {
        let shape = match self.shape {
            FieldShapes::Same(shape) => shape,
            FieldShapes::Named(object) => object.shape_of_json(json_name),
        };
        self.fields.get(json_name).map(|value| read(value, shape))
    }
}

impl<'a> Map<'a> {
    /// How many entries it has.
    #[must_use]
    pub fn len(&self) -> usize {
        match self {
            Map::Json(json) => json.fields.len(),
            Map::Made(made) => made.entries.len(),
        }
    }

    /// Whether it has none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The name of the type where this is an object.
    pub(crate) fn object_name(&self) -> Option<&str> {
        match self {
            Map::Json(JsonMap { shape: FieldShapes::Named(object), .. }) => Some(&object.name),
            Map::Json(_) => None,
            Map::Made(made) => made.object_name.as_deref(),
        }
    }

    /// The value of a field or of a text key.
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
            Map::Made(made) => {
                let key = Key::Text(Text::Shared(name.into()));
                made.entries.get(&key).map(|(_, value)| value.clone())
            }
        }
    }

    /// The value of a key.
    pub(crate) fn get(&self, key: &Value<'a>) -> Option<Value<'a>> {
        match (self, key) {
            (_, Value::String(name)) if matches!(self, Map::Json(_)) => self.field(name),
            (Map::Json(_), _) => None,
            (Map::Made(made), key) => {
                made.entries.get(&Key::of(key)?).map(|(_, value)| value.clone())
            }
        }
    }

    /// The value of a missing key; `None` makes it an error.
    pub(crate) fn fallback(&self) -> Option<Value<'a>> {
        if let Map::Made(made) = self { made.fallback.clone() } else { None }
    }

    /// The entries, in an order that stays the same.
    pub fn iter(&self) -> Box<dyn Iterator<Item = (Value<'a>, Value<'a>)> + '_> {
        match self {
            Map::Json(json) => {
                let names = json.fields.keys().filter_map(|name| Some((name, json.value(name)?)));
                Box::new(names.map(|(name, value)| (Value::String(Text::Borrowed(name)), value)))
            }
            Map::Made(made) => Box::new(made.entries.values().cloned()),
        }
    }

    /// The map with one more entry; `None` if it already has the key. An unshared map grows in
    /// place, which is how loops build maps.
    pub(crate) fn with(self, key: Value<'a>, value: Value<'a>) -> Option<Map<'a>> {
        let mut made = match self {
            Map::Made(made) => made,
            Map::Json(_) => {
                let entries = self.iter().filter_map(|(k, v)| Some((Key::of(&k)?, (k, v))));
                Arc::new(Entries { entries: entries.collect(), ..Entries::default() })
            }
        };
        let place = Key::of(&key)?;
        let old = Arc::make_mut(&mut made).entries.insert(place, (key, value));
        old.is_none().then_some(Map::Made(made))
    }
}
