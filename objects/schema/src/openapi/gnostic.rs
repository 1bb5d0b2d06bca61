//! Writes the protobuf messages of gnostic, in which clients read OpenAPI v2 and v3.
//!
//! A value that is missing or has another type writes no field.

use serde_json::Map;

use crate::Value;

/// Encodes an arbitrary value as JSON text. gnostic expects YAML text, and JSON is valid YAML.
pub(super) fn any(value: &Value) -> Message {
    Message::default().bytes(2, value.to_string().as_bytes())
}

/// Encodes each member of a map as a pair of its name and its encoded value.
pub(super) fn named(tag: u32, map: &Value, encode: impl Fn(&Value) -> Message) -> Message {
    let members = map.as_object().into_iter().flatten();
    members.fold(Message::default(), |message, (name, value)| {
        message.part(tag, Message::default().bytes(1, name.as_bytes()).part(2, encode(value)))
    })
}

pub(super) fn texts(tag: u32, list: &Value) -> Message {
    items(list).iter().fold(Message::default(), |message, text| message.text(tag, text))
}

pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// The encoded fields of a protobuf message under construction.
#[derive(Default)]
pub(super) struct Message(pub(super) Vec<u8>);

impl Message {
    fn number(&mut self, mut number: u64) {
        while number > 0x7f {
            self.0.push(number.to_le_bytes()[0] | 0x80);
            number >>= 7;
        }
        self.0.push(number.to_le_bytes()[0]);
    }

    fn bytes(mut self, tag: u32, bytes: &[u8]) -> Self {
        self.number(u64::from(tag << 3 | 2));
        self.number(bytes.len() as u64);
        self.0.extend_from_slice(bytes);
        self
    }

    pub(super) fn part(self, tag: u32, part: Self) -> Self {
        self.bytes(tag, &part.0)
    }

    /// Appends fields that were encoded separately for the same message.
    pub(super) fn with(mut self, fields: Self) -> Self {
        self.0.extend(fields.0);
        self
    }

    pub(super) fn text(self, tag: u32, value: &Value) -> Self {
        match value.as_str() {
            Some(text) => self.bytes(tag, text.as_bytes()),
            None => self,
        }
    }

    pub(super) fn flag(self, tag: u32, value: &Value) -> Self {
        self.count(tag, &value.as_bool().map(u8::from).into())
    }

    pub(super) fn count(mut self, tag: u32, value: &Value) -> Self {
        if let Some(count) = value.as_u64() {
            self.number(u64::from(tag << 3));
            self.number(count);
        }
        self
    }

    pub(super) fn double(mut self, tag: u32, value: &Value) -> Self {
        if let Some(number) = value.as_f64() {
            self.number(u64::from(tag << 3 | 1));
            self.0.extend(number.to_le_bytes());
        }
        self
    }

    /// Adds a nested message that encodes the value, unless the value is null or missing.
    pub(super) fn optional(self, tag: u32, value: &Value, encode: impl Fn(&Value) -> Self) -> Self {
        if value.is_null() { self } else { self.part(tag, encode(value)) }
    }

    /// Adds a nested message for each element of a list.
    pub(super) fn each(self, tag: u32, list: &Value, encode: impl Fn(&Value) -> Self) -> Self {
        items(list).iter().fold(self, |message, it| message.part(tag, encode(it)))
    }

    pub(super) fn extensions(self, tag: u32, object: &Value) -> Self {
        let members = object.as_object().into_iter().flat_map(Map::iter);
        members.filter(|(name, _)| name.starts_with("x-")).fold(self, |message, (name, value)| {
            let named = Self::default().bytes(1, name.as_bytes()).part(2, any(value));
            message.part(tag, named)
        })
    }
}
