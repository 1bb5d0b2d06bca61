//! Converts a JSON value to a protobuf message, using the schema.
//!
//! Invariants: the value has passed the scanner, so it is well-formed; malformed input still causes
//! no panic. A field may be given by its proto name or its camel-case name; null means absent;
//! unknown fields and unknown enum names are ignored, as in etcd's configuration. Compat: error
//! messages are those of Go's `protojson`. Must not know: HTTP, RPCs.

use std::borrow::Cow;

use base64::Engine as _;
use base64::alphabet::{Alphabet, STANDARD, URL_SAFE};
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use prost::encoding::{WireType, encode_key, encode_varint};

use super::number;
use super::read_error::{Position, ReadError};
use super::schema::{FieldKind, MessageField, MessageIndex, Schema};

/// The maximum nesting depth of messages. It matches the limit of the services' protobuf decoder.
const DEPTH_MAX: usize = 100;

/// Parses a complete JSON value as a message and returns its protobuf encoding.
pub(super) fn message(schema: &Schema, index: MessageIndex, text: &[u8]) -> ReadResult<Vec<u8>> {
    let mut reader = RequestReader { schema, text, at: 0 };
    let mut encoded = Vec::with_capacity(text.len());
    reader.message(index, DEPTH_MAX, &mut encoded)?;
    Ok(encoded)
}

struct RequestReader<'a> {
    schema: &'a Schema,
    text: &'a [u8],
    at: usize,
}

type ReadResult<T> = Result<T, ReadError>;

impl<'a> RequestReader<'a> {
    fn message(&mut self, index: MessageIndex, depth: usize, out: &mut Vec<u8>) -> ReadResult<()> {
        if depth == 0 {
            return Err(ReadError::TooDeep);
        }
        if self.peek() != b'{' {
            return Err(self.unexpected_token());
        }
        self.at += 1;
        if self.peek() == b'}' {
            self.at += 1;
            return Ok(());
        }
        let mut seen = SeenFields::default();
        loop {
            self.member(index, depth, &mut seen, out)?;
            let after = self.peek();
            self.at += 1;
            match after {
                b',' => {}
                b'}' => return Ok(()),
                _ => return Err(ReadError::UnexpectedEof),
            }
        }
    }

    /// Parses one member of a JSON object: a name and its value.
    fn member(
        &mut self,
        index: MessageIndex,
        depth: usize,
        seen: &mut SeenFields,
        out: &mut Vec<u8>,
    ) -> ReadResult<()> {
        self.skip_spaces();
        let start = self.at;
        let name = self.string()?;
        let raw = &self.text[start..self.at];
        if self.peek() != b':' {
            return Err(ReadError::UnexpectedEof);
        }
        self.at += 1;
        let schema = self.schema;
        let Some(field) = schema.message(index).field_by_name(&name) else {
            return self.skip_value();
        };
        if !insert_if_new(&mut seen.numbers, field.number) {
            let (at, name) = (Position::new(self.text, start), printable(raw));
            return Err(ReadError::DuplicateField { at, name });
        }
        if self.peek() == b'n' {
            self.at += self.token_len();
            return Ok(());
        }
        if field.list {
            return self.list(field, depth, out);
        }
        if let Some(oneof) = &field.oneof
            && !insert_if_new(&mut seen.oneofs, oneof.clone())
        {
            let (at, name) = (Position::new(self.text, start), printable(raw));
            return Err(ReadError::OneofAlreadySet { at, name, oneof: oneof.clone() });
        }
        self.single(field, depth, field.presence, out)
    }

    fn list(&mut self, field: &MessageField, depth: usize, out: &mut Vec<u8>) -> ReadResult<()> {
        if self.peek() != b'[' {
            return Err(self.unexpected_token());
        }
        self.at += 1;
        if self.peek() == b']' {
            self.at += 1;
            return Ok(());
        }
        loop {
            self.single(field, depth, true, out)?;
            let after = self.peek();
            self.at += 1;
            match after {
                b',' => {}
                b']' => return Ok(()),
                _ => return Err(ReadError::UnexpectedEof),
            }
        }
    }

