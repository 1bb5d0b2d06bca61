//! The errors of converting a JSON value to a protobuf message.
//!
//! Compat: the messages are those of Go's `protojson`.

use std::fmt;

/// The reason why a JSON value is not a valid request.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ReadError {
    #[error("proto: exceeded max recursion depth")]
    TooDeep,
    #[error("proto: unexpected EOF")]
    UnexpectedEof,
    #[error("proto: {at}: duplicate field {name}")]
    DuplicateField { at: Position, name: String },
    #[error("proto: {at}: error parsing {name}, oneof {oneof} is already set")]
    OneofAlreadySet { at: Position, name: String, oneof: String },
    #[error("proto: {at}: invalid value for {kind} field {name}: {token}")]
    InvalidValue { at: Position, kind: &'static str, name: String, token: String },
    #[error("proto: syntax error {at}: invalid escape code {code:?} in string")]
    InvalidEscape { at: Position, code: String },
    #[error("proto: syntax error {at}: invalid UTF-8 in string")]
    InvalidUtf8 { at: Position },
    #[error("proto: syntax error {at}: unexpected token {token}")]
    UnexpectedToken { at: Position, token: String },
}

/// A line and a column, both counted from 1. Columns count characters, not bytes.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Position {
    line: usize,
    column: usize,
}

impl Position {
    /// Returns the position of a byte offset in `text`.
    pub(super) fn new(text: &[u8], offset: usize) -> Self {
        let before = &text[..offset.min(text.len())];
        let line = before.iter().filter(|byte| **byte == b'\n').count() + 1;
        let last = before.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        Self { line, column: String::from_utf8_lossy(&before[last..]).chars().count() + 1 }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "(line {}:{})", self.line, self.column)
    }
}
