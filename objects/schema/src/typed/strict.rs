//! Finds the unknown and duplicate fields that strict decoding reports, in document order.
//!
//! A value tree records neither key order nor duplicate keys, so the text is parsed again, but only
//! if there is something to report.
//!
//! Must not know: how the findings are used.

use std::collections::HashSet;

use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use values::quote::quoted;

use super::unknown::{FINDINGS_MAX, has_fields, unknown_fields};
use crate::Value;
use crate::decode::FINDINGS_BYTES_MAX;
use crate::types::{Schema, Shape, TypeId};

/// Returns Kubernetes' messages for the unknown and duplicate fields of a JSON text, in document
/// order.
///
/// `value` and `duplicates` are the output of [`crate::decode::json`] for the text. Compat: as in
/// Go, unknown fields and types with a custom decoder are not searched. *Shape*: at most 100
/// distinct messages.
pub fn strict_findings(
    schema: &Schema,
    id: TypeId,
    text: &[u8],
    value: &Value,
    duplicates: Vec<String>,
) -> Vec<String> {
    let mut unknown = unknown_fields(schema, id, value);
    if unknown.is_empty() && duplicates.is_empty() {
        return unknown;
    }
    let mut search = StrictSearch {
        schema,
        path: String::new(),
        seen: HashSet::new(),
        found: Vec::new(),
        found_bytes: 0,
    };
    let walk = Walk { search: &mut search, inside: Inside::Object(id) };
    let mut reader = serde_json::Deserializer::from_slice(text);
    if walk.deserialize(&mut reader).is_ok() {
        return search.found;
    }
    // Only Engram's own parser accepts this text (invalid UTF-8, for example), so report the
    // findings in name order.
    unknown.extend(duplicates);
    unknown
}

struct StrictSearch<'schema> {
    schema: &'schema Schema,
    path: String,
    seen: HashSet<String>,
    found: Vec<String>,
    /// The size of all findings, including those that repeat an earlier finding.
    found_bytes: usize,
}

impl StrictSearch<'_> {
    /// Appends a field name to the path, and returns the previous length for truncating the path
    /// afterwards.
    fn enter(&mut self, name: &str) -> usize {
        let length = self.path.len();
        if length > 0 {
            self.path.push('.');
        }
        self.path.push_str(name);
        length
    }

    fn add(&mut self, problem: &str) {
        if self.found.len() == FINDINGS_MAX || self.found_bytes > FINDINGS_BYTES_MAX {
            return;
        }
        let finding = format!("{problem} {}", quoted(&self.path));
        self.found_bytes += finding.len();
        if self.seen.insert(finding.clone()) {
            self.found.push(finding);
        }
    }
}

#[derive(Clone, Copy)]
enum Inside<'schema> {
    Object(TypeId),
    Map(&'schema Shape),
    List(&'schema Shape),
}

impl<'schema> Inside<'schema> {
    fn of(shape: &'schema Shape) -> Option<Self> {
        match shape {
            Shape::Object(id) => Some(Self::Object(*id)),
            Shape::Map(element) => Some(Self::Map(element)),
            Shape::List(element) | Shape::WrappedList(element) if has_fields(element) => {
                Some(Self::List(element))
            }
            _ => None,
        }
    }
}

struct Walk<'walk, 'schema> {
    search: &'walk mut StrictSearch<'schema>,
    inside: Inside<'schema>,
}

impl<'schema> Walk<'_, 'schema> {
    fn value<'text, A: MapAccess<'text>>(
        search: &mut StrictSearch<'schema>,
        shape: Option<&'schema Shape>,
        map: &mut A,
    ) -> Result<(), A::Error> {
        match shape.and_then(Inside::of) {
            Some(inside) => map.next_value_seed(Walk { search, inside }),
            None => map.next_value::<IgnoredAny>().map(drop),
        }
    }
}

impl<'text> DeserializeSeed<'text> for Walk<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'text>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'text> Visitor<'text> for Walk<'_, '_> {
    type Value = ();

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("JSON")
    }

    fn visit_map<A: MapAccess<'text>>(self, mut map: A) -> Result<(), A::Error> {
        let Self { search, inside } = self;
        let mut keys = HashSet::new();
        while let Some(key) = map.next_key::<String>()? {
            let length = search.enter(&key);
            let shape = match inside {
                Inside::Object(id) => {
                    let schema = search.schema;
                    let field = schema.get(id).field(&key);
                    if field.is_none() {
                        search.add("unknown field");
                    }
                    field.map(|field| &field.shape)
                }
                Inside::Map(element) => Some(element),
                Inside::List(_) => None,
            };
            if shape.is_some() && !keys.insert(key) {
                search.add("duplicate field");
            }
            Self::value(search, shape, &mut map)?;
            search.path.truncate(length);
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'text>>(self, mut items: A) -> Result<(), A::Error> {
        let Self { search, inside } = self;
        let inside = if let Inside::List(element) = inside { Inside::of(element) } else { None };
        let Some(inside) = inside else {
            while items.next_element::<IgnoredAny>()?.is_some() {}
            return Ok(());
        };
        let length = search.path.len();
        for index in 0.. {
            search.path.push_str(&format!("[{index}]"));
            let item = items.next_element_seed(Walk { search: &mut *search, inside })?;
            search.path.truncate(length);
            if item.is_none() {
                break;
            }
        }
        Ok(())
    }

    // A value of the wrong type has no fields to report.
    fn visit_bool<E>(self, _: bool) -> Result<(), E> {
        Ok(())
    }

    fn visit_i64<E>(self, _: i64) -> Result<(), E> {
        Ok(())
    }

    fn visit_u64<E>(self, _: u64) -> Result<(), E> {
        Ok(())
    }

    fn visit_f64<E>(self, _: f64) -> Result<(), E> {
        Ok(())
    }

    fn visit_str<E>(self, _: &str) -> Result<(), E> {
        Ok(())
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }
}
