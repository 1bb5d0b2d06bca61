//! Splits a stream of byte chunks into consecutive JSON values, and rejects malformed JSON.
//!
//! Invariants: a returned value is well-formed JSON (its strings may still contain invalid UTF-8);
//! no bytes beyond the size limit are buffered; nesting is bounded. Compat: error messages are
//! those of Go's `encoding/json`, which is the first to parse a body in etcd's gateway. Must not
//! know: what the values mean.

use bytes::{Buf as _, Bytes};

/// The maximum nesting depth. *Source*: Go's `encoding/json`.
const DEPTH_MAX: usize = 10_000;

/// The reason why a JSON value could not be scanned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ScanError {
    /// The input is not valid JSON. The message names the offending character.
    Malformed(String),
    /// The input ended in the middle of a value.
    UnexpectedEnd,
    /// The value exceeds the size limit.
    TooLarge,
}

impl std::fmt::Display for ScanError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            ScanError::Malformed(text) => f.write_str(text),
            ScanError::UnexpectedEnd => f.write_str("unexpected EOF"),
            ScanError::TooLarge => f.write_str("http: request body too large"),
        }
    }
}

/// The part of an open object or array that is being scanned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Inside {
    ObjectKey,
    ObjectValue,
    Array,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ScanState {
    BeginValue,
    BeginValueOrEmpty,
    BeginKeyOrEmpty,
    BeginKey,
    EndValue,
    InString,
    Escape,
    /// Inside a `\u` escape, with the number of hex digits that remain.
    EscapeHex(u8),
    Minus,
    Zero,
    Digits,
    Point,
    Fraction,
    Exponent,
    ExponentSign,
    ExponentDigits,
    /// Inside a literal (`true`, `false` or `null`), with the number of letters matched so far.
    Word(&'static str, usize),
}

/// The result of scanning one byte.
enum ScanStep {
    Inside,
    /// The value is complete with this byte.
    Complete,
    /// The value, a number, was complete before this byte.
    CompleteBefore,
}

/// Extracts JSON values from a stream of bytes.
#[derive(Debug)]
pub(super) struct Scanner {
    state: ScanState,
    open: Vec<Inside>,
    value: Vec<u8>,
    bytes_max: usize,
}

impl Scanner {
    /// Creates a scanner for values of at most `bytes_max` bytes.
    pub(super) fn new(bytes_max: usize) -> Self {
        Scanner { state: ScanState::BeginValue, open: Vec::new(), value: Vec::new(), bytes_max }
    }

    /// Consumes bytes up to the end of the next value, and returns the value if it is complete. Any
    /// following bytes stay in `bytes`.
    pub(super) fn push(&mut self, bytes: &mut Bytes) -> Result<Option<Vec<u8>>, ScanError> {
        let mut at = 0;
        while at < bytes.len() {
            let byte = bytes[at];
            if self.value.is_empty() && at == 0 && is_space(byte) {
                bytes.advance(1);
                continue;
            }
            let end = match self.step(byte)? {
                ScanStep::Inside => {
                    at += 1;
                    continue;
                }
                ScanStep::Complete => at + 1,
                ScanStep::CompleteBefore => at,
            };
            self.keep(&bytes[..end])?;
            bytes.advance(end);
            return Ok(Some(self.take()));
        }
        self.keep(bytes)?;
        bytes.clear();
        Ok(None)
    }

    /// Signals the end of the input and returns a pending top-level number, whose end is only known
    /// at this point.
    pub(super) fn finish(&mut self) -> Result<Option<Vec<u8>>, ScanError> {
        if self.value.is_empty() {
            return Ok(None);
        }
        match self.step(b' ') {
            Ok(ScanStep::CompleteBefore) => Ok(Some(self.take())),
            _ => Err(ScanError::UnexpectedEnd),
        }
    }

    fn keep(&mut self, bytes: &[u8]) -> Result<(), ScanError> {
        if self.value.len() + bytes.len() > self.bytes_max {
            return Err(ScanError::TooLarge);
        }
        self.value.extend_from_slice(bytes);
        Ok(())
    }

    fn take(&mut self) -> Vec<u8> {
        self.state = ScanState::BeginValue;
        self.open.clear();
        std::mem::take(&mut self.value)
    }

    fn step(&mut self, byte: u8) -> Result<ScanStep, ScanError> {
        use ScanState::*;
        match self.state {
            InString => self.in_string(byte),
            BeginValue => self.begin_value(byte),
            BeginValueOrEmpty if byte == b']' => self.close(),
            BeginValueOrEmpty => self.begin_value(byte),
            BeginKeyOrEmpty if byte == b'}' => self.close(),
            BeginKeyOrEmpty | BeginKey => self.begin_key(byte),
            EndValue => self.end_value(byte),
            Escape | EscapeHex(_) => self.escape(byte),
            Word(word, seen) => self.word(word, seen, byte),
            _ => self.number(byte),
        }
    }

    fn transition(&mut self, state: ScanState) -> Result<ScanStep, ScanError> {
        self.state = state;
        Ok(ScanStep::Inside)
    }

    fn begin_value(&mut self, byte: u8) -> Result<ScanStep, ScanError> {
        match byte {
            _ if is_space(byte) => Ok(ScanStep::Inside),
            b'{' => self.open(Inside::ObjectKey, ScanState::BeginKeyOrEmpty, byte),
            b'[' => self.open(Inside::Array, ScanState::BeginValueOrEmpty, byte),
            b'"' => self.transition(ScanState::InString),
            b'-' => self.transition(ScanState::Minus),
            b'0' => self.transition(ScanState::Zero),
            b'1'..=b'9' => self.transition(ScanState::Digits),
            b't' => self.transition(ScanState::Word("true", 1)),
            b'f' => self.transition(ScanState::Word("false", 1)),
            b'n' => self.transition(ScanState::Word("null", 1)),
            _ => Err(invalid(byte, "looking for beginning of value")),
        }
    }

    fn begin_key(&mut self, byte: u8) -> Result<ScanStep, ScanError> {
        match byte {
            _ if is_space(byte) => Ok(ScanStep::Inside),
            b'"' => self.transition(ScanState::InString),
            _ => Err(invalid(byte, "looking for beginning of object key string")),
        }
    }

    fn open(&mut self, inside: Inside, next: ScanState, byte: u8) -> Result<ScanStep, ScanError> {
        if self.open.len() >= DEPTH_MAX {
            return Err(invalid(byte, "exceeded max depth"));
        }
        self.open.push(inside);
        self.transition(next)
    }

    fn close(&mut self) -> Result<ScanStep, ScanError> {
        self.open.pop();
        self.complete_value()
    }

    /// Records that the current byte ended a string, literal, object or array.
    fn complete_value(&mut self) -> Result<ScanStep, ScanError> {
        self.state = ScanState::EndValue;
        Ok(if self.open.is_empty() { ScanStep::Complete } else { ScanStep::Inside })
    }

    fn end_value(&mut self, byte: u8) -> Result<ScanStep, ScanError> {
        let Some(inside) = self.open.last_mut() else { return Ok(ScanStep::CompleteBefore) };
        if is_space(byte) {
            return Ok(ScanStep::Inside);
        }
        match (*inside, byte) {
            (Inside::ObjectKey, b':') => {
                *inside = Inside::ObjectValue;
                self.transition(ScanState::BeginValue)
            }
            (Inside::ObjectValue, b',') => {
                *inside = Inside::ObjectKey;
                self.transition(ScanState::BeginKey)
            }
            (Inside::Array, b',') => self.transition(ScanState::BeginValue),
            (Inside::ObjectValue, b'}') | (Inside::Array, b']') => self.close(),
            (Inside::ObjectKey, _) => Err(invalid(byte, "after object key")),
            (Inside::ObjectValue, _) => Err(invalid(byte, "after object key:value pair")),
            (Inside::Array, _) => Err(invalid(byte, "after array element")),
        }
    }

    fn in_string(&mut self, byte: u8) -> Result<ScanStep, ScanError> {
        match byte {
            b'"' => self.complete_value(),
            b'\\' => self.transition(ScanState::Escape),
            0..=0x1f => Err(invalid(byte, "in string literal")),
            _ => Ok(ScanStep::Inside),
        }
    }

    fn escape(&mut self, byte: u8) -> Result<ScanStep, ScanError> {
        match self.state {
            ScanState::EscapeHex(left) if byte.is_ascii_hexdigit() => self.transition(match left {
                1 => ScanState::InString,
                _ => ScanState::EscapeHex(left - 1),
            }),
            ScanState::EscapeHex(_) => Err(invalid(byte, "in \\u hexadecimal character escape")),
            _ => match byte {
                b'b' | b'f' | b'n' | b'r' | b't' | b'\\' | b'/' | b'"' => {
                    self.transition(ScanState::InString)
                }
                b'u' => self.transition(ScanState::EscapeHex(4)),
                _ => Err(invalid(byte, "in string escape code")),
            },
        }
    }

    fn word(&mut self, word: &'static str, seen: usize, byte: u8) -> Result<ScanStep, ScanError> {
        let expected = word.as_bytes()[seen];
        if byte != expected {
            let expected = char::from(expected);
            return Err(invalid(byte, &format!("in literal {word} (expecting '{expected}')")));
        }
        if seen + 1 == word.len() {
            return self.complete_value();
        }
        self.transition(ScanState::Word(word, seen + 1))
    }

    fn number(&mut self, byte: u8) -> Result<ScanStep, ScanError> {
        use ScanState::*;
        match (self.state, byte) {
            (Minus, b'0') => self.transition(Zero),
            (Minus, b'1'..=b'9') | (Digits, b'0'..=b'9') => self.transition(Digits),
            (Minus, _) => Err(invalid(byte, "in numeric literal")),
            (Zero | Digits, b'.') => self.transition(Point),
            (Point | Fraction, b'0'..=b'9') => self.transition(Fraction),
            (Point, _) => Err(invalid(byte, "after decimal point in numeric literal")),
            (Zero | Digits | Fraction, b'e' | b'E') => self.transition(Exponent),
            (Exponent, b'+' | b'-') => self.transition(ExponentSign),
            (Exponent | ExponentSign | ExponentDigits, b'0'..=b'9') => {
                self.transition(ExponentDigits)
            }
            (Exponent | ExponentSign, _) => Err(invalid(byte, "in exponent of numeric literal")),
            _ => {
                self.state = EndValue;
                self.end_value(byte)
            }
        }
    }
}

fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\r' | b'\n')
}

