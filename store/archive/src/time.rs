//! Reads and prints the times that name points in an archive. *Units*: Unix time in milliseconds.

use jiff::tz::TimeZone;
use jiff::{Span, Timestamp};

/// How far a time may be ahead of this machine's clock.
const CLOCK_SKEW_MS: i64 = 60_000;

/// A text that names no time.
#[derive(Debug, thiserror::Error)]
#[error(
    "{0:?} is not a time: write it like \"10 minutes ago\", or with its zone like \
     2026-01-31T14:05:00+01:00"
)]
pub struct InvalidTime(String);

/// Returns the current time.
pub fn now_ms() -> i64 {
    Timestamp::now().as_millisecond()
}

/// Returns whether a time has not come yet, even by a clock that is slightly ahead.
pub(crate) fn is_in_future(time_ms: i64) -> bool {
    time_ms > now_ms() + CLOCK_SKEW_MS
}

/// Formats a time in UTC, so that [`parse_time`] returns it exactly.
pub fn format_time(time_ms: i64) -> String {
    format!("{:.3}", Timestamp::from_millisecond(time_ms).unwrap_or_default())
}

/// Parses `now`, a duration before now such as `10 minutes ago` or `1h30m`, or a timestamp with its
/// zone.
pub fn parse_time(text: &str) -> Result<i64, InvalidTime> {
    let time = parse_before(text, Timestamp::now());
    time.map(Timestamp::as_millisecond).ok_or_else(|| InvalidTime(text.to_owned()))
}

fn parse_before(text: &str, now: Timestamp) -> Option<Timestamp> {
    let text = Vec::from_iter(text.split_whitespace()).join(" ").to_lowercase();
    if text == "now" {
        return Some(now);
    }
    // The parser would also take a time of day, such as 14:05:00, for a duration.
    if !text.contains(':')
        && let Ok(span) = text.parse::<Span>()
    {
        return Some(now.to_zoned(TimeZone::UTC).checked_sub(span.abs()).ok()?.timestamp());
    }
    text.replace(" utc", "z").replace(" +", "+").replace(" -", "-").parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usual_spellings_name_the_same_time_and_a_missing_zone_is_rejected() {
        let parse = |text| parse_before(text, "2026-01-31T12:10:00Z".parse().unwrap());
        for text in [
            "10 minutes ago",
            " 10  Minutes AGO",
            "600s",
            "2026-01-31T13:00:00+01:00",
            "2026-01-31 07:00:00 -0500",
            "2026-01-31 12:00 UTC",
        ] {
            let time_ms = parse(text).expect(text).as_millisecond();
            assert_eq!(format_time(time_ms), "2026-01-31T12:00:00.000Z");
        }
        for text in ["", "10", "12:00:00", "2026-01-31", "2026-01-31T12:00:00", "99999 years ago"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
