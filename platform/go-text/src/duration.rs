//! Parses and formats durations like Go's `time.Duration`: `1m30s`, `1.5h`, `-2ms`.
//!
//! Must not know: the clock.

use std::time::Duration;

use crate::quote::quoted_bytes;

const SECOND: u64 = 1_000_000_000;

/// The reason why a text is not a duration. The messages are those of Go.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DurationError {
    /// The text is malformed, or its value is out of range.
    #[error("time: invalid duration {}", quoted_bytes(.0))]
    Invalid(String),
    /// A number is not followed by a unit.
    #[error("time: missing unit in duration {}", quoted_bytes(.0))]
    MissingUnit(String),
    /// A unit is not one of Go's.
    #[error("time: unknown unit {} in duration {}", quoted_bytes(.unit), quoted_bytes(.text))]
    UnknownUnit {
        /// The unknown unit.
        unit: String,
        /// The whole duration string.
        text: String,
    },
}

/// Parses a duration that must not be negative, such as a timeout.
pub fn parse_unsigned(text: &str) -> Result<Duration, DurationError> {
    let nanos = u64::try_from(parse(text)?);
    nanos.map(Duration::from_nanos).map_err(|_| DurationError::Invalid(text.to_owned()))
}

/// Parses a duration into nanoseconds.
pub fn parse(text: &str) -> Result<i64, DurationError> {
    let invalid = || DurationError::Invalid(text.to_owned());
    let negative = text.starts_with('-');
    let mut rest = text.strip_prefix(['-', '+']).unwrap_or(text);
    if rest == "0" {
        return Ok(0);
    }
    if rest.is_empty() {
        return Err(invalid());
    }
    let mut sum = 0u64;
    while !rest.is_empty() {
        let (whole, after) = digits(rest);
        let (fraction, after) = match after.strip_prefix('.') {
            Some(after) => digits(after),
            None => ("", after),
        };
        if whole.is_empty() && fraction.is_empty() {
            return Err(invalid());
        }
        let end = after.find(|letter: char| letter == '.' || letter.is_ascii_digit());
        let (unit, after) = after.split_at(end.unwrap_or(after.len()));
        if unit.is_empty() {
            return Err(DurationError::MissingUnit(text.to_owned()));
        }
        let scale = unit_nanos(unit).ok_or_else(|| DurationError::UnknownUnit {
            unit: unit.to_owned(),
            text: text.to_owned(),
        })?;
        let part = scaled(whole, fraction, scale).ok_or_else(invalid)?;
        sum = sum.checked_add(part).filter(|sum| *sum <= 1 << 63).ok_or_else(invalid)?;
        rest = after;
    }
    if negative {
        return Ok(0i64.checked_sub_unsigned(sum).unwrap_or(i64::MIN));
    }
    i64::try_from(sum).map_err(|_| invalid())
}

fn digits(text: &str) -> (&str, &str) {
    text.split_at(text.bytes().take_while(u8::is_ascii_digit).count())
}

fn unit_nanos(unit: &str) -> Option<u64> {
    Some(match unit {
        "ns" => 1,
        "us" | "µs" | "μs" => 1000,
        "ms" => 1_000_000,
        "s" => SECOND,
        "m" => 60 * SECOND,
        "h" => 3600 * SECOND,
        _ => return None,
    })
}

fn scaled(whole: &str, fraction: &str, scale: u64) -> Option<u64> {
    let whole: u64 = if whole.is_empty() { 0 } else { whole.parse().ok()? };
    // Fraction digits after the fifteenth contribute less than a nanosecond, even if the unit is
    // hours.
    let fraction = &fraction[..fraction.len().min(15)];
    let power = 10u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    let numerator: u128 = if fraction.is_empty() { 0 } else { fraction.parse().ok()? };
    let part = u64::try_from(numerator * u128::from(scale) / power).ok()?;
    whole.checked_mul(scale)?.checked_add(part)
}