    /// Parses and encodes one value of a field. A zero value is encoded only if the field
    /// distinguishes zero from absent.
    fn single(
        &mut self,
        field: &MessageField,
        depth: usize,
        zero_counts: bool,
        out: &mut Vec<u8>,
    ) -> ReadResult<()> {
        match &field.kind {
            FieldKind::Message(index) => {
                let mut inner = Vec::new();
                self.message(*index, depth - 1, &mut inner)?;
                write_bytes(field.number, &inner, out);
            }
            FieldKind::Text | FieldKind::Bytes => {
                let bytes = self.text_or_bytes(field)?;
                if zero_counts || !bytes.is_empty() {
                    write_bytes(field.number, &bytes, out);
                }
            }
            _ => {
                if let Some(value) = self.varint(field)?.filter(|value| zero_counts || *value != 0)
                {
                    encode_key(field.number, WireType::Varint, out);
                    encode_varint(value, out);
                }
            }
        }
        Ok(())
    }

    fn text_or_bytes(&mut self, field: &MessageField) -> ReadResult<Vec<u8>> {
        self.skip_spaces();
        let start = self.at;
        if self.peek() != b'"' {
            return Err(self.invalid_value(field));
        }
        let text = self.string()?;
        if matches!(field.kind, FieldKind::Text) {
            return Ok(text.into_owned().into_bytes());
        }
        decode_base64(&text).ok_or_else(|| {
            self.at = start;
            self.invalid_value(field)
        })
    }

    /// Parses a boolean, integer or enum value. Returns `None` for an unknown enum name.
    fn varint(&mut self, field: &MessageField) -> ReadResult<Option<u64>> {
        self.skip_spaces();
        let start = self.at;
        let value = match (&field.kind, self.peek()) {
            (FieldKind::Bool, b't') => Some(1),
            (FieldKind::Bool, b'f') => Some(0),
            (FieldKind::Enum(values), b'"') => {
                let name = self.string()?;
                let known = values.iter().find(|(_, known)| *known == *name);
                return Ok(known.map(|(number, _)| i64::from(*number) as u64));
            }
            (FieldKind::Bool, _) | (FieldKind::Enum(_), b'{' | b'[' | b't' | b'f' | b'n') => None,
            (kind, b'"') => {
                let text = self.string()?;
                let number = if text.trim().len() == text.len() { text.as_bytes() } else { b"" };
                let value =
                    number::leading_number(number).and_then(|token| parse_varint(kind, token));
                return value.map(Some).ok_or_else(|| {
                    self.at = start;
                    self.invalid_value(field)
                });
            }
            (kind, _) => parse_varint(kind, &self.text[start..start + self.token_len()]),
        };
        match value {
            Some(value) => {
                self.at += self.token_len();
                Ok(Some(value))
            }
            None => Err(self.invalid_value(field)),
        }
    }

    /// Skips the value of an unknown field, but still validates the strings in it.
    fn skip_value(&mut self) -> ReadResult<()> {
        let mut depth = 0_usize;
        loop {
            match self.peek() {
                b'{' | b'[' => {
                    depth += 1;
                    self.at += 1;
                }
                b'}' | b']' => {
                    depth = depth.saturating_sub(1);
                    self.at += 1;
                }
                b'"' => drop(self.string()?),
                b',' | b':' => self.at += 1,
                0 => return Err(ReadError::UnexpectedEof),
                _ => self.at += self.token_len().max(1),
            }
            if depth == 0 {
                return Ok(());
            }
        }
    }

    fn skip_spaces(&mut self) {
        while matches!(self.text.get(self.at), Some(b' ' | b'\t' | b'\r' | b'\n')) {
            self.at += 1;
        }
    }

    /// Returns the next non-whitespace byte, or 0 at the end of the input.
    fn peek(&mut self) -> u8 {
        self.skip_spaces();
        self.text.get(self.at).copied().unwrap_or(0)
    }

    /// Returns the length in bytes of the number or literal at the current position.
    fn token_len(&self) -> usize {
        let rest = &self.text[self.at..];
        rest.iter().position(|byte| !number::is_token_byte(*byte)).unwrap_or(rest.len())
    }

