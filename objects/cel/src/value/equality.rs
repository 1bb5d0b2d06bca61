//! Equality and ordering of CEL values.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use super::{Key, List, Map, Value};
use crate::shape::ListKind;

/// Returns whether two values are equal. Numbers compare by value across types; other values of
/// different types are unequal, without an error.
pub(crate) fn equal(one: &Value<'_>, other: &Value<'_>) -> bool {
    match (one, other) {
        (Value::Null, Value::Null) => true,
        (Value::Bool(one), Value::Bool(other)) => one == other,
        (Value::String(one), Value::String(other)) => **one == **other,
        (Value::Bytes(one), Value::Bytes(other)) => one == other,
        (Value::Duration(one), Value::Duration(other)) => one == other,
        (Value::Timestamp(one), Value::Timestamp(other)) => one.nanos == other.nanos,
        (Value::List(one), Value::List(other)) => lists_equal(one, other),
        (Value::Map(Map::Json(one)), Value::Map(Map::Json(other))) => {
            // Fields that the schema does not declare are compared too.
            one.fields.len() == other.fields.len()
                && one.fields.keys().all(|name| match (one.value(name), other.value(name)) {
                    (Some(one), Some(other)) => equal(&one, &other),
                    _ => false,
                })
        }
        (Value::Map(one), Value::Map(other)) => {
            one.len() == other.len()
                && one
                    .iter()
                    .all(|(key, value)| other.get(&key).is_some_and(|found| equal(&value, &found)))
        }
        (Value::Optional(None), Value::Optional(None)) => true,
        (Value::Optional(Some(one)), Value::Optional(Some(other))) => equal(one, other),
        (Value::Type(one), Value::Type(other)) => one.runtime_name() == other.runtime_name(),
        (Value::Extended(one), Value::Extended(other)) => one.equals(other),
        _ => numbers(one, other) == Some(Some(Ordering::Equal)),
    }
}

fn lists_equal(one: &List<'_>, other: &List<'_>) -> bool {
    if one.len() != other.len() {
        return false;
    }
    match one.distinct_kind().or_else(|| other.distinct_kind()) {
        // Neither list has duplicates, so it is enough that each element of one has an equal in the
        // other.
        Some(kind) => {
            let others = Elements::new(kind, other);
            one.iter()
                .all(|element| others.find(&element).is_some_and(|found| equal(&element, found)))
        }
        None => one.iter().zip(other.iter()).all(|(one, other)| equal(&one, &other)),
    }
}

/// The elements of a set or map list, indexed by their identity.
struct Elements<'l, 'a> {
    kind: &'l ListKind,
    elements: BTreeMap<String, Value<'a>>,
}

impl<'l, 'a> Elements<'l, 'a> {
    fn new(kind: &'l ListKind, list: &List<'a>) -> Self {
        let elements = list.iter().map(|element| (identity(kind, &element), element)).collect();
        Elements { kind, elements }
    }

    fn find(&self, element: &Value<'_>) -> Option<&Value<'a>> {
        self.elements.get(&identity(self.kind, element))
    }
}

/// Returns a string that identifies an element: its key fields in a map list, otherwise its whole
/// value.
fn identity(kind: &ListKind, element: &Value<'_>) -> String {
    let Some(fields) = key_fields(kind, element) else { return canonical_text(element) };
    let fields = fields.iter().map(|field| field.as_ref().map(canonical_text));
    format!("{:?}", fields.collect::<Vec<_>>())
}

/// Returns the key fields of an element of a map list, or `None` for any other element.
pub(crate) fn key_fields<'a>(
    kind: &ListKind,
    element: &Value<'a>,
) -> Option<Vec<Option<Value<'a>>>> {
    let (ListKind::Map(keys), Value::Map(map)) = (kind, element) else { return None };
    let field = |key: &String| match map {
        Map::Json(json) => json.value(key),
        Map::Made(_) => map.field(key),
    };
    Some(keys.iter().map(field).collect())
}

fn canonical_text(value: &Value<'_>) -> String {
    let mut text = String::new();
    push_canonical_text(&mut text, value);
    text
}

/// Only scalars are quoted, because quoting at each level would double the text with each.
fn push_canonical_text(text: &mut String, value: &Value<'_>) {
    match value {
        Value::String(string) => text.push_str(&format!("{:?}", &**string)),
        Value::List(list) => {
            text.push('[');
            list.iter().for_each(|element| push_canonical_text(text, &element));
            text.push(']');
        }
        Value::Map(map) => {
            let entries = map.iter().map(|(key, value)| (canonical_text(&key), value));
            text.push('{');
            for (key, value) in BTreeMap::from_iter(entries) {
                text.push_str(&key);
                push_canonical_text(text, &value);
            }
            text.push('}');
        }
        other => text.push_str(&match Key::from_value(other) {
            Some(key) => format!("{key:?}"),
            None => format!("{other:?}"),
        }),
    }
    text.push(',');
}

/// Merges two set or map lists. A later element replaces an earlier element with the same identity,
/// and keeps its position.
pub(super) fn merge_lists<'a>(kind: &'a ListKind, one: &List<'a>, other: &List<'a>) -> Value<'a> {
    let mut places = BTreeMap::new();
    let mut elements: Vec<Value<'a>> = Vec::with_capacity(one.len() + other.len());
    for element in one.iter().chain(other.iter()) {
        let place = *places.entry(identity(kind, &element)).or_insert(elements.len());
        if place == elements.len() {
            elements.push(element);
        } else {
            elements[place] = element;
        }
    }
    Value::List(List::Merged(std::sync::Arc::new(elements), kind))
}

/// Compares two numbers: `None` if one is not a number, `Some(None)` if one is NaN.
fn numbers(one: &Value<'_>, other: &Value<'_>) -> Option<Option<Ordering>> {
    if let (Some(one), Some(other)) = (whole(one), whole(other)) {
        return Some(Some(one.cmp(&other)));
    }
    // Compat: an integer is compared with a double as a double, which may round it.
    Some(double(one)?.partial_cmp(&double(other)?))
}

fn whole(value: &Value<'_>) -> Option<i128> {
    match value {
        Value::Int(value) => Some(i128::from(*value)),
        Value::Uint(value) => Some(i128::from(*value)),
        _ => None,
    }
}

fn double(value: &Value<'_>) -> Option<f64> {
    match value {
        Value::Double(value) => Some(*value),
        other => whole(other).map(|value| value as f64),
    }
}

/// Compares two values: `None` if they are not comparable, `Some(None)` if one is NaN.
pub(crate) fn compare(one: &Value<'_>, other: &Value<'_>) -> Option<Option<Ordering>> {
    match (one, other) {
        (Value::Bool(one), Value::Bool(other)) => Some(Some(one.cmp(other))),
        (Value::String(one), Value::String(other)) => Some(Some((**one).cmp(other))),
        (Value::Bytes(one), Value::Bytes(other)) => Some(Some(one.cmp(other))),
        (Value::Duration(one), Value::Duration(other)) => Some(Some(one.cmp(other))),
        (Value::Timestamp(one), Value::Timestamp(other)) => Some(Some(one.nanos.cmp(&other.nanos))),
        _ => numbers(one, other),
    }
}
