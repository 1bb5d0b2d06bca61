//! Converts a protobuf message to JSON, using the schema.
//!
//! Compat: protobuf's JSON mapping with the proto field names: 64-bit numbers as strings, bytes as
//! base64, enums by name, and zero values omitted unless the field distinguishes zero from absent.
//! Must not know: HTTP, RPCs.

use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost::encoding::{WireType, decode_key, decode_varint};

use super::schema::{FieldKind, MessageField, MessageIndex, Schema};

/// The error for an invalid protobuf message from one of Engram's own services, which indicates a
/// bug.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct InvalidProtobuf;

/// Appends the JSON form of an encoded message to `out`.
pub(super) fn message(
    schema: &Schema,
    index: MessageIndex,
    bytes: &[u8],
    out: &mut String,
) -> Result<(), InvalidProtobuf> {
    let fields = &schema.message(index).fields;
    let mut values = Vec::new();
    split(bytes, |number, value| {
        let position = fields.iter().position(|field| field.number == number);
        values.extend(position.map(|position| (position, value)));
    })?;
    // The sort is stable, so the elements of a repeated field keep their order.
    values.sort_by_key(|(position, _)| *position);
    out.push('{');
    let mut first = true;
    for same in values.chunk_by(|(left, _), (right, _)| left == right) {
        let field = &fields[same[0].0];
        let list = field.list;
        // For a non-repeated field, the last value wins.
        let values = if list { same } else { &same[same.len() - 1..] };
        if !list && !field.presence && values[0].1.is_zero() {
            continue;
        }
        if !std::mem::take(&mut first) {
            out.push(',');
        }
        write!(out, "\"{}\":", field.name).map_err(|_| InvalidProtobuf)?;
        if list {
            elements(schema, field, values, out)?;
        } else {
            value(schema, field, &values[0].1, out)?;
        }
    }
    out.push('}');
    Ok(())
}