    /// Parses the string at the current position.
    fn string(&mut self) -> ReadResult<Cow<'a, str>> {
        let start = self.at;
        let rest = self.text.get(start + 1..).unwrap_or_default();
        let end = rest.iter().position(|byte| matches!(byte, b'"' | b'\\'));
        let end = end.ok_or(ReadError::UnexpectedEof)?;
        if rest[end] == b'"' {
            self.at = start + 1 + end + 1;
            let text = std::str::from_utf8(&rest[..end]);
            return text.map(Cow::Borrowed).map_err(|_| self.invalid_utf8(start));
        }
        self.escaped_string(start).map(Cow::Owned)
    }

    fn escaped_string(&mut self, start: usize) -> ReadResult<String> {
        let mut text = String::new();
        self.at = start + 1;
        loop {
            let rest = &self.text[self.at..];
            let end = rest.iter().position(|byte| matches!(byte, b'"' | b'\\'));
            let end = end.ok_or(ReadError::UnexpectedEof)?;
            let plain = std::str::from_utf8(&rest[..end]).map_err(|_| self.invalid_utf8(start))?;
            text.push_str(plain);
            self.at += end;
            if rest[end] == b'"' {
                self.at += 1;
                return Ok(text);
            }
            text.push(self.escape(start)?);
        }
    }

    /// Parses the escape sequence at the current position and returns its character.
    fn escape(&mut self, start: usize) -> ReadResult<char> {
        let rest = &self.text[self.at..];
        let simple = match rest.get(1) {
            Some(b'b') => '\u{8}',
            Some(b'f') => '\u{c}',
            Some(b'n') => '\n',
            Some(b'r') => '\r',
            Some(b't') => '\t',
            Some(b'u') => return self.unicode(start),
            Some(other) => char::from(*other),
            None => return Err(ReadError::UnexpectedEof),
        };
        self.at += 2;
        Ok(simple)
    }

    fn unicode(&mut self, start: usize) -> ReadResult<char> {
        let first = self.hex(self.at).ok_or(ReadError::UnexpectedEof)?;
        self.at += 6;
        if !(0xd800..0xe000).contains(&first) {
            return char::from_u32(first).ok_or_else(|| self.bad_escape(start));
        }
        if self.text.len() < self.at + 6 {
            return Err(ReadError::UnexpectedEof);
        }
        let second = match &self.text[self.at..self.at + 2] {
            b"\\u" => self.hex(self.at).filter(|second| (0xdc00..0xe000).contains(second)),
            _ => None,
        };
        let joined = |second: u32| 0x10000 + ((first - 0xd800) << 10) + (second - 0xdc00);
        let found = second.filter(|_| first < 0xdc00).map(joined).and_then(char::from_u32);
        let found = found.ok_or_else(|| self.bad_escape(start))?;
        self.at += 6;
        Ok(found)
    }

    /// Parses the four hex digits of the `\u` escape at offset `at`.
    fn hex(&self, at: usize) -> Option<u32> {
        let digits = std::str::from_utf8(self.text.get(at + 2..at + 6)?).ok()?;
        u32::from_str_radix(digits, 16).ok()
    }

    fn bad_escape(&self, start: usize) -> ReadError {
        let end = self.text.len().min(self.at + 6);
        let code = printable(&self.text[self.at..end]);
        ReadError::InvalidEscape { at: Position::new(self.text, start), code }
    }

    fn invalid_utf8(&self, start: usize) -> ReadError {
        ReadError::InvalidUtf8 { at: Position::new(self.text, start) }
    }

    fn unexpected_token(&self) -> ReadError {
        let token = printable(self.token());
        ReadError::UnexpectedToken { at: Position::new(self.text, self.at), token }
    }

    fn invalid_value(&mut self, field: &MessageField) -> ReadError {
        self.skip_spaces();
        let start = self.at;
        if self.peek() == b'"'
            && let Err(error) = self.string()
        {
            return error;
        }
        self.at = start;
        let (kind, name) = (field.kind.name(), field.json_name.clone());
        let token = printable(self.token());
        ReadError::InvalidValue { at: Position::new(self.text, start), kind, name, token }
    }

    /// Returns the raw text of the token at the current position.
    fn token(&self) -> &'a [u8] {
        let rest = &self.text[self.at.min(self.text.len())..];
        let bytes = match rest.first() {
            None => 0,
            Some(b'"') => string_len(rest),
            Some(_) => self.token_len().max(1),
        };
        &rest[..bytes]
    }
}

/// The fields and oneofs of a message that were already parsed. Vectors suffice because etcd's
/// messages are small.
#[derive(Default)]
struct SeenFields {
    numbers: Vec<u32>,
    oneofs: Vec<String>,
}

