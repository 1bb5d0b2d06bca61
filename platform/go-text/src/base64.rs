//! Decodes base64 like Go's `encoding/base64`.
//!
//! Compat: Go skips line breaks, and ignores the unused bits of the last character. Tools that wrap
//! their output depend on the first rule, and the decoders of the `base64` crate follow neither.

use base64::Engine as _;
use base64::alphabet::{self, Alphabet};
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD, PAD};

const STANDARD: GeneralPurpose =
    GeneralPurpose::new(&alphabet::STANDARD, PAD.with_decode_allow_trailing_bits(true));
const RAW_URL: GeneralPurpose =
    GeneralPurpose::new(&alphabet::URL_SAFE, NO_PAD.with_decode_allow_trailing_bits(true));

/// The text is not base64. The error holds the offset that Go reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("illegal base64 data at input byte {0}")]
pub struct Base64Error(usize);

/// Decodes the standard alphabet with padding, like Go's `StdEncoding`.
pub fn decode(text: impl AsRef<[u8]>) -> Result<Vec<u8>, Base64Error> {
    let text = text.as_ref();
    decode_with(&STANDARD, text).ok_or_else(|| locate_error(text, &alphabet::STANDARD, true))
}

/// Decodes the URL alphabet without padding, like Go's `RawURLEncoding`.
pub fn decode_raw_url(text: impl AsRef<[u8]>) -> Result<Vec<u8>, Base64Error> {
    let text = text.as_ref();
    decode_with(&RAW_URL, text).ok_or_else(|| locate_error(text, &alphabet::URL_SAFE, false))
}

fn is_line_break(byte: u8) -> bool {
    matches!(byte, b'\r' | b'\n')
}

fn decode_with(engine: &GeneralPurpose, text: &[u8]) -> Option<Vec<u8>> {
    let join_lines = || text.iter().copied().filter(|byte| !is_line_break(*byte));
    engine.decode(text).or_else(|_| engine.decode(join_lines().collect::<Vec<u8>>())).ok()
}

fn locate_error(text: &[u8], alphabet: &Alphabet, is_padded: bool) -> Base64Error {
    let is_symbol =
        |byte: u8| byte.is_ascii_alphanumeric() || alphabet.as_str().as_bytes().contains(&byte);
    let mut bytes = text.iter().copied().enumerate().filter(|(_, byte)| !is_line_break(*byte));
    let mut symbols = 0_usize;
    let other = bytes.find(|(_, byte)| {
        symbols += usize::from(is_symbol(*byte));
        !is_symbol(*byte)
    });
    let in_last_group = symbols % 4;
    let Some((offset, byte)) = other else { return Base64Error(text.len() - in_last_group) };
    if byte != b'=' || !is_padded || in_last_group < 2 {
        return Base64Error(offset);
    }
    // A group of two symbols needs a second `=`, and nothing may follow the padding.
    if in_last_group == 2
        && let Some((offset, _)) = bytes.next().filter(|(_, byte)| *byte != b'=')
    {
        return Base64Error(offset - 1);
    }
    Base64Error(bytes.next().map_or(text.len(), |(offset, _)| offset))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_breaks_and_unused_bits_are_ignored() {
        for text in ["e30=", "e31=", "e3\r\n0=\n"] {
            assert_eq!(decode(text), Ok(b"{}".to_vec()), "{text:?}");
        }
        assert_eq!(decode("YR=\n="), Ok(b"a".to_vec()));
        assert_eq!(decode_raw_url("e\n31"), Ok(b"{}".to_vec()));
    }

    /// The offsets are those of Go 1.26's `StdEncoding` and `RawURLEncoding`.
    #[test]
    fn an_error_has_the_offset_that_go_reports() {
        assert_eq!(decode("e30"), Err(Base64Error(0)));
        assert_eq!(decode("e\n30"), Err(Base64Error(1)));
        for (text, standard, raw_url) in [
            ("e30=e30=", 4, 3),
            ("e30=\nx", 5, 3),
            ("e30==", 4, 3),
            ("YQ=", 3, 2),
            ("YQ=x", 2, 2),
            ("Y===", 1, 1),
            ("=", 0, 0),
            ("e", 0, 0),
            ("e30 ", 3, 3),
            ("\ne3-=", 3, 4),
        ] {
            assert_eq!(decode(text), Err(Base64Error(standard)), "{text:?}");
            assert_eq!(decode_raw_url(text), Err(Base64Error(raw_url)), "{text:?}");
        }
    }
}
