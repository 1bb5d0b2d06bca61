//! A single-pass JSON parser with the error messages of Go's `encoding/json`.
//!
//! Invariant: `at` never passes the end of the input, and every loop advances it. Engram has its
//! own parser because clients see the messages, duplicate keys must be reported with their paths,
//! and invalid UTF-8 must be tolerated as in Go.

use serde_json::{Map, Number};
use values::quote::{quoted, quoted_byte};

use super::{DecodeError, DecodedDocument, FINDINGS_BYTES_MAX, Limits, too_many_objects};
use crate::Value;

/// Reads one document.
pub(super) fn read(bytes: &[u8], limits: Limits) -> Result<DecodedDocument, DecodeError> {
    let mut reader = JsonReader {
        bytes,
        at: 0,
        depth: 0,
        objects: 0,
        limits,
        path: Vec::new(),
        duplicates: Vec::new(),
        reported_bytes: 0,
        too_large: None,
    };
    reader.skip_space();
    let value = reader.value()?;
    reader.skip_space();
    match reader.peek() {
        None => match reader.too_large {
            Some(number) => Err(DecodeError::Json(format!(
                "json: cannot unmarshal number {number} into Go value of type float64"
            ))),
            None => Ok(DecodedDocument {
                value,
                duplicates: reader.duplicates,
                second_object_line: None,
            }),
        },
        Some(_) => Err(reader.unexpected("after top-level value")),
    }
}

struct JsonReader<'a> {
    bytes: &'a [u8],
    at: usize,
    depth: usize,
    objects: usize,
    limits: Limits,
    /// The path of the current value: the keys and indexes of the enclosing containers.
    path: Vec<JsonStep>,
    duplicates: Vec<String>,
    /// The total size of all duplicate key warnings, including warnings that repeat an earlier
    /// warning.
    reported_bytes: usize,
    /// The first number that overflows a float. It is reported only if the rest is valid.
    too_large: Option<String>,
}

enum JsonStep {
    Key(String),
    Index(usize),
}

