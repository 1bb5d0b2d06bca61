//! Splits a line of user input into words.
//!
//! Compat: the rules are etcdctl's: whitespace separates words; `'…'` is taken literally; `"…"`
//! supports Go's escapes.

/// A mistake in the quoting of a line.
#[derive(Debug, thiserror::Error)]
pub(crate) enum QuotingError {
    #[error("a closing single quote is missing")]
    UnclosedSingleQuote,
    #[error("a closing quote is missing")]
    UnclosedDoubleQuote,
    /// An invalid escape, with the text after its backslash.
    #[error("bad escape \\{0}")]
    BadEscape(String),
}

/// Splits a line into words.
pub(crate) fn split_words(line: &str) -> Result<Vec<String>, QuotingError> {
    let mut words = Vec::new();
    let mut rest = line.chars().peekable();
    while let Some(&next) = rest.peek() {
        if next.is_whitespace() {
            rest.next();
        } else if next == '"' {
            rest.next();
            words.push(read_double_quoted(&mut rest)?);
        } else if next == '\'' {
            rest.next();
            words.push(read_single_quoted(&mut rest)?);
        } else {
            let mut word = String::new();
            while let Some(character) = rest.next_if(|character| !character.is_whitespace()) {
                word.push(character);
            }
            words.push(word);
        }
    }
    Ok(words)
}

fn read_single_quoted(rest: &mut impl Iterator<Item = char>) -> Result<String, QuotingError> {
    let mut word = String::new();
    for character in rest {
        if character == '\'' {
            return Ok(word);
        }
        word.push(character);
    }
    Err(QuotingError::UnclosedSingleQuote)
}

fn read_double_quoted(rest: &mut impl Iterator<Item = char>) -> Result<String, QuotingError> {
    let mut word = String::new();
    while let Some(character) = rest.next() {
        match character {
            '"' => return Ok(word),
            '\\' => word.push(read_escape(rest)?),
            _ => word.push(character),
        }
    }
    Err(QuotingError::UnclosedDoubleQuote)
}

fn read_escape(rest: &mut impl Iterator<Item = char>) -> Result<char, QuotingError> {
    let kind = rest.next().ok_or(QuotingError::UnclosedDoubleQuote)?;
    let digits = match kind {
        'n' => return Ok('\n'),
        't' => return Ok('\t'),
        'r' => return Ok('\r'),
        '"' | '\\' | '\'' => return Ok(kind),
        'x' => 2,
        'u' => 4,
        'U' => 8,
        _ => return Err(QuotingError::BadEscape(kind.to_string())),
    };
    let text: String = rest.take(digits).collect();
    let code = u32::from_str_radix(&text, 16).ok().filter(|_| text.len() == digits);
    // In Go, `\x` above 0x7f denotes a raw byte. Words are UTF-8 strings here, so it is rejected.
    let code = code.filter(|code| kind != 'x' || *code < 0x80);
    code.and_then(char::from_u32).ok_or_else(|| QuotingError::BadEscape(format!("{kind}{text}")))
}

/// Quotes bytes with double quotes and Go's escapes, as etcdctl passes keys and values to the
/// commands that it runs.
pub(crate) fn quote(bytes: &[u8]) -> String {
    let mut text = String::from("\"");
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '"' => text.push_str("\\\""),
                '\\' => text.push_str("\\\\"),
                _ => text.push_str(&super::show::text::printable(character.to_string().as_bytes())),
            }
        }
        text.push_str(&super::show::text::hex_escaped(chunk.invalid()));
    }
    text.push('"');
    text
}

#[cfg(test)]
mod tests {
    use super::{quote, split_words};

    #[test]
    fn quote_escapes_quotes_backslashes_newlines_and_invalid_utf8() {
        assert_eq!(quote(b"a\"b\\\n\xff"), r#""a\"b\\\n\xff""#);
    }

    #[test]
    fn quoted_words_keep_spaces_and_decode_escapes() {
        let split = |line: &str| split_words(line).unwrap_or_default();
        assert_eq!(split(r#"put "a b" "say \"x\"""#), ["put", "a b", "say \"x\""]);
        assert_eq!(split(r"put 'a \b' c"), ["put", r"a \b", "c"]);
        assert_eq!(split(r#""\x41\u00e9\n""#), ["Aé\n"]);
        assert_eq!(split(r#""""#), [""]);
        for (bad, message) in [
            ("put \"open", "a closing quote is missing"),
            ("'open", "a closing single quote is missing"),
            (r#""\q""#, r"bad escape \q"),
            (r#""\xff""#, r"bad escape \xff"),
            (r#""\x4""#, r#"bad escape \x4""#),
        ] {
            assert_eq!(split_words(bad).expect_err(bad).to_string(), message);
        }
    }
}