fn printable(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Adds `value` to `seen`, and returns whether it was not there before.
fn insert_if_new<T: PartialEq>(seen: &mut Vec<T>, value: T) -> bool {
    let new = !seen.contains(&value);
    if new {
        seen.push(value);
    }
    new
}

/// Returns the length in bytes of the JSON string at the start of `text`, including the quotes.
fn string_len(text: &[u8]) -> usize {
    let mut at = 1;
    while at < text.len() {
        match text[at] {
            b'"' => return at + 1,
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
    text.len()
}

fn write_bytes(number: u32, bytes: &[u8], out: &mut Vec<u8>) {
    encode_key(number, WireType::LengthDelimited, out);
    encode_varint(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

/// Parses an integer token into its protobuf varint value. Returns `None` if it does not fit the
/// field type.
fn parse_varint(kind: &FieldKind, token: &[u8]) -> Option<u64> {
    let value = number::parse_integer(token)?;
    match kind {
        FieldKind::Int64 => i64::try_from(value).ok().map(|value| value as u64),
        FieldKind::Int32 | FieldKind::Enum(_) => {
            i32::try_from(value).ok().map(|v| i64::from(v) as u64)
        }
        FieldKind::Uint64 => u64::try_from(value).ok(),
        FieldKind::Uint32 => u32::try_from(value).ok().map(u64::from),
        _ => None,
    }
}

/// Decodes standard or URL-safe base64, with or without padding. Line breaks are skipped.
fn decode_base64(text: &str) -> Option<Vec<u8>> {
    let alphabet = if text.contains(['-', '_']) { &URL_SAFE } else { &STANDARD };
    let padding = match text.len() % 4 {
        0 => DecodePaddingMode::RequireCanonical,
        _ => DecodePaddingMode::RequireNone,
    };
    if text.contains(['\r', '\n']) {
        return engine(alphabet, padding).decode(text.replace(['\r', '\n'], "")).ok();
    }
    engine(alphabet, padding).decode(text).ok()
}

fn engine(alphabet: &Alphabet, padding: DecodePaddingMode) -> GeneralPurpose {
    let config = GeneralPurposeConfig::new()
        .with_decode_padding_mode(padding)
        .with_decode_allow_trailing_bits(true);
    GeneralPurpose::new(alphabet, config)
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message as _;
    use prost_reflect::DescriptorPool;
    use proto::etcdserverpb as pb;

    fn read(method: (&str, &str), text: &str) -> ReadResult<Vec<u8>> {
        let pool = DescriptorPool::decode(services::DESCRIPTORS).expect("valid descriptors");
        let mut schema = Schema::default();
        let (input, _) = schema.add_method(&pool, method.0, method.1).expect("a known method");
        message(&schema, input, text.as_bytes())
    }

    fn range(text: &str) -> ReadResult<pb::RangeRequest> {
        let bytes = read(("etcdserverpb.KV", "Range"), text)?;
        Ok(pb::RangeRequest::decode(bytes.as_slice()).expect("a valid message"))
    }

    #[test]
    fn alternative_json_forms_of_names_numbers_bytes_and_enums_are_accepted() {
        let expected = pb::RangeRequest {
            key: vec![0xfb, 0xff].into(),
            limit: 150,
            sort_order: 2,
            serializable: true,
            ..Default::default()
        };
        for text in [
            r#"{"key":"+/8=","limit":"150","sort_order":"DESCEND","serializable":true}"#,
            r#"{"key":"-_8","limit":1.5e2,"sortOrder":2,"serializable":true,"revision":null}"#,
            "{\"\\u006bey\" : \"+/8\" , \"limit\":\"15e1\" ,\"bogus\":{\"a\":[1,\"]\",{}]},\n\
              \"sort_order\":\"DESCEND\",\"sort_target\":\"NOPE\",\"serializable\":true}",
        ] {
            assert_eq!(range(text).as_ref(), Ok(&expected), "{text}");
        }
    }

    #[test]
    fn nested_messages_are_read() {
        let text = r#"{"compare":[{"key":"YQ==","target":"VERSION","version":"0"}],
            "success":[{"requestPut":{"key":"YQ==","value":"Yg=="}},{"request_txn":{}}]}"#;
        let bytes = read(("etcdserverpb.KV", "Txn"), text).expect("valid JSON");
        let txn = pb::TxnRequest::decode(bytes.as_slice()).expect("a valid message");
        assert_eq!((txn.compare.len(), txn.success.len()), (1, 2));
        let zero = Some(pb::compare::TargetUnion::Version(0));
        assert_eq!(txn.compare[0].target_union, zero, "zero in a oneof is not absent");
    }

    #[test]
    fn invalid_values_are_rejected_with_protojson_messages() {
        let invalid = "proto: (line 1:8): invalid value for bytes field key: ";
        let limit = "proto: (line 1:10): invalid value for int64 field limit: ";
        let rows = [
            (r#"{"key":5}"#, format!("{invalid}5")),
            (r#"{"key":"a"}"#, format!("{invalid}\"a\"")),
            (r#"{"key":{}}"#, format!("{invalid}{{")),
            (r#"{"limit":1.5}"#, format!("{limit}1.5")),
            (r#"{"limit":" 1"}"#, format!("{limit}\" 1\"")),
            (r#"{"limit":"9223372036854775808"}"#, format!("{limit}\"9223372036854775808\"")),
            (r#"{"limit":true}"#, format!("{limit}true")),
            ("[]", "proto: syntax error (line 1:1): unexpected token [".to_owned()),
            ("null", "proto: syntax error (line 1:1): unexpected token null".to_owned()),
            (
                "{\"key\":\"YQ==\",\n \"key\":\"\"}",
                "proto: (line 2:2): duplicate field \"key\"".to_owned(),
            ),
            (
                r#"{"sort_order":true}"#,
                "proto: (line 1:15): invalid value for enum field sortOrder: true".to_owned(),
            ),
            (
                r#"{"bogus":"\ud800\u0041"}"#,
                "proto: syntax error (line 1:10): invalid escape code \"\\\\u0041\" in string"
                    .to_owned(),
            ),
        ];
        for (text, error) in rows {
            assert_eq!(range(text).expect_err(text).to_string(), error, "{text}");
        }
        let bytes = [b"{\"\xff\":1}".as_slice()].concat();
        let pool = DescriptorPool::decode(services::DESCRIPTORS).expect("valid descriptors");
        let mut schema = Schema::default();
        let (input, _) = schema.add_method(&pool, "etcdserverpb.KV", "Put").expect("described");
        let text = "proto: syntax error (line 1:2): invalid UTF-8 in string";
        assert_eq!(message(&schema, input, &bytes).expect_err(text).to_string(), text);
    }

    #[test]
    fn two_values_for_a_oneof_and_excessive_nesting_are_rejected() {
        let two = r#"{"success":[{"request_put":{},"request_range":{}}]}"#;
        let text = "proto: (line 1:31): error parsing \"request_range\", oneof \
                    etcdserverpb.RequestOp.request is already set";
        assert_eq!(read(("etcdserverpb.KV", "Txn"), two).expect_err(text).to_string(), text);
        let deep = r#"{"success":[{"request_txn":"#.repeat(60);
        let deep = format!("{deep}{{}}{}", "}]}".repeat(60));
        let text = "proto: exceeded max recursion depth";
        assert_eq!(read(("etcdserverpb.KV", "Txn"), &deep).expect_err(text).to_string(), text);
    }

    #[test]
    fn mutated_json_never_causes_a_panic() {
        let whole =
            br#"{"compare":[{"key":"YQ==","version":"0"}],"x":[1,{"y":"\u00e9\ud83d\ude00"}],
            "success":[{"request_put":{"key":"YQ==","lease":-1.5e1,"prev_kv":true}}]}"#;
        let pool = DescriptorPool::decode(services::DESCRIPTORS).expect("valid descriptors");
        let mut schema = Schema::default();
        let (input, _) = schema.add_method(&pool, "etcdserverpb.KV", "Txn").expect("described");
        let mut read = 0;
        for at in 0..whole.len() {
            for byte in *b"{}[]\",:\\0-.eux \xff" {
                let mut changed = whole.to_vec();
                changed[at] = byte;
                let mut scanner = super::super::scan::Scanner::new(1 << 16);
                let mut bytes = bytes::Bytes::from(changed.clone());
                if let Ok(Some(value)) = scanner.push(&mut bytes) {
                    read += usize::from(message(&schema, input, &value).is_ok());
                }
                // Also parse input that the scanner would have rejected.
                drop(message(&schema, input, &changed));
            }
        }
        assert!(read > 100, "some mutations stay valid: {read}");
    }

    #[test]
    fn truncated_json_returns_an_error_without_panicking() {
        let whole = r#"{"compare":[{"key":"YQ==","version":"0"}],"success":[{"request_put":
            {"key":"\u00e9\ud83d\ude00","x":[1,{"y":null}],"lease":-1.5e1}}]}"#;
        for end in 0..whole.len() {
            assert!(read(("etcdserverpb.KV", "Txn"), &whole[..end]).is_err(), "{end}");
        }
    }
}