impl JsonReader<'_> {
    fn peek(&self) -> Option<u8> {
        self.bytes.get(self.at).copied()
    }

    fn skip_space(&mut self) {
        while matches!(self.peek(), Some(b' ' | b'\t' | b'\r' | b'\n')) {
            self.at += 1;
        }
    }

    fn value(&mut self) -> Result<Value, DecodeError> {
        match self.peek() {
            Some(b'{') => self.nested(Self::object),
            Some(b'[') => self.nested(Self::array),
            Some(b'"') => Ok(Value::String(self.text()?)),
            Some(b'-' | b'0'..=b'9') => self.number(),
            Some(b't') => self.literal("true", Value::Bool(true)),
            Some(b'f') => self.literal("false", Value::Bool(false)),
            Some(b'n') => self.literal("null", Value::Null),
            _ => Err(self.unexpected("looking for beginning of value")),
        }
    }

    fn nested(
        &mut self,
        read: fn(&mut Self) -> Result<Value, DecodeError>,
    ) -> Result<Value, DecodeError> {
        if self.depth >= self.limits.depth_max {
            return Err(self.unexpected("exceeded max depth"));
        }
        self.depth += 1;
        self.at += 1;
        self.skip_space();
        let value = read(self)?;
        self.depth -= 1;
        Ok(value)
    }

    fn object(&mut self) -> Result<Value, DecodeError> {
        let mut object = Map::new();
        if self.peek() == Some(b'}') {
            self.at += 1;
            return Ok(Value::Object(object));
        }
        self.count_object()?;
        loop {
            if self.peek() != Some(b'"') {
                return Err(self.unexpected("looking for beginning of object key string"));
            }
            let key = self.text()?;
            self.skip_space();
            if self.peek() != Some(b':') {
                return Err(self.unexpected("after object key"));
            }
            self.at += 1;
            self.skip_space();
            // Order: a duplicate key is reported before the duplicates inside its value.
            if object.contains_key(&key) {
                self.report_duplicate(&key);
            }
            let value = self.member(&key)?;
            if self.limits.merge_duplicates {
                merge(&mut object, key, value);
            } else {
                object.insert(key, value);
            }
            self.skip_space();
            match self.peek() {
                Some(b',') => self.at += 1,
                Some(b'}') => {
                    self.at += 1;
                    return Ok(Value::Object(object));
                }
                _ => return Err(self.unexpected("after object key:value pair")),
            }
            self.skip_space();
        }
    }

    fn count_object(&mut self) -> Result<(), DecodeError> {
        self.objects += 1;
        if self.objects > self.limits.objects_max {
            return Err(DecodeError::Json(too_many_objects(self.limits)));
        }
        Ok(())
    }

    /// Parses the value of the member `key`. The path is extended only for arrays and objects,
    /// which can contain duplicate keys.
    fn member(&mut self, key: &str) -> Result<Value, DecodeError> {
        if !matches!(self.peek(), Some(b'{' | b'[')) {
            return self.value();
        }
        self.path.push(JsonStep::Key(key.to_owned()));
        let value = self.value();
        self.path.pop();
        value
    }

    fn array(&mut self) -> Result<Value, DecodeError> {
        if self.peek() == Some(b']') {
            self.at += 1;
            return Ok(Value::Array(Vec::new()));
        }
        // The default capacity of four would multiply the memory of deeply nested lists.
        let mut items = Vec::with_capacity(1);
        loop {
            self.path.push(JsonStep::Index(items.len()));
            let item = self.value()?;
            self.path.pop();
            if item.as_object().is_some_and(Map::is_empty) {
                self.count_object()?;
            }
            items.push(item);
            self.skip_space();
            match self.peek() {
                Some(b',') => self.at += 1,
                Some(b']') => {
                    self.at += 1;
                    return Ok(Value::Array(items));
                }
                _ => return Err(self.unexpected("after array element")),
            }
            self.skip_space();
        }
    }

    fn literal(&mut self, word: &str, value: Value) -> Result<Value, DecodeError> {
        for expected in word.bytes() {
            if self.peek() != Some(expected) {
                let context = format!("in literal {word} (expecting '{}')", char::from(expected));
                return Err(self.unexpected_in_token(&context));
            }
            self.at += 1;
        }
        Ok(value)
    }

    fn number(&mut self) -> Result<Value, DecodeError> {
        let start = self.at;
        let mut integer = true;
        if self.peek() == Some(b'-') {
            self.at += 1;
        }
        match self.peek() {
            Some(b'0') => self.at += 1,
            _ => self.digits("in numeric literal")?,
        }
        if self.peek() == Some(b'.') {
            integer = false;
            self.at += 1;
            self.digits("after decimal point in numeric literal")?;
        }
        if matches!(self.peek(), Some(b'e' | b'E')) {
            integer = false;
            self.at += 1;
            if matches!(self.peek(), Some(b'+' | b'-')) {
                self.at += 1;
            }
            self.digits("in exponent of numeric literal")?;
        }
        let text = str::from_utf8(&self.bytes[start..self.at]).expect("digits and signs are ASCII");
        Ok(number(text, integer).unwrap_or_else(|| {
            self.too_large.get_or_insert_with(|| text.to_owned());
            Value::Null
        }))
    }

    /// Consumes one or more digits.
    fn digits(&mut self, context: &str) -> Result<(), DecodeError> {
        if !self.peek().is_some_and(|byte| byte.is_ascii_digit()) {
            return Err(self.unexpected_in_token(context));
        }
        while self.peek().is_some_and(|byte| byte.is_ascii_digit()) {
            self.at += 1;
        }
        Ok(())
    }

    fn text(&mut self) -> Result<String, DecodeError> {
        self.at += 1;
        let mut text = String::new();
        loop {
            let start = self.at;
            while self.peek().is_some_and(|byte| byte >= b' ' && byte != b'"' && byte != b'\\') {
                self.at += 1;
            }
            push_lossy(&mut text, &self.bytes[start..self.at]);
            match self.peek() {
                Some(b'"') => {
                    self.at += 1;
                    return Ok(text);
                }
                Some(b'\\') => {
                    self.at += 1;
                    let c = self.escape()?;
                    text.push(c);
                }
                _ => return Err(self.unexpected("in string literal")),
            }
        }
    }

    fn escape(&mut self) -> Result<char, DecodeError> {
        let c = match self.peek() {
            Some(c @ (b'"' | b'\\' | b'/')) => char::from(c),
            Some(b'b') => '\u{08}',
            Some(b'f') => '\u{0c}',
            Some(b'n') => '\n',
            Some(b'r') => '\r',
            Some(b't') => '\t',
            Some(b'u') => {
                self.at += 1;
                let unit = self.hex4()?;
                return Ok(self.scalar(unit));
            }
            _ => return Err(self.unexpected_in_token("in string escape code")),
        };
        self.at += 1;
        Ok(c)
    }

    fn hex4(&mut self) -> Result<u32, DecodeError> {
        let mut unit = 0;
        for _ in 0..4 {
            let digit = self.peek().and_then(|byte| char::from(byte).to_digit(16));
            let Some(digit) = digit else {
                return Err(self.unexpected_in_token("in \\u hexadecimal character escape"));
            };
            unit = unit * 16 + digit;
            self.at += 1;
        }
        Ok(unit)
    }

    /// Converts a UTF-16 code unit to a character, consuming the escaped low surrogate that follows
    /// a high surrogate. A lone surrogate becomes U+FFFD, and the input after it is parsed
    /// normally.
    fn scalar(&mut self, unit: u32) -> char {
        if (0xd800..0xdc00).contains(&unit)
            && let Some(low) = self.low_surrogate_ahead()
        {
            self.at += 6;
            let code = 0x1_0000 + ((unit - 0xd800) << 10) + (low - 0xdc00);
            return char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER);
        }
        char::from_u32(unit).unwrap_or(char::REPLACEMENT_CHARACTER)
    }

    fn low_surrogate_ahead(&self) -> Option<u32> {
        let ahead = self.bytes.get(self.at..self.at + 6)?;
        let hex = ahead.strip_prefix(b"\\u")?;
        let hex = str::from_utf8(hex).ok().filter(|hex| !hex.starts_with('+'))?;
        let unit = u32::from_str_radix(hex, 16).ok()?;
        (0xdc00..0xe000).contains(&unit).then_some(unit)
    }

    fn report_duplicate(&mut self, key: &str) {
        if self.duplicates.len() >= self.limits.duplicates_max
            || self.reported_bytes > FINDINGS_BYTES_MAX
        {
            return;
        }
        let mut path = String::new();
        for step in &self.path {
            match step {
                JsonStep::Key(key) if path.is_empty() => path.push_str(key),
                JsonStep::Key(key) => {
                    path.push('.');
                    path.push_str(key);
                }
                JsonStep::Index(index) => {
                    path.push_str(&format!("[{index}]"));
                }
            }
        }
        if !self.path.is_empty() {
            path.push('.');
        }
        path.push_str(key);
        let duplicate = format!("duplicate field {}", quoted(&path));
        self.reported_bytes += duplicate.len();
        if !self.duplicates.contains(&duplicate) {
            self.duplicates.push(duplicate);
        }
    }

    /// Returns the error for an unexpected byte or end of input between tokens.
    fn unexpected(&self, context: &str) -> DecodeError {
        DecodeError::Json(match self.peek() {
            Some(byte) => format!("invalid character {} {context}", quoted_byte(byte)),
            None => "unexpected end of JSON input".to_owned(),
        })
    }

    /// Returns the error for an unexpected byte inside a token. Compat: Go's scanner reads the end
    /// of the input as a space, so the error for a truncated token names a space.
    fn unexpected_in_token(&self, context: &str) -> DecodeError {
        let byte = self.peek().unwrap_or(b' ');
        DecodeError::Json(format!("invalid character {} {context}", quoted_byte(byte)))
    }
}

/// Parses a number. Returns `None` if it is too large for a float.
fn number(text: &str, integer: bool) -> Option<Value> {
    if integer {
        if let Ok(number) = text.parse::<i64>() {
            return Some(Value::from(number));
        }
        if let Ok(number) = text.parse::<u64>() {
            return Some(Value::from(number));
        }
    }
    Number::from_f64(text.parse().ok()?).map(Value::Number)
}

/// Sets `key`. If both the old and the new value of a duplicate key are objects, merges them.
fn merge(object: &mut Map<String, Value>, key: String, value: Value) {
    match (object.get_mut(&key), value) {
        (Some(Value::Object(old)), Value::Object(new)) => {
            for (key, value) in new {
                merge(old, key, value);
            }
        }
        (Some(old), value) => *old = value,
        (None, value) => {
            object.insert(key, value);
        }
    }
}

/// Appends bytes as text, with one U+FFFD for every byte of invalid UTF-8.
fn push_lossy(text: &mut String, bytes: &[u8]) {
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().map(|_| char::REPLACEMENT_CHARACTER));
    }
}
