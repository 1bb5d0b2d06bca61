//! Formats sizes, and formats and parses durations, as etcdctl does.

use std::time::Duration;

use go_text::duration;

/// Formats a size in powers of 1000, as etcdctl does: `20 kB`, `2.1 GB`.
pub(crate) fn bytes(size: u64) -> String {
    const UNITS: [&str; 7] = ["B", "kB", "MB", "GB", "TB", "PB", "EB"];
    if size < 10 {
        return format!("{size} B");
    }
    let mut unit = 0;
    let mut value = size as f64;
    while value >= 1000.0 && unit + 1 < UNITS.len() {
        value /= 1000.0;
        unit += 1;
    }
    let value = (value * 10.0 + 0.5).floor() / 10.0;
    if value < 10.0 {
        format!("{value:.1} {}", UNITS[unit])
    } else {
        format!("{value:.0} {}", UNITS[unit])
    }
}

/// A flag's value that is not a size.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a size from 1 byte to 1 EB; write it like 4096, 500kB or 1.5GiB")]
pub(crate) struct InvalidSize(String);

/// Parses a size with an optional unit, in any letter case: `500kB`, `10M`, `1.5 GiB`.
pub(crate) fn parse_bytes(text: &str) -> Result<u64, InvalidSize> {
    let lower = text.trim().to_lowercase();
    let lower = lower.trim_end_matches("/s");
    let (number, unit) = lower.split_at(lower.find(char::is_alphabetic).unwrap_or(lower.len()));
    let factor = match unit.strip_suffix('b').unwrap_or(unit).as_bytes() {
        [] => Some(1.0),
        [letter, rest @ ..] if matches!(rest, [] | b"i") => {
            let base: f64 = if rest.is_empty() { 1000.0 } else { 1024.0 };
            b"kmgt"
                .iter()
                .zip(1..)
                .find(|(known, _)| *known == letter)
                .map(|(_, power)| base.powi(power))
        }
        _ => None,
    };
    let size =
        factor.zip(number.trim().parse::<f64>().ok()).map(|(factor, number)| factor * number);
    size.filter(|size| (1.0..1e18).contains(size))
        .map(|size| size.round() as u64)
        .ok_or_else(|| InvalidSize(text.to_owned()))
}

/// A flag's value that is not a duration of zero or more.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a duration; write it like 500ms, 5s or 1m30s")]
pub(crate) struct InvalidDuration(String);

/// Parses a duration in Go's syntax: `5s`, `1m30s`, `500ms`, `0`.
pub(crate) fn parse_duration(text: &str) -> Result<Duration, InvalidDuration> {
    duration::parse_unsigned(text).map_err(|_| InvalidDuration(text.to_owned()))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{bytes, parse_duration};

    #[test]
    fn sizes_are_formatted_like_etcdctl() {
        let cases: [(u64, &str); 6] = [
            (0, "0 B"),
            (9, "9 B"),
            (999, "999 B"),
            (20_480, "20 kB"),
            (1_150_976, "1.2 MB"),
            (2_147_483_648, "2.1 GB"),
        ];
        for (size, text) in cases {
            assert_eq!(bytes(size), text);
        }
    }

    #[test]
    fn durations_are_formatted_and_parsed_like_go() {
        let cases = [
            (2_613_314, "2.613314ms"),
            (1_500, "1.5µs"),
            (15, "15ns"),
            (1_000_000_000, "1s"),
            (62_500_000_000, "1m2.5s"),
            (3_600_000_000_000, "1h0m0s"),
        ];
        for (nanos, text) in cases {
            let duration = Duration::from_nanos(nanos);
            assert_eq!(go_text::duration::print_unsigned(duration), text);
            assert_eq!(parse_duration(text), Ok(duration));
        }
        for bad in ["", "5", "s", "5x", "-1s", "1e9s", "..s", "99999999999999999999h"] {
            assert!(parse_duration(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn sizes_are_parsed_in_any_usual_spelling() {
        for (text, size) in
            [("7", 7), ("7B", 7), (" 2 KB", 2000), ("1.5Mi", 3 << 19), ("1gib", 1 << 30)]
        {
            assert_eq!(super::parse_bytes(text), Ok(size));
        }
        for text in ["", "0", "-1", "MB", "1x", "1kk", "inf", "1ib", "1,5MB", "9999999TB"] {
            assert!(super::parse_bytes(text).is_err(), "{text}");
        }
    }
}
