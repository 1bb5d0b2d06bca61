//! Parses integers in all their JSON notations, and finds the end of a number token.
//!
//! Compat: protobuf's JSON mapping accepts `1.0`, `10e-1` and `"1e2"` as integers.

/// Parses a JSON number token. Returns `None` unless it is an integer with at most as many digits
/// as a 64-bit number.
pub(super) fn parse_integer(token: &[u8]) -> Option<i128> {
    let (negative, rest) = match token.split_first()? {
        (b'-', rest) => (true, rest),
        _ => (false, token),
    };
    let (whole, rest) = split_digits(rest);
    if whole.is_empty() {
        return None;
    }
    let (fraction, rest) = match rest.split_first() {
        Some((b'.', rest)) => split_digits(rest),
        _ => (&rest[..0], rest),
    };
    let fraction = trim_trailing_zeros(fraction);
    let whole = if whole == b"0" { &whole[..0] } else { whole };
    if whole.is_empty() && fraction.is_empty() {
        return Some(0);
    }
    let exponent: i32 = match rest.split_first() {
        Some((b'e' | b'E', rest)) if !rest.is_empty() => std::str::from_utf8(rest).ok()?.parse(),
        _ => Ok(0),
    }
    .ok()?;
    let value = apply_exponent(whole, fraction, exponent)?;
    Some(if negative { -value } else { value })
}

/// The maximum number of decimal digits in a 64-bit integer.
const DIGITS_MAX: usize = 20;

fn apply_exponent(whole: &[u8], fraction: &[u8], exponent: i32) -> Option<i128> {
    let places = usize::try_from(exponent.unsigned_abs()).ok()?;
    let mut number = Vec::new();
    if exponent >= 0 {
        if fraction.len() > places || whole.len() + places > DIGITS_MAX {
            return None;
        }
        number.extend_from_slice(whole);
        number.extend_from_slice(fraction);
        number.resize(whole.len() + places, b'0');
    } else {
        let kept = whole.len().checked_sub(places)?;
        if !fraction.is_empty() || whole[kept..].iter().any(|digit| *digit != b'0') {
            return None;
        }
        number.extend_from_slice(&whole[..kept]);
    }
    if number.len() > DIGITS_MAX {
        return None;
    }
    std::str::from_utf8(&number).ok()?.parse().ok()
}

fn split_digits(text: &[u8]) -> (&[u8], &[u8]) {
    let end = text.iter().position(|byte| !byte.is_ascii_digit()).unwrap_or(text.len());
    text.split_at(end)
}

fn trim_trailing_zeros(fraction: &[u8]) -> &[u8] {
    let end = fraction.iter().rposition(|digit| *digit != b'0').map_or(0, |at| at + 1);
    &fraction[..end]
}

/// Returns the number token at the start of a JSON string's content, if there is one. Text after a
/// delimiter is ignored.
pub(super) fn leading_number(text: &[u8]) -> Option<&[u8]> {
    let sign = usize::from(text.first() == Some(&b'-'));
    let (whole, _) = split_digits(&text[sign..]);
    if whole.is_empty() {
        return None;
    }
    let mut end = sign + if whole[0] == b'0' { 1 } else { whole.len() };
    if let [b'.', digit, ..] = &text[end..]
        && digit.is_ascii_digit()
    {
        end += 1 + split_digits(&text[end + 1..]).0.len();
    }
    if let [b'e' | b'E', next, rest @ ..] = &text[end..] {
        let signed = matches!(next, b'+' | b'-');
        if signed && rest.is_empty() {
            return None;
        }
        end += 1 + usize::from(signed);
        end += split_digits(&text[end..]).0.len();
    }
    match text.get(end) {
        Some(byte) if is_token_byte(*byte) => None,
        _ => Some(&text[..end]),
    }
}

/// Returns whether a byte can be part of a number or literal, and so does not end the token.
pub(super) fn is_token_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'+' | b'.' | b'_')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_are_parsed_from_fraction_and_exponent_notation() {
        let rows: [(&str, Option<i128>); 15] = [
            ("true", None),
            ("0", Some(0)),
            ("-0", Some(0)),
            ("12", Some(12)),
            ("-12", Some(-12)),
            ("1.0", Some(1)),
            ("1.5", None),
            ("1.5e1", Some(15)),
            ("15e-1", None),
            ("150e-1", Some(15)),
            ("1e2", Some(100)),
            ("1E+2", Some(100)),
            ("1e40", None),
            ("18446744073709551615", Some(18_446_744_073_709_551_615)),
            ("123456789012345678901", None),
        ];
        for (text, value) in rows {
            assert_eq!(parse_integer(text.as_bytes()), value, "{text}");
        }
    }

    #[test]
    fn leading_number_is_extracted_from_a_string_up_to_a_delimiter() {
        let rows = [
            ("12", Some("12")),
            ("12,x", Some("12")),
            ("12x", None),
            ("1.5e3 ", Some("1.5e3")),
            ("-", None),
            ("012", None),
            ("1e+", None),
            ("", None),
        ];
        for (text, number) in rows {
            assert_eq!(leading_number(text.as_bytes()), number.map(str::as_bytes), "{text}");
        }
    }
}