fn elements(
    schema: &Schema,
    field: &MessageField,
    values: &[(usize, WireValue<'_>)],
    out: &mut String,
) -> Result<(), InvalidProtobuf> {
    out.push('[');
    let start = out.len();
    for (_, element) in values {
        if let WireValue::Bytes(packed) = element
            && is_varint(&field.kind)
        {
            let mut packed = *packed;
            while !packed.is_empty() {
                let number = decode_varint(&mut packed).map_err(|_| InvalidProtobuf)?;
                comma(out, start);
                value(schema, field, &WireValue::Varint(number), out)?;
            }
            continue;
        }
        comma(out, start);
        value(schema, field, element, out)?;
    }
    out.push(']');
    Ok(())
}

fn comma(out: &mut String, start: usize) {
    if out.len() > start {
        out.push(',');
    }
}

fn is_varint(kind: &FieldKind) -> bool {
    !matches!(kind, FieldKind::Text | FieldKind::Bytes | FieldKind::Message(_))
}

fn value(
    schema: &Schema,
    field: &MessageField,
    value: &WireValue<'_>,
    out: &mut String,
) -> Result<(), InvalidProtobuf> {
    match (&field.kind, value) {
        (FieldKind::Message(index), WireValue::Bytes(bytes)) => {
            return message(schema, *index, bytes, out);
        }
        (FieldKind::Bytes, WireValue::Bytes(bytes)) => {
            out.push('"');
            STANDARD.encode_string(bytes, out);
            out.push('"');
            Ok(())
        }
        (FieldKind::Text, WireValue::Bytes(bytes)) => {
            text(std::str::from_utf8(bytes).map_err(|_| InvalidProtobuf)?, out);
            Ok(())
        }
        (FieldKind::Bool, WireValue::Varint(number)) => write!(out, "{}", *number != 0),
        (FieldKind::Int64, WireValue::Varint(number)) => write!(out, "\"{}\"", *number as i64),
        (FieldKind::Uint64, WireValue::Varint(number)) => write!(out, "\"{number}\""),
        (FieldKind::Int32, WireValue::Varint(number)) => write!(out, "{}", *number as i32),
        (FieldKind::Uint32, WireValue::Varint(number)) => write!(out, "{}", *number as u32),
        (FieldKind::Enum(values), WireValue::Varint(number)) => {
            let number = *number as i32;
            match values.iter().find(|(known, _)| *known == number) {
                Some((_, name)) => write!(out, "\"{name}\""),
                None => write!(out, "{number}"),
            }
        }
        _ => return Err(InvalidProtobuf),
    }
    .map_err(|_| InvalidProtobuf)
}

/// Appends `text` as a quoted and escaped JSON string.
pub(super) fn text(text: &str, out: &mut String) {
    out.push('"');
    for character in text.chars() {
        match character {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\u{8}' => out.push_str("\\b"),
            '\u{c}' => out.push_str("\\f"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            '\0'..='\u{1f}' => {
                let digits = format!("{:04x}", u32::from(character));
                out.push_str("\\u");
                out.push_str(&digits);
            }
            _ => out.push(character),
        }
    }
    out.push('"');
}

/// A field value in protobuf wire format.
#[derive(Debug, Clone, Copy)]
enum WireValue<'a> {
    Varint(u64),
    Bytes(&'a [u8]),
}

impl WireValue<'_> {
    fn is_zero(&self) -> bool {
        match self {
            WireValue::Varint(number) => *number == 0,
            WireValue::Bytes(bytes) => bytes.is_empty(),
        }
    }
}

fn split<'a>(
    mut bytes: &'a [u8],
    mut each: impl FnMut(u32, WireValue<'a>),
) -> Result<(), InvalidProtobuf> {
    while !bytes.is_empty() {
        let (number, wire_type) = decode_key(&mut bytes).map_err(|_| InvalidProtobuf)?;
        match wire_type {
            WireType::Varint => {
                each(
                    number,
                    WireValue::Varint(decode_varint(&mut bytes).map_err(|_| InvalidProtobuf)?),
                );
            }
            WireType::LengthDelimited => {
                let length = decode_varint(&mut bytes).map_err(|_| InvalidProtobuf)?;
                let length = usize::try_from(length).map_err(|_| InvalidProtobuf)?;
                each(number, WireValue::Bytes(take(&mut bytes, length)?));
            }
            // No etcd field uses these wire types, so the field is unknown and is skipped.
            WireType::SixtyFourBit => drop(take(&mut bytes, 8)?),
            WireType::ThirtyTwoBit => drop(take(&mut bytes, 4)?),
            WireType::StartGroup | WireType::EndGroup => return Err(InvalidProtobuf),
        }
    }
    Ok(())
}

fn take<'a>(bytes: &mut &'a [u8], count: usize) -> Result<&'a [u8], InvalidProtobuf> {
    let (taken, rest) = bytes.split_at_checked(count).ok_or(InvalidProtobuf)?;
    *bytes = rest;
    Ok(taken)
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message as _;
    use prost_reflect::DescriptorPool;
    use proto::etcdserverpb as pb;
    use proto::mvccpb::KeyValue;

    fn to_json(method: (&str, &str), bytes: &[u8]) -> Result<String, InvalidProtobuf> {
        let pool = DescriptorPool::decode(services::DESCRIPTORS).expect("valid descriptors");
        let mut schema = Schema::default();
        let (_, output) = schema.add_method(&pool, method.0, method.1).expect("a known method");
        let mut out = String::new();
        message(&schema, output, bytes, &mut out).map(|()| out)
    }

    #[test]
    fn response_json_matches_etcd() {
        let header = pb::ResponseHeader { cluster_id: u64::MAX, revision: 2, ..Default::default() };
        let kv = |key: &'static str| KeyValue {
            key: key.into(),
            mod_revision: 7,
            value: vec![0xfb, 0xff].into(),
            ..Default::default()
        };
        let response = pb::RangeResponse {
            header: Some(header),
            kvs: vec![kv("a"), kv("b")],
            more: true,
            count: 0,
        };
        assert_eq!(
            to_json(("etcdserverpb.KV", "Range"), &response.encode_to_vec()).as_deref(),
            Ok("{\"header\":{\"cluster_id\":\"18446744073709551615\",\"revision\":\"2\"},\
                \"kvs\":[{\"key\":\"YQ==\",\"mod_revision\":\"7\",\"value\":\"+/8=\"},\
                {\"key\":\"Yg==\",\"mod_revision\":\"7\",\"value\":\"+/8=\"}],\"more\":true}")
        );
        let alarm = pb::AlarmMember { member_id: 1, alarm: 1 };
        let alarms = pb::AlarmResponse { header: None, alarms: vec![alarm] };
        assert_eq!(
            to_json(("etcdserverpb.Maintenance", "Alarm"), &alarms.encode_to_vec()).as_deref(),
            Ok("{\"alarms\":[{\"memberID\":\"1\",\"alarm\":\"NOSPACE\"}]}")
        );
    }

    #[test]
    fn strings_are_escaped_and_invalid_protobuf_is_an_error() {
        let mut out = String::new();
        text("a\"\\\n\u{1}é", &mut out);
        assert_eq!(out, "\"a\\\"\\\\\\n\\u0001é\"");
        assert_eq!(
            to_json(("etcdserverpb.KV", "Range"), &[0x0a, 0x05, 0x01]),
            Err(InvalidProtobuf)
        );
    }
}
