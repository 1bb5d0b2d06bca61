//! Converts the bytes of keys and values to text that is safe to print on a terminal.
//!
//! Invariant: the output has no control characters and no bidirectional formatting characters
//! (except the newlines and tabs that [`safe_lines`] keeps), so data cannot control the terminal.

use std::fmt::Write as _;

/// Converts bytes to one line of text. Unprintable bytes become `\n`, `\t`, `\r`, `\xNN` or
/// `\u{…}`.
pub(crate) fn printable(bytes: &[u8]) -> String {
    escape(bytes, |_| false)
}

/// Escapes bytes like [`printable`], but keeps newlines and tabs.
pub(crate) fn safe_lines(bytes: &[u8]) -> String {
    escape(bytes, |character| matches!(character, '\n' | '\t'))
}

/// Formats every byte as `\xNN`, as etcdctl's `--hex` does for keys and values.
pub(crate) fn hex_escaped(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len() * 4);
    for byte in bytes {
        push(&mut text, format_args!("\\x{byte:02x}"));
    }
    text
}

fn escape(bytes: &[u8], keep: impl Fn(char) -> bool) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                _ if keep(character) => text.push(character),
                '\n' => text.push_str("\\n"),
                '\t' => text.push_str("\\t"),
                '\r' => text.push_str("\\r"),
                _ if character.is_ascii_control() => {
                    push(&mut text, format_args!("\\x{:02x}", u32::from(character)));
                }
                _ if is_unsafe(character) => {
                    push(&mut text, format_args!("{}", character.escape_unicode()))
                }
                _ => text.push(character),
            }
        }
        for byte in chunk.invalid() {
            push(&mut text, format_args!("\\x{byte:02x}"));
        }
    }
    text
}

fn push(text: &mut String, arguments: std::fmt::Arguments<'_>) {
    // Writing to a String cannot fail.
    let _ = text.write_fmt(arguments);
}

/// Returns whether a character must be escaped: non-ASCII control characters, invisible characters,
/// and characters that change the text direction.
fn is_unsafe(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}'
            | '\u{2060}'..='\u{206f}' | '\u{feff}')
}

/// Truncates text to `characters_max` characters and, if it was longer, appends its full size in
/// bytes.
pub(crate) fn truncate(text: String, characters_max: usize, bytes: usize) -> String {
    if text.chars().count() <= characters_max {
        return text;
    }
    let cut: String = text.chars().take(characters_max).collect();
    format!("{cut}… ({bytes} bytes)")
}

#[cfg(test)]
mod tests {
    use super::{hex_escaped, printable, safe_lines, truncate};

    #[test]
    fn terminal_control_characters_are_escaped() {
        assert_eq!(printable(b"\x1b[2Jhi\x07\x00"), "\\x1b[2Jhi\\x07\\x00");
        assert_eq!(printable("a\u{202e}b\u{9b}".as_bytes()), "a\\u{202e}b\\u{9b}");
        assert_eq!(printable(b"\xff\xfe"), "\\xff\\xfe");
        assert_eq!(printable("grün\n".as_bytes()), "grün\\n");
        assert_eq!(safe_lines(b"{\n\t1\x1b\n}"), "{\n\t1\\x1b\n}");
    }

    #[test]
    fn hex_output_matches_etcdctl() {
        assert_eq!(hex_escaped(b"a2"), "\\x61\\x32");
    }

    #[test]
    fn truncated_text_shows_its_full_size() {
        assert_eq!(truncate("abcdef".into(), 3, 6), "abc… (6 bytes)");
        assert_eq!(truncate("abc".into(), 3, 3), "abc");
    }
}
