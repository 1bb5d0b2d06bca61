//! Parses string and number literals.

use super::tree::Literal;

/// Parses a quoted literal and resolves its escapes. A `b` before the quote makes it a bytes
/// literal.
pub(crate) fn unquote(literal: &str, is_bytes: bool) -> Result<Literal, &'static str> {
    let normal = literal.replace("\r\n", "\n").replace('\r', "\n");
    let text = if is_bytes { &normal[1..] } else { normal.as_str() };
    let raw = text.starts_with(['r', 'R']);
    let text = if raw { &text[1..] } else { text };
    let long = text.len() >= 6 && (text.starts_with("\"\"\"") || text.starts_with("'''"));
    let quotes = if long { 3 } else { 1 };
    let body = &text[quotes..text.len() - quotes];
    let bytes = if raw { body.as_bytes().to_vec() } else { resolve_escapes(body, is_bytes)? };
    if is_bytes {
        return Ok(Literal::Bytes(bytes));
    }
    String::from_utf8(bytes).map(Literal::String).map_err(|_| "invalid unicode code point")
}

fn resolve_escapes(body: &str, is_bytes: bool) -> Result<Vec<u8>, &'static str> {
    let mut out = Vec::with_capacity(body.len());
    let mut rest = body;
    while let Some(at) = rest.find('\\') {
        out.extend_from_slice(&rest.as_bytes()[..at]);
        rest = escape(&rest[at + 1..], is_bytes, &mut out)?;
    }
    out.extend_from_slice(rest.as_bytes());
    Ok(out)
}

/// Decodes the escape sequence after a backslash into `out`, and returns the remaining text.
fn escape<'t>(text: &'t str, is_bytes: bool, out: &mut Vec<u8>) -> Result<&'t str, &'static str> {
    let Some(letter) = text.chars().next() else {
        return Err("unable to unescape string, found '\\' as last character");
    };
    let (digits, radix) = match letter {
        'x' | 'X' => (text.get(1..3), 16),
        'u' if !is_bytes => (text.get(1..5), 16),
        'U' if !is_bytes => (text.get(1..9), 16),
        '0'..='3' => (text.get(..3), 8),
        _ => {
            out.push(plain_escape(letter).ok_or("unable to unescape string")?);
            return Ok(&text[1..]);
        }
    };
    let digits = digits.ok_or("unable to unescape string")?;
    let value = u32::from_str_radix(digits, radix).map_err(|_| "unable to unescape string")?;
    if is_bytes {
        out.push(u8::try_from(value).map_err(|_| "unable to unescape string")?);
    } else {
        let character = char::from_u32(value).ok_or("invalid unicode code point")?;
        out.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
    }
    let marks = usize::from(radix == 16);
    Ok(&text[marks + digits.len()..])
}

fn plain_escape(letter: char) -> Option<u8> {
    Some(match letter {
        'a' => 0x07,
        'b' => 0x08,
        'f' => 0x0c,
        'n' => b'\n',
        'r' => b'\r',
        't' => b'\t',
        'v' => 0x0b,
        '\\' | '\'' | '"' | '`' | '?' => u8::try_from(letter).ok()?,
        _ => return None,
    })
}

/// Parses a decimal or `0x` integer. The sign is parsed with it, because `i64::MIN` has no positive
/// counterpart.
pub(crate) fn int(text: &str, negative: bool) -> Option<i64> {
    let (digits, radix) = text.strip_prefix("0x").map_or((text, 10), |digits| (digits, 16));
    let signed = if negative { format!("-{digits}") } else { digits.to_owned() };
    i64::from_str_radix(&signed, radix).ok()
}

/// Parses an unsigned integer with its `u` suffix.
pub(crate) fn uint(text: &str) -> Option<u64> {
    let text = text.strip_suffix(['u', 'U'])?;
    match text.strip_prefix("0x") {
        Some(digits) => u64::from_str_radix(digits, 16).ok(),
        None => text.parse().ok(),
    }
}
