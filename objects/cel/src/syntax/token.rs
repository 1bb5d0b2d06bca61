//! The lexer. Token positions count code points, as users do.
//!
//! Invariant: every character of the source is in a token, in white space or in a comment, or is
//! reported as unrecognized.

use super::source::{Problem, SourceText};

/// The kind of a token. The names follow cel-go's error messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TokenKind {
    /// An operator, a bracket, or one of the keywords `in`, `true`, `false` and `null`.
    Sign,
    Identifier,
    /// A name in backticks.
    Escaped,
    Int,
    Uint,
    Float,
    String,
    Bytes,
    End,
}

/// A token with its source position.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SyntaxToken<'s> {
    pub(crate) kind: TokenKind,
    pub(crate) text: &'s str,
    /// The token's offset in the source, in code points.
    pub(crate) offset: u32,
}

impl SyntaxToken<'_> {
    /// Returns whether this token is the operator, bracket or keyword `sign`.
    pub(crate) fn is(&self, sign: &str) -> bool {
        self.kind == TokenKind::Sign && self.text == sign
    }
}

const SIGNS: [&str; 25] = [
    "==", "!=", "<=", ">=", "&&", "||", "<", ">", "[", "]", "{", "}", "(", ")", ".", ",", "-", "!",
    "?", ":", "+", "*", "/", "%", "",
];

/// Splits the source into tokens, ending with [`TokenKind::End`], and records invalid input.
pub(crate) fn tokens<'s>(
    source: &'s SourceText,
    problems: &mut Vec<Problem>,
) -> Vec<SyntaxToken<'s>> {
    let mut lexer = Lexer { rest: source.text(), offset: 0 };
    let mut tokens = Vec::new();
    loop {
        lexer.skip_blanks();
        if lexer.rest.is_empty() {
            tokens.push(SyntaxToken { kind: TokenKind::End, text: "<EOF>", offset: lexer.offset });
            return tokens;
        }
        let offset = lexer.offset;
        match lexer.scan() {
            Ok((kind, bytes)) => {
                let text = lexer.take(bytes);
                tokens.push(SyntaxToken { kind, text, offset });
            }
            Err(bytes) => {
                let text = lexer.take(bytes);
                let escaped = text.replace('\n', "\\n").replace('\t', "\\t").replace('\r', "\\r");
                let message = format!("Syntax error: token recognition error at: '{escaped}'");
                problems.push(source.problem(offset, message));
            }
        }
    }
}

struct Lexer<'s> {
    rest: &'s str,
    offset: u32,
}

impl<'s> Lexer<'s> {
    fn take(&mut self, bytes: usize) -> &'s str {
        let (taken, rest) = self.rest.split_at(bytes);
        self.rest = rest;
        self.offset += u32::try_from(taken.chars().count()).unwrap_or(u32::MAX);
        taken
    }

    fn skip_blanks(&mut self) {
        loop {
            let blanks =
                length_while(self.rest, |c| matches!(c, ' ' | '\t' | '\r' | '\n' | '\x0c'));
            self.take(blanks);
            if !self.rest.starts_with("//") {
                return;
            }
            let comment = self.rest.find('\n').unwrap_or(self.rest.len());
            self.take(comment);
        }
    }

    /// Returns the kind and byte length of the longest token here, or the byte length of the
    /// invalid input.
    fn scan(&self) -> Result<(TokenKind, usize), usize> {
        let text = self.rest;
        let first = text.chars().next().unwrap_or(' ');
        if let Some(found) = literal_text(text) {
            return found;
        }
        if first.is_ascii_digit() || (first == '.' && starts_with_digit(&text[1..])) {
            return Ok(number(text));
        }
        if first.is_ascii_alphabetic() || first == '_' {
            let bytes = length_while(text, |c| c.is_ascii_alphanumeric() || c == '_');
            let keyword = matches!(&text[..bytes], "in" | "true" | "false" | "null");
            return Ok((if keyword { TokenKind::Sign } else { TokenKind::Identifier }, bytes));
        }
        if first == '`' {
            return escaped_name(text);
        }
        match SIGNS.iter().find(|sign| !sign.is_empty() && text.starts_with(**sign)) {
            Some(sign) => Ok((TokenKind::Sign, sign.len())),
            None => Err(unknown(text)),
        }
    }
}

/// Returns the byte length of input that starts no token: one character, or two if the first could
/// begin an operator.
fn unknown(text: &str) -> usize {
    let first = text.chars().next().map_or(0, char::len_utf8);
    let second = text[first..].chars().next().map_or(0, char::len_utf8);
    if matches!(text.as_bytes().first(), Some(b'|' | b'&' | b'=')) { first + second } else { first }
}

fn length_while(text: &str, mut accept: impl FnMut(char) -> bool) -> usize {
    text.find(|c| !accept(c)).unwrap_or(text.len())
}

fn starts_with_digit(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_digit())
}

