//! Quotes strings like Go's `%q`, for error messages that clients see.

use std::fmt::Write;

use icu_properties::CodePointMapData;
use icu_properties::props::{GeneralCategory, GeneralCategoryGroup};

/// Returns a string in double quotes, with unprintable characters escaped.
pub fn quoted(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    out.push('"');
    for c in text.chars() {
        push_escaped(&mut out, c, '"');
    }
    out.push('"');
    out
}

/// Returns a byte in single quotes, as `encoding/json` displays an unexpected character. The byte
/// is treated as a code point, even if it is part of a multi-byte character.
pub fn quoted_byte(byte: u8) -> String {
    let mut out = String::from("'");
    push_escaped(&mut out, char::from(byte), '\'');
    out.push('\'');
    out
}

/// Quotes a string as Go's `time` package does in errors, with hex escapes for bytes that are not
/// printable ASCII.
pub fn quoted_bytes(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    out.push('"');
    for byte in text.bytes() {
        match byte {
            b'"' | b'\\' => out.extend(['\\', char::from(byte)]),
            b' '..=0x7f => out.push(char::from(byte)),
            _ => write!(out, "\\x{byte:02x}").expect("writing to a String does not fail"),
        }
    }
    out.push('"');
    out
}

/// Escapes the characters in JSON text that are special in HTML, as Go's `encoding/json` does.
pub fn html_safe(json: &str) -> String {
    let mut out = String::with_capacity(json.len());
    for c in json.chars() {
        match c {
            '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => {
                write!(out, "\\u{:04x}", u32::from(c)).expect("writing to a String does not fail");
            }
            c => out.push(c),
        }
    }
    out
}

fn push_escaped(out: &mut String, c: char, quote: char) {
    let short = match c {
        '\u{07}' => Some('a'),
        '\u{08}' => Some('b'),
        '\u{0c}' => Some('f'),
        '\n' => Some('n'),
        '\r' => Some('r'),
        '\t' => Some('t'),
        '\u{0b}' => Some('v'),
        '\\' => Some('\\'),
        c if c == quote => Some(quote),
        _ => None,
    };
    let code = u32::from(c);
    if let Some(short) = short {
        out.push('\\');
        out.push(short);
    } else if is_printable(c) {
        out.push(c);
    } else if code < 0x80 {
        write!(out, "\\x{code:02x}").expect("writing to a String does not fail");
    } else if code < 0x1_0000 {
        write!(out, "\\u{code:04x}").expect("writing to a String does not fail");
    } else {
        write!(out, "\\U{code:08x}").expect("writing to a String does not fail");
    }
}

/// Returns whether Go prints a character unescaped: a letter, mark, number, punctuation, symbol or
/// ASCII space.
pub fn is_printable(c: char) -> bool {
    let hidden = GeneralCategoryGroup::Other.union(GeneralCategoryGroup::Separator);
    c == ' ' || !hidden.contains(CodePointMapData::<GeneralCategory>::new().get(c))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_quoted_as_go_quotes_them() {
        assert_eq!(quoted("a\"b\\\n\u{1}ü\u{200b}"), r#""a\"b\\\n\x01ü\u200b""#);
        assert_eq!(quoted("e\u{301} \u{fe0f}\u{a0}"), "\"e\u{301} \u{fe0f}\\u00a0\"");
        assert_eq!(quoted_byte(b'\''), r"'\''");
        assert_eq!(quoted_bytes("a\"\nü"), r#""a\"\x0a\xc3\xbc""#);
    }
}
