//! Makes lists, maps and texts of any length from one valid item.
//!
//! Invariant: all items of a collection have about the same size, so its size is linear in their
//! number. Must not know: any kind.

use std::net::Ipv4Addr;

use schema::types::{Field, ListType, Shape};
use serde_json::{Value, json};

use super::request::test_address;
use super::{FieldPath, struct_in};

/// The fields that distinguish the items of a list, although the schema does not declare them as
/// keys.
const IDENTIFYING_MEMBERS: [&str; 9] =
    ["name", "key", "path", "ip", "mountPath", "devicePath", "topologyKey", "device", "audience"];

/// The kinds of items that a collection is filled with.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ItemVariant {
    /// Different items, each valid if the field allows so many different values.
    Valid,
    /// Different items with characters that no name may contain.
    Invalid,
    /// Copies of one valid item.
    Duplicate,
    /// The shortest item of the type, which gives the most items per byte.
    Empty,
}

impl std::fmt::Display for ItemVariant {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(match self {
            Self::Valid => "valid",
            Self::Invalid => "invalid",
            Self::Duplicate => "duplicate",
            Self::Empty => "empty",
        })
    }
}

/// Adds items to the ordinary value of a list, map or text until it has about `count` of them. The
/// ordinary item stays, because other fields may refer to it.
pub(crate) fn fill_collection(
    path: &FieldPath,
    value: &mut Value,
    variant: ItemVariant,
    count: usize,
) {
    let numbers = 1..u32::try_from(count).unwrap_or(u32::MAX);
    match value {
        Value::Array(items) => {
            let first = items.first().cloned().unwrap_or_default();
            items.extend(numbers.map(|number| item(path, &first, variant, number)));
        }
        Value::Object(map) => {
            let first = map.values().next().cloned().unwrap_or_default();
            let is_resource = path.field().shape.element() == Some(&Shape::Quantity);
            let key = if is_resource { "example.com/a" } else { "a" };
            map.extend(numbers.map(|number| match variant {
                ItemVariant::Invalid => {
                    (vary_text(key, variant, number), item(path, &first, variant, number))
                }
                _ => (vary_text(key, ItemVariant::Valid, number), first.clone()),
            }));
        }
        Value::String(text) => {
            // Nothing may follow the padding of base64.
            if path.field().shape == Shape::Bytes {
                *text = text.replace('=', "a");
            }
            // Parsers split at these characters.
            let unit = if variant == ItemVariant::Valid { "aaaaaaaa" } else { "1,a.!/ (" };
            *text += &unit.repeat(count);
        }
        _ => {}
    }
}

fn item(path: &FieldPath, first: &Value, variant: ItemVariant, number: u32) -> Value {
    match (variant, first) {
        (ItemVariant::Duplicate, _) => first.clone(),
        (ItemVariant::Empty, Value::Object(_)) => json!({}),
        (ItemVariant::Empty, Value::String(_)) => json!(""),
        (_, Value::Object(members)) => {
            let parent = struct_in(path.target.schema, &path.field().shape);
            let vary = |(name, member): (&String, &Value)| {
                let field = parent.and_then(|parent| parent.field(name));
                let is_free = field.is_some_and(|field| field.enumeration.is_empty());
                let varies =
                    variant == ItemVariant::Invalid || (is_free && identifies(path.field(), name));
                let varied = varies.then(|| vary_scalar(member, variant, number));
                (name.clone(), varied.unwrap_or_else(|| member.clone()))
            };
            Value::Object(members.iter().map(vary).collect())
        }
        _ => vary_scalar(first, variant, number),
    }
}

fn identifies(list: &Field, member: &str) -> bool {
    let is_key = matches!(&list.list, ListType::Map(keys) if keys.iter().any(|key| key == member));
    is_key || IDENTIFYING_MEMBERS.contains(&member) || member == "port"
}

fn vary_scalar(value: &Value, variant: ItemVariant, number: u32) -> Value {
    match value {
        // Leave timestamps alone, because an unparsable time would fail the request before
        // validation.
        Value::String(text) if text.ends_with(":00Z") => value.clone(),
        Value::String(text) => vary_text(text, variant, number).into(),
        Value::Number(_) if variant == ItemVariant::Invalid => json!(-1),
        // These numbers are valid ports.
        Value::Number(_) => json!(10_000 + number % 55_000),
        _ => value.clone(),
    }
}

fn vary_text(text: &str, variant: ItemVariant, number: u32) -> String {
    let (address, prefix) = text.split_at(text.find('/').unwrap_or(text.len()));
    if variant == ItemVariant::Invalid {
        format!("!{number:06}")
    } else if address.parse::<Ipv4Addr>().is_ok() {
        format!("{}{prefix}", test_address(number))
    } else {
        format!("{text}{number:06}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn enlarged_bytes_stay_valid_base64() {
        let paths = crate::fields::all();
        let path = paths.iter().find(|it| it.field().shape == Shape::Bytes).expect("a field");
        let mut value = json!("YQ==");
        fill_collection(path, &mut value, ItemVariant::Valid, 1);
        assert_eq!(value, "YQaaaaaaaaaa");
    }
}