fn invalid(byte: u8, context: &str) -> ScanError {
    ScanError::Malformed(format!("invalid character {} {context}", quote_byte(byte)))
}

/// Quotes a byte the way Go quotes a character.
fn quote_byte(byte: u8) -> String {
    let inner = match byte {
        b'\'' => "\\'".to_owned(),
        b'\\' => "\\\\".to_owned(),
        0x07 => "\\a".to_owned(),
        0x08 => "\\b".to_owned(),
        0x0c => "\\f".to_owned(),
        b'\n' => "\\n".to_owned(),
        b'\r' => "\\r".to_owned(),
        b'\t' => "\\t".to_owned(),
        0x0b => "\\v".to_owned(),
        0..=0x1f | 0x7f => format!("\\x{byte:02x}"),
        0x80..=0xa0 | 0xad => format!("\\u{byte:04x}"),
        _ => char::from(byte).to_string(),
    };
    format!("'{inner}'")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scan_all(text: &str) -> Result<Vec<String>, String> {
        let mut scanner = Scanner::new(1 << 20);
        let mut values = Vec::new();
        // Feed one byte at a time, because chunk boundaries must not matter.
        for byte in text.as_bytes() {
            let mut piece = Bytes::copy_from_slice(&[*byte]);
            while !piece.is_empty() {
                let found = scanner.push(&mut piece).map_err(|error| error.to_string())?;
                values.extend(found.map(|value| String::from_utf8_lossy(&value).into_owned()));
            }
        }
        let last = scanner.finish().map_err(|error| error.to_string())?;
        values.extend(last.map(|value| String::from_utf8_lossy(&value).into_owned()));
        Ok(values)
    }

    #[test]
    fn a_stream_is_split_into_json_values() {
        let text = " {\"a\": [1, 2.5e3, {}]}\n[]\"x\\u00e9\" 12 -0.5e-7true null{\"b\":{}}";
        let expected = [
            "{\"a\": [1, 2.5e3, {}]}",
            "[]",
            "\"x\\u00e9\"",
            "12",
            "-0.5e-7",
            "true",
            "null",
            "{\"b\":{}}",
        ];
        assert_eq!(scan_all(text), Ok(expected.map(str::to_owned).to_vec()));
        assert_eq!(scan_all(" \n "), Ok(Vec::new()));
    }

    #[test]
    fn malformed_json_is_rejected_with_go_error_messages() {
        let rows = [
            ("xyz", "invalid character 'x' looking for beginning of value"),
            ("{\"a\"", "unexpected EOF"),
            ("{\"a\":1", "unexpected EOF"),
            ("{a:1}", "invalid character 'a' looking for beginning of object key string"),
            ("{\"a\" 1}", "invalid character '1' after object key"),
            ("{\"a\":1 2}", "invalid character '2' after object key:value pair"),
            ("[1 2]", "invalid character '2' after array element"),
            ("[1,]", "invalid character ']' looking for beginning of value"),
            ("{\"a\":1,}", "invalid character '}' looking for beginning of object key string"),
            ("\"a\nb\"", "invalid character '\\n' in string literal"),
            ("\"\\x\"", "invalid character 'x' in string escape code"),
            ("\"\\u12g4\"", "invalid character 'g' in \\u hexadecimal character escape"),
            ("trux", "invalid character 'x' in literal true (expecting 'e')"),
            ("-a", "invalid character 'a' in numeric literal"),
            ("1.a", "invalid character 'a' after decimal point in numeric literal"),
            ("1ea", "invalid character 'a' in exponent of numeric literal"),
            ("[01]", "invalid character '1' after array element"),
        ];
        for (text, error) in rows {
            assert_eq!(scan_all(text), Err(error.to_owned()), "{text}");
        }
    }

    #[test]
    fn depth_and_size_are_bounded() {
        let deep = "[".repeat(10_001);
        assert_eq!(scan_all(&deep), Err("invalid character '[' exceeded max depth".to_owned()));
        let mut scanner = Scanner::new(10);
        let mut long = Bytes::from_static(b"\"12345678901234567890\"");
        assert_eq!(scanner.push(&mut long), Err(ScanError::TooLarge));
    }
}