/// Formats a duration like Go: the largest non-zero unit comes first, and only seconds and smaller
/// units have a fraction.
pub fn print(nanos: i64) -> String {
    let sign = if nanos < 0 { "-" } else { "" };
    let nanos = nanos.unsigned_abs();
    if nanos == 0 {
        return "0s".to_owned();
    }
    let small = [(1000, 1, "ns"), (1_000_000, 1000, "µs"), (SECOND, 1_000_000, "ms")];
    if let Some((_, unit, name)) = small.into_iter().find(|(limit, ..)| nanos < *limit) {
        return format!("{sign}{}{name}", fractional(nanos, unit));
    }
    let (minutes, seconds) = (nanos / (60 * SECOND), fractional(nanos % (60 * SECOND), SECOND));
    match (minutes / 60, minutes % 60) {
        (0, 0) => format!("{sign}{seconds}s"),
        (0, minutes) => format!("{sign}{minutes}m{seconds}s"),
        (hours, minutes) => format!("{sign}{hours}h{minutes}m{seconds}s"),
    }
}

/// Formats a duration like [`print()`]. A duration above Go's limit of 292 years is clamped.
pub fn print_unsigned(duration: Duration) -> String {
    print(i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX))
}

fn fractional(nanos: u64, unit: u64) -> String {
    let rest = nanos % unit;
    if rest == 0 {
        return (nanos / unit).to_string();
    }
    let width = unit.to_string().len() - 1;
    let fraction = format!("{rest:0width$}");
    format!("{}.{}", nanos / unit, fraction.trim_end_matches('0'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_printed_as_go_prints_them() {
        for (text, printed) in [
            ("0", "0s"),
            ("1m", "1m0s"),
            ("90s", "1m30s"),
            ("1.5h", "1h30m0s"),
            ("-2ms", "-2ms"),
            ("1500us", "1.5ms"),
            ("1h0.5s", "1h0m0.5s"),
            ("100ns", "100ns"),
            ("1.000000001s", "1.000000001s"),
            (".5s", "500ms"),
            ("-9223372036854775808ns", "-2562047h47m16.854775808s"),
        ] {
            assert_eq!(parse(text).map(print), Ok(printed.to_owned()), "{text}");
        }
    }

    #[test]
    fn invalid_durations_are_rejected_with_go_error_messages() {
        for (text, error) in [
            ("", "time: invalid duration \"\""),
            ("x", "time: invalid duration \"x\""),
            ("5", "time: missing unit in duration \"5\""),
            ("5d", "time: unknown unit \"d\" in duration \"5d\""),
            ("5é", "time: unknown unit \"\\xc3\\xa9\" in duration \"5\\xc3\\xa9\""),
            ("9999999999h", "time: invalid duration \"9999999999h\""),
            ("9223372036854775808ns", "time: invalid duration \"9223372036854775808ns\""),
        ] {
            assert_eq!(parse(text).unwrap_err().to_string(), error);
        }
    }

    #[test]
    fn durations_read_as_go_reads_them() {
        let rows = [
            ("0", Some(0)),
            ("0s", Some(0)),
            ("300ms", Some(300)),
            ("1.5s", Some(1500)),
            ("1h15m", Some(75 * 60_000)),
            ("10m0.25s", Some(600_250)),
            (".5s", Some(500)),
            ("", None),
            ("5", None),
            ("-5s", None),
            ("5 s", None),
            ("s", None),
            (".s", None),
            ("1.2.3s", None),
            ("2562048h", None),
            ("9999999999h", None),
        ];
        for (text, millis) in rows {
            let read = parse_unsigned(text).ok().map(|duration| duration.as_millis());
            assert_eq!(read, millis.map(|millis: u32| u128::from(millis)), "{text}");
        }
        assert!(parse_unsigned("2562047h").is_ok());
    }

    #[test]
    fn durations_are_written_as_go_writes_them() {
        let rows = [
            (0, "0s"),
            (5, "5ns"),
            (1_500, "1.5µs"),
            (300_000_000, "300ms"),
            (1_500_000_000, "1.5s"),
            (60_000_000_000, "1m0s"),
            (4_500_250_000_000, "1h15m0.25s"),
            (7_200_000_000_000, "2h0m0s"),
        ];
        for (nanos, text) in rows {
            assert_eq!(print_unsigned(Duration::from_nanos(nanos)), text);
        }
    }
}