fn escaped_name(text: &str) -> Result<(TokenKind, usize), usize> {
    let accept = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-' | '/' | ' ');
    let inner = length_while(&text[1..], accept);
    if inner > 0 && text[1 + inner..].starts_with('`') {
        return Ok((TokenKind::Escaped, inner + 2));
    }
    let wrong = text[1 + inner..].chars().next().map_or(0, char::len_utf8);
    Err(1 + inner + wrong)
}

fn number(text: &str) -> (TokenKind, usize) {
    if let Some(digits) = text.strip_prefix("0x") {
        let count = length_while(digits, |c| c.is_ascii_hexdigit());
        if count > 0 {
            return with_unsigned_mark(text, 2 + count);
        }
    }
    let whole = length_while(text, |c| c.is_ascii_digit());
    let mut bytes = whole;
    if text[bytes..].starts_with('.') && starts_with_digit(&text[bytes + 1..]) {
        bytes += 1 + length_while(&text[bytes + 1..], |c| c.is_ascii_digit());
    }
    bytes += exponent(&text[bytes..]);
    if bytes > whole { (TokenKind::Float, bytes) } else { with_unsigned_mark(text, whole) }
}

fn with_unsigned_mark(text: &str, bytes: usize) -> (TokenKind, usize) {
    let marked = text[bytes..].starts_with(['u', 'U']);
    if marked { (TokenKind::Uint, bytes + 1) } else { (TokenKind::Int, bytes) }
}

/// Returns the byte length of an exponent such as `e+12` at the start of the text, or 0.
fn exponent(text: &str) -> usize {
    let Some(rest) = text.strip_prefix(['e', 'E']) else { return 0 };
    let signed = rest.starts_with(['+', '-']);
    let digits = length_while(&rest[usize::from(signed)..], |c| c.is_ascii_digit());
    if digits == 0 { 0 } else { 1 + usize::from(signed) + digits }
}

/// Scans a string or bytes literal at the start of the text. Returns `None` if no literal starts
/// there.
fn literal_text(text: &str) -> Option<Result<(TokenKind, usize), usize>> {
    let bytes = text.as_bytes();
    let mut at = 0;
    let is_bytes = matches!(bytes[0], b'b' | b'B');
    at += usize::from(is_bytes);
    let raw = matches!(bytes.get(at), Some(b'r' | b'R'));
    at += usize::from(raw);
    let quote = *bytes.get(at).filter(|b| matches!(b, b'"' | b'\''))?;
    let kind = if is_bytes { TokenKind::Bytes } else { TokenKind::String };
    let triple = [quote; 3];
    let long = bytes[at..].starts_with(&triple);
    let body = at + if long { 3 } else { 1 };
    let end =
        if long { long_end(bytes, body, triple, raw) } else { short_end(bytes, body, quote, raw) };
    match end {
        Ok(end) => Some(Ok((kind, end))),
        // An unterminated triple quote is read as the empty string `""`.
        Err(_) if long => Some(Ok((kind, at + 2))),
        // A prefix letter is an identifier if no valid string follows it.
        Err(_) if at > 0 => None,
        Err(wrong) => Some(Err(char_end(text, wrong))),
    }
}

/// Returns the end offset of the character that contains byte `at`.
fn char_end(text: &str, at: usize) -> usize {
    (at + 1..=text.len()).find(|end| text.is_char_boundary(*end)).unwrap_or(text.len())
}

fn long_end(bytes: &[u8], mut at: usize, triple: [u8; 3], raw: bool) -> Result<usize, usize> {
    while at < bytes.len() {
        if bytes[at..].starts_with(&triple) {
            return Ok(at + 3);
        }
        at += step(bytes, at, raw)?;
    }
    Err(bytes.len())
}

fn short_end(bytes: &[u8], mut at: usize, quote: u8, raw: bool) -> Result<usize, usize> {
    while at < bytes.len() {
        match bytes[at] {
            byte if byte == quote => return Ok(at + 1),
            b'\n' | b'\r' => return Err(at),
            _ => at += step(bytes, at, raw)?,
        }
    }
    Err(bytes.len())
}

/// Returns how many bytes to advance over the character or escape sequence at `at`.
fn step(bytes: &[u8], at: usize, raw: bool) -> Result<usize, usize> {
    if raw || bytes[at] != b'\\' {
        return Ok(1);
    }
    let digits = |from: usize, count: usize, valid: fn(&u8) -> bool| {
        let wrong = (from..from + count).find(|i| !bytes.get(*i).is_some_and(valid));
        wrong.map_or(Ok(from + count - at), Err)
    };
    match bytes.get(at + 1) {
        Some(
            b'a' | b'b' | b'f' | b'n' | b'r' | b't' | b'v' | b'"' | b'\'' | b'\\' | b'?' | b'`',
        ) => Ok(2),
        Some(b'x' | b'X') => digits(at + 2, 2, u8::is_ascii_hexdigit),
        Some(b'u') => digits(at + 2, 4, u8::is_ascii_hexdigit),
        Some(b'U') => digits(at + 2, 8, u8::is_ascii_hexdigit),
        Some(b'0'..=b'3') => digits(at + 2, 2, |byte| (b'0'..=b'7').contains(byte)),
        _ => Err(at + 1),
    }
}
